//! `HomeEngine`: the engine whose database also has the state of the handlers. So what a handler writes and sends during
//! an attempt can be stored together with the end of the message.
//!
//! It is a file in the data directory, or the database of a cluster whose home node can be replaced. Queues without an
//! engine of their own are there too.

use std::path::Path;
use std::sync::Arc;

use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::QueueName;
use cleave_queue_engines::postgres::home::{Attempt, AttemptEntry, HomeDatabase, HomeLease, Outgoing};
use cleave_queue_engines::{CommitOutcome, Engine, EngineOptions, NewMessage, Result};
use cleave_sqlite::Synchronous;

use super::engines::ConnectedEngine;
use super::schedule::Destination;
use super::sqlite::{Commit, Sent, SqliteEngine};
use crate::state::{StateDatabase, StateStore, entry_name};
use crate::transactions::Effects;

/// Where the database is.
#[derive(Debug, Clone, Copy)]
pub(super) enum HomeStorage<'a> {
    /// A file for one machine.
    File(&'a Path),
    /// The database of the cluster in which this node is home.
    Cluster(&'a HomeLease),
}

/// An open database with the state of the handlers. Clones share it.
#[derive(Debug, Clone)]
pub(super) enum HomeEngine {
    Sqlite(SqliteEngine),
    Postgres(Arc<HomeDatabase>),
}

impl HomeEngine {
    /// Opens the database. The writer of a file runs in `tasks`.
    pub(super) async fn open(
        storage: HomeStorage<'_>,
        options: EngineOptions,
        clock: &Clock,
        tasks: &Tasks,
    ) -> Result<Self> {
        match storage {
            HomeStorage::File(file) => {
                let engine = SqliteEngine::open(file, options, clock.clone(), tasks).await?;
                Ok(Self::Sqlite(engine))
            }
            HomeStorage::Cluster(lease) => {
                let database = lease.open_database(options).await?;
                Ok(Self::Postgres(Arc::new(database)))
            }
        }
    }

    pub(super) fn engine(&self) -> Arc<dyn Engine> {
        match self {
            Self::Sqlite(engine) => Arc::new(engine.clone()),
            Self::Postgres(database) => database.engine(),
        }
    }

    /// Returns true if another node can become home and then uses the database.
    pub(super) fn is_shared(&self) -> bool {
        matches!(self, Self::Postgres(_))
    }

    /// Returns the state of the handlers. `synchronous` sets the durability of writes to a file.
    pub(super) fn state(&self, synchronous: Synchronous) -> StateStore {
        match self {
            Self::Sqlite(engine) => engine.state(synchronous),
            Self::Postgres(database) => {
                StateStore::new(Arc::clone(database) as Arc<dyn StateDatabase>, synchronous)
            }
        }
    }

    /// Starts the task that ends leases and delays. A server needs none.
    pub(super) fn spawn_sweeper(&self, tasks: &Tasks) {
        if let Self::Sqlite(engine) = self {
            engine.spawn_sweeper(tasks);
        }
    }

    /// Returns true if the queue is known to have its maximum number of messages.
    pub(super) fn is_full(&self, queue: &QueueName) -> bool {
        match self {
            Self::Sqlite(engine) => engine.is_full(queue),
            // The end of the attempt decides.
            Self::Postgres(_) => false,
        }
    }

    /// Stores a successful attempt completely or not at all.
    pub(super) async fn commit(&self, attempt: Commit) -> Result<CommitOutcome> {
        match self {
            Self::Sqlite(engine) => engine.commit(attempt).await,
            Self::Postgres(database) => database.commit(to_attempt(attempt)).await,
        }
    }

    /// Returns the destinations in other engines for which messages wait.
    pub(super) async fn outbox_destinations(&self) -> Result<Vec<Destination>> {
        let database = match self {
            Self::Sqlite(engine) => return engine.outbox_destinations().await,
            Self::Postgres(database) => database,
        };
        let destinations = database
            .outbox_destinations()
            .await?
            .into_iter()
            .map(|(is_topic, name)| Destination::new(is_topic, name));
        Ok(destinations.collect())
    }

    /// Returns the number of messages that wait for other engines.
    pub(super) async fn outbox_length(&self) -> Result<u64> {
        match self {
            Self::Sqlite(engine) => engine.outbox_length().await,
            Self::Postgres(database) => database.outbox_length().await,
        }
    }

    /// Returns the oldest messages that wait for a destination, with their numbers.
    pub(super) async fn outgoing(
        &self,
        destination: &Destination,
        limit: u32,
    ) -> Result<Vec<(i64, NewMessage)>> {
        match self {
            Self::Sqlite(engine) => engine.outgoing(destination, limit).await,
            Self::Postgres(database) => {
                let is_topic = matches!(destination, Destination::Topic(_));
                database.outgoing(is_topic, destination.name(), limit).await
            }
        }
    }

    /// Removes messages after they were sent.
    pub(super) async fn remove_outgoing(&self, sent: Sent) -> Result<()> {
        match self {
            Self::Sqlite(engine) => engine.remove_outgoing(sent).await,
            Self::Postgres(database) => database.remove_outgoing(&sent.ids, &sent.refused).await,
        }
    }

    /// Waits until there are new messages for other engines.
    pub(super) async fn outgoing_added(&self) {
        match self {
            Self::Sqlite(engine) => engine.outgoing_added().await,
            Self::Postgres(database) => database.outgoing_added().await,
        }
    }

    /// Finishes accepted operations, as far as a server answers, and closes the database.
    pub(super) async fn close(&self) {
        match self {
            Self::Sqlite(engine) => engine.close().await,
            Self::Postgres(database) => ConnectedEngine::new(database.engine(), None).close().await,
        }
    }
}

/// Converts an attempt for the database of a cluster.
fn to_attempt(commit: Commit) -> Attempt {
    let outgoing = commit
        .outgoing
        .into_iter()
        .map(|(is_topic, message)| Outgoing { is_topic, message });
    Attempt {
        fence: commit.fence,
        entries: to_entries(&commit.effects),
        messages: commit.messages,
        publications: commit.publications,
        outgoing: outgoing.collect(),
    }
}

fn to_entries(effects: &Effects) -> Vec<AttemptEntry> {
    let Some((handler, writes)) = effects.writes() else {
        return Vec::new();
    };
    let entries = writes.into_iter().map(|write| AttemptEntry {
        name: entry_name(handler, write.entry),
        expected: write.expected,
        value: write.value.cloned(),
    });
    entries.collect()
}
