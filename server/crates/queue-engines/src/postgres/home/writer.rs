//! `HomeWriter`: stores everything that the handlers of a home node write, and the ends of their attempts.
//!
//! Operations that arrive together share a transaction. An attempt is stored completely or not at all. If one of its
//! messages is rejected, the transaction is repeated without that attempt.
//!
//! Writes of entries are numbered, and the database accepts only the next number. So a write that arrives late, after
//! its connection was given up, cannot change what was decided without it.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use cleave_protocol::builtin::state::WriteOutcome;
use parking_lot::Mutex;
use sqlx::Connection;
use sqlx::postgres::PgConnection;

use super::entry_changes::{EntryChanges, StoredEntries};
use super::outbox::Outbox;
use super::{Attempt, EntryName, Outgoing, StateWrite};
use crate::postgres::Shared;
use crate::postgres::batcher::Batch;
use crate::postgres::batches::{message_bytes, outcome, unique};
use crate::postgres::store::{self, Ended, entries::VERSIONS_TAKEN};
use crate::{CommitOutcome, Error, Fence, MessageId, NewMessage, RejectReason, Settled, Settlement};

/// Estimated size of an entry without its value.
const ENTRY_BYTES: usize = 256;

/// An operation of the writer.
pub(super) enum HomeWrite {
    State(StateWrite),
    Attempt(Attempt),
}

/// Result of a [`HomeWrite`].
#[derive(Debug)]
pub(super) enum HomeWritten {
    State(WriteOutcome),
    Attempt(CommitOutcome),
}

/// Only one task uses it, so the transactions follow each other.
pub(super) struct HomeWriter {
    shared: Arc<Shared>,
    outbox: Arc<Outbox>,
    /// Versions that were taken from the database and not assigned yet.
    versions: Mutex<Range<u64>>,
    /// Number of the last write of entries. `None` while that is unknown: at the beginning and after a failure.
    last_write: Mutex<Option<i64>>,
}

/// An attempt that cannot be stored. Its transaction must be repeated without it.
struct Excluded {
    /// Index among the operations of the transaction.
    index: usize,
    outcome: CommitOutcome,
}

impl HomeWriter {
    pub(super) fn new(shared: Arc<Shared>, outbox: Arc<Outbox>) -> Self {
        Self {
            shared,
            outbox,
            versions: Mutex::new(0..0),
            last_write: Mutex::new(None),
        }
    }

    /// Takes one version for each entry that the operations can write.
    async fn take_versions(
        &self,
        connection: &mut PgConnection,
        inputs: &[HomeWrite],
    ) -> sqlx::Result<Range<u64>> {
        let writes = inputs.iter().map(|input| match input {
            HomeWrite::State(_) => 1,
            HomeWrite::Attempt(attempt) => attempt.entries.len() as u64,
        });
        let count: u64 = writes.sum();
        let taken = take(&mut self.versions.lock(), count);
        if let Some(taken) = taken {
            return Ok(taken);
        }
        let first = store::entries::next_versions(connection).await?;
        let mut versions = self.versions.lock();
        *versions = first..first + VERSIONS_TAKEN;
        Ok(take(&mut versions, count).expect("a batch writes fewer entries than versions are taken"))
    }

    /// Returns the number of the last write of entries, and forgets it until the next one has succeeded.
    async fn take_last_write(&self, connection: &mut PgConnection) -> sqlx::Result<i64> {
        let known = self.last_write.lock().take();
        match known {
            Some(number) => Ok(number),
            None => {
                let number = store::entries::last_write(connection).await?;
                // The transaction that failed before may have stored messages nevertheless.
                self.outbox.wake_sender();
                Ok(number)
            }
        }
    }

