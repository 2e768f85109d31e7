//! SQL statements about message types.

use std::time::Duration;

use messaging::{Backoff, Growth, NewMessage};
use protocol::{FunctionPath, HandlerName, TypeHash};
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::{Result, millis, parse_function, parse_handler, parse_name};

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

    /// Reads a type from eight columns, the first of which is the caller.
    pub(super) fn from_row(row: &SqliteRow, column: usize) -> Result<Self> {
        let type_hash: Option<Vec<u8>> = row.try_get(column + 4)?;
        Ok(Self {
            caller: parse_name(row, column, HandlerName::parse)?,
            handler: parse_handler(row, column + 1)?,
            function: parse_function(row, column + 2)?,
            type_hash: type_hash.and_then(|bytes| bytes.try_into().ok()).map(TypeHash),
            backoff_ms: row.try_get(column + 5)?,
            is_backoff_fixed: row.try_get(column + 6)?,
            timeout_ms: row.try_get(column + 7)?,
        })
    }

    /// Returns the timeout of one attempt.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.unsigned_abs())
    }
}

/// Returns all types with their ids.
pub(crate) async fn message_types(connection: &mut SqliteConnection) -> Result<Vec<(i64, MessageType)>> {
    let rows = sqlx::query(
        "SELECT id, caller, handler, interface, function, type_hash, backoff_ms, growth, timeout_ms \
         FROM message_types",
    )
    .fetch_all(connection)
    .await?;
    rows.iter()
        .map(|row| Ok((row.try_get(0)?, MessageType::from_row(row, 1)?)))
        .collect()
}

/// Stores a type and returns its id.
pub(crate) async fn insert_message_type(
    connection: &mut SqliteConnection,
    message_type: &MessageType,
) -> Result<i64> {
    let function = message_type.function.as_ref();
    let result = sqlx::query(
        "INSERT INTO message_types (caller, handler, interface, function, type_hash, backoff_ms, growth, timeout_ms) \
         VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
    )
    .bind(message_type.caller.as_str())
    .bind(message_type.handler.as_ref().map(HandlerName::as_str))
    .bind(function.map(|function| function.interface.as_str()))
    .bind(function.map(|function| function.function.as_ref()))
    .bind(message_type.type_hash.map(|hash| hash.0.to_vec()))
    .bind(message_type.backoff_ms)
    .bind(message_type.is_backoff_fixed)
    .bind(message_type.timeout_ms)
    .execute(connection)
    .await?;
    Ok(result.last_insert_rowid())
}
