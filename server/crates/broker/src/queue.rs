//! `Queues`: queues and topics, independent of the engines that store them.
//!
//! `cleave_queue_engines::Engine` is the contract of delivery. Each operation selects the engine by the name of the queue or topic.
//! Statistics count what happens on this node since its start.
//!
//! `consumer` processes messages, `work` does so in the foreground, `edge` accepts calls of queued edges, `dispatch` serves
//! guests, and `schedule` sends messages regularly. `commit` stores what a handler writes and sends during an attempt, and
//! `outbox` sends the messages for other engines. `home_engine` is the one with the state of the handlers, `sqlite` the
//! one for one machine, and `moves` moves queues to another one. `side` processes the messages of experiments.

mod attempt_trace;
mod commit;
mod consumer;
mod counted;
mod declared;
mod dispatch;
mod edge;
mod engine_address;
mod engines;
#[cfg(test)]
mod fake_handler;
mod home_engine;
mod import;
mod leased_pauses;
mod left_behind;
mod listing;
mod missing_callees;
mod moves;
mod outbox;
mod propagation;
mod receiver;
mod schedule;
mod sender;
mod settings;
mod side;
mod sqlite;
mod stats;
mod stopped_handlers;
mod stores;
#[cfg(test)]
mod test_harness;
#[cfg(test)]
mod tests;
mod used_servers;
mod work;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::queues::Refusals;
use cleave_protocol::{HandlerName, QueueName, TraceContext};
use cleave_queue_engines::postgres::home::HomeLease;
use cleave_queue_engines::{
    Fence, Lease, MessageId, NewMessage, QueueOptions, ReplayFrom, Result, Settled, Settlement, TOPIC_HEADER,
};
use cleave_sqlite::Synchronous;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::watch;

use crate::state::StateStore;
use crate::transactions::Transactions;

pub use attempt_trace::is_like_attempt_trace;
pub use cleave_queue_engines::Error;
pub use consumer::{ConsumerConfig, Consumers, ErrorFormatter};
pub use dispatch::QueueDispatch;
pub use edge::{EdgeSettings, ImmediateReply, QueueEdge};
pub use engine_address::EngineAddress;
pub use engines::OpenError;
pub use import::{has_data, import_state};
pub use listing::{HandlerProblem, QueueListing};
pub use missing_callees::MissingCallees;
pub use moves::{Action, MoveError, StoredMove, mark_restored, stored_moves};
pub use propagation::BAGGAGE_HEADER;
pub use receiver::Receiver;
pub use schedule::{Destination, Schedule, ScheduleRunner, parse_cron, parse_time_zone};
pub use sender::{Sender, current_sender};
pub use settings::{ConsumerSettings, QueueSettings};
pub use stats::{QueueTotals, WAIT_BOUNDS_MS};
pub use stores::QueueStore;

/// The small files that the queues keep in the data directory.
pub const DOCUMENTS: [&dyn cleave_common::document::AnyDocument; 4] = [
    &moves::MOVES,
    &moves::PASSWORDS,
    &schedule::SENT_TIMES,
    &used_servers::USED_SERVERS,
];

use engines::{ConnectedEngine, Engines};
use home_engine::HomeStorage;
use moves::MoveFile;
use schedule::ScheduleProgress;
use stats::QueueStats;

/// Maximum number of messages in a page.
pub const PAGE_MAX: u32 = 200;
/// Maximum number of queues that are declared or have messages.
pub const QUEUES_MAX: usize = 1_000;

/// Handle to the queues and topics of a node; cheap to clone.
#[derive(Debug, Clone)]
pub struct Queues {
    shared: Arc<Shared>,
    /// The side of an experiment for which this handle sends and settles messages.
    side: Option<Arc<side::Side>>,
}

