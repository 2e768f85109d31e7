//! `Queues`: what all operations on queues share.
//!
//! Every change of a message goes through [`Queues::change`]: it reads the record, computes the next one and writes it,
//! unless another machine was faster. This also rejects late settlements. `sending`, `leases` and `admin` have the
//! operations.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::QueueName;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{SemaphorePermit, watch};

use super::clock::Clock;
use super::ids::Step;
use super::index::Index;
use super::names::Names;
use super::record::{Content, Head, Phase};
use super::server::{BoxError, Server};
use super::store::{Draft, OPERATION_TIMEOUT, Record, Store, at_once};
use crate::transfer::{READ_BYTES_MAX, Window};
use crate::{EngineOptions, Error, Fence, MessageId, QueueStatus, Result, Settled, Settlement};

/// Number of tries to change a record that other machines change too.
pub(super) const CHANGES_MAX: u32 = 5;
/// Number of records that are removed at the same time.
const REMOVED_TOGETHER: usize = 64;
/// Size of the new messages that are written at the same time.
const SENT_BYTES_MAX: usize = 1 << 20;
/// Time without data after which the start of the engine fails.
const START_SILENCE_MAX: Duration = Duration::from_secs(20);
/// Number of periods of [`OPERATION_TIMEOUT`] with a failure of the follower after which the start fails.
const START_FAILURES_MAX: u32 = 3;

/// Everything that operations need.
pub(crate) struct Queues {
    pub names: Names,
    pub options: EngineOptions,
    pub store: Store,
    pub(super) index: Index,
    pub clock: Clock,
    /// Messages that are being read.
    reads: Window,
    /// New messages that are being written.
    pub(super) sends: Window,
    /// Why the state of the queues could not be read, until it is.
    pub(super) reading_problem: Mutex<Option<String>>,
    /// Makes the follower start again.
    pub(super) reloads: watch::Sender<()>,
    /// The last record that the index had, but the server did not.
    pub(super) missing: Mutex<Option<Missing>>,
    /// A step that had no space. It must be stored before the next message.
    pub(super) pending_step: Mutex<Option<Step>>,
}

/// A record that was replaced by another machine, or removed without a trace.
#[derive(Debug)]
pub(super) struct Missing {
    queue: QueueName,
    id: MessageId,
    seq: u64,
}

/// A message that is being changed.
#[derive(Debug)]
pub(super) struct Change {
    pub head: Head,
    pub payload: Bytes,
    /// The record before the change.
    pub record: Record,
}

impl Change {
    pub(super) fn content(&self) -> Result<Content> {
        Content::decode(&self.payload).ok_or_else(|| self.record.damaged("its content is incomplete"))
    }

    /// Ends the message, which then needs no content.
    pub(super) fn finish(&mut self, now_ms: i64, dedupe_window: Duration) {
        self.head.finish(now_ms, dedupe_window);
        self.payload = Bytes::new();
    }

    /// Applies the end of an attempt that did not succeed.
    pub(super) fn settle(&mut self, settlement: &Settlement, fence: &Fence, now_ms: i64) -> Result<Settled> {
        let mut content = self.content()?;
        let settled = self
            .head
            .settle(&mut content, settlement, fence.trace, now_ms, rand::random());
        self.payload = content.encode();
        Ok(settled)
    }
}

impl Queues {
    pub(super) fn new(server: Arc<dyn Server>, names: Names, options: EngineOptions) -> Self {
        Self {
            names,
            store: Store::new(server),
            index: Index::new(options.clone()),
            options,
            clock: Clock::default(),
            reads: Window::new(READ_BYTES_MAX),
            sends: Window::new(SENT_BYTES_MAX),
            reading_problem: Mutex::default(),
            reloads: watch::Sender::default(),
            missing: Mutex::default(),
            pending_step: Mutex::default(),
        }
    }

