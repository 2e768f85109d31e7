//! The output of `Streams`: turns the data of streams into frames, and frames into batches.

use std::task::Waker;

use bytes::{Buf as _, Bytes, BytesMut};
use protocol::frame::{MUX_CHUNK_BYTES_MAX, MuxHead, MuxKind, encode_mux};

use super::{StreamError, Streams};

/// Size at which a batch is written to the connection.
const BATCH_BYTES: usize = 2 * MUX_CHUNK_BYTES_MAX;

impl Streams {
    /// Queues a head and a body, and the end of the stream.
    pub(crate) fn send(&mut self, id: u64, chunks: [Bytes; 2]) -> Result<(), StreamError> {
        self.send_part(id, chunks)?;
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_complete = true;
        }
        self.schedule(id);
        Ok(())
    }

    pub(super) fn schedule(&mut self, id: u64) {
        if let Some(stream) = self.streams.get_mut(&id)
            && stream.may_send()
            && !stream.is_ready
        {
            stream.is_ready = true;
            self.ready.push_back(id);
        }
    }

    /// Appends the next batch of frames to `out`. Streams take turns.
    pub(crate) fn write_batch(&mut self, out: &mut BytesMut) {
        out.extend_from_slice(&self.control_frames);
        self.control_frames.clear();
        while out.len() < BATCH_BYTES {
            let Some(id) = self.ready.pop_front() else { return };
            if self.send_credit == 0
                && self
                    .streams
                    .get(&id)
                    .is_some_and(|stream| !stream.outgoing.is_empty())
            {
                self.ready.push_front(id);
                return;
            }
            self.write_chunk(id, out);
        }
    }

    fn write_chunk(&mut self, id: u64, out: &mut BytesMut) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.is_ready = false;
        if !stream.may_send() {
            return;
        }
        if stream.id == 0 {
            self.last_wire_id += 1;
            stream.id = self.last_wire_id;
            self.keys_by_id.insert(stream.id, id);
        }
        let waiting: usize = stream.outgoing.iter().map(Bytes::len).sum();
        let len = waiting
            .min(MUX_CHUNK_BYTES_MAX)
            .min(stream.send_credit)
            .min(self.send_credit);
        let is_last = len == waiting && stream.is_complete;
        let kind = if is_last { MuxKind::Fin } else { MuxKind::Data };
        let head = MuxHead {
            stream: stream.id,
            kind,
            len,
        };
        encode_mux(&head, out);
        let mut left = len;
        while let Some(chunk) = stream.outgoing.front_mut().filter(|_| left > 0) {
            let part = chunk.len().min(left);
            left -= part;
            out.extend_from_slice(&chunk[..part]);
            chunk.advance(part);
            if chunk.is_empty() {
                stream.outgoing.pop_front();
            }
        }
        if stream.outgoing.is_empty() {
            stream.part_waker.take().into_iter().for_each(Waker::wake);
        }
        stream.has_begun = true;
        stream.send_credit -= len;
        self.send_credit -= len;
        self.queued_bytes -= len;
        if !is_last {
            return self.schedule(id);
        }
        stream.is_complete = false;
        if !self.is_dialer {
            self.finish_stream(id);
            self.remove_finished(id);
        }
    }
}
