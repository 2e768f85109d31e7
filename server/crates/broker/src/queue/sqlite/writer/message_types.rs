//! `MessageTypes`: all message types in memory, so that a message only needs the number of its type.

use std::sync::Arc;

use cleave_protocol::FunctionPath;
use cleave_sqlite::{Connection, SqlError};
use rustc_hash::FxHashMap;

use super::batch::SqlResult;
use crate::queue::sqlite::store::{self, MessageType};

/// A message type as leases use it.
#[derive(Debug)]
pub(super) struct KnownType {
    pub message_type: MessageType,
    /// The function of the type, for all leases of its messages.
    pub function: Option<Arc<FunctionPath>>,
}

#[derive(Debug, Default)]
pub(super) struct MessageTypes {
    ids: FxHashMap<MessageType, i64>,
    types: FxHashMap<i64, KnownType>,
}

impl MessageTypes {
    pub(super) fn load(connection: &Connection) -> SqlResult<Self> {
        let mut types = Self::default();
        for (id, message_type) in store::message_types(connection)? {
            types.insert(id, message_type);
        }
        Ok(types)
    }

    fn insert(&mut self, id: i64, message_type: MessageType) {
        let known = KnownType {
            function: message_type.function.clone().map(Arc::new),
            message_type: message_type.clone(),
        };
        self.ids.insert(message_type, id);
        self.types.insert(id, known);
    }

    /// Returns the number of a type, and stores the type if it is new.
    pub(super) fn id_of(&mut self, connection: &Connection, message_type: MessageType) -> SqlResult<i64> {
        if let Some(id) = self.ids.get(&message_type) {
            return Ok(*id);
        }
        let id = store::insert_message_type(connection, &message_type)?;
        self.insert(id, message_type);
        Ok(id)
    }

    /// Returns a stored type. A missing one means that the file is damaged.
    pub(super) fn get(&self, id: i64) -> SqlResult<&KnownType> {
        let known = self.types.get(&id);
        known.ok_or_else(|| SqlError::Unexpected(format!("unknown message type {id}")))
    }
}