#[derive(Debug)]
struct Shared {
    settings: QueueSettings,
    engines: Engines,
    transactions: Transactions,
    clock: Clock,
    /// Start of this node, as [`steady_ms`].
    started_ms: i64,
    stats: Mutex<FxHashMap<QueueName, QueueStats>>,
    /// Queues whose handler cannot process messages, with the reason.
    handler_problems: watch::Sender<Arc<BTreeMap<QueueName, HandlerProblem>>>,
    missing_callees: ArcSwap<MissingCallees>,
    stopped_handlers: ArcSwap<BTreeSet<HandlerName>>,
    /// Functions with which handlers receive messages. It does not contain [`Receiver::Consumer`].
    receivers: ArcSwap<BTreeMap<HandlerName, Receiver>>,
    /// Queues of the queued edges, with the tries of their messages.
    edge_queues: ArcSwap<BTreeMap<QueueName, u32>>,
    /// Progress of the schedules that have sent a message since the start.
    schedules: Mutex<HashMap<QueueName, ScheduleProgress>>,
    moves: Arc<MoveFile>,
    used_servers: used_servers::UsedServers,
    starting_move: tokio::sync::Mutex<()>,
    sides: side::SideConsumers,
    leased_pauses: leased_pauses::LeasedPauses,
    counted: Mutex<counted::CountedSets>,
}

/// A leased message. Its engine also settles it, even if the queue has moved to another one in the meantime.
#[derive(Debug, Clone)]
struct LeasedMessage {
    lease: Lease,
    engine: Arc<ConnectedEngine>,
    /// Time for which it had been due when it was leased.
    wait_ms: u64,
}

impl Deref for LeasedMessage {
    type Target = Lease;

    fn deref(&self) -> &Lease {
        &self.lease
    }
}

impl Queues {
    /// Opens all engines that the settings name. `file` is the database of the engine for one machine, which also has
    /// the state of the handlers.
    ///
    /// Its writer runs in `tasks` and closes the file when they are cancelled, so drain them after all users of the queues.
    pub async fn open(
        file: &Path,
        settings: QueueSettings,
        clock: Clock,
        tasks: &Tasks,
    ) -> std::result::Result<Self, OpenError> {
        let moves = moves::read_moves(file, &settings).await?;
        Self::open_with(HomeStorage::File(file), file, moves, settings, clock, tasks).await
    }

    /// The same for a cluster whose home node can be replaced. Its database has everything that `file` has otherwise.
    pub async fn open_in_cluster(
        lease: &HomeLease,
        file: &Path,
        settings: QueueSettings,
        clock: Clock,
        tasks: &Tasks,
    ) -> std::result::Result<Self, OpenError> {
        let moves = moves::read_no_moves(file).await?;
        Self::open_with(HomeStorage::Cluster(lease), file, moves, settings, clock, tasks).await
    }

    async fn open_with(
        storage: HomeStorage<'_>,
        file: &Path,
        moves: MoveFile,
        settings: QueueSettings,
        clock: Clock,
        tasks: &Tasks,
    ) -> std::result::Result<Self, OpenError> {
        let engines = Engines::open(storage, &settings, &moves.all().await, &clock, tasks).await?;
        let shared = Shared {
            settings,
            engines,
            transactions: Transactions::default(),
            started_ms: steady_ms(&clock),
            clock,
            stats: Mutex::default(),
            handler_problems: watch::Sender::new(Arc::default()),
            missing_callees: ArcSwap::default(),
            stopped_handlers: ArcSwap::default(),
            receivers: ArcSwap::default(),
            edge_queues: ArcSwap::default(),
            schedules: Mutex::default(),
            moves: Arc::new(moves),
            used_servers: used_servers::UsedServers::read(file),
            starting_move: tokio::sync::Mutex::default(),
            sides: Mutex::default(),
            leased_pauses: Mutex::default(),
            counted: Mutex::default(),
        };
        let queues = Self {
            shared: Arc::new(shared),
            side: None,
        };
        queues.continue_moves().await;
        Ok(queues)
    }

    /// Continues the ids of the node's own database from the clock. Call it if the queues may have used higher ids than
    /// the database knows: in another engine, or after a backup.
    pub async fn raise_ids(&self) -> Result<()> {
        let floor = cleave_queue_engines::id_floor(self.shared.clock.unix_ms());
        self.shared.engines.home().engine().raise_ids(floor).await
    }

