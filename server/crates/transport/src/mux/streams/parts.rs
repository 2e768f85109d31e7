//! Parts of streamed bodies, which `Streams` sends one by one, and directions that nobody reads any more.

use std::task::{Context, Poll};

use bytes::Bytes;
use cleave_protocol::frame::{MuxHead, MuxKind, encode_mux};

use super::{StreamError, Streams};

impl Streams {
    /// Queues a head and a body. More can follow.
    pub(crate) fn send_part(&mut self, id: u64, chunks: [Bytes; 2]) -> Result<(), StreamError> {
        if let Some(error) = self.stream_error(id) {
            return Err(error);
        }
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.is_read()) else {
            return Err(StreamError::Reset);
        };
        for chunk in chunks.into_iter().filter(|chunk| !chunk.is_empty()) {
            self.queued_bytes += chunk.len();
            stream.outgoing.push_back(chunk);
        }
        self.schedule(id);
        Ok(())
    }

    /// Completes when the queued parts of a stream are sent, or when no more can be sent. So a streamed body has only
    /// one part in the queue that all streams share.
    pub(crate) fn poll_part_sent(&mut self, id: u64, cx: &mut Context<'_>) -> Poll<()> {
        match self.streams.get_mut(&id) {
            Some(stream) if !stream.outgoing.is_empty() && self.close_reason.is_none() => {
                stream.part_waker = Some(cx.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    /// Discards what was received and not read, and tells the peer to send no more. A caller that does not read the
    /// reply cancels its call.
    pub(crate) fn stop_reading(&mut self, id: u64) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.is_unread = true;
        let unread = stream.buffered_bytes();
        stream.incoming.clear();
        stream.tail.clear();
        let wire_id = stream.id;
        let is_open = !stream.is_finished && stream.peer_end.is_none();
        self.return_credit(unread);
        if is_open && self.is_dialer {
            self.reset(id);
        } else if is_open {
            let stop = MuxHead {
                stream: wire_id,
                kind: MuxKind::Stop,
                len: 0,
            };
            encode_mux(&stop, &mut self.encoded_frames);
        }
    }

    /// Discards unsent data of a stream that the peer reads no more. The reply can still follow.
    pub(super) fn stop_by_peer(&mut self, id: u64) {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_finished) else {
            return;
        };
        stream.is_stopped = true;
        stream.is_complete = false;
        self.queued_bytes -= stream.outgoing.drain(..).map(|chunk| chunk.len()).sum::<usize>();
        stream.wake();
    }
}
