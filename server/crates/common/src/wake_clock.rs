//! `WakeClock`: tells when the task of a connection was woken, which is when its request arrived.
//!
//! If all threads are busy, requests wait in the queue of the scheduler, where no other code can see them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Instant;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// The waker of one task.
#[derive(Debug, Default)]
pub struct WakeClock {
    task: AtomicWaker,
    wakes: Mutex<Wakes>,
}

#[derive(Debug, Default)]
struct Wakes {
    /// The wake that has caused the last poll.
    polled: Option<Instant>,
    /// The first wake since then.
    next: Option<Instant>,
    /// True if `next` is that of the last poll again.
    is_repeated: bool,
}

impl WakeClock {
    /// Runs a future and records its wakes.
    pub async fn run<F: Future>(self: &Arc<Self>, mut future: Pin<&mut F>) -> F::Output {
        let waker = Waker::from(Arc::clone(self));
        std::future::poll_fn(|context| {
            self.task.register(context.waker());
            self.begin_poll();
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            self.end_poll();
            polled
        })
        .await
    }

    /// Returns the arrival of a request that is read now.
    pub fn arrival(&self) -> Instant {
        self.wakes.lock().polled.unwrap_or_else(Instant::now)
    }

    fn begin_poll(&self) {
        let mut wakes = self.wakes.lock();
        wakes.polled = wakes.next.take();
    }

    /// A connection that has woken itself is polled again at once, and can then read a request that has waited as long.
    fn end_poll(&self) {
        let mut wakes = self.wakes.lock();
        wakes.is_repeated = wakes.next.is_some() && !wakes.is_repeated;
        if wakes.is_repeated {
            wakes.next = wakes.polled.or(wakes.next);
        }
    }
}

impl Wake for WakeClock {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.wakes.lock().next.get_or_insert_with(Instant::now);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Poll;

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
