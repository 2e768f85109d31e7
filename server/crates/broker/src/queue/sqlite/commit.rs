//! Stores what handlers write and send during attempts. The state of the handlers is in the same database for this
//! reason.
//!
//! Messages for other engines wait in the outbox, from which `queue/outbox.rs` sends them.

use std::sync::Arc;

use cleave_protocol::builtin::state::{Entry, WriteOutcome};
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::{CommitOutcome, NewMessage, Result};
use cleave_sqlite::{Synchronous, group_commit};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use super::writer::{Commit, Op, Sent};
use super::{SqliteEngine, store};
use crate::queue::schedule::Destination;
use crate::state::{self, StateDatabase, StateReader, StateStore, Write};
use crate::transactions::EntryKey;

impl SqliteEngine {
    /// Returns the state of the handlers. `synchronous` sets the durability of its acknowledged writes.
    pub fn state(&self, synchronous: Synchronous) -> StateStore {
        let database = SqliteState {
            reader: self.state_reader(),
            ops: self.ops.clone(),
        };
        StateStore::new(Arc::new(database), synchronous)
    }

    /// Returns a reader of the state, with connections of its own.
    pub fn state_reader(&self) -> StateReader {
        StateReader::new(&self.db, Arc::clone(&self.shared.state_cache))
    }

    /// Returns true if the queue has its maximum number of messages.
    pub fn is_full(&self, queue: &QueueName) -> bool {
        self.shared.is_full(queue)
    }

    /// Stores a successful attempt completely or not at all.
    pub(in crate::queue) async fn commit(&self, attempt: Commit) -> Result<CommitOutcome> {
        let ready = attempt.messages.iter().filter(|message| message.delay.is_zero());
        let queues: Vec<QueueName> = ready.map(|message| message.queue.clone()).collect();
        let announce = || queues.iter().for_each(|queue| self.shared.announce(queue));
        self.submit_then(attempt, Op::Commit, announce).await
    }

    /// Returns the destinations in other engines for which messages wait.
    pub async fn outbox_destinations(&self) -> Result<Vec<Destination>> {
        let destinations = store::outbox_destinations(self.db.readers()).await;
        destinations.map_err(|error| self.read_error(error))
    }

    /// Returns the number of messages that wait for other engines.
    pub async fn outbox_length(&self) -> Result<u64> {
        let length = store::read_outbox_length(self.db.readers()).await;
        length.map_err(|error| self.read_error(error))
    }

    /// Returns the oldest messages that wait for a destination, with their numbers.
    pub async fn outgoing(&self, destination: &Destination, limit: u32) -> Result<Vec<(i64, NewMessage)>> {
        let now_ms = self.shared.clock.unix_ms();
        let messages = store::outgoing(self.db.readers(), destination, now_ms, limit).await;
        messages.map_err(|error| self.read_error(error))
    }

    /// Removes messages after they were sent.
    pub(in crate::queue) async fn remove_outgoing(&self, sent: Sent) -> Result<()> {
        self.submit(sent, Op::RemoveOutgoing).await
    }

    /// Waits until there are new messages for other engines.
    pub async fn outgoing_added(&self) {
        self.shared.outgoing_added.notified().await;
    }
}

/// The state of the handlers in this database.
#[derive(Debug)]
struct SqliteState {
    reader: StateReader,
    ops: mpsc::Sender<Op>,
}

impl StateDatabase for SqliteState {
    fn get<'a>(
        &'a self,
        handler: &'a HandlerName,
        entry: &'a EntryKey,
    ) -> BoxFuture<'a, std::result::Result<Option<Entry>, state::Error>> {
        Box::pin(async move { Ok(self.reader.get(handler, entry).await?) })
    }

    fn list_keys<'a>(
        &'a self,
        handler: &'a HandlerName,
        bucket: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, std::result::Result<Vec<String>, state::Error>> {
        Box::pin(async move { Ok(self.reader.list_keys(handler, bucket, after, limit).await?) })
    }

    fn write(&self, write: Write) -> BoxFuture<'_, std::result::Result<WriteOutcome, state::Error>> {
        Box::pin(async move { Ok(group_commit::submit(&self.ops, write, Op::State, || {}).await?) })
    }

    fn fault(&self) -> Option<String> {
        self.reader.fault()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.reader.close())
    }
}