    /// Stores the operations. Attempts in `excluded` get the outcome there.
    async fn store<'a>(
        &self,
        connection: &mut PgConnection,
        inputs: &'a [HomeWrite],
        mut changes: EntryChanges<'a>,
        last_write: i64,
        excluded: &HashMap<usize, CommitOutcome>,
    ) -> sqlx::Result<Result<Vec<HomeWritten>, Excluded>> {
        let mut transaction = connection.begin().await?;
        let mut leased = lock(&mut transaction, inputs).await?;
        let mut accepted = Accepted::default();
        let mut outcomes = Vec::with_capacity(inputs.len());
        for (index, input) in inputs.iter().enumerate() {
            let attempt = match input {
                HomeWrite::State(write) => {
                    outcomes.push(HomeWritten::State(changes.write(write)));
                    continue;
                }
                HomeWrite::Attempt(attempt) => attempt,
            };
            let is_leased = |fence: Fence| leased.get(&fence.id) == Some(&fence.lease_number);
            let outcome = if let Some(excluded) = excluded.get(&index) {
                excluded.clone()
            } else if attempt.fence.is_some_and(|fence| !is_leased(fence)) {
                CommitOutcome::Settled(Settled::Stale)
            } else if let Some(key) = changes.find_conflict(attempt) {
                CommitOutcome::Conflict(key.to_owned())
            } else {
                changes.apply(attempt);
                accepted.add(index, attempt);
                match attempt.fence {
                    Some(fence) => {
                        // A repeated request for the same attempt must not store it again.
                        leased.remove(&fence.id);
                        CommitOutcome::Settled(Settled::Done)
                    }
                    None => CommitOutcome::Stored,
                }
            };
            outcomes.push(HomeWritten::Attempt(outcome));
        }
        let last_write = write_entries(&mut transaction, last_write, &changes).await?;
        let ended = match accepted.store(&mut transaction, &self.shared).await? {
            Ok(ended) => ended,
            Err(excluded) => {
                transaction.rollback().await?;
                return Ok(Err(excluded));
            }
        };
        transaction.commit().await?;
        *self.last_write.lock() = Some(last_write);
        accepted.announce(&ended, &self.shared, &self.outbox);
        Ok(Ok(outcomes))
    }

    /// Creates the queues of new messages if necessary. Returns the attempts that cannot be stored.
    async fn exclude(
        &self,
        connection: &mut PgConnection,
        inputs: &[HomeWrite],
    ) -> sqlx::Result<HashMap<usize, CommitOutcome>> {
        let mut excluded = HashMap::new();
        for (index, input) in inputs.iter().enumerate() {
            let HomeWrite::Attempt(attempt) = input else {
                continue;
            };
            let messages: Vec<&NewMessage> = attempt.messages.iter().collect();
            let reasons = self.shared.catalog.admit(connection, &messages).await?;
            let mut rejected = messages.into_iter().zip(reasons);
            let rejected = rejected.find_map(|(message, reason)| Some(refuse(message, reason?)));
            let topics = &self.shared.catalog.options.topics;
            let has_no_topic = |message: &&NewMessage| !topics.contains_key(&message.queue);
            let refused = rejected
                .or_else(|| {
                    let message = attempt.publications.iter().find(has_no_topic)?;
                    Some(refuse(message, RejectReason::NoSuchTopic))
                })
                .or_else(|| self.outbox.refuse(&attempt.outgoing));
            if let Some(refused) = refused {
                excluded.insert(index, refused);
            }
        }
        Ok(excluded)
    }
}

/// Takes the next `count` numbers of a range, if it has so many.
fn take(range: &mut Range<u64>, count: u64) -> Option<Range<u64>> {
    let end = range.start + count;
    if end > range.end {
        return None;
    }
    let taken = range.start..end;
    range.start = end;
    Some(taken)
}

fn refuse(message: &NewMessage, reason: RejectReason) -> CommitOutcome {
    CommitOutcome::Refused(Error::refused(&message.queue, reason).to_string())
}

