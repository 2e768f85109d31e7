//! `HomeDatabase`: queues, topics and the state of the handlers in one database, for the home node of a cluster.
//!
//! What a handler writes and sends during an attempt is stored together with the end of the message. Messages for
//! other engines wait in an outbox, from which the home node sends them.

use std::fmt;
use std::sync::Arc;

use cleave_protocol::builtin::state::{Entry, WriteOutcome};
use cleave_protocol::{HandlerName, QueueName};
use futures_util::future::BoxFuture;

use super::lease::LeaseMonitor;
use super::outbox::Outbox;
use super::writer::{HomeWrite, HomeWriter, HomeWritten};
use super::{Attempt, EntryName, StateWrite};
use crate::postgres::batcher::{self, BatcherOf};
use crate::postgres::connections::Connections;
use crate::postgres::{PostgresEngine, check, store};
use crate::{CommitOutcome, Engine, EngineOptions, NewMessage, Result};

/// Everything that the handlers of a cluster store.
pub struct HomeDatabase {
    engine: Arc<PostgresEngine>,
    writer: BatcherOf<HomeWriter>,
    outbox: Arc<Outbox>,
    lease: LeaseMonitor,
}

impl HomeDatabase {
    pub(super) async fn open(
        connections: Connections,
        options: EngineOptions,
        lease: LeaseMonitor,
    ) -> Result<Self> {
        let engine = PostgresEngine::open(connections, options).await?;
        let connections = &engine.shared.connections;
        let prepared =
            connections.query(async move |connection| store::outbox::retry_refused(connection).await);
        let outbox = match prepared.await {
            Ok(length) => Arc::new(Outbox::new(length)),
            Err(error) => {
                engine.close().await;
                return Err(error);
            }
        };
        let writer = HomeWriter::new(Arc::clone(&engine.shared), Arc::clone(&outbox));
        let writer = batcher::start(writer, connections, &engine.tasks);
        Ok(Self {
            engine,
            writer,
            outbox,
            lease,
        })
    }

    /// Returns the engine for queues and topics. Closing it also closes the state.
    pub fn engine(&self) -> Arc<dyn Engine> {
        Arc::clone(&self.engine) as Arc<dyn Engine>
    }

    /// Returns the reason why nothing can be stored at the moment, or why another node may be home.
    pub fn problem(&self) -> Option<String> {
        self.engine.problem().or_else(|| self.lease.problem())
    }

    /// Returns an entry of the state.
    pub fn entry(&self, name: EntryName) -> BoxFuture<'_, Result<Option<Entry>>> {
        let reading = self
            .engine
            .query(async move |connection, _| store::entries::entry(connection, &name).await);
        self.engine.tasks.run(reading)
    }

    /// Returns up to `limit` keys of a bucket behind `after`, in byte order.
    pub fn keys(
        &self,
        handler: HandlerName,
        bucket: String,
        after: String,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<String>>> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        self.engine
            .tasks
            .run(self.engine.query(async move |connection, _| {
                store::entries::keys(connection, &handler, &bucket, &after, limit).await
            }))
    }

    /// Changes an entry of the state, and returns the outcome after the commit.
    pub async fn write(&self, write: StateWrite) -> Result<WriteOutcome> {
        let writing = self
            .engine
            .tasks
            .limited(self.writer.submit(HomeWrite::State(write)));
        match self.engine.shared.connections.durably(writing).await? {
            HomeWritten::State(outcome) => Ok(outcome),
            HomeWritten::Attempt(_) => unreachable!("a write to the state is no attempt"),
        }
    }

    /// Stores a successful attempt completely or not at all.
    pub async fn commit(&self, attempt: Attempt) -> Result<CommitOutcome> {
        let invalid = attempt.all_messages().find_map(|message| check(message).err());
        if let Some(error) = invalid {
            return Ok(CommitOutcome::Refused(error.to_string()));
        }
        // If the server loses the end of one of its own messages, the attempt is repeated. So consuming can go on.
        let is_repeatable = attempt.fence.is_some();
        let writing = self
            .engine
            .tasks
            .limited(self.writer.submit(HomeWrite::Attempt(attempt)));
        let written = if is_repeatable {
            writing.await?
        } else {
            self.engine.shared.connections.durably(writing).await?
        };
        match written {
            HomeWritten::Attempt(outcome) => Ok(outcome),
            HomeWritten::State(_) => unreachable!("an attempt is no write to the state"),
        }
    }

    /// Returns the destinations in other engines for which messages wait. True means a topic.
    pub async fn outbox_destinations(&self) -> Result<Vec<(bool, QueueName)>> {
        self.engine
            .query(async move |connection, _| store::outbox::destinations(connection).await)
            .await
    }

    /// Returns the number of messages that wait for other engines.
    pub fn outbox_length(&self) -> BoxFuture<'_, Result<u64>> {
        Box::pin(
            self.engine
                .query(async move |connection, _| store::outbox::length(connection).await),
        )
    }

    /// Returns the oldest messages that wait for a destination, with their numbers.
    pub async fn outgoing(
        &self,
        is_topic: bool,
        destination: &QueueName,
        limit: u32,
    ) -> Result<Vec<(i64, NewMessage)>> {
        self.engine
            .query(async move |connection, _| {
                store::outbox::messages(connection, is_topic, destination, limit).await
            })
            .await
    }

    /// Removes messages that were sent. Refused ones are tried again by the next home node.
    pub async fn remove_outgoing(&self, sent: &[i64], refused: &[i64]) -> Result<()> {
        let removed = self
            .engine
            .query(async move |connection, _| store::outbox::remove(connection, sent, refused).await);
        self.outbox.removed(removed.await?);
        Ok(())
    }

    /// Waits until there are new messages for other engines.
    pub async fn outgoing_added(&self) {
        self.outbox.wait().await;
    }
}

impl fmt::Debug for HomeDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HomeDatabase").field(&self.engine).finish()
    }
}
