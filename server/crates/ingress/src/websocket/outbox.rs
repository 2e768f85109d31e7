//! `Outbox`: what waits to be sent to one client, and the end of its connection.
//!
//! The members of a group share the bytes of a message. It leaves in small frames, because the write buffer of a
//! connection keeps the size of its largest frame.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_util::sync::CancellationToken;

/// Maximum length of the reason in a close frame (RFC 6455, section 5.5).
const REASON_BYTES_MAX: usize = 123;
/// Maximum size of the payload of a frame that is sent.
pub(super) const FRAME_BYTES_MAX: usize = 8 << 10;
/// Size with which each waiting message counts besides its payload, so that empty ones have a limit too.
const ENTRY_BYTES: usize = 64;
/// Number of entries for which an empty queue keeps its memory.
const IDLE_CAPACITY: usize = 4;

/// The content of a message.
pub(super) struct Payload {
    /// If this is true, the bytes are UTF-8.
    pub(super) is_text: bool,
    pub(super) bytes: Bytes,
}

#[derive(Default)]
pub(super) struct Outbox {
    unsent_bytes_max: usize,
    state: Mutex<State>,
    changed: Notify,
    taken: Notify,
    closed: CancellationToken,
}

#[derive(Default)]
struct State {
    /// The unsent rest of each message, with the type of its next frame.
    messages: VecDeque<(Data, Bytes)>,
    unsent_bytes: usize,
    needs_ping: bool,
    /// False until the connection is upgraded. The client cannot read before.
    is_open: bool,
    /// The first reason to close the connection.
    end: Option<CloseFrame>,
    is_end_sent: bool,
}

impl Outbox {
    pub(super) fn new(unsent_bytes_max: usize) -> Self {
        Self {
            unsent_bytes_max,
            ..Self::default()
        }
    }

    /// Adds a message. Returns false if the connection is closed, which it is from now on if too much waits.
    pub(super) fn push(&self, payload: &Payload) -> bool {
        let mut state = self.state.lock();
        if state.end.is_some() {
            return false;
        }
        if state.unsent_bytes > self.unsent_bytes_max && !state.is_open {
            self.end(
                &mut state,
                CloseCode::Policy,
                "`on-open` has sent more than `max_unsent` in [websocket]",
            );
            return false;
        } else if state.unsent_bytes > self.unsent_bytes_max {
            (state.messages, state.unsent_bytes) = (VecDeque::new(), 0);
            self.end(&mut state, CloseCode::Policy, "the client reads too slowly");
            return false;
        }
        let kind = if payload.is_text { Data::Text } else { Data::Binary };
        state.unsent_bytes += ENTRY_BYTES + payload.bytes.len();
        state.messages.push_back((kind, payload.bytes.clone()));
        self.changed.notify_one();
        true
    }

    /// Sends a ping before the waiting messages.
    pub(super) fn ping(&self) {
        self.state.lock().needs_ping = true;
        self.changed.notify_one();
    }

    /// Ends the connection after the waiting messages, unless it is closed already. A long reason is cut.
    pub(super) fn close(&self, code: CloseCode, reason: &str) {
        self.end(&mut self.state.lock(), code, reason);
    }

    fn end(&self, state: &mut State, code: CloseCode, reason: &str) {
        let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into();
        state.end.get_or_insert(CloseFrame { code, reason });
        self.closed.cancel();
        self.changed.notify_one();
    }

    /// Waits until the connection is closed. Returns the code and the reason.
    pub(super) async fn closed(&self) -> CloseFrame {
        self.closed.cancelled().await;
        let end = self.state.lock().end.clone();
        end.expect("the token is cancelled after the end is set")
    }

    /// Waits until at most half of the limit is used.
    pub(super) async fn room(&self) {
        while self.state.lock().unsent_bytes > self.unsent_bytes_max / 2 {
            self.taken.notified().await;
        }
    }

    /// Waits for the next frame. Returns `None` after the close frame. Cancelling it loses nothing.
    pub(super) async fn next(&self) -> Option<Message> {
        loop {
            {
                let mut state = self.state.lock();
                state.is_open = true;
                if state.is_end_sent {
                    return None;
                }
                if let Some(frame) = state.take_frame() {
                    self.taken.notify_one();
                    return Some(frame);
                }
            }
            self.changed.notified().await;
        }
    }
}

impl State {
    fn take_frame(&mut self) -> Option<Message> {
        if std::mem::take(&mut self.needs_ping) {
            return Some(Message::Ping(Bytes::new()));
        }
        let Some((kind, rest)) = self.messages.front_mut() else {
            self.messages.shrink_to(IDLE_CAPACITY);
            self.is_end_sent = self.end.is_some();
            return self.end.clone().map(|end| Message::Close(Some(end)));
        };
        let kind = std::mem::replace(kind, Data::Continue);
        let part = rest.split_to(rest.len().min(FRAME_BYTES_MAX));
        let is_last = rest.is_empty();
        self.unsent_bytes -= part.len();
        if is_last {
            self.messages.pop_front();
            self.unsent_bytes -= ENTRY_BYTES;
        }
        Some(Message::Frame(Frame::message(part, OpCode::Data(kind), is_last)))
    }
}
