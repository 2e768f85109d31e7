//! Foreground consumers, for `cleave queue work`: they process messages with settings of their own and report each attempt.
//!
//! A consumer ends when its client drops or closes the receiver of the events. Running attempts finish first. After
//! `close`, their events still arrive.

use std::sync::Arc;
use std::time::Duration;

use cleave_common::backoff::Backoff;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::queues::{WorkEvent, WorkOutcome, WorkRequest};
use cleave_protocol::{CallError, ErrorCode, QueueName};
use cleave_queue_engines::{Error, Settled};
use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::sync::watch;
use tokio::time::Instant;

use super::consumer::{
    Attempt, AttemptContext, Consumers, HandlerAvailability, Overrides, STORE_FAILED_PAUSE,
    UNAVAILABLE_PAUSES, lease_unless_stopped, wait_until_ready,
};
use super::{LeasedMessage, Queues, side};

/// Interval at which an idle consumer reports that it is still there.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// Interval at which a consumer that stops when the queue is empty looks again. Another one can take the last message.
const EMPTY_CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl Consumers {
    /// Starts a foreground consumer. Fails if there is no handler for its messages.
    pub fn work(
        &self,
        queue: QueueName,
        request: WorkRequest,
    ) -> Result<mpsc::Receiver<WorkEvent>, CallError> {
        let mut context = self.attempt_context(&queue);
        context.overrides = Overrides {
            tries: request.tries,
            backoff: request.backoff_ms.map(Duration::from_millis),
            timeout: request.timeout_ms.map(Duration::from_millis),
        };
        context.handler = request.handler.or(context.handler);
        if context.handler.is_none() {
            self.require_calls(&queue)?;
        }
        let context = Arc::new(context);
        let registration = Arc::new(Registration::new(&self.queues, queue));
        let workers = request.concurrency.unwrap_or(1).max(1);
        // Room for the two events of each attempt, and for one that reports idleness.
        let (events, receiver) = mpsc::channel(2 * workers as usize + 1);
        for number in 0..workers {
            let worker = Worker {
                _registration: Arc::clone(&registration),
                context: Arc::clone(&context),
                events: events.clone(),
                routes: self.routes.subscribe(),
                tasks: self.tasks.clone(),
                stops_when_empty: request.stop_when_empty,
                next_idle_report: (number == 0).then(Instant::now),
                backoff: UNAVAILABLE_PAUSES,
            };
            self.tasks.spawn("queue-worker", worker.run());
        }
        Ok(receiver)
    }

    /// Fails unless the messages of a queue are calls, which need no handler of the queue.
    fn require_calls(&self, queue: &QueueName) -> Result<(), CallError> {
        let calls = self.queues.watched(queue).map(|watched| watched.calls);
        let (code, message) = match calls {
            Some(true) => return Ok(()),
            Some(false) => (
                ErrorCode::Invalid,
                format!(
                    "`{queue}` has no handler for its messages; name one, as with `cleave queue work {queue} \
                     --handler NAME`"
                ),
            ),
            None => (
                ErrorCode::NotFound,
                format!(
                    "there is no queue `{queue}`; a queue is created with its first message, see `cleave queue ls`"
                ),
            ),
        };
        Err(CallError::new(code, message))
    }
}

/// Counts a foreground consumer of a queue until it ends.
struct Registration {
    queues: Queues,
    queue: QueueName,
}

impl Registration {
    fn new(queues: &Queues, queue: QueueName) -> Self {
        queues.update_stats(&queue, |stats, _| stats.workers += 1);
        Self {
            queues: queues.clone(),
            queue,
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.queues
            .update_stats(&self.queue, |stats, _| stats.workers -= 1);
    }
}

/// Permits for the events of one attempt: its start and its end. So both arrive, even if the client stops the consumer
/// during the attempt.
type EventPermits = (OwnedPermit<WorkEvent>, OwnedPermit<WorkEvent>);

/// Processes one message after the other.
struct Worker {
    /// Before `events`, because it must be dropped before the client sees the end of the events.
    _registration: Arc<Registration>,
    context: Arc<AttemptContext>,
    events: mpsc::Sender<WorkEvent>,
    routes: watch::Receiver<u64>,
    tasks: Tasks,
    stops_when_empty: bool,
    /// Earliest time to report that the consumer is idle. Only one worker does that.
    next_idle_report: Option<Instant>,
    backoff: Backoff,
}

impl Worker {
    async fn run(mut self) {
        while let Some(permits) = self.reserve_events().await {
            match lease_unless_stopped(&self.context, 1, &self.tasks).await {
                Ok(mut leases) => match leases.pop() {
                    Some(lease) => {
                        if let Some(lease) = side::hand_over(&self.context, lease) {
                            self.process(lease, permits).await;
                        }
                    }
                    None => {
                        drop(permits);
                        if !self.wait_for_message().await {
                            return;
                        }
                    }
                },
                Err(Error::Closed) => return,
                Err(error) => {
                    let reason = format!("the queue cannot be read: {error}");
                    permits.0.send(WorkEvent::Unavailable { reason });
                    self.pause(STORE_FAILED_PAUSE).await;
                }
            }
        }
    }