/// Reads the entries on which the operations depend.
async fn read_entries<'a>(
    connection: &mut PgConnection,
    inputs: &'a [HomeWrite],
) -> sqlx::Result<StoredEntries<'a>> {
    // True if the value is needed too.
    let mut needed: HashMap<&EntryName, bool> = HashMap::new();
    for input in inputs {
        match input {
            HomeWrite::State(write) if write.kind.reads_entry() => {
                needed.insert(&write.entry, true);
            }
            HomeWrite::State(_) => {}
            HomeWrite::Attempt(attempt) => {
                for entry in attempt.entries.iter().filter(|entry| entry.expected.is_some()) {
                    needed.entry(&entry.name).or_default();
                }
            }
        }
    }
    if needed.is_empty() {
        return Ok(StoredEntries::new());
    }
    let needed: Vec<(&EntryName, bool)> = needed.into_iter().collect();
    let entries = store::entries::entries(connection, &needed).await?;
    Ok(needed.into_iter().map(|(name, _)| name).zip(entries).collect())
}

/// Locks everything that the ends of the attempts and their messages change. Returns the leases that are still valid.
async fn lock(connection: &mut PgConnection, inputs: &[HomeWrite]) -> sqlx::Result<HashMap<MessageId, u32>> {
    let attempts = || {
        inputs.iter().filter_map(|input| match input {
            HomeWrite::Attempt(attempt) => Some(attempt),
            HomeWrite::State(_) => None,
        })
    };
    let ids: Vec<MessageId> = attempts().filter_map(|attempt| Some(attempt.fence?.id)).collect();
    let mut keys: Vec<(String, Option<&str>)> = Vec::new();
    for message in attempts().flat_map(|attempt| &attempt.messages) {
        let queue = message.queue.to_string();
        keys.push((queue.clone(), message.order_key.as_deref()));
        keys.push((queue, message.dedupe_key.as_deref()));
    }
    for message in attempts().flat_map(|attempt| &attempt.publications) {
        // As in the function `publish` of the database.
        keys.push((format!("/{}", message.queue), message.dedupe_key.as_deref()));
    }
    let leases = store::lock_attempts(connection, &ids, &keys).await?;
    Ok(leases.into_iter().collect())
}

