//! WebSocket connections (`cleave:websocket`). Cleave owns them, and calls [`Events`] for each. An instance keeps
//! nothing between two events: use the data of the connection, groups, or the handler's state.

use crate::bindings::cleave::websocket::connections;
use crate::call::{CallError, Fault};
use crate::http::Request;

pub use connections::{Fault as SendError, Message};

/// Receives the events of connections. `handler!` connects it to a world that exports `cleave:websocket/events`.
pub trait Events {
    /// Decides about a new connection. `protocols` are the subprotocols that the client offers.
    fn on_open(
        &self,
        connection: &str,
        request: &Request,
        protocols: &[String],
    ) -> Result<Acceptance, Refusal>;

    /// Processes a message. Returns new data for the connection, or `None` to keep it. An error closes the connection
    /// with the code 1011, and the client sees its text.
    fn on_message(&self, connection: &str, data: &str, message: Message) -> Result<Option<String>, String>;

    /// Tells that an accepted connection is closed, and has left its groups.
    fn on_close(&self, _connection: &str, _data: &str, _code: u16, _reason: &str) {}
}

/// Accepts a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acceptance {
    /// One of the offered subprotocols.
    pub protocol: Option<String>,
    /// Text of at most 4 KiB for the further events of the connection.
    pub data: String,
}

/// Refuses a connection with an HTTP error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// 400 to 599.
    pub status: u16,
    pub reason: String,
}

/// Sends to the connections of this handler, from any of its calls. Using a closed one has no effect.
pub trait Connections {
    /// Sends a message, without waiting for the client. Returns false if the connection is closed.
    fn send(&self, connection: &str, message: &Message) -> Result<bool, SendError>;

    /// Sends a message to all members of a group except `skip`. Returns the number of receivers.
    fn broadcast(&self, group: &str, message: &Message, skip: Option<&str>) -> Result<u32, SendError>;

    /// Adds a connection to a group until it leaves or closes.
    fn join(&self, connection: &str, group: &str) -> Result<(), SendError>;

    /// Removes a connection from a group.
    fn leave(&self, connection: &str, group: &str) -> Result<(), SendError>;

    /// Closes a connection after the messages that were sent before.
    fn close(&self, connection: &str, code: u16, reason: &str) -> Result<(), SendError>;
}

impl From<CallError> for SendError {
    fn from(error: CallError) -> Self {
        Self::CallFailed(error)
    }
}

impl Fault for SendError {
    fn into_call_error(self) -> Result<CallError, Self> {
        match self {
            Self::CallFailed(error) => Ok(error),
            other => Err(other),
        }
    }
}

impl From<SendError> for String {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Invalid(reason) => reason,
            SendError::CallFailed(error) => error.message,
        }
    }
}

impl From<SendError> for Refusal {
    fn from(error: SendError) -> Self {
        Self {
            status: 500,
            reason: error.into(),
        }
    }
}

#[cfg(target_arch = "wasm32")]
impl<W: crate::grant::WebSockets> Connections for W {
    fn send(&self, connection: &str, message: &Message) -> Result<bool, SendError> {
        connections::send(connection, message)
    }

    fn broadcast(&self, group: &str, message: &Message, skip: Option<&str>) -> Result<u32, SendError> {
        connections::broadcast(group, message, skip)
    }

    fn join(&self, connection: &str, group: &str) -> Result<(), SendError> {
        connections::join(connection, group)
    }

    fn leave(&self, connection: &str, group: &str) -> Result<(), SendError> {
        connections::leave(connection, group)
    }

    fn close(&self, connection: &str, code: u16, reason: &str) -> Result<(), SendError> {
        connections::close(connection, code, reason)
    }
}
