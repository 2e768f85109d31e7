//! `WakeClock`: tells when the task of a connection was woken, which is when its request arrived.
//!
//! If all threads are busy, requests wait in the queue of the scheduler, where no other code can see them.
//!
//! A connection often wakes its own task: hyper does so for each request with a body, and the multiplexer for each call.
//! The scheduler would wake another thread for that, so such a wake is answered here with another poll.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Instant;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// The waker of one task.
#[derive(Debug, Default)]
pub struct WakeClock {
    task: AtomicWaker,
    state: Mutex<State>,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// With the first wake since the last poll.
    Waiting(Option<Instant>),
    /// With the wake that has caused the poll.
    Polling { since: Option<Instant>, is_woken: bool },
}

impl Default for State {
    fn default() -> Self {
        Self::Waiting(None)
    }
}

impl WakeClock {
    /// Runs a future and records its wakes.
    pub async fn run<F: Future>(self: &Arc<Self>, mut future: Pin<&mut F>) -> F::Output {
        let waker = Waker::from(Arc::clone(self));
        std::future::poll_fn(|context| {
            self.task.register(context.waker());
            // More polls would be unfair to other tasks.
            for _ in 0..2 {
                self.begin_poll();
                let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
                let state = std::mem::take(&mut *self.state.lock());
                if polled.is_ready() || !matches!(state, State::Polling { is_woken: true, .. }) {
                    return polled;
                }
            }
            waker.wake_by_ref();
            Poll::Pending
        })
        .await
    }

    /// Returns the arrival of a request that is read now.
    pub fn arrival(&self) -> Instant {
        let (State::Waiting(since) | State::Polling { since, .. }) = *self.state.lock();
        since.unwrap_or_else(Instant::now)
    }

    fn begin_poll(&self) {
        let mut state = self.state.lock();
        let (State::Waiting(since) | State::Polling { since, .. }) = *state;
        *state = State::Polling {
            since,
            is_woken: false,
        };
    }
}

impl Wake for WakeClock {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match &mut *self.state.lock() {
            State::Polling { is_woken, .. } => return *is_woken = true,
            State::Waiting(since) => since.get_or_insert_with(Instant::now),
        };
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn no_wake_during_a_poll_is_lost() {
        let mut polls = 0;
        let restless = pin!(std::future::poll_fn(|context| {
            polls += 1;
            context.waker().wake_by_ref();
            if polls < 9 { Poll::Pending } else { Poll::Ready(polls) }
        }));
        let clock = Arc::new(WakeClock::default());
        let ended = tokio::time::timeout(std::time::Duration::from_secs(60), clock.run(restless));
        assert_eq!(ended.await, Ok(9));
    }

    #[test]
    fn arrival_is_the_time_of_the_wake_and_not_of_the_poll() {
        let (clock, (send, request)) = (Arc::new(WakeClock::default()), tokio::sync::oneshot::channel());
        let reading = pin!(request.map(|_| clock.arrival()));
        let mut running = pin!(clock.run(reading));
        assert!(running.as_mut().now_or_never().is_none());
        let before = Instant::now();
        send.send(()).unwrap();
        let after = Instant::now();
        let arrived = running.now_or_never().unwrap();
        assert!((before..=after).contains(&arrived));
    }
}
