//! `Streams`: state and flow control of the streams on one multiplexed connection.
//!
//! It does no I/O: frames go in and out, and wakers connect it to the tasks. Streams send in turns, one chunk each, so
//! that a large call does not block small ones. Buffered data is limited by the flow-control windows of each stream and
//! of the connection. A peer that exceeds a window or the number of streams counts as malformed.

mod output;
mod parts;
mod stream;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes, BytesMut};
use cleave_protocol::frame::{FrameError, MuxHead, MuxKind, decode_number, encode_mux, encode_window};
use rustc_hash::FxHashMap;
use tokio::sync::OwnedSemaphorePermit;

pub(crate) use stream::StreamError;
use stream::{PeerEnd, Stream};

/// Flow-control window of one stream, in bytes. The same as for a QUIC stream.
pub(crate) const STREAM_WINDOW_BYTES: usize = 1 << 20;
/// Flow-control window of the connection, in bytes. Slow readers of streamed bodies leave up to one stream window
/// unread each. The windows of 1,024 streams fit, so that they never block other calls.
pub(crate) const CONNECTION_WINDOW_BYTES: usize = 1 << 30;
/// The peer may send more when one eighth of a stream's window was read. With a larger part, a slow reader would seem to
/// have stalled.
const STREAM_WINDOW_PART: usize = 8;
/// Number of queued bytes above which writers wait.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Received chunks up to this size are merged. Larger ones are passed on without a copy.
const COALESCED_BYTES_MAX: usize = 4 << 10;

/// All streams of a connection.
#[derive(Default)]
pub(crate) struct Streams {
    /// True on the side that opens streams, false on the side that serves them.
    is_dialer: bool,
    streams_max: usize,
    /// Streams by local key. The acceptor uses the wire id as the key, the dialer numbers its streams in the order of
    /// opening.
    streams: FxHashMap<u64, Stream>,
    opened_count: u64,
    /// Dialer only: local keys by wire id. The id is assigned with the first frame, so that ids ascend on the wire.
    keys_by_id: FxHashMap<u64, u64>,
    /// Highest stream id on the wire so far.
    last_wire_id: u64,
    /// The same without the frames that no batch has taken yet.
    last_batched_id: u64,
    /// Number of streams that are not finished on the wire.
    open_streams: usize,
    /// Streams that the peer opened and this side has not accepted yet.
    unaccepted: VecDeque<u64>,
    /// Streams with data to send and send credit.
    ready: VecDeque<u64>,
    /// Frames that precede the data of the ready streams: resets, window updates, and small calls and replies.
    encoded_frames: BytesMut,
    queued_bytes: usize,
    /// Connection window: bytes that this side may send, bytes that the peer may send, and bytes read since the last
    /// update.
    send_credit: usize,
    receive_window: usize,
    consumed_bytes: usize,
    close_reason: Option<Arc<str>>,
}

impl Streams {
    pub(crate) fn new(is_dialer: bool, streams_max: usize) -> Self {
        Self {
            is_dialer,
            streams_max,
            send_credit: CONNECTION_WINDOW_BYTES,
            receive_window: CONNECTION_WINDOW_BYTES,
            ..Self::default()
        }
    }

    /// Returns the reason for which the connection ended, if it has.
    pub(crate) fn close_reason(&self) -> Option<&Arc<str>> {
        self.close_reason.as_ref()
    }

    /// Returns true if data, a reset or a window update is waiting to be sent.
    pub(crate) fn has_output(&self) -> bool {
        !self.encoded_frames.is_empty() || !self.ready.is_empty()
    }

    /// Returns the number of streams that are not finished on the wire.
    pub(crate) fn open_streams(&self) -> usize {
        self.open_streams
    }

    /// Returns true if more data may be queued.
    pub(crate) fn has_queue_room(&self) -> bool {
        self.queued_bytes <= QUEUED_BYTES_MAX
    }

    /// Opens a stream and returns its key.
    pub(crate) fn open(&mut self, permit: OwnedSemaphorePermit) -> u64 {
        self.opened_count += 1;
        self.open_streams += 1;
        let stream = Stream::new(0, STREAM_WINDOW_BYTES, Some(permit));
        self.streams.insert(self.opened_count, stream);
        self.opened_count
    }

    /// Returns the next stream that the peer opened.
    pub(crate) fn accept(&mut self) -> Option<u64> {
        self.unaccepted.pop_front()
    }

    fn stream_error(&self, id: u64) -> Option<StreamError> {
        let reason = self.close_reason.clone()?;
        let is_unsent = |stream: &Stream| stream.id == 0 || stream.id > self.last_batched_id;
        let unsent = self.streams.get(&id).is_none_or(is_unsent);
        Some(StreamError::ConnectionLost { reason, unsent })
    }

