//! `Routes`: which engine has which queue and topic.
//!
//! They are replaced as a whole when a queue moves. An operation keeps the routes with which it began until it ends, so a
//! move can wait for the last one that uses the old engine.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_queue_engines::{Error, MessageId, NewMessage};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, RwLock};

use super::ConnectedEngine;

/// Interval at which a move checks whether operations still use the old routes.
const UNUSED_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// An immutable table of all engines.
#[derive(Debug, Clone)]
pub(in crate::queue) struct Routes {
    /// The first one has all queues and topics that are not in the maps.
    pub(super) engines: Vec<Arc<ConnectedEngine>>,
    pub(super) queues: HashMap<QueueName, Arc<ConnectedEngine>>,
    pub(super) topics: HashMap<QueueName, Arc<ConnectedEngine>>,
    /// Queues that are moving.
    pub(super) moving: HashMap<QueueName, Arc<OldRoute>>,
}

/// The reason why a move makes no progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::queue) struct MoveProblem {
    pub(in crate::queue) reason: String,
    pub(in crate::queue) is_target_lost: bool,
}

impl From<String> for MoveProblem {
    fn from(reason: String) -> Self {
        Self {
            reason,
            is_target_lost: false,
        }
    }
}

/// The way to the engine from which a queue is moving.
#[derive(Debug)]
pub(in crate::queue) struct OldRoute {
    queue: QueueName,
    pub engine: Arc<ConnectedEngine>,
    /// Engine for new messages with an order key: the old one while it has earlier ones, so that they never overtake them.
    /// `None` while their place is not known. Senders hold the lock until their message is stored.
    pub key_engine: Arc<RwLock<Option<Arc<ConnectedEngine>>>>,
    turn: Arc<tokio::sync::Mutex<()>>,
    /// True if the move is complete or was reversed.
    has_ended: AtomicBool,
    /// Reason why the move makes no progress.
    problem: Mutex<Option<MoveProblem>>,
}

impl OldRoute {
    pub(in crate::queue) fn new(queue: QueueName, engine: Arc<ConnectedEngine>, takes_keys: bool) -> Self {
        Self {
            queue,
            key_engine: Arc::new(RwLock::new(takes_keys.then(|| Arc::clone(&engine)))),
            engine,
            turn: Arc::default(),
            has_ended: AtomicBool::new(false),
            problem: Mutex::default(),
        }
    }

    /// Returns the route of the reversed move, which leaves `engine`. It has the same locks, because senders may be waiting
    /// for them.
    pub(super) fn reversed(&self, engine: Arc<ConnectedEngine>) -> Self {
        Self {
            key_engine: Arc::clone(&self.key_engine),
            turn: Arc::clone(&self.turn),
            ..Self::new(self.queue.clone(), engine, false)
        }
    }

    /// Waits until no batch, command or reversal is running. Fails with [`Error::Closed`] after [`OldRoute::end`]. Take the
    /// turn before `key_engine`.
    pub(in crate::queue) async fn turn(&self) -> Result<OwnedMutexGuard<()>, Error> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        if self.has_ended() { Err(Error::Closed) } else { Ok(turn) }
    }

    /// Makes the present turn the last one. The routes must be replaced before it ends.
    pub(in crate::queue) fn end(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
    }

    pub(in crate::queue) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    /// Returns the reason why the move makes no progress.
    pub(in crate::queue) fn problem(&self) -> Option<MoveProblem> {
        self.problem.lock().clone()
    }

    /// Sets or clears this reason, and logs a new one.
    pub(in crate::queue) fn set_problem(&self, problem: Option<MoveProblem>) {
        let mut known = self.problem.lock();
        if let Some(problem) = &problem
            && known.as_ref() != Some(problem)
        {
            let queue = &self.queue;
            tracing::warn!(queue.name = %queue, "`{queue}` cannot move to its new engine, trying again: {}", problem.reason);
        }
        *known = problem;
    }
}

impl Routes {
    /// Returns all engines.
    pub(in crate::queue) fn engines(&self) -> &[Arc<ConnectedEngine>] {
        &self.engines
    }

    /// Returns the engine of a queue.
    pub(in crate::queue) fn of_queue(&self, queue: &QueueName) -> &Arc<ConnectedEngine> {
        self.queues.get(queue).unwrap_or(&self.engines[0])
    }

    /// Returns the engine of a topic.
    pub(in crate::queue) fn of_topic(&self, topic: &QueueName) -> &Arc<ConnectedEngine> {
        self.topics.get(topic).unwrap_or(&self.engines[0])
    }

    /// Returns the queues that are moving.
    pub(in crate::queue) fn moving(&self) -> impl Iterator<Item = &QueueName> {
        self.moving.keys()
    }

    /// Returns the old engine of a queue while it is moving.
    pub(in crate::queue) fn old_route(&self, queue: &QueueName) -> Option<&Arc<OldRoute>> {
        self.moving.get(queue)
    }

    /// Stores a message in the engine of its queue.
    pub(in crate::queue) async fn enqueue(&self, message: Box<NewMessage>) -> Result<MessageId, Error> {
        if message.order_key.is_some()
            && let Some(old) = self.moving.get(&message.queue)
        {
            let key_engine = old.key_engine.read().await;
            let Some(connected) = &*key_engine else {
                return Err(Error::Failed {
                    engine: old.engine.guarantee().engine,
                    source: "it may have earlier messages with this order key, and does not respond; start the server".into(),
                });
            };
            return connected.call(|engine| engine.enqueue(*message)).await;
        }
        let connected = self.of_queue(&message.queue);
        connected.call(|engine| engine.enqueue(*message)).await
    }

    /// Returns true if a queue or topic uses the engine, or an unfinished move.
    pub(super) fn uses(&self, engine: &Arc<ConnectedEngine>) -> bool {
        let is_same = |other: &Arc<ConnectedEngine>| Arc::ptr_eq(other, engine);
        self.engines.first().is_some_and(is_same)
            || self.queues.values().any(is_same)
            || self.topics.values().any(is_same)
            || self.moving.values().any(|old| is_same(&old.engine))
    }

    /// Waits until no operation uses these routes any more. Call it after they were replaced.
    pub(in crate::queue) async fn wait_until_unused(self: Arc<Self>) {
        while Arc::strong_count(&self) > 1 {
            tokio::time::sleep(UNUSED_POLL_INTERVAL).await;
        }
    }
}