    /// Waits until the client can receive the events of one attempt. Returns `None` if the consumer must end.
    async fn reserve_events(&self) -> Option<EventPermits> {
        let reserve = || self.events.clone().reserve_owned();
        tokio::select! {
            biased;
            () = self.tasks.cancelled() => None,
            permits = async { Some((reserve().await.ok()?, reserve().await.ok()?)) } => permits,
        }
    }

    async fn process(&mut self, lease: LeasedMessage, (started, ended): EventPermits) {
        let id = lease.id;
        let attempt = lease.attempt;
        let tries = self.context.tries(&lease);
        started.send(WorkEvent::Started { id, attempt, tries });
        let context = Arc::clone(&self.context);
        let processing = self.tasks.spawn("queue-attempt", async move {
            let mut attempt = Attempt::run(context, lease).await;
            let settled = attempt.settle().await;
            (attempt, settled)
        });
        let Some((finished, settled)) = processing.await.ok().flatten() else {
            // The attempt panicked, so its lease expires.
            ended.send(WorkEvent::Ended {
                id,
                attempt,
                outcome: WorkOutcome::Lost,
                run_ms: 0,
                error: None,
                trace: None,
            });
            return;
        };
        ended.send(match finished.unavailable_reason() {
            Some(reason) => WorkEvent::Unavailable {
                reason: reason.to_owned(),
            },
            None => WorkEvent::Ended {
                id,
                attempt,
                outcome: to_outcome(settled),
                run_ms: u64::try_from(finished.ran.as_millis()).unwrap_or(u64::MAX),
                error: finished.error().cloned(),
                trace: finished.trace,
            },
        });
        match finished.availability() {
            HandlerAvailability::Available => self.backoff.reset(),
            HandlerAvailability::Unavailable => {
                let pause = self.backoff.next_pause();
                self.pause(pause).await;
            }
        }
    }

    /// Waits until a handler is added or removed, but not longer than `duration`.
    async fn pause(&mut self, duration: Duration) {
        tokio::select! {
            biased;
            () = self.tasks.cancelled() => {}
            () = self.events.closed() => {}
            Ok(()) = self.routes.changed() => {}
            () = tokio::time::sleep(duration) => {}
        }
    }

    /// Waits until there may be messages. Returns false if the consumer must end.
    async fn wait_for_message(&mut self) -> bool {
        if self.stops_when_empty && !self.has_ready_messages().await {
            return false;
        }
        let mut ready = wait_until_ready(&self.context);
        loop {
            let idle_report = self.next_idle_report;
            tokio::select! {
                biased;
                () = self.tasks.cancelled() => return false,
                () = self.events.closed() => return false,
                () = &mut ready => return true,
                () = tokio::time::sleep(EMPTY_CHECK_INTERVAL), if self.stops_when_empty => return true,
                () = tokio::time::sleep_until(idle_report.unwrap_or_else(Instant::now)), if idle_report.is_some() => {
                    // If there is no room, the client has events to read and knows that the consumer is there.
                    let _ = self.events.try_send(WorkEvent::Idle);
                    self.next_idle_report = Some(Instant::now() + IDLE_INTERVAL);
                }
            }
        }
    }

    /// Returns true if there are ready messages, which another consumer or a rate can withhold at the moment.
    async fn has_ready_messages(&self) -> bool {
        let queue = &self.context.queue;
        let engine = self.context.queues.connected(queue);
        if engine.watched(queue).is_some_and(|watched| watched.paused) {
            return false;
        }
        let status = engine.call(|engine| engine.status()).await;
        status.is_ok_and(|status| status.get(queue).is_some_and(|status| status.ready > 0))
    }
}

fn to_outcome(settled: Option<Settled>) -> WorkOutcome {
    match settled {
        Some(Settled::Done) => WorkOutcome::Done,
        Some(Settled::Retry { .. }) => WorkOutcome::Retry,
        Some(Settled::Dead) => WorkOutcome::Dead,
        Some(Settled::Stale) | None => WorkOutcome::Lost,
    }
}

#[cfg(test)]
mod tests;
