//! `Server`: the atomic steps of a server that keeps records.
//!
//! A record has a subject, under which only the newest one exists. Each write gets a sequence number that is higher than
//! all before it. A step is tried once: `store` repeats it.

use std::convert::Infallible;
use std::error::Error as StdError;
use std::future::ready;

use cleave_protocol::QueueName;
use futures_util::future::BoxFuture;

use super::Queues;
use super::store::{Draft, Record, Store};
use crate::health::Health;
use crate::{Capacity, Guarantee, Result};

pub(crate) type BoxError = Box<dyn StdError + Send + Sync>;
/// Outcome of one try of a step.
pub(crate) type Tried<T> = std::result::Result<T, Failure>;

/// Why a step failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The record to replace is not the newest one.
    Conflict,
    /// The topic holds as many messages as it may.
    Full,
    NoSpace(NoSpace),
    /// A repetition can succeed.
    Temporary(BoxError),
    Permanent(BoxError),
}

/// The server has reached a limit of its storage. The text names the remedy.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoSpace(pub &'static str);

/// The messages of a topic. Their offsets are consecutive.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicState {
    pub messages: u64,
    pub first: u64,
    pub last: u64,
    /// Time at which the first message was stored.
    pub first_ms: i64,
}

/// A connection to a server, which restores itself.
pub(crate) trait Server: Send + Sync {
    fn health(&self) -> &Health;

    fn guarantee(&self) -> Guarantee;

    /// Fails with the setting to change while new messages would not be kept as the configuration requires.
    fn require(&self) -> Result<()> {
        Ok(())
    }

    /// Returns a setting that must be changed, although messages can still be sent and processed.
    fn defect(&self) -> Option<String> {
        None
    }

    /// Returns the size of the largest record in bytes, and how to raise it.
    fn record_limit(&self) -> (usize, &'static str);

    /// Returns the space for further messages of queues.
    fn free_space(&self) -> BoxFuture<'_, Result<Capacity>>;

    /// Returns the reason if the storage is full.
    fn lack_of_space(&self) -> Option<NoSpace>;

    /// Fails with [`NoSpace`] unless a new message of this size leaves space to process all messages.
    fn admit<'a>(&'a self, store: &'a Store, bytes: usize) -> BoxFuture<'a, Result<()>>;

    /// Frees space after a change of a record has lacked it. Returns false if repeating the change is useless.
    fn release_space<'a>(&'a self, _store: &'a Store) -> BoxFuture<'a, Result<bool>> {
        Box::pin(ready(Ok(false)))
    }

    /// Writes a record if the newest one under its subject has the sequence number `replaced`, or if there is none and
    /// `replaced` is 0. Returns the new sequence number.
    fn write<'a>(&'a self, subject: &'a str, replaced: u64, draft: &'a Draft) -> BoxFuture<'a, Tried<u64>>;

    /// Returns the record with this sequence number, or `None` if it was replaced or removed.
    fn read(&self, seq: u64) -> BoxFuture<'_, Tried<Option<Record>>>;

    /// Returns the newest record of a subject.
    fn newest<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Tried<Option<Record>>>;

    /// Removes a record, which also works in a full store. Fails if it was replaced.
    fn remove(&self, seq: u64) -> BoxFuture<'_, Tried<()>>;

    /// Appends a message to a topic. Returns its offset, or that of the first message if it is a duplicate.
    fn append<'a>(
        &'a self,
        topic: &'a QueueName,
        dedupe_key: Option<&'a str>,
        draft: &'a Draft,
    ) -> BoxFuture<'a, Tried<u64>>;

    /// Returns a message of a topic. Its sequence number is its offset.
    fn read_topic<'a>(&'a self, topic: &'a QueueName, offset: u64) -> BoxFuture<'a, Tried<Option<Record>>>;

    fn topic_state<'a>(&'a self, topic: &'a QueueName) -> BoxFuture<'a, Tried<TopicState>>;

    /// Deletes the messages of a topic that have lower offsets.
    fn delete_before<'a>(&'a self, topic: &'a QueueName, offset: u64) -> BoxFuture<'a, Tried<()>>;

    /// Sets the clock, calls [`Queues::raise_ids_at_start`], and then passes all records and their changes to
    /// [`Queues::apply`] and [`Queues::report`]. Fails when a change may have been missed.
    fn follow<'a>(&'a self, queues: &'a Queues) -> BoxFuture<'a, std::result::Result<Infallible, BoxError>>;

    /// Checks that the server can store records, and returns its latest sequence number.
    fn check<'a>(&'a self, queues: &'a Queues) -> BoxFuture<'a, Result<u64>>;

    /// Sends what is pending, and closes the connection.
    fn close(&self) -> BoxFuture<'_, ()>;
}
