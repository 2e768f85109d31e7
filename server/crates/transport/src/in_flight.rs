//! `InFlight`: counts calls in flight, can limit them, and can wait until there are none.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Number of calls in flight.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    count: AtomicUsize,
    /// The limit of [`Self::enter_below`], once a call has waited for it. 0 before that.
    limit: AtomicUsize,
    /// Notified when the count falls below the limit, or to zero.
    decreased: Notify,
}

impl InFlight {
    /// Counts one call until the guard is dropped.
    pub(super) fn enter(self: &Arc<Self>) -> InFlightGuard {
        self.count.fetch_add(1, Ordering::SeqCst);
        InFlightGuard(Arc::clone(self))
    }

    /// Like [`Self::enter`], but first waits until there are fewer than `calls_max`. Tasks that enter at the same
    /// moment can exceed that by one each.
    pub(super) async fn enter_below(self: &Arc<Self>, calls_max: usize) -> InFlightGuard {
        // Below the limit, this takes no lock.
        if self.count() >= calls_max {
            self.limit.store(calls_max, Ordering::SeqCst);
            self.wait_until_below(calls_max).await;
        }
        self.enter()
    }

    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    /// Resolves when the count is zero.
    pub(super) async fn wait_until_idle(&self) {
        self.wait_until_below(1).await;
    }

    async fn wait_until_below(&self, calls: usize) {
        loop {
            // Created before the check, so that no wake-up is lost between the two.
            let notified = self.decreased.notified();
            if self.count() < calls {
                return;
            }
            notified.await;
        }
    }
}

/// One call in flight.
#[derive(Debug)]
pub(super) struct InFlightGuard(Arc<InFlight>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let before = self.0.count.fetch_sub(1, Ordering::SeqCst);
        if before == 1 || before == self.0.limit.load(Ordering::SeqCst) {
            self.0.decreased.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wait_until_idle_waits_for_last_guard() {
        let in_flight = Arc::new(InFlight::default());
        in_flight.wait_until_idle().await;
        let first = in_flight.enter();
        let second = in_flight.enter();
        drop(first);
        let waiting = in_flight.wait_until_idle();
        tokio::pin!(waiting);
        assert!(futures_util::poll!(waiting.as_mut()).is_pending());
        drop(second);
        waiting.await;
        assert_eq!(in_flight.count(), 0);
    }

    #[tokio::test]
    async fn calls_beyond_the_limit_wait_for_the_end_of_another() {
        let in_flight = Arc::new(InFlight::default());
        let first = in_flight.enter_below(2).await;
        let _second = in_flight.enter_below(2).await;
        let third = in_flight.enter_below(2);
        tokio::pin!(third);
        assert!(futures_util::poll!(third.as_mut()).is_pending());
        // It is not counted while it waits.
        assert_eq!(in_flight.count(), 2);
        drop(first);
        let _third = third.await;
        assert_eq!(in_flight.count(), 2);
    }
}
