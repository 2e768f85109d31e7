//! SQL statements about message types.

use std::time::Duration;

use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, TypeHash};
use cleave_queue_engines::{Backoff, Growth, NewMessage};
use cleave_sqlite::Connection;

use super::{Result, damaged, millis};

/// Caller, handler, interface, function, type hash, backoff, growth and timeout.
type Columns = (
    String,
    Option<String>,
    Option<String>,
    Option<String>,
    Option<Vec<u8>>,
    i64,
    bool,
    i64,
);

/// What many messages have in common: their sender, the function to call, and the settings of their attempts.
///
/// It is stored once, so that a message has less to write and to read. The number of types grows only with the handlers
/// and the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct MessageType {
    pub caller: HandlerName,
    pub handler: Option<HandlerName>,
    pub function: Option<FunctionPath>,
    pub type_hash: Option<TypeHash>,
    backoff_ms: i64,
    is_backoff_fixed: bool,
    timeout_ms: i64,
}

impl MessageType {
    pub(crate) fn from_message(message: &NewMessage) -> Self {
        let shared = Self {
            caller: message.caller.clone(),
            handler: message.handler.clone(),
            function: message.function.clone(),
            type_hash: message.type_hash,
            backoff_ms: 0,
            is_backoff_fixed: false,
            timeout_ms: 0,
        };
        shared.with_settings(message.backoff, message.timeout)
    }

    /// Returns the same type with other settings of its attempts.
    pub(crate) fn with_settings(self, backoff: Backoff, timeout: Duration) -> Self {
        Self {
            backoff_ms: millis(backoff.first),
            is_backoff_fixed: backoff.growth == Growth::Fixed,
            timeout_ms: millis(timeout),
            ..self
        }
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff {
            first: Duration::from_millis(self.backoff_ms.unsigned_abs()),
            growth: if self.is_backoff_fixed { Growth::Fixed } else { Growth::Exponential },
        }
    }

    pub(super) fn from_columns(columns: Columns) -> Result<Self> {
        let (caller, handler, interface, function, type_hash, backoff_ms, is_backoff_fixed, timeout_ms) =
            columns;
        let handler = handler.as_deref().map(HandlerName::parse).transpose();
        let interface = interface.as_deref().map(InterfaceName::parse).transpose();
        let function = interface.map_err(damaged)?.zip(function.as_deref());
        Ok(Self {
            caller: HandlerName::parse(&caller).map_err(damaged)?,
            handler: handler.map_err(damaged)?,
            function: function.map(|(interface, function)| FunctionPath::new(interface, function)),
            type_hash: type_hash.and_then(|bytes| bytes.try_into().ok()).map(TypeHash),
            backoff_ms,
            is_backoff_fixed,
            timeout_ms,
        })
    }

    /// Returns the timeout of one attempt.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.unsigned_abs())
    }
}

/// Returns all types with their ids.
pub(crate) fn message_types(connection: &Connection) -> Result<Vec<(i64, MessageType)>> {
    connection.query(
        "SELECT caller, handler, interface, function, type_hash, backoff_ms, growth, timeout_ms, id \
         FROM message_types",
        (),
        |row| Ok((row.get(8)?, MessageType::from_columns(row.try_into()?)?)),
    )
}

/// Stores a type and returns its id.
pub(crate) fn insert_message_type(connection: &Connection, message_type: &MessageType) -> Result<i64> {
    let function = message_type.function.as_ref();
    connection.value(
        "INSERT INTO message_types (caller, handler, interface, function, type_hash, backoff_ms, \
         growth, timeout_ms) VALUES (?, ?, ?, ?, ?, ?, ?, ?) RETURNING id",
        (
            message_type.caller.as_str(),
            message_type.handler.as_ref().map(HandlerName::as_str),
            function.map(|function| function.interface.as_str()),
            function.map(|function| &*function.function),
            message_type.type_hash.map(|hash| hash.0),
            message_type.backoff_ms,
            message_type.is_backoff_fixed,
            message_type.timeout_ms,
        ),
    )
}
