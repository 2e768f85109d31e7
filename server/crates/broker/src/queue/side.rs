//! The messages of the sides of experiments. They are stored in the queues of the operator, with a header.
//!
//! The consumer of a queue passes such a message on to its side at once. There it waits for its turn, and keeps its
//! lease. So a slow or missing handler of a side takes no place from the messages of the operator.
//!
//! - A queue counts the messages of sides like all that it lists. But their attempts never make it a failing queue.
//! - When a side ends, its messages become those of the operator. So they do after a restart of the node.
//! - Once a side has had a fault, its failed attempts use no try. So no fault of an experiment makes a message dead.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::side_figures::Backlog;
use cleave_queue_engines::{
    Error, HEADERS_BYTES_MAX, Lease, MessageId, NewMessage, RejectReason, Result, Settlement,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::consumer::{Attempt, AttemptContext, HandlerAvailability, keep_lease};
use super::{ConsumerConfig, LeasedMessage, Queues, propagation};

/// Has the id of the side that has sent the message.
pub(super) const SENDER_SIDE_HEADER: &str = "cleave-sender-side";
/// Number and total size of the messages that a side holds in memory, from which on it cannot send further ones.
const HELD_MAX: usize = 50_000;
const HELD_BYTES_MAX: usize = 256 << 20;
/// Time for which a turn is not used after its handler was unavailable.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(100);
/// Delay after a failed attempt that uses no try. The backoff of the message could outlast the experiment by hours.
pub(super) const FAULT_PAUSE: Duration = Duration::from_secs(1);

/// The sides that process their messages, by id.
pub(super) type SideConsumers = Mutex<HashMap<String, SideConsumer>>;

/// What the handles of one side share.
#[derive(Debug)]
pub(super) struct Side {
    /// Random, because messages outlast the node, and engines can serve other nodes too.
    id: String,
    held: Mutex<HeldMessages>,
    /// It stays true, because the effects of a fault outlast it: a process starts again, or a breaker is still open.
    has_had_fault: AtomicBool,
}

/// The messages that a side has leased.
#[derive(Debug, Default)]
struct HeldMessages {
    by_queue: HashMap<QueueName, usize>,
    bytes: usize,
    /// Those whose attempt has not begun, the oldest first.
    waiting: BTreeSet<WaitingKey>,
}

/// The time from which a message is due, its id and its queue.
type WaitingKey = (i64, MessageId, QueueName);

/// Counts a message for its side until it is dropped.
struct HeldMessage {
    side: Arc<Side>,
    key: WaitingKey,
    bytes: usize,
}

/// The consumers of one side.
pub(super) struct SideConsumer {
    side: Arc<Side>,
    config: ConsumerConfig,
    queues: HashMap<QueueName, Arc<SideQueue>>,
}

/// The consumer of one queue in one side.
struct SideQueue {
    context: Arc<AttemptContext>,
    /// One for each attempt that the concurrency of the queue allows.
    turns: Semaphore,
}

impl Queues {
    /// Returns a handle for a new side. The messages that handlers send through it belong to that side.
    #[must_use]
    pub fn of_side(&self) -> Self {
        let side = Side {
            id: format!("{:016x}", rand::random::<u64>()),
            held: Mutex::default(),
            has_had_fault: AtomicBool::new(false),
        };
        self.with_side(Arc::new(side))
    }

    fn with_side(&self, side: Arc<Side>) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            side: Some(side),
        }
    }

    /// Processes the messages of this side with `config`, until [`Self::end_side`].
    pub fn serve_side(&self, config: ConsumerConfig) {
        let side = Arc::clone(self.side.as_ref().expect("only the handle of a side serves one"));
        let consumer = SideConsumer {
            side,
            config,
            queues: HashMap::new(),
        };
        self.shared
            .sides
            .lock()
            .insert(consumer.side.id.clone(), consumer);
    }

    /// Leaves the messages of this side to the operator. Call it before the handlers of the side stop, so that the
    /// attempts that are cut off use no try.
    pub fn end_side(&self) {
        let Some(side) = &self.side else { return };
        let ended = self.shared.sides.lock().remove(&side.id);
        for queue in ended.iter().flat_map(|consumer| consumer.queues.values()) {
            queue.context.tasks.cancel();
        }
    }

    /// Makes the failed attempts of this side use no try from now on. Call it before a fault or a kill.
    pub fn note_side_fault(&self) {
        if let Some(side) = &self.side {
            side.has_had_fault.store(true, Ordering::SeqCst);
        }
    }

    /// Returns true if this is a side in which any failure may be the effect of a fault.
    pub(super) fn is_side_with_fault(&self) -> bool {
        let side = self.side.as_ref();
        side.is_some_and(|side| side.has_had_fault.load(Ordering::SeqCst))
    }

    /// Returns the messages that this side holds.
    pub fn side_backlog(&self) -> Backlog {
        let Some(side) = &self.side else {
            return Backlog::default();
        };
        let held = side.held.lock();
        let age_ms = |(due_ms, ..): &WaitingKey| (self.shared.clock.unix_ms() - due_ms).max(0).unsigned_abs();
        Backlog {
            messages: held.count() as u64,
            oldest_ms: held.waiting.first().map_or(0, age_ms),
        }
    }

    /// Marks a message of this side, or refuses it if the side is too far behind.
    pub(super) fn mark_for_side(&self, message: &mut NewMessage) -> Result<()> {
        let Some(side) = &self.side else { return Ok(()) };
        let held = side.held.lock();
        if held.count() >= HELD_MAX || held.bytes >= HELD_BYTES_MAX {
            return Err(Error::Refused {
                queue: message.queue.clone(),
                reason: RejectReason::Full(held.count() as u64),
            });
        }

        let headers = &mut message.headers;
        headers.push((SENDER_SIDE_HEADER.to_owned(), side.id.clone()));
        if propagation::size(headers) > HEADERS_BYTES_MAX {
            headers.retain(|(name, _)| name != propagation::BAGGAGE_HEADER);
        }
        Ok(())
    }

    /// Returns the number of leased messages of a queue that sides hold.
    pub(super) fn held_by_sides(&self, queue: &QueueName) -> u64 {
        let sides = self.shared.sides.lock();
        let held = sides
            .values()
            .filter_map(|consumer| consumer.side.held.lock().by_queue.get(queue).copied());
        held.sum::<usize>() as u64
    }
}

