//! `Watchdog`: ends the processes of a machine that is cut off from home.
//!
//! Every request of home renews the lease. When it expires, home has already started the same handlers elsewhere, or
//! has ended itself.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Lease until home's first request.
const LEASE_DEFAULT: Duration = Duration::from_secs(5);

/// The lease that home renews.
#[derive(Debug)]
pub(super) struct Watchdog {
    lease: watch::Sender<Lease>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    duration: Duration,
    expires_at: Instant,
}

impl Watchdog {
    pub(super) fn new() -> Self {
        Self {
            lease: watch::Sender::new(Lease {
                duration: LEASE_DEFAULT,
                expires_at: Instant::now() + LEASE_DEFAULT,
            }),
        }
    }

    /// Renews the lease, because home has sent a request.
    pub(super) fn renew(&self) {
        self.lease
            .send_modify(|lease| lease.expires_at = Instant::now() + lease.duration);
    }

    /// Sets the duration of the lease, and renews it.
    pub(super) fn set_duration(&self, duration: Duration) {
        self.lease.send_modify(|lease| lease.duration = duration);
        self.renew();
    }

    /// Waits until the lease has expired.
    pub(super) async fn expired(&self) {
        let mut lease = self.lease.subscribe();
        loop {
            let expires_at = lease.borrow_and_update().expires_at;
            if tokio::time::timeout_at(expires_at, lease.changed())
                .await
                .is_err()
            {
                return;
            }
        }
    }

    /// Waits until the lease is valid.
    pub(super) async fn renewed(&self) {
        let mut lease = self.lease.subscribe();
        // Never fails, because the sender lives as long as `self`.
        let _ = lease.wait_for(|lease| lease.expires_at > Instant::now()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_expires_after_the_last_request() {
        let watchdog = Watchdog::new();
        watchdog.set_duration(Duration::from_secs(3));
        let requests = async {
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_secs(2)).await;
                watchdog.renew();
            }
            Instant::now()
        };
        let ((), last_request) = tokio::join!(watchdog.expired(), requests);
        assert!(last_request.elapsed() >= Duration::from_secs(3));
        let renewed = async {
            tokio::task::yield_now().await;
            watchdog.renew();
        };
        tokio::join!(watchdog.renewed(), renewed);
        assert!(
            tokio::time::timeout(Duration::from_secs(2), watchdog.expired())
                .await
                .is_err()
        );
    }
}
