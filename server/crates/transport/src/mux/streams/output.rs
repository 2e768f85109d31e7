//! The output of `Streams`: turns the data of streams into frames, and frames into batches.
//!
//! A small call or reply becomes a frame at once. All other data waits in its stream until that has its turn.

use std::task::Waker;

use bytes::{Buf as _, Bytes, BytesMut};
use cleave_protocol::frame::{MUX_CHUNK_BYTES_MAX, MuxHead, MuxKind, encode_mux};

use super::{StreamError, Streams};
use crate::frame_io::INLINE_BYTES_MAX;

/// Size at which a batch is written to the connection.
const BATCH_BYTES: usize = 2 * MUX_CHUNK_BYTES_MAX;
/// Size of the encoded frames from which small calls wait too. So they leave room in each batch for other streams, and a
/// peer that does not read cannot make them grow.
const ENCODED_BYTES_MAX: usize = BATCH_BYTES / 2;

impl Streams {
    /// Queues a head and a body, and the end of the stream.
    pub(crate) fn send(&mut self, id: u64, head: &[u8], body: Bytes) -> Result<(), StreamError> {
        let len = head.len() + body.len();
        if self.can_encode_now(id, len) {
            let frame = self.begin_frame(id, MuxKind::Fin, len);
            encode_mux(&frame, &mut self.encoded_frames);
            self.encoded_frames.extend_from_slice(head);
            self.encoded_frames.extend_from_slice(&body);
            self.end_output(id);
            return Ok(());
        }
        self.send_part(id, [Bytes::copy_from_slice(head), body])?;
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_complete = true;
        }
        self.schedule(id);
        Ok(())
    }

    /// Returns true if the last bytes of a stream are few, and need not wait for earlier ones or for credit.
    fn can_encode_now(&self, id: u64, len: usize) -> bool {
        len <= INLINE_BYTES_MAX.min(self.send_credit)
            && self.encoded_frames.len() < ENCODED_BYTES_MAX
            && self.close_reason.is_none()
            && self.streams.get(&id).is_some_and(|stream| {
                stream.is_read() && stream.outgoing.is_empty() && len <= stream.send_credit
            })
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
        // The callers of the remaining frames are told that these were not sent, and may repeat their calls.
        if self.close_reason.is_some() {
            return;
        }
        out.extend_from_slice(&self.encoded_frames);
        self.encoded_frames.clear();
        while out.len() < BATCH_BYTES
            && let Some(id) = self.ready.pop_front()
        {
            if self.send_credit == 0
                && self
                    .streams
                    .get(&id)
                    .is_some_and(|stream| !stream.outgoing.is_empty())
            {
                self.ready.push_front(id);
                break;
            }
            self.write_chunk(id, out);
        }
        self.last_batched_id = self.last_wire_id;
    }

    fn write_chunk(&mut self, id: u64, out: &mut BytesMut) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.is_ready = false;
        if !stream.may_send() {
            return;
        }
        let waiting: usize = stream.outgoing.iter().map(Bytes::len).sum();
        let len = waiting
            .min(MUX_CHUNK_BYTES_MAX)
            .min(stream.send_credit)
            .min(self.send_credit);
        let is_last = len == waiting && stream.is_complete;
        let kind = if is_last { MuxKind::Fin } else { MuxKind::Data };
        encode_mux(&self.begin_frame(id, kind, len), out);
        self.take_outgoing(id, len, out);
        if is_last { self.end_output(id) } else { self.schedule(id) }
    }

    /// Returns the head of the next frame of a stream, and takes the credit for it. The first one assigns the wire id.
    fn begin_frame(&mut self, id: u64, kind: MuxKind, len: usize) -> MuxHead {
        let stream = self.streams.get_mut(&id).expect("a stream that sends exists");
        if stream.id == 0 {
            self.last_wire_id += 1;
            stream.id = self.last_wire_id;
            self.keys_by_id.insert(stream.id, id);
        }
        stream.send_credit -= len;
        self.send_credit -= len;
        MuxHead {
            stream: stream.id,
            kind,
            len,
        }
    }

    /// Moves the next `len` queued bytes of a stream to `out`.
    fn take_outgoing(&mut self, id: u64, len: usize, out: &mut BytesMut) {
        let stream = self.streams.get_mut(&id).expect("a stream that sends exists");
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
        self.queued_bytes -= len;
    }

    /// Ends the sending of a stream after its last frame. The end of a reply is the end of its stream.
    fn end_output(&mut self, id: u64) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_complete = false;
        }
        if !self.is_dialer {
            self.finish_stream(id);
            self.remove_finished(id);
        }
    }
}