    /// Starts the task that ends leases and delays in the database of this node.
    pub fn spawn_sweeper(&self, tasks: &Tasks) {
        self.shared.engines.home().spawn_sweeper(tasks);
    }

    /// Returns the state of the handlers. `synchronous` sets the durability of its acknowledged writes.
    pub fn state(&self, synchronous: Synchronous) -> StateStore {
        self.shared.engines.home().state(synchronous)
    }

    /// Returns the settings of all queues.
    pub fn settings(&self) -> &QueueSettings {
        &self.shared.settings
    }

    /// Returns the settings that the engines enforce for a queue.
    pub fn options(&self, queue: &QueueName) -> &QueueOptions {
        self.shared.settings.options(queue)
    }

    /// Returns the engine of a queue.
    fn connected(&self, queue: &QueueName) -> Arc<ConnectedEngine> {
        Arc::clone(self.shared.engines.routes().of_queue(queue))
    }

    /// Returns true if the queue is declared, or had a message.
    pub fn contains(&self, queue: &QueueName) -> bool {
        self.is_declared(queue)
            || self.connected(queue).has_queue(queue)
            // The first copies may not have arrived yet.
            || self.shared.engines.routes().old_route(queue).is_some()
    }

    /// Stores a message, see [`cleave_queue_engines::Engine::enqueue`].
    pub async fn enqueue(&self, message: NewMessage) -> Result<MessageId> {
        self.enqueue_boxed(Box::new(message)).await
    }

    /// Stores a message. Without the box, each future on the way to the engine would hold a copy of it.
    async fn enqueue_boxed(&self, message: Box<NewMessage>) -> Result<MessageId> {
        let queue = message.queue.clone();
        let routes = self.shared.engines.routes();
        if !routes.of_queue(&queue).has_queue(&queue) {
            Box::pin(self.check_first_message(&message)).await?;
        }
        let id = routes.enqueue(message).await?;
        self.update_stats(&queue, |stats, now_ms| stats.record_enqueued(now_ms));
        Ok(id)
    }

    /// Appends a message to a topic and returns its offset, see [`cleave_queue_engines::Engine::publish`].
    pub async fn publish(&self, message: NewMessage) -> Result<i64> {
        let connected = Arc::clone(self.shared.engines.routes().of_topic(&message.queue));
        connected.call(|engine| engine.publish(message)).await
    }

    /// Enqueues or publishes a message. Returns its id or offset.
    async fn send_to(&self, destination: &Destination, message: NewMessage) -> Result<i64> {
        match destination {
            Destination::Queue(_) => self.enqueue(message).await,
            Destination::Topic(_) => self.publish(message).await,
        }
    }

    /// Returns true if another span than `trace` has sent a message, so that a sender learns that its own one was dropped
    /// as a duplicate. Returns `None` if the message is no longer kept.
    pub async fn is_duplicate(&self, queue: &QueueName, id: MessageId, trace: TraceContext) -> Option<bool> {
        // The id can be that of the other engine.
        if self.shared.engines.routes().old_route(queue).is_some() {
            return None;
        }
        let stored = self.message(queue, id).await.ok()??;
        Some(stored.trace != Some(trace))
    }

    /// Moves the cursor of a subscribed queue, see [`cleave_queue_engines::Engine::replay`].
    pub async fn replay(&self, queue: &QueueName, from: ReplayFrom) -> Result<Option<u64>> {
        let connected = self.connected(queue);
        connected.call(|engine| engine.replay(queue, from)).await
    }

    /// Returns the counters of a queue since the start.
    pub fn totals(&self, queue: &QueueName) -> QueueTotals {
        let stats = self.shared.stats.lock();
        stats.get(queue).map(|stats| stats.totals).unwrap_or_default()
    }

    /// Returns the attempts of a message since the start in which nothing ran.
    pub fn refusals(&self, queue: &QueueName, id: MessageId) -> Option<Refusals> {
        self.shared.stats.lock().get(queue)?.refusals.get(&id).cloned()
    }

