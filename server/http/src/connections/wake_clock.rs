//! `WakeClock`: tells when the task of a connection was woken, which is when its request arrived.
//!
//! If all threads are busy, requests wait in the queue of the scheduler, where no other code can see them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Instant;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// The time at which a request arrived. It is an extension of the request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival(pub(crate) Instant);

#[derive(Default)]
pub(super) struct WakeClock {
    task: AtomicWaker,
    /// The first wake since the last poll began.
    next: Mutex<Option<Instant>>,
    /// The wake that has caused the current poll.
    current: Mutex<Option<Instant>>,
}

impl WakeClock {
    /// Runs a future and records its wakes.
    pub(super) async fn run<F: Future>(self: &Arc<Self>, mut future: Pin<&mut F>) -> F::Output {
        let waker = Waker::from(Arc::clone(self));
        std::future::poll_fn(|context| {
            self.task.register(context.waker());
            *self.current.lock() = self.next.lock().take();
            future.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }

    /// Returns the arrival of a request that is read now.
    pub(super) fn arrival(&self) -> Arrival {
        Arrival(self.current.lock().unwrap_or_else(Instant::now))
    }
}

impl Wake for WakeClock {
    fn wake(self: Arc<Self>) {
        self.next.lock().get_or_insert_with(Instant::now);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn arrival_is_the_time_of_the_wake_and_not_of_the_poll() {
        let (clock, (send, request)) = (Arc::new(WakeClock::default()), tokio::sync::oneshot::channel());
        let reading = pin!(request.map(|_| clock.arrival()));
        let mut running = pin!(clock.run(reading));
        assert!(running.as_mut().now_or_never().is_none());
        let before = Instant::now();
        send.send(()).unwrap();
        let after = Instant::now();
        let Arrival(arrived) = running.now_or_never().unwrap();
        assert!((before..=after).contains(&arrived));
    }
}
