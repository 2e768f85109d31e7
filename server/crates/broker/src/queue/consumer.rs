//! `Consumers`: processes messages. Each queue has one loop: lease → call the handler → settle.
//!
//! Messages of queued edges are calls. Plain messages go to the handler of their queue. A queue without one is reported
//! in the log.
//!
//! Nothing is leased for a handler that is known to be stopped. A call whose callee is missing is released without an
//! attempt.
//!
//! If a handler is unavailable, the queue pauses, longer each time, until an attempt runs or
//! [`Consumers::routes_changed`] is called. It also pauses when the node is lost during an attempt, so that only one
//! message at a time loses a try. There is no polling: the engine wakes the loop.

mod attempt;
mod attempt_context;
mod attempt_outcome;
mod attempt_span;

use std::collections::{HashMap, HashSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use cleave_call::dispatch::Dispatcher;
use cleave_call::telemetry::Recorder;
use cleave_common::backoff::Backoff;
use cleave_common::shutdown::Tasks;
use cleave_protocol::{FunctionPath, HandlerName, QueueName};
use cleave_queue_engines::{Error, Settlement, WatchedQueues};
use futures_util::future::{BoxFuture, select_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{HandlerProblem, LeasedMessage, Queues, side};

pub(super) use attempt::{Attempt, HandlerAvailability, keep_lease};
pub(super) use attempt_context::{AttemptContext, Overrides};

/// Pauses of a queue whose handler is unavailable. The longest one bounds the time to detect a handler that returned
/// without a notification.
pub(super) const UNAVAILABLE_PAUSES: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Duration of a lease. After a node has died, its messages wait this long before another one can lease them.
pub const LEASE: Duration = Duration::from_secs(30);
/// Pause after an engine failed.
pub(super) const STORE_FAILED_PAUSE: Duration = Duration::from_secs(1);
/// Time that a stopping node waits for the answer to a lease. Messages that the engine leases later are delivered after
/// the end of the lease.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// Formats the error value of a reply for people. Returns `None` if the type of the function is not known.
pub type ErrorFormatter = Arc<dyn Fn(&HandlerName, &FunctionPath, &[u8]) -> Option<String> + Send + Sync>;

/// Dependencies of the consumers.
#[derive(Clone)]
pub struct ConsumerConfig {
    /// Dispatcher that makes the calls.
    pub dispatcher: Dispatcher,
    /// Recorder of the attempts' spans.
    pub recorder: Arc<Recorder>,
    /// Formatter of the errors that callees return.
    pub format_error: ErrorFormatter,
}

/// Handle to the consumers of all queues; cheap to clone.
#[derive(Clone)]
pub struct Consumers {
    pub(super) queues: Queues,
    config: ConsumerConfig,
    pub(super) lease: Duration,
    /// Changes when a handler was added or removed.
    pub(super) routes: watch::Sender<u64>,
    pub(super) tasks: Tasks,
}

impl Consumers {
    /// Creates consumers whose loops begin with [`start`](Self::start).
    ///
    /// Cancelling `tasks` stops leasing and finishes the running attempts, or releases their messages if they take too
    /// long. Drain them before anything that the calls need.
    pub fn new(queues: Queues, config: ConsumerConfig, tasks: &Tasks) -> Self {
        Self {
            queues,
            config,
            lease: LEASE,
            routes: watch::Sender::new(0),
            tasks: tasks.clone(),
        }
    }

    /// Starts one loop for each queue whose messages have a destination, including those that are created later. Call it
    /// once.
    pub fn start(&self) {
        self.tasks.spawn("queue-consumers", self.clone().watch_queues());
    }

    /// Makes paused queues try again at once. Call this when a handler was added or removed.
    pub fn routes_changed(&self) {
        self.routes.send_modify(|generation| *generation += 1);
    }

    /// Returns what the attempts of a queue need.
    pub(super) fn attempt_context(&self, queue: &QueueName) -> AttemptContext {
        AttemptContext::new(
            self.queues.clone(),
            self.config.clone(),
            queue.clone(),
            self.lease,
            self.tasks.clone(),
        )
    }

    /// Starts the loops of existing and new queues, and reports queues whose messages are not processed.
    async fn watch_queues(self) {
        let mut routes = self.queues.shared.engines.watch();
        let mut handler_problems = self.queues.shared.handler_problems.subscribe();
        let mut started = HashSet::new();
        let mut reported = HashMap::new();
        for queue in self.queues.settings().consumers.keys() {
            if self.queues.settings().handler(queue).is_some() {
                self.start_loop(queue, &mut started);
            }
        }
        loop {
            let problems = Arc::clone(&handler_problems.borrow_and_update());
            for (queue, problem) in problems.iter() {
                if let HandlerProblem::Fault(reason) = problem {
                    report_problem(queue, reason, &mut reported);
                }
            }
            // A queue can have moved to a new engine.
            let current = Arc::clone(&routes.borrow_and_update());
            let mut engines: Vec<_> = current
                .engines()
                .iter()
                .map(|connected| connected.watch())
                .collect();
            for (connected, engine) in current.engines().iter().zip(&mut engines) {
                let watched = Arc::clone(&engine.borrow_and_update());
                for (queue, _) in watched.iter().filter(|(_, settings)| settings.calls) {
                    self.start_loop(queue, &mut started);
                }
                // A shared engine can have queues that only other machines use.
                let is_own = |queue: &QueueName| Arc::ptr_eq(current.of_queue(queue), connected);
                self.report_problems(&watched, is_own, &mut reported);
            }
            let changed = select_all(engines.iter_mut().map(|engine| Box::pin(engine.changed())));
            tokio::select! {
                biased;
                () = self.tasks.cancelled() => return,
                _ = changed => {}
                _ = routes.changed() => {}
                _ = handler_problems.changed() => {}
            }
        }
    }

    fn start_loop(&self, queue: &QueueName, started: &mut HashSet<QueueName>) {
        if self.queues.settings().is_consumed(queue) && started.insert(queue.clone()) {
            let consumer = QueueConsumer::new(self.attempt_context(queue), self.routes.subscribe());
            self.tasks
                .spawn("queue-consumer", consumer.run(self.tasks.clone()));
        }
    }

    /// Logs each queue of this node whose messages are not processed, once for each reason.
    fn report_problems(
        &self,
        watched: &WatchedQueues,
        is_own: impl Fn(&QueueName) -> bool,
        reported: &mut HashMap<QueueName, String>,
    ) {
        let is_consumed = |queue: &QueueName| is_own(queue) && self.queues.settings().is_consumed(queue);
        for (queue, settings) in watched.iter().filter(|(queue, _)| is_consumed(queue)) {
            let problem = self.queues.handler_problem(queue);
            let is_expected = problem.is_some_and(|problem| !matches!(problem, HandlerProblem::Fault(_)));
            if is_expected || self.queues.stopped_handler(queue).is_some() {
                continue;
            }
            match self.queues.consumer_problem(queue, settings) {
                Some(problem) => report_problem(queue, &problem, reported),
                None => _ = reported.remove(queue),
            }
        }
    }
}

/// Leases messages, but does not wait for an engine that does not answer when `tasks` are cancelled.
pub(super) async fn lease_unless_stopped(
    context: &AttemptContext,
    count: u32,
    tasks: &Tasks,
) -> Result<Vec<LeasedMessage>, Error> {
    let stopped = async {
        tasks.cancelled().await;
        tokio::time::sleep(STOP_GRACE).await;
    };
    tokio::select! {
        biased;
        leases = context.queues.lease(&context.queue, count, context.lease) => leases,
        () = stopped => Err(Error::Closed),
    }
}

/// Gives a message back without an attempt.
async fn release(context: &AttemptContext, message: &LeasedMessage) {
    let AttemptContext { queues, queue, .. } = context;
    let released = Settlement::Released(Duration::ZERO);
    if let Err(error) = queues
        .settle(queue, message, None, released, Duration::ZERO)
        .await
    {
        tracing::warn!(queue.name = %queue, message.id = message.id, %error, "releasing a message failed");
    }
}

/// Logs the reason why a queue is not processed, unless it was the last one that was logged.
fn report_problem(queue: &QueueName, problem: &str, reported: &mut HashMap<QueueName, String>) {
    if reported.get(queue).is_none_or(|last| last != problem) {
        tracing::warn!(queue.name = %queue, "messages in `{queue}` are not processed: {problem}");
        reported.insert(queue.clone(), problem.to_owned());
    }
}

/// The loop of one queue.
struct QueueConsumer {
    context: Arc<AttemptContext>,
    concurrency: usize,
    routes: watch::Receiver<u64>,
    /// Calls that have not ended.
    calls: FuturesUnordered<oneshot::Receiver<HandlerAvailability>>,
    /// Attempts whose messages are not settled.
    attempts: FuturesUnordered<JoinHandle<Option<()>>>,
    /// The next messages, while nothing else is left to lease.
    arrival: Option<Arrival>,
    /// True if there may be messages to lease.
    has_more: bool,
    backoff: Backoff,
    paused_until: Option<Instant>,
    /// Why the engine could not lease messages, until it can.
    failure: Option<String>,
}

/// Messages that the engine leases as soon as they are there.
struct Arrival {
    /// Maximum number of messages.
    count: usize,
    /// Resolves without messages if the consumer must lease them itself.
    messages: BoxFuture<'static, Vec<LeasedMessage>>,
}

impl QueueConsumer {
    fn new(context: AttemptContext, routes: watch::Receiver<u64>) -> Self {
        let context = Arc::new(context);
        Self {
            concurrency: context.queues.settings().concurrency(&context.queue) as usize,
            context,
            routes,
            calls: FuturesUnordered::new(),
            attempts: FuturesUnordered::new(),
            arrival: None,
            has_more: true,
            backoff: UNAVAILABLE_PAUSES,
            paused_until: None,
            failure: None,
        }
    }

    async fn run(mut self, tasks: Tasks) {
        while !tasks.is_cancelled() {
            if let Err(Error::Closed) = self.lease(&tasks).await {
                break;
            }
            // Messages that went to sides have left their places free, and nothing else would wake this task.
            if self.has_more && self.capacity() > 0 {
                run_queued_tasks().await;
                self.collect_ended();
                continue;
            }
            self.await_messages();
            let pause = self.paused_until;
            tokio::select! {
                biased;
                () = tasks.cancelled() => break,
                Some(ended) = self.calls.next() => self.handle_ended(ended.ok()),
                Some(_) = self.attempts.next() => {}
                Ok(()) = self.routes.changed() => self.resume(),
                () = tokio::time::sleep_until(pause.unwrap_or_else(Instant::now)), if pause.is_some() => {
                    self.resume();
                }
                Some((messages, count)) = next_messages(&mut self.arrival) => {
                    self.arrival = None;
                    self.has_more = messages.is_empty() || messages.len() == count;
                    self.start(messages, &tasks);
                }
            }
            // Several attempts often end together, and their successors are leased together. The first one wakes this task
            // before the others run, so that without a pause they would get theirs one commit later.
            run_queued_tasks().await;
            self.collect_ended();
        }
        // Messages that arrive from now on are left to the next consumer.
        self.arrival = None;
        while self.attempts.next().await.is_some() {}
    }

    fn collect_ended(&mut self) {
        while let Some(Some(ended)) = self.calls.next().now_or_never() {
            self.handle_ended(ended.ok());
        }
        while let Some(Some(_)) = self.attempts.next().now_or_never() {}
    }

    /// Returns the number of messages that can start now.
    fn capacity(&self) -> usize {
        let AttemptContext { queues, queue, .. } = &*self.context;
        // A change of the handlers wakes a blocked queue.
        if self.paused_until.is_some() || queues.is_blocked(queue) || queues.is_paused_by_lesson(queue) {
            return 0;
        }
        // While the handler is unavailable, a single attempt is enough to detect its return.
        let calls_max = if self.backoff.has_failed() { 1 } else { self.concurrency };
        // A call can start while the previous one is being settled, so that one commit does both. If the engine is
        // slow, the number of unsettled messages is still limited.
        let unsettled_max = 2 * self.concurrency;
        calls_max
            .saturating_sub(self.calls.len())
            .min(unsettled_max.saturating_sub(self.attempts.len()))
    }

    /// Leases messages and starts their attempts, as many as the concurrency allows.
    async fn lease(&mut self, tasks: &Tasks) -> Result<(), Error> {
        let capacity = self.capacity();
        if !self.has_more || capacity == 0 {
            return Ok(());
        }
        // Otherwise there could be too many messages.
        self.arrival = None;
        let messages = match lease_unless_stopped(&self.context, capacity as u32, tasks).await {
            Ok(messages) => messages,
            Err(Error::Closed) => return Err(Error::Closed),
            Err(error) => {
                let queue = &self.context.queue;
                // Logged once, because an engine can be unreachable for long.
                let failure = error.to_string();
                if self.failure.as_ref() != Some(&failure) {
                    tracing::warn!(queue.name = %queue, "leasing from `{queue}` failed, trying again: {failure}");
                }
                self.failure = Some(failure);
                self.paused_until = Some(Instant::now() + STORE_FAILED_PAUSE);
                return Err(error);
            }
        };
        self.failure = None;
        self.has_more = messages.len() == capacity;
        self.start(messages, tasks);
        Ok(())
    }

    /// Makes the engine lease the next messages if there are none at the moment.
    fn await_messages(&mut self) {
        let capacity = self.capacity();
        if self.has_more || capacity == 0 {
            self.arrival = None;
        } else if self.arrival.is_none() {
            let context = Arc::clone(&self.context);
            let messages = async move {
                let AttemptContext { queues, queue, .. } = &*context;
                queues
                    .lease_when_ready(queue, capacity as u32, context.lease)
                    .await
            };
            self.arrival = Some(Arrival {
                count: capacity,
                messages: messages.boxed(),
            });
        }
    }

    /// Starts the attempts of leased messages.
    fn start(&mut self, messages: Vec<LeasedMessage>, tasks: &Tasks) {
        for message in messages {
            let Some(message) = side::hand_over(&self.context, message) else {
                continue;
            };
            let context = Arc::clone(&self.context);
            let (ended, call) = oneshot::channel();
            self.calls.push(call);
            self.attempts.push(tasks.spawn("queue-attempt", async move {
                if context.queues.hold_for_callee(&context.queue, &message) {
                    let _ = ended.send(HandlerAvailability::Unavailable);
                    release(&context, &message).await;
                    return;
                }

                let mut attempt = Attempt::run(context, message).await;
                let _ = ended.send(attempt.availability());
                attempt.settle().await;
            }));
        }
    }

    /// Updates the backoff. `None` is an attempt that panicked: it counts as one that ran, and its lease expires.
    fn handle_ended(&mut self, availability: Option<HandlerAvailability>) {
        match availability {
            Some(HandlerAvailability::Unavailable) if self.paused_until.is_none() => {
                self.paused_until = Some(Instant::now() + self.backoff.next_pause());
            }
            Some(HandlerAvailability::Unavailable) => {}
            Some(HandlerAvailability::Available) | None => {
                if self.backoff.has_failed() {
                    self.backoff.reset();
                    self.resume();
                }
            }
        }
    }

    fn resume(&mut self) {
        self.paused_until = None;
        self.has_more = true;
    }
}

/// Lets the tasks run that already wait for this thread. `tokio::task::yield_now` would also wait for later ones, so that
/// busy handlers could slow a queue down.
async fn run_queued_tasks() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns the messages that have arrived, and their maximum number. Returns `None` if nothing waits for them.
async fn next_messages(arrival: &mut Option<Arrival>) -> Option<(Vec<LeasedMessage>, usize)> {
    let arrival = arrival.as_mut()?;
    let messages = arrival.messages.as_mut().await;
    Some((messages, arrival.count))
}

/// Returns a future that resolves when a queue may have messages to lease.
pub(super) fn wait_until_ready(context: &AttemptContext) -> BoxFuture<'static, ()> {
    let queues = context.queues.clone();
    let queue = context.queue.clone();
    async move { queues.ready(&queue).await }.boxed()
}

#[cfg(test)]
mod tests;