    /// Returns an error of this engine.
    pub(super) fn failed(&self, source: impl Into<BoxError>) -> Error {
        self.store.failed(source)
    }

    /// Changes a message. `change` returns `None` to leave it as it is. If another machine changes the message at the
    /// same time, `change` is called again with the new state, at most `tries` times in total.
    pub(super) async fn change<T>(
        &self,
        name: &QueueName,
        id: MessageId,
        tries: u32,
        change: impl Fn(&mut Change) -> Result<Option<T>>,
    ) -> Result<Option<T>> {
        for _ in 0..tries {
            let transfer = self.begin_read(name, id).await;
            let Some(seq) = self.record_of(name, id).await? else {
                return Ok(None);
            };
            let record = self.read_record(seq).await?;
            drop(transfer);

            if let Some(record) = record {
                let mut message = Change {
                    head: record.head()?,
                    payload: record.data.payload.clone(),
                    record,
                };
                message.head.id = message.head.first_seq(seq);
                let Some(result) = change(&mut message)? else {
                    return Ok(None);
                };
                if self.replace(name, id, message).await? {
                    return Ok(Some(result));
                }
            }
            self.set_missing(name, id, seq);
            if tries > 1 {
                self.index.wait_for_successor(name, id, seq).await;
            }
        }
        Ok(None)
    }

