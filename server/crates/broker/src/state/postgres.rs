//! The state of the handlers in the database of a cluster, so that the next home node has it too.

use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::{Entry, WriteOutcome};
use cleave_queue_engines::postgres::home::{EntryName, HomeDatabase, StateWrite};
use futures_util::future::BoxFuture;

use super::{Error, StateDatabase, Write};
use crate::transactions::EntryKey;

/// Returns the name of an entry in the database of a cluster.
pub fn entry_name(handler: &HandlerName, entry: &EntryKey) -> EntryName {
    EntryName {
        handler: handler.clone(),
        bucket: entry.bucket.clone(),
        key: entry.key.clone(),
    }
}

impl StateDatabase for HomeDatabase {
    fn get<'a>(
        &'a self,
        handler: &'a HandlerName,
        entry: &'a EntryKey,
    ) -> BoxFuture<'a, Result<Option<Entry>, Error>> {
        let name = entry_name(handler, entry);
        Box::pin(async move { Ok(self.entry(name).await?) })
    }

    fn list_keys<'a>(
        &'a self,
        handler: &'a HandlerName,
        bucket: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        let keys = self.keys(handler.clone(), bucket.to_owned(), after.to_owned(), limit);
        Box::pin(async move { Ok(keys.await?) })
    }

    /// Every acknowledged write is on the disk of the server, whatever durability it asks for.
    fn write(&self, write: Write) -> BoxFuture<'_, Result<WriteOutcome, Error>> {
        let write = StateWrite {
            entry: EntryName {
                handler: write.handler,
                bucket: write.entry.bucket,
                key: write.entry.key,
            },
            kind: write.kind,
        };
        Box::pin(async move { Ok(Self::write(self, write).await?) })
    }

    fn fault(&self) -> Option<String> {
        self.problem()
    }

    /// The connections are also those of the queues, which close them.
    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}