    /// Returns the servers that cannot store messages at the moment, with the reason. The database with the state of the
    /// handlers is missing, because that reports its faults.
    pub fn server_problems(&self) -> Vec<(String, String)> {
        let routes = self.shared.engines.routes();
        let problems = routes.engines().iter().filter_map(|connected| {
            if connected.is_home() {
                return None;
            }
            let guarantee = connected.guarantee();
            let name = server_name(guarantee.engine, &guarantee.address);
            Some((name, connected.problem()?))
        });
        problems.collect()
    }

    /// Returns the server with the state of the handlers, or `None` if that is in a file.
    pub fn state_location(&self) -> Option<String> {
        let home = self.shared.engines.home();
        home.is_shared().then(|| {
            let guarantee = home.engine().guarantee();
            format!("{} at {}", guarantee.engine, guarantee.address)
        })
    }

    /// Sets the queues whose handler cannot process messages, with the reason.
    pub fn set_handler_problems(&self, problems: BTreeMap<QueueName, HandlerProblem>) {
        self.shared.handler_problems.send_if_modified(|known| {
            let has_changed = **known != problems;
            if has_changed {
                *known = Arc::new(problems);
            }
            has_changed
        });
    }

    /// Sets the functions with which handlers receive messages, unless it is [`Receiver::Consumer`].
    pub fn set_receivers(&self, receivers: BTreeMap<HandlerName, Receiver>) {
        self.shared.receivers.store(Arc::new(receivers));
    }

    /// Returns the function with which a handler receives messages.
    fn receiver(&self, handler: &HandlerName) -> Receiver {
        let receivers = self.shared.receivers.load();
        receivers.get(handler).copied().unwrap_or_default()
    }

    /// Returns true if it is known that no handler would process the messages of a queue.
    fn is_blocked(&self, queue: &QueueName) -> bool {
        let has_plain_messages = || {
            self.connected(queue)
                .watched(queue)
                .is_some_and(|watched| !watched.calls)
        };
        self.stopped_handler(queue).is_some()
            || (self.handler_problem(queue).is_some() && has_plain_messages())
    }

    /// Finishes accepted operations and closes all connections. Call this before draining the tasks.
    pub async fn close(&self) {
        self.shared.engines.close().await;
    }

    /// Leases up to `count` messages for `length`.
    async fn lease(&self, queue: &QueueName, count: u32, length: Duration) -> Result<Vec<LeasedMessage>> {
        let connected = self.connected(queue);
        let leases = connected
            .call(|engine| engine.lease(queue, count, length))
            .await?;
        Ok(self.record_leases(queue, &connected, leases))
    }

    /// Waits until the queue may have messages that can be leased. Returns those that the engine has leased meanwhile, see
    /// [`cleave_queue_engines::Engine::lease_when_ready`]. Can return none too early, as when the queue moves.
    async fn lease_when_ready(&self, queue: &QueueName, count: u32, length: Duration) -> Vec<LeasedMessage> {
        let mut routes = self.shared.engines.watch();
        let connected = Arc::clone(routes.borrow_and_update().of_queue(queue));
        // The kind of the first message decides if the queue is blocked, so it must not be leased before that is known.
        let has_problem = self.shared.handler_problems.borrow().contains_key(queue);
        let count = if has_problem { 0 } else { count };
        let leases = tokio::select! {
            leases = connected.lease_when_ready(queue, count, length) => leases,
            _ = routes.changed() => Vec::new(),
        };
        self.record_leases(queue, &connected, leases)
    }

    /// Counts leased messages.
    fn record_leases(
        &self,
        queue: &QueueName,
        engine: &Arc<ConnectedEngine>,
        leases: Vec<Lease>,
    ) -> Vec<LeasedMessage> {
        if leases.is_empty() {
            return Vec::new();
        }
        let unix_ms = self.shared.clock.unix_ms();
        self.update_stats(queue, |stats, now_ms| {
            for lease in &leases {
                // The engine copies the messages of a topic, so they are counted when they are processed first.
                if lease.lease_number == 1 && lease.headers.iter().any(|(name, _)| name == TOPIC_HEADER) {
                    stats.record_enqueued(now_ms);
                }
            }
        });
        let leased = leases.into_iter().map(|lease| LeasedMessage {
            wait_ms: (unix_ms - lease.due_ms).max(0).unsigned_abs(),
            lease,
            engine: Arc::clone(engine),
        });
        leased.collect()
    }

