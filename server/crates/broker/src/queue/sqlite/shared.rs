//! `Shared`: state that the writer shares with the engine and the sweeper, and the signals for consumers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_protocol::QueueName;
use cleave_queue_engines::{EngineOptions, WatchedQueue, WatchedQueues};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, watch};

use super::store::QueueRow;
use super::waiting_consumer::WaitingConsumer;
use crate::state::StateCache;

/// State of one engine outside its database.
#[derive(Debug)]
pub(super) struct Shared {
    pub clock: Clock,
    pub options: EngineOptions,
    queues: watch::Sender<WatchedQueues>,
    signals: Mutex<FxHashMap<QueueName, Arc<QueueSignal>>>,
    /// Time of the next sweep, in ms since the Unix epoch.
    next_due_ms: AtomicI64,
    due_changed: Notify,
    /// New messages get greater ids than this one.
    pub id_floor: AtomicI64,
    /// Notified after a commit with messages for other engines.
    pub outgoing_added: Notify,
    /// Recently used entries in the state of the handlers.
    pub state_cache: Arc<StateCache>,
}

impl Shared {
    pub(super) fn new(clock: Clock, options: EngineOptions) -> Self {
        Self {
            clock,
            options,
            queues: watch::Sender::new(Arc::default()),
            signals: Mutex::default(),
            next_due_ms: AtomicI64::new(i64::MAX),
            due_changed: Notify::new(),
            id_floor: AtomicI64::new(0),
            outgoing_added: Notify::new(),
            state_cache: Arc::default(),
        }
    }

    /// Returns the monotonic time for rates.
    pub(super) fn steady_ms(&self) -> i64 {
        (self.clock.steady_ns() / 1_000_000) as i64
    }

    pub(super) fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.queues.subscribe()
    }

    pub(super) fn has_queue(&self, queue: &QueueName) -> bool {
        self.queues.borrow().contains_key(queue)
    }

    /// Publishes the settings of all queues.
    pub(super) fn publish_queues<'a>(&self, rows: impl Iterator<Item = &'a QueueRow>) {
        let queues = rows.map(|row| {
            let queue = WatchedQueue {
                calls: row.calls,
                paused: row.paused,
                tries: row.tries,
            };
            (row.name.clone(), queue)
        });
        self.queues.send_replace(Arc::new(queues.collect()));
    }

    /// Returns the signal of a queue, which does not need to exist yet.
    pub(super) fn signal(&self, queue: &QueueName) -> Arc<QueueSignal> {
        let mut signals = self.signals.lock();
        if let Some(signal) = signals.get(queue) {
            return Arc::clone(signal);
        }
        Arc::clone(signals.entry(queue.clone()).or_default())
    }

    /// Returns true if the queue has its maximum number of messages.
    pub(super) fn is_full(&self, queue: &QueueName) -> bool {
        let signals = self.signals.lock();
        signals
            .get(queue)
            .is_some_and(|signal| signal.is_full.load(Ordering::Relaxed))
    }

    /// Announces a message that is about to be stored, see [`QueueSignal::announce`].
    pub(super) fn announce(&self, queue: &QueueName) {
        let signal = self.signals.lock().get(queue).cloned();
        if let Some(signal) = signal {
            signal.announce();
        }
    }

    /// Makes the sweeper wake at `due_ms` at the latest.
    pub(super) fn schedule_sweep(&self, due_ms: i64) {
        if self.next_due_ms.fetch_min(due_ms, Ordering::AcqRel) > due_ms {
            self.due_changed.notify_one();
        }
    }

    /// Returns the time of the next sweep.
    pub(super) fn next_sweep_ms(&self) -> i64 {
        self.next_due_ms.load(Ordering::Acquire)
    }

    /// Forgets the time of the next sweep. Call it before the sweep reads the database, so that messages that become due
    /// during the sweep are not missed.
    pub(super) fn begin_sweep(&self) {
        self.next_due_ms.store(i64::MAX, Ordering::Release);
    }

    /// Waits until a sweep is scheduled earlier than before.
    pub(super) async fn sweep_changed(&self) {
        self.due_changed.notified().await;
    }
}

/// Tells the consumers of one queue when to lease.
#[derive(Debug, Default)]
pub(super) struct QueueSignal {
    changed: Notify,
    /// True if the queue has ready messages and is not paused.
    has_ready: AtomicBool,
    /// Time from which the rate of the queue allows the next attempt, in ms of the steady clock.
    allowed_ms: AtomicI64,
    /// True if the queue has its maximum number of messages.
    is_full: AtomicBool,
    /// Consumers for which the writer leases messages, in the order in which they came. Empty while `has_ready`.
    consumers: Mutex<VecDeque<WaitingConsumer>>,
    /// Has another reference for each consumer that waits to lease messages itself.
    competitors: Arc<()>,
}

impl QueueSignal {
    /// Stores the state after a commit, and wakes all consumers if there are messages to lease.
    pub(super) fn publish(&self, has_ready: bool, allowed_ms: i64) {
        self.allowed_ms.store(allowed_ms, Ordering::Release);
        self.has_ready.store(has_ready, Ordering::Release);
        if has_ready {
            self.consumers.lock().clear();
            self.changed.notify_waiters();
        }
    }

    /// Makes the writer lease messages for a consumer. If there are already some, the consumer must look itself.
    pub(super) fn add_consumer(&self, consumer: WaitingConsumer) {
        let mut consumers = self.consumers.lock();
        // Checked under the lock, so that a commit either sees the consumer or is seen here.
        if !self.has_ready.load(Ordering::Acquire) {
            consumers.retain(WaitingConsumer::is_waiting);
            consumers.push_back(consumer);
        }
    }

    /// Removes the first consumer that still waits. Returns `None` while others wait to lease messages themselves, because
    /// they would never get one.
    pub(super) fn take_consumer(&self) -> Option<WaitingConsumer> {
        if Arc::strong_count(&self.competitors) > 1 {
            return None;
        }
        let mut consumers = self.consumers.lock();
        std::iter::from_fn(|| consumers.pop_front()).find(WaitingConsumer::is_waiting)
    }

    /// Puts a consumer back for which there was no message.
    pub(super) fn return_consumer(&self, consumer: WaitingConsumer) {
        self.consumers.lock().push_front(consumer);
    }

    pub(super) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Announces a message that is about to be stored. The lease of a waiting consumer then often joins its transaction,
    /// which saves one write to the disk.
    fn announce(&self) {
        self.changed.notify_waiters();
    }

    /// Waits like [`QueueSignal::wait`], and keeps the writer from leasing all messages for other consumers meanwhile.
    pub(super) async fn compete(&self, shared: &Shared) {
        let _competitor = Arc::clone(&self.competitors);
        self.wait(shared).await;
    }

    /// Waits until there may be messages to lease.
    pub(super) async fn wait(&self, shared: &Shared) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // Registered before the state is read, so that no change is missed.
            changed.as_mut().enable();
            if !self.has_ready.load(Ordering::Acquire) {
                changed.await;
                return;
            }
            let pause_ms = self.allowed_ms.load(Ordering::Acquire) - shared.steady_ms();
            if pause_ms <= 0 {
                return;
            }
            tokio::select! {
                () = changed => {}
                () = tokio::time::sleep(Duration::from_millis(pause_ms.unsigned_abs())) => {}
            }
        }
    }
}