    /// Resets a stream, unless it is finished.
    pub(crate) fn reset(&mut self, id: u64) {
        let Some(stream) = self.streams.get(&id).filter(|stream| !stream.is_finished) else {
            return;
        };
        if stream.id != 0 {
            let reset = MuxHead {
                stream: stream.id,
                kind: MuxKind::Reset,
                len: 0,
            };
            encode_mux(&reset, &mut self.encoded_frames);
        }
        self.finish_stream(id);
    }

    /// Releases one half. After the second one the stream is removed, as soon as a complete reply has been sent.
    pub(crate) fn release(&mut self, id: u64) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.open_halves = stream.open_halves.saturating_sub(1);
        if stream.open_halves > 0 {
            return;
        }
        let answers = !self.is_dialer && stream.is_complete;
        if !stream.is_finished && !answers {
            self.reset(id);
        }
        self.remove_finished(id);
    }

    /// Marks a stream as finished on the wire, discards its unsent data, and wakes its waiting tasks.
    fn finish_stream(&mut self, id: u64) {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_finished) else {
            return;
        };
        stream.is_finished = true;
        stream.permit = None;
        self.open_streams -= 1;
        self.keys_by_id.remove(&stream.id);
        self.queued_bytes -= stream.outgoing.drain(..).map(|chunk| chunk.len()).sum::<usize>();
        stream.wake();
    }

    /// Removes a finished stream without open halves, with its unread data.
    fn remove_finished(&mut self, id: u64) {
        let is_done = |stream: &Stream| stream.is_finished && stream.open_halves == 0;
        if self.streams.get(&id).is_some_and(is_done)
            && let Some(stream) = self.streams.remove(&id)
        {
            self.return_credit(stream.buffered_bytes());
        }
    }

    /// Returns credit for bytes that are no longer buffered, so that the peer may send as many again.
    fn return_credit(&mut self, bytes: usize) {
        self.consumed_bytes += bytes;
        if self.consumed_bytes >= CONNECTION_WINDOW_BYTES / 4 {
            self.receive_window += self.consumed_bytes;
            encode_window(
                0,
                std::mem::take(&mut self.consumed_bytes) as u64,
                &mut self.encoded_frames,
            );
        }
    }

    /// Returns the unread bytes of a stream, if they are few and no more follow.
    pub(crate) fn whole(&self, id: u64) -> Option<&[u8]> {
        let stream = self.streams.get(&id)?;
        let is_small = stream.incoming.is_empty() && stream.tail.len() <= COALESCED_BYTES_MAX;
        (is_small && stream.peer_end == Some(PeerEnd::Fin)).then_some(&stream.tail)
    }

    /// Returns the next bytes of a stream, or `None` at its end.
    pub(crate) fn poll_read(
        &mut self,
        id: u64,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, StreamError>> {
        let error = self.stream_error(id);
        let Some(stream) = self.streams.get_mut(&id) else {
            return Poll::Ready(Err(error.unwrap_or(StreamError::Reset)));
        };
        if stream.peer_end == Some(PeerEnd::Reset) {
            return Poll::Ready(Err(StreamError::Reset));
        }
        let chunk = match stream.incoming.pop_front() {
            Some(chunk) => chunk,
            None if !stream.tail.is_empty() => std::mem::take(&mut stream.tail).into(),
            None if stream.peer_end.is_some() => return Poll::Ready(Ok(None)),
            // The reply was complete before the end of the call.
            None if stream.is_finished => return Poll::Ready(Err(error.unwrap_or(StreamError::Reset))),
            None => match error {
                Some(error) => return Poll::Ready(Err(error)),
                None => {
                    stream.read_waker = Some(cx.waker().clone());
                    return Poll::Pending;
                }
            },
        };
        stream.consumed_bytes += chunk.len();
        if stream.peer_end.is_none() && stream.consumed_bytes >= STREAM_WINDOW_BYTES / STREAM_WINDOW_PART {
            stream.receive_window += stream.consumed_bytes;
            let more = std::mem::take(&mut stream.consumed_bytes) as u64;
            encode_window(stream.id, more, &mut self.encoded_frames);
        }
        self.return_credit(chunk.len());
        Poll::Ready(Ok(Some(chunk)))
    }

    /// Completes when the peer no longer reads the stream.
    pub(crate) fn poll_stopped(&mut self, id: u64, cx: &mut Context<'_>) -> Poll<()> {
        match self.streams.get_mut(&id) {
            Some(stream) if stream.is_read() && self.close_reason.is_none() => {
                stream.stop_waker = Some(cx.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    /// Handles a frame whose body is at the start of `bytes`. Returns true if it opened a stream.
    pub(crate) fn receive(&mut self, head: MuxHead, bytes: &mut BytesMut) -> Result<bool, FrameError> {
        let MuxHead {
            stream: id,
            kind,
            len,
        } = head;
        if id > self.last_wire_id && (self.is_dialer || !matches!(kind, MuxKind::Data | MuxKind::Fin)) {
            return Err(FrameError::Malformed("stream id"));
        }
        match kind {
            MuxKind::Window => {
                let more = decode_number(&bytes.split_to(len))?;
                self.add_send_credit(id, more)?;
            }
            MuxKind::Reset => {
                if let Some(key) = self.key(id) {
                    self.reset_by_peer(key);
                }
            }
            MuxKind::Stop if !self.is_dialer => return Err(FrameError::Malformed("stop of a reply")),
            MuxKind::Stop => {
                if let Some(key) = self.key(id) {
                    self.stop_by_peer(key);
                }
            }
            MuxKind::Data | MuxKind::Fin => {
                let is_new = id > self.last_wire_id;
                if is_new {
                    if self.open_streams >= self.streams_max {
                        return Err(FrameError::Malformed("number of streams"));
                    }
                    self.last_wire_id = id;
                    self.open_streams += 1;
                    self.streams
                        .insert(id, Stream::new(id, STREAM_WINDOW_BYTES, None));
                    self.unaccepted.push_back(id);
                }
                self.handle_data(id, kind, len, bytes)?;
                return Ok(is_new);
            }
        }
        Ok(false)
    }

    fn handle_data(
        &mut self,
        id: u64,
        kind: MuxKind,
        len: usize,
        bytes: &mut BytesMut,
    ) -> Result<(), FrameError> {
        if kind == MuxKind::Data && len == 0 {
            return Err(FrameError::Malformed("empty chunk"));
        }
        self.receive_window = self
            .receive_window
            .checked_sub(len)
            .ok_or(FrameError::Malformed("more than the connection's window"))?;
        let key = self.key(id).unwrap_or_default();
        let Some(stream) = self.streams.get_mut(&key).filter(|stream| !stream.is_finished) else {
            // The stream is finished here, and the peer does not know that yet.
            bytes.advance(len);
            self.return_credit(len);
            return Ok(());
        };
        if stream.peer_end.is_some() {
            return Err(FrameError::Trailing);
        }
        stream.receive_window = stream
            .receive_window
            .checked_sub(len)
            .ok_or(FrameError::Malformed("more than the stream's window"))?;
        if stream.is_unread {
            stream.peer_end = (kind == MuxKind::Fin).then_some(PeerEnd::Fin);
            bytes.advance(len);
            self.return_credit(len);
            return Ok(());
        }
        if len <= COALESCED_BYTES_MAX {
            stream.tail.extend_from_slice(&bytes[..len]);
            bytes.advance(len);
        } else {
            let before = Bytes::from(std::mem::take(&mut stream.tail));
            stream.incoming.extend((!before.is_empty()).then_some(before));
            stream.incoming.push_back(bytes.split_to(len).freeze());
        }
        if kind == MuxKind::Fin {
            stream.peer_end = Some(PeerEnd::Fin);
        }
        stream.read_waker.take().into_iter().for_each(Waker::wake);
        // The end of the reply is the end of the stream.
        if kind == MuxKind::Fin && self.is_dialer {
            self.finish_stream(key);
        }
        Ok(())
    }

    /// Returns the local key of a wire id.
    fn key(&self, id: u64) -> Option<u64> {
        if self.is_dialer { self.keys_by_id.get(&id).copied() } else { Some(id) }
    }

    fn add_send_credit(&mut self, id: u64, more: u64) -> Result<(), FrameError> {
        let widened = |credit: usize, most: usize| {
            let sum = usize::try_from(more)
                .ok()
                .and_then(|more| credit.checked_add(more));
            sum.filter(|sum| *sum <= most)
                .ok_or(FrameError::Malformed("window"))
        };
        if id == 0 {
            self.send_credit = widened(self.send_credit, CONNECTION_WINDOW_BYTES)?;
        } else if let Some(key) = self.key(id)
            && let Some(stream) = self.streams.get_mut(&key)
        {
            stream.send_credit = widened(stream.send_credit, STREAM_WINDOW_BYTES)?;
            self.schedule(key);
        }
        Ok(())
    }

    fn reset_by_peer(&mut self, id: u64) {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_finished) else {
            return;
        };
        let buffered = stream.buffered_bytes();
        stream.incoming.clear();
        stream.tail.clear();
        stream.peer_end = Some(PeerEnd::Reset);
        self.return_credit(buffered);
        self.finish_stream(id);
        self.remove_finished(id);
        if let Some(at) = self.unaccepted.iter().rposition(|fresh| *fresh == id) {
            self.unaccepted.remove(at);
            self.streams.remove(&id);
        }
    }

    /// Ends all streams and wakes their waiting tasks, which then get the reason.
    pub(crate) fn close(&mut self, reason: &str) {
        if self.close_reason.is_none() {
            self.close_reason = Some(reason.into());
        }
        self.streams.values_mut().for_each(Stream::wake);
        self.ready.clear();
        self.unaccepted.clear();
        // Wakes callers that wait to open a stream; they get the reason too.
        self.streams.values_mut().for_each(|stream| stream.permit = None);
    }
}

#[cfg(test)]
mod tests;
