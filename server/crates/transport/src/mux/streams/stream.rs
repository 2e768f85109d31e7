//! `Stream`: state of one call on a multiplexed connection, on one side.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

/// State of one stream.
#[derive(Default)]
pub(super) struct Stream {
    /// Id on the wire. 0 before its first frame.
    pub(super) id: u64,
    pub(super) incoming: VecDeque<Bytes>,
    /// Small chunks received after those in `incoming`, merged.
    pub(super) tail: Vec<u8>,
    pub(super) peer_end: Option<PeerEnd>,
    pub(super) receive_window: usize,
    pub(super) consumed_bytes: usize,
    pub(super) read_waker: Option<Waker>,
    pub(super) outgoing: VecDeque<Bytes>,
    /// True if nothing follows the data in `outgoing`.
    pub(super) is_complete: bool,
    pub(super) is_ready: bool,
    pub(super) send_credit: usize,
    pub(super) stop_waker: Option<Waker>,
    /// Wakes the writer of a streamed body when `outgoing` is empty.
    pub(super) part_waker: Option<Waker>,
    /// True if the peer reads no more of this side's data.
    pub(super) is_stopped: bool,
    /// True if this side reads no more, so received data is discarded.
    pub(super) is_unread: bool,
    /// Number of halves that are not dropped yet.
    pub(super) open_halves: u8,
    /// True if the stream has ended on the wire: nothing more is sent, and received data is discarded.
    pub(super) is_finished: bool,
    /// Dialer only: permit that counts against the stream limit.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// The way in which the peer ended its half.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerEnd {
    Fin,
    Reset,
}

/// Reason for which a stream cannot be read or written.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StreamError {
    /// The peer reset the stream, or has already replied.
    Reset,
    /// The connection is lost. `unsent` is true if nothing of the stream was sent.
    ConnectionLost { reason: Arc<str>, unsent: bool },
}

impl Stream {
    /// Creates a stream with this flow-control window in bytes.
    pub(super) fn new(id: u64, window: usize, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self {
            id,
            receive_window: window,
            send_credit: window,
            open_halves: 2,
            permit,
            ..Self::default()
        }
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.incoming.iter().map(Bytes::len).sum::<usize>() + self.tail.len()
    }

    pub(super) fn wake(&mut self) {
        self.read_waker.take().into_iter().for_each(Waker::wake);
        self.stop_waker.take().into_iter().for_each(Waker::wake);
        self.part_waker.take().into_iter().for_each(Waker::wake);
    }

    /// Returns true if the peer still reads this side's data.
    pub(super) fn is_read(&self) -> bool {
        !self.is_finished && !self.is_stopped
    }

    /// Returns true if a frame can be sent now.
    pub(super) fn may_send(&self) -> bool {
        !self.is_finished
            && ((self.send_credit > 0 && !self.outgoing.is_empty())
                || (self.is_complete && self.outgoing.is_empty()))
    }
}
