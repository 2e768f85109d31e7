//! `MessageTypes`: all message types in memory, so that a message only needs the number of its type.

use std::sync::Arc;

use protocol::FunctionPath;
use rustc_hash::FxHashMap;
use sqlx::sqlite::SqliteConnection;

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
    pub(super) async fn load(connection: &mut SqliteConnection) -> Result<Self, sqlx::Error> {
        let mut types = Self::default();
        for (id, message_type) in store::message_types(connection).await? {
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
    pub(super) async fn id_of(
        &mut self,
        connection: &mut SqliteConnection,
        message_type: MessageType,
    ) -> Result<i64, sqlx::Error> {
        if let Some(id) = self.ids.get(&message_type) {
            return Ok(*id);
        }
        let id = store::insert_message_type(connection, &message_type).await?;
        self.insert(id, message_type);
        Ok(id)
    }

    /// Returns a stored type. A missing one means that the file is damaged.
    pub(super) fn get(&self, id: i64) -> Result<&KnownType, sqlx::Error> {
        let known = self.types.get(&id);
        known.ok_or_else(|| sqlx::Error::Decode(format!("unknown message type {id}").into()))
    }
}