    /// Waits until a message can be read. Those that this machine has leased are in memory, and never wait.
    pub(super) async fn begin_read(&self, name: &QueueName, id: MessageId) -> Option<SemaphorePermit<'_>> {
        let (seq, bytes) = self.index.queue(name, |queue| {
            (queue.messages.record(id), queue.messages.payload_bytes(id))
        });
        if self.store.has_leased(seq?) {
            return None;
        }
        Some(self.reads.reserve(bytes).await)
    }

    /// Returns the record with this sequence number, or `None` if it was replaced or removed.
    pub(super) async fn read_record(&self, seq: u64) -> Result<Option<Record>> {
        let record = self.store.read(seq).await?;
        self.report_activity();
        Ok(record)
    }

    /// Writes a changed message. Returns false if another machine has changed it.
    async fn replace(&self, name: &QueueName, id: MessageId, message: Change) -> Result<bool> {
        let Change {
            head,
            payload,
            record,
        } = message;
        let data = Draft::new(&head, payload);
        let stored = match self.store.put(&record.subject, record.seq, &data).await {
            // Without any space, only the removal of the record can end a message.
            Err(error) if error.is_lack_of_space() && head.phase == Phase::Finished => {
                if !self.store.remove(record.seq).await {
                    return Err(error);
                }
                let Ok(Some(seq)) = self.store.write(&record.subject, 0, &data, at_once).await else {
                    self.set_missing(name, id, record.seq);
                    return Ok(true);
                };
                Some(seq)
            }
            stored => stored?,
        };
        let Some(seq) = stored else {
            return Ok(false);
        };
        match head.phase {
            Phase::Leased => self.store.keep_leased(Record { seq, data, ..record }),
            Phase::Finished => self.store.adopt_finished(seq),
            Phase::Ready | Phase::Dead => {}
        }
        self.index.wait_for(seq).await;
        // Another machine can have replaced the record before it was kept.
        if self.index.queue(name, |queue| queue.messages.record(id)) != Some(seq) {
            self.store.forget(seq);
        }
        Ok(true)
    }

    fn set_missing(&self, name: &QueueName, id: MessageId, seq: u64) {
        let queue = name.clone();
        *self.missing.lock() = Some(Missing { queue, id, seq });
    }

    /// Reads everything again if no record up to `last_seq` replaces a missing one. The follower cannot see removals.
    pub(super) async fn check_missing(&self, missing: Missing, last_seq: u64) {
        self.index.wait_for(last_seq).await;
        if self
            .index
            .queue(&missing.queue, |queue| queue.messages.record(missing.id))
            == Some(missing.seq)
        {
            self.reload().await;
        }
    }

    /// Makes the follower start again.
    pub(super) async fn reload(&self) {
        let epoch = self.index.progress().epoch;
        self.reloads.send_replace(());
        self.index.wait_for_restart(epoch).await;
    }

    /// Returns the numbers of messages of all queues.
    pub(super) async fn status(&self) -> Result<HashMap<QueueName, QueueStatus>> {
        self.read(|index| index.status(self.clock.now_ms())).await
    }

    /// Returns the sequence number of a message's newest record.
    pub(super) async fn record_of(&self, name: &QueueName, id: MessageId) -> Result<Option<u64>> {
        self.read(|index| index.queue(name, |queue| queue.messages.record(id)))
            .await
    }

    /// Reads from the index. Reads again if the follower has started again in the meantime, because then something can
    /// be missing that exists.
    pub(super) async fn read<T>(&self, read: impl Fn(&Index) -> T) -> Result<T> {
        loop {
            self.wait_until_loaded().await?;
            let before = self.index.progress();
            let value = read(&self.index);
            if before.is_loaded && self.index.progress().epoch == before.epoch {
                return Ok(value);
            }
        }
    }

    /// Waits until the state of the queues is known.
    pub(super) async fn wait_until_loaded(&self) -> Result<()> {
        if self.index.wait_until_loaded(OPERATION_TIMEOUT).await {
            Ok(())
        } else {
            Err(self.failed(self.describe_reading()))
        }
    }

    /// Waits until the state of the queues is known, for as long as reading it makes progress.
    pub(super) async fn wait_for_start(&self) -> Result<()> {
        let loading = async {
            let mut failures = 0;
            let mut epoch = None;
            while failures < START_FAILURES_MAX && !self.index.wait_until_loaded(OPERATION_TIMEOUT).await {
                let current = self.index.progress().epoch;
                failures += u32::from(epoch.replace(current).is_some_and(|last| last != current));
                let engine = self.store.server.guarantee().engine;
                tracing::info!("waiting for {engine}: {}", self.describe_reading());
            }
            failures < START_FAILURES_MAX
        };

        let is_loaded = tokio::select! {
            is_loaded = loading => is_loaded,
            () = self.index.activity.silence(START_SILENCE_MAX) => false,
        };
        if is_loaded { Ok(()) } else { Err(self.failed(self.describe_reading())) }
    }

    /// Returns the reason why messages cannot be stored or delivered at the moment.
    pub(super) fn problem(&self) -> Option<String> {
        let is_loaded = self.index.progress().is_loaded;
        let server = &self.store.server;
        server
            .health()
            .problem()
            .or_else(|| Some(server.require().err()?.reason()))
            .or_else(|| self.store.problem())
            .or_else(|| (!is_loaded).then(|| self.describe_reading()))
            .or_else(|| server.defect())
    }

    fn describe_reading(&self) -> String {
        if self.store.server.health().problem().is_some() {
            return "there is no connection to the server".to_owned();
        }
        let problem = self.reading_problem.lock().clone();
        let reason = problem.map_or_else(String::new, |problem| format!(": {problem}"));
        format!("the state of the queues is still being read{reason}")
    }

    /// Removes the records of finished messages and the steps that nobody needs any more. Failures are harmless: the
    /// next start removes them.
    pub(super) async fn remove_finished(&self) {
        let now_ms = self.clock.now_ms();
        let mut records = Vec::new();
        self.index
            .for_each(|_, messages| records.extend(messages.drop_finished(now_ms)));
        records.retain(|seq| self.store.take_finished(*seq));
        records.append(&mut self.index.ids(|ids| std::mem::take(&mut ids.unused)));
        for together in records.chunks(REMOVED_TOGETHER) {
            let removals: Vec<_> = together.iter().map(|seq| self.store.remove(*seq)).collect();
            join_all(removals).await;
        }
    }
}