/// Passes a message on to the running side that has sent it. Returns the message if there is none. `context` is that
/// of the operator's consumer.
pub(super) fn hand_over(context: &AttemptContext, message: LeasedMessage) -> Option<LeasedMessage> {
    let Some(id) = side_id(&message) else {
        return Some(message);
    };
    let mut sides = context.queues.shared.sides.lock();
    let Some(consumer) = sides.get_mut(id) else {
        return Some(message);
    };

    let held = HeldMessage::new(&consumer.side, &context.queue, &message);
    let queue = consumer.queue(context);
    drop(sides);
    context.tasks.spawn("queue-attempt", queue.process(message, held));
    None
}

fn side_id(lease: &Lease) -> Option<&str> {
    let header = lease.headers.iter().find(|(name, _)| name == SENDER_SIDE_HEADER);
    header.map(|(_, id)| id.as_str())
}

impl SideConsumer {
    /// Returns the consumer of the side for the queue of the operator's `context`.
    fn queue(&mut self, context: &AttemptContext) -> Arc<SideQueue> {
        let name = &context.queue;
        let queue = self.queues.entry(name.clone()).or_insert_with(|| {
            let own = AttemptContext::new(
                context.queues.with_side(Arc::clone(&self.side)),
                self.config.clone(),
                name.clone(),
                context.lease,
                context.tasks.child(),
            );
            Arc::new(SideQueue {
                context: Arc::new(own),
                turns: Semaphore::new(context.queues.settings().concurrency(name) as usize),
            })
        });
        Arc::clone(queue)
    }
}

impl std::fmt::Debug for SideConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.side.fmt(f)
    }
}

impl SideQueue {
    async fn process(self: Arc<Self>, message: LeasedMessage, held: HeldMessage) {
        let Some(turn) = self.wait_for_turn(&message).await else {
            return self.release(&message).await;
        };

        held.begin();
        let mut attempt = Attempt::run(Arc::clone(&self.context), message).await;
        if attempt.availability() == HandlerAvailability::Unavailable {
            tokio::time::sleep(UNAVAILABLE_PAUSE).await;
        }
        drop(turn);
        attempt.settle().await;
    }

    /// Keeps the lease until the message can run. Returns `None` if the side ends or the lease is lost.
    async fn wait_for_turn(&self, message: &LeasedMessage) -> Option<SemaphorePermit<'_>> {
        let context = &self.context;
        let extend = || context.queues.extend(&context.queue, message, context.lease);
        tokio::select! {
            biased;
            () = context.tasks.cancelled() => None,
            turn = self.turns.acquire() => turn.ok(),
            () = keep_lease(context.lease, extend) => None,
        }
    }

    /// Returns a message to its queue without using a try.
    async fn release(&self, message: &LeasedMessage) {
        let AttemptContext { queues, queue, .. } = &*self.context;
        let settlement = Settlement::Released(Duration::ZERO);
        let released = queues.settle(queue, message, None, settlement, Duration::ZERO);
        if let Err(error) = released.await {
            tracing::warn!(queue.name = %queue, message.id = message.id, %error, "releasing a message failed");
        }
    }
}

impl HeldMessages {
    fn count(&self) -> usize {
        self.by_queue.values().sum()
    }
}

impl HeldMessage {
    fn new(side: &Arc<Side>, queue: &QueueName, lease: &Lease) -> Self {
        let message = Self {
            side: Arc::clone(side),
            key: (lease.due_ms, lease.id, queue.clone()),
            bytes: lease.body.len(),
        };
        let mut held = side.held.lock();
        *held.by_queue.entry(queue.clone()).or_default() += 1;
        held.bytes += message.bytes;
        held.waiting.insert(message.key.clone());
        message
    }

    fn begin(&self) {
        self.side.held.lock().waiting.remove(&self.key);
    }
}

impl Drop for HeldMessage {
    fn drop(&mut self) {
        let (.., queue) = &self.key;
        let mut held = self.side.held.lock();
        if let Some(count) = held.by_queue.get_mut(queue) {
            *count -= 1;
        }
        held.bytes -= self.bytes;
        held.waiting.remove(&self.key);
    }
}

#[cfg(test)]
mod tests;
