//! `Wakeups`: wakes consumers of this machine when a message may be ready.
//!
//! - Changes by this machine wake them at once.
//! - For messages of other machines, delays and expired leases, one task asks the server about all queues with waiting
//!   consumers. It asks first after [`PAUSE_MIN`], then less and less often, up to every [`PAUSE_MAX`], and
//!   additionally when the next delay or lease ends. Without waiting consumers it asks nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_common::backoff::Backoff;
use cleave_protocol::QueueName;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::connections::Connections;
use super::failure::Failure;
use super::{ANSWER_TIMEOUT, store};

/// First and longest pause between two questions.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// What is known about a queue.
#[derive(Debug, Clone, Copy)]
struct Signal {
    /// Number of times that messages may have become ready.
    arrivals: u64,
    /// Number of arrivals after which a consumer found no further message.
    exhausted: u64,
}

impl Signal {
    fn may_be_ready(&self) -> bool {
        self.arrivals > self.exhausted
    }
}

/// Signals of all queues that have consumers on this machine.
#[derive(Debug, Default)]
pub(super) struct Wakeups {
    signals: Mutex<HashMap<QueueName, watch::Sender<Signal>>>,
    /// Time of the next question to the server.
    next_poll: Mutex<Option<Instant>>,
    next_poll_changed: Notify,
    closed: CancellationToken,
}

impl Wakeups {
    /// Waits until a message of the queue may be ready, or the engine is closed. For a queue with a rate, it asks the
    /// server without a pause for the time of the next attempt. A pause would lower the rate.
    pub async fn ready(&self, queue: &QueueName, has_rate: bool) {
        let mut signal = self.subscribe(queue);
        if !signal.borrow().may_be_ready() {
            self.poll_within(if has_rate { Duration::ZERO } else { PAUSE_MIN });
        }
        let arrived = async { drop(signal.wait_for(Signal::may_be_ready).await) };
        self.closed.run_until_cancelled(arrived).await;
    }

    /// Wakes all consumers for good, so that they notice that the engine is closed.
    pub fn close(&self) {
        self.closed.cancel();
    }

    fn subscribe(&self, queue: &QueueName) -> watch::Receiver<Signal> {
        let mut signals = self.signals.lock();
        if let Some(signal) = signals.get(queue) {
            return signal.subscribe();
        }
        let (signal, receiver) = watch::channel(Signal {
            arrivals: 1,
            exhausted: 0,
        });
        signals.insert(queue.clone(), signal);
        receiver
    }

    /// Notes that a message may be ready, and wakes the consumers of the queue.
    pub fn arrived(&self, queue: &QueueName) {
        if let Some(signal) = self.signals.lock().get(queue) {
            signal.send_modify(|signal| signal.arrivals += 1);
        }
    }

    /// Returns the number of arrivals, for [`Wakeups::exhausted`].
    pub fn arrivals(&self, queue: &QueueName) -> u64 {
        let signals = self.signals.lock();
        signals.get(queue).map_or(0, |signal| signal.borrow().arrivals)
    }

    /// Notes that the queue had no further message, although it was asked after `arrivals`.
    pub fn exhausted(&self, queue: &QueueName, arrivals: u64) {
        if let Some(signal) = self.signals.lock().get(queue) {
            signal.send_if_modified(|signal| {
                signal.exhausted = signal.exhausted.max(arrivals);
                false
            });
        }
    }

    /// Makes the next question to the server come after `pause` at the latest.
    pub fn poll_within(&self, pause: Duration) {
        let at = Instant::now() + pause;
        let mut next_poll = self.next_poll.lock();
        if next_poll.is_none_or(|next| at < next) {
            *next_poll = Some(at);
            self.next_poll_changed.notify_one();
        }
    }

    /// Asks the server about queues with waiting consumers. Runs until the task is cancelled.
    pub async fn run(self: Arc<Self>, connections: Arc<Connections>) {
        // The pauses that follow the shortest one.
        let mut pauses = Backoff::new(2 * PAUSE_MIN, PAUSE_MAX);
        loop {
            self.wait_for_poll().await;
            let waiting = self.waiting();
            if waiting.is_empty() {
                pauses.reset();
                continue;
            }
            let pause = match connections
                .within(ANSWER_TIMEOUT, self.poll(&connections, &waiting))
                .await
            {
                Ok(true) => {
                    pauses.reset();
                    PAUSE_MIN
                }
                Ok(false) => pauses.next_pause(),
                // The connections report the reason.
                Err(_) => PAUSE_MAX,
            };
            self.poll_within(pause);
        }
    }

    async fn wait_for_poll(&self) {
        loop {
            let next_poll = *self.next_poll.lock();
            match next_poll {
                Some(at) if at <= Instant::now() => {
                    *self.next_poll.lock() = None;
                    return;
                }
                Some(at) => tokio::select! {
                    () = sleep_until(at) => {}
                    () = self.next_poll_changed.notified() => {}
                },
                None => self.next_poll_changed.notified().await,
            }
        }
    }

    /// Returns the queues with waiting consumers.
    fn waiting(&self) -> Vec<QueueName> {
        let signals = self.signals.lock();
        let waiting = signals
            .iter()
            .filter(|(_, signal)| signal.receiver_count() > 0 && !signal.borrow().may_be_ready());
        waiting.map(|(queue, _)| queue.clone()).collect()
    }

    /// Asks once. Returns true if a queue may have a ready message.
    async fn poll(&self, connections: &Arc<Connections>, queues: &[QueueName]) -> Result<bool, Failure> {
        let mut session = connections.acquire().await?;
        let events = store::next_events(session.connection(), queues).await;
        let mut has_arrivals = false;
        for (queue, wait) in session.finish(events)? {
            if wait.is_zero() {
                self.arrived(&queue);
                has_arrivals = true;
            } else {
                self.poll_within(wait);
            }
        }
        Ok(has_arrivals)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn consumer_waits_only_after_it_found_nothing() {
        let wakeups = Wakeups::default();
        let queue = QueueName::parse("mail").unwrap();
        let is_ready = || wakeups.ready(&queue, false).now_or_never().is_some();
        assert!(is_ready(), "a new consumer asks first");
        let before = wakeups.arrivals(&queue);
        wakeups.exhausted(&queue, before);
        assert!(!is_ready());
        assert!(wakeups.waiting().is_empty(), "the consumer no longer waits");
        wakeups.arrived(&queue);
        assert!(is_ready());
        // This message arrived after the consumer had asked, so it must ask again.
        wakeups.exhausted(&queue, before);
        assert!(is_ready());
    }
}