/// The attempts of a transaction that can be stored, with their indexes.
#[derive(Default)]
struct Accepted<'a> {
    settlements: Vec<(usize, (Fence, Settlement))>,
    messages: Vec<(usize, &'a NewMessage)>,
    publications: Vec<(usize, &'a NewMessage)>,
    outgoing: Vec<&'a Outgoing>,
}

impl<'a> Accepted<'a> {
    fn add(&mut self, index: usize, attempt: &'a Attempt) {
        let settlement = attempt.fence.map(|fence| (index, (fence, Settlement::Done)));
        self.settlements.extend(settlement);
        let indexed = |message| (index, message);
        self.messages.extend(attempt.messages.iter().map(indexed));
        self.publications.extend(attempt.publications.iter().map(indexed));
        self.outgoing.extend(&attempt.outgoing);
    }

    /// Settles the messages, and stores the new ones. Returns the first attempt for which that is impossible.
    async fn store(
        &self,
        connection: &mut PgConnection,
        shared: &Shared,
    ) -> sqlx::Result<Result<Vec<Ended>, Excluded>> {
        let mut ended = Vec::new();
        if !self.settlements.is_empty() {
            let settlements: Vec<&(Fence, Settlement)> = self
                .settlements
                .iter()
                .map(|(_, settlement)| settlement)
                .collect();
            ended = store::settle(connection, &settlements).await?;
        }
        let is_ended = |fence: &Fence| ended.iter().any(|ended| ended.id == fence.id);
        let expired = self.settlements.iter().find(|(_, (fence, _))| !is_ended(fence));
        if let Some((index, _)) = expired {
            return Ok(Err(Excluded {
                index: *index,
                outcome: CommitOutcome::Settled(Settled::Stale),
            }));
        }
        let options = &shared.catalog.options;
        for (indexed, is_topic) in [(&self.messages, false), (&self.publications, true)] {
            let messages: Vec<&NewMessage> = indexed.iter().map(|(_, message)| *message).collect();
            let (sent, places) = unique(&messages);
            let stored = match is_topic {
                _ if sent.is_empty() => continue,
                true => store::publish(connection, &sent).await?,
                false => store::enqueue(connection, &shared.catalog.highest_id, &sent).await?,
            };
            for ((index, message), place) in indexed.iter().zip(places) {
                let messages_max = if is_topic {
                    options
                        .topics
                        .get(&message.queue)
                        .map_or(0, |topic| topic.messages_max)
                } else {
                    options.queue(&message.queue).messages_max
                };
                if let Err(reason) = outcome(stored[place], messages_max) {
                    return Ok(Err(Excluded {
                        index: *index,
                        outcome: refuse(message, reason),
                    }));
                }
            }
        }
        if !self.outgoing.is_empty() {
            store::outbox::insert(connection, &self.outgoing).await?;
        }
        Ok(Ok(ended))
    }

    /// Wakes everyone who waits for the stored changes.
    fn announce(&self, ended: &[Ended], shared: &Shared, outbox: &Outbox) {
        let without_index = |indexed: &[(usize, &'a NewMessage)]| -> Vec<&'a NewMessage> {
            indexed.iter().map(|(_, message)| *message).collect()
        };
        shared.announce_messages(&without_index(&self.messages));
        shared.announce_publications(&without_index(&self.publications));
        ended.iter().for_each(|ended| shared.announce_end(ended));
        outbox.added(self.outgoing.len());
    }
}

impl Batch for HomeWriter {
    type Input = HomeWrite;
    type Output = HomeWritten;

    fn bytes(write: &HomeWrite) -> usize {
        let attempt = match write {
            HomeWrite::State(write) => return ENTRY_BYTES + write.kind.value_bytes(),
            HomeWrite::Attempt(attempt) => attempt,
        };
        let values: usize = attempt
            .entries
            .iter()
            .filter_map(|entry| entry.value.as_ref())
            .map(bytes::Bytes::len)
            .sum();
        let messages: usize = attempt.all_messages().map(message_bytes).sum();
        ENTRY_BYTES * (attempt.entries.len() + 1) + values + messages
    }

    async fn execute(
        &self,
        connection: &mut PgConnection,
        inputs: &[HomeWrite],
    ) -> sqlx::Result<Vec<HomeWritten>> {
        let versions = self.take_versions(connection, inputs).await?;
        // Before the entries are read, so that a write after that is noticed.
        let last_write = self.take_last_write(connection).await?;
        let entries = read_entries(connection, inputs).await?;
        if inputs.iter().all(|input| matches!(input, HomeWrite::State(_))) {
            let mut changes = EntryChanges::new(&entries, versions);
            let outcomes = write_state(inputs, &mut changes);
            // A single statement, which needs no explicit transaction.
            let last_write = write_entries(connection, last_write, &changes).await?;
            *self.last_write.lock() = Some(last_write);
            return Ok(outcomes);
        }
        let mut excluded = self.exclude(connection, inputs).await?;
        loop {
            let changes = EntryChanges::new(&entries, versions.clone());
            match self
                .store(connection, inputs, changes, last_write, &excluded)
                .await?
            {
                Ok(outcomes) => return Ok(outcomes),
                Err(Excluded { index, outcome }) => _ = excluded.insert(index, outcome),
            }
        }
    }
}

/// Applies writes to the state, which are all operations. Returns their outcomes.
fn write_state<'a>(inputs: &'a [HomeWrite], changes: &mut EntryChanges<'a>) -> Vec<HomeWritten> {
    let writes = inputs.iter().filter_map(|input| match input {
        HomeWrite::State(write) => Some(write),
        HomeWrite::Attempt(_) => None,
    });
    let outcomes = writes.map(|write| HomeWritten::State(changes.write(write)));
    outcomes.collect()
}

/// Stores the changed entries, if there are any. Returns the number of the last write.
async fn write_entries(
    connection: &mut PgConnection,
    last_write: i64,
    changes: &EntryChanges<'_>,
) -> sqlx::Result<i64> {
    let rows = changes.to_rows();
    if rows.is_empty() {
        return Ok(last_write);
    }
    store::entries::write_entries(connection, last_write + 1, &rows).await?;
    Ok(last_write + 1)
}
