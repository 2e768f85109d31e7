//! Keeps the index of [`Queues`] up to date with the records that the server reports.
//!
//! After a lost connection or a missing record, everything is read again. What happened in the meantime cannot be known:
//! records may have been removed, or lost by a server that did not write them to the disk.

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::clock::to_ms;
use super::ids::Step;
use super::index::{Cursor, Progress, Versioned};
use super::names::Kind;
use super::queues::Queues;
use super::record::{FINISHED_KEPT, Head, Phase};
use super::store::Record;
use crate::{Result, id_floor};

/// Time until the next try after a failure.
const RESTART_DELAY: Duration = Duration::from_millis(200);

impl Queues {
    /// Follows the records for as long as it is polled.
    pub(super) async fn follow(self: Arc<Self>) {
        loop {
            let mut reloads = self.reloads.subscribe();
            self.index.clear();
            self.store.forget_all();
            let problem = tokio::select! {
                Err(error) = self.store.server.follow(&self) => error.to_string(),
                _ = reloads.changed() => "records were removed".to_owned(),
            };
            // At once, so that nothing is sent to a server that may have lost data.
            self.index.clear();
            let last_problem = self.reading_problem.lock().replace(problem.clone());
            // Logged once, because the server can be unreachable for long.
            if last_problem.as_ref() != Some(&problem) {
                let engine = self.store.server.guarantee().engine;
                tracing::warn!("the state of the queues is read again from {engine}: {problem}");
            }
            sleep(RESTART_DELAY).await;
        }
    }

    /// Raises the ids, because the server can have lost records since they were last used.
    pub(crate) async fn raise_ids_at_start(&self, last_seq: u64) -> Result<()> {
        let (_, seen_id) = self.index.ids(|ids| ids.seen);
        let floor = id_floor(self.clock.now_ms()).max(seen_id);
        let step = Step {
            offset: floor.saturating_sub_unsigned(last_seq),
        };
        match self.put_step(step).await {
            // The queues must still be read, so that they can be purged.
            Err(error) if error.is_lack_of_space() => *self.pending_step.lock() = Some(step),
            result => result?,
        }
        Ok(())
    }

    /// Returns the highest sequence number that was read before the follower last started.
    pub(crate) fn seen_seq(&self) -> u64 {
        self.index.ids(|ids| ids.seen.0)
    }

    /// Applies a record. It needs only the size of its payload.
    pub(crate) fn apply(&self, record: &Record, payload_bytes: usize) {
        let index = &self.index;
        match self.names.parse(&record.subject) {
            Some((name, Kind::Message)) => {
                let Some(Versioned { seq, value: mut head }) = decode::<Head>(record) else {
                    return;
                };
                head.payload_bytes = payload_bytes;
                // Whoever wrote the record may have stopped before removing it. All machines may have stopped, so the
                // copies of published messages are recognized for the usual time from now on.
                if head.phase == Phase::Finished && !index.progress().is_loaded {
                    let kept_until_ms = self.clock.now_ms().saturating_add(to_ms(FINISHED_KEPT));
                    head.at_ms = head.at_ms.max(kept_until_ms);
                    self.store.adopt_finished(seq);
                }
                if let Some(replaced) = index.apply_message(&name, seq, &head) {
                    self.store.forget(replaced);
                }
            }
            Some((name, Kind::Settings)) => index.apply(&name, |queue| queue.settings = decode(record)),
            Some((name, Kind::Rate)) => index.apply(&name, |queue| queue.rate = decode(record)),
            Some((name, Kind::Cursor)) => {
                let mut cursor = decode::<Cursor>(record);
                if let Some(cursor) = &mut cursor {
                    cursor.value.written_ms = record.stored_ms;
                }
                index.apply(&name, |queue| queue.cursor = cursor);
            }
            None if record.subject.starts_with(&self.names.step("")) => {
                if let Some(step) = decode(record) {
                    index.ids(|ids| ids.apply(step.seq, step.value));
                }
            }
            None => {}
        }
    }

    /// Applies the removal of a message whose end this machine has not seen.
    pub(crate) fn apply_removal(&self, name: &QueueName, first_seq: u64) {
        if let Some(removed) = self.index.forget_message(name, first_seq) {
            self.store.forget(removed);
        }
    }

    /// Reports that records arrive, although they cannot be applied yet.
    pub(crate) fn report_activity(&self) {
        self.index.activity.note();
    }

    /// Returns how far the follower has read.
    pub(crate) fn progress(&self) -> Progress {
        self.index.progress()
    }

    /// Reports how far the follower has read.
    pub(crate) fn report(&self, progress: Progress) {
        if progress.is_loaded && self.reading_problem.lock().take().is_some() {
            let engine = self.store.server.guarantee().engine;
            tracing::info!("the queues in {engine} have been read again");
        }
        self.index.set_progress(progress);
    }
}

/// Decodes the head of a record. Returns `None` if a newer version or another program has written it.
fn decode<T: DeserializeOwned>(record: &Record) -> Option<Versioned<T>> {
    let head = record
        .head()
        .inspect_err(|error| tracing::warn!("{error}; update this node"));
    let value = head.ok()?;
    Some(Versioned {
        seq: record.seq,
        value,
    })
}