    /// Waits until the queue may have messages that can be leased. Can return too early, as when the queue moves.
    async fn ready(&self, queue: &QueueName) {
        let mut routes = self.shared.engines.watch();
        let connected = Arc::clone(routes.borrow_and_update().of_queue(queue));
        tokio::select! {
            () = connected.ready(queue) => {}
            _ = routes.changed() => {}
        }
    }

    /// Makes a lease end after `length` from now. Returns false if it had already ended.
    async fn extend(&self, queue: &QueueName, leased: &LeasedMessage, length: Duration) -> Result<bool> {
        let connected = &leased.engine;
        let is_extended = connected
            .call(|engine| engine.extend(leased.fence(), length))
            .await?;
        if !is_extended {
            self.record_late_answer(queue);
        }
        Ok(is_extended)
    }

    /// Ends the lease of an attempt that took `ran`. `trace` is the context of its span.
    async fn settle(
        &self,
        queue: &QueueName,
        leased: &LeasedMessage,
        trace: Option<TraceContext>,
        settlement: Settlement,
        ran: Duration,
    ) -> Result<Settled> {
        let ran = (!matches!(settlement, Settlement::Released(_))).then_some(ran);
        let connected = &leased.engine;
        let fence = Fence {
            trace,
            ..leased.fence()
        };
        let settled = connected.call(|engine| engine.settle(fence, settlement)).await?;
        self.record_settled(queue, leased, settled, ran);
        Ok(settled)
    }

    /// Counts the end of a lease. `ran` is the duration of its attempt, unless that never started.
    fn record_settled(
        &self,
        queue: &QueueName,
        leased: &LeasedMessage,
        settled: Settled,
        ran: Option<Duration>,
    ) {
        if settled == Settled::Stale {
            self.record_late_answer(queue);
        }
        if let Some(ran) = ran {
            self.record_attempt(queue, leased, settled, ran);
        } else if settled != Settled::Stale {
            let messages_max = self.options(queue).messages_max;
            self.update_stats(queue, |stats, _| {
                stats.continue_wait(leased.fence().id, leased.wait_ms, messages_max);
            });
        }
    }

    fn record_late_answer(&self, queue: &QueueName) {
        self.update_stats(queue, |stats, _| stats.totals.late_answers += 1);
    }

    /// Counts an attempt, and the wait that it has ended.
    fn record_attempt(&self, queue: &QueueName, leased: &LeasedMessage, settled: Settled, ran: Duration) {
        let run_ms = u64::try_from(ran.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.update_stats(queue, |stats, now_ms| {
            stats.end_wait(now_ms, leased.fence().id, leased.wait_ms);
            stats.record_attempt(now_ms, run_ms, settled);
            if settled == Settled::Done && self.side.is_none() {
                stats.end_failures();
            }
        });
    }

    /// Changes the statistics of a queue. `update` also gets the time for them.
    fn update_stats(&self, queue: &QueueName, update: impl FnOnce(&mut QueueStats, i64)) {
        let now_ms = steady_ms(&self.shared.clock);
        let mut stats = self.shared.stats.lock();
        match stats.get_mut(queue) {
            Some(stats) => update(stats, now_ms),
            None => update(stats.entry(queue.clone()).or_default(), now_ms),
        }
    }
}

/// Returns the name of an engine's server in lists of faults.
pub fn server_name(engine: impl Display, address: &str) -> String {
    format!("queue ({engine} at {address})")
}

/// Returns the monotonic time for statistics.
fn steady_ms(clock: &Clock) -> i64 {
    (clock.steady_ns() / 1_000_000) as i64
}
