//! Timeout of a user's requests, one after the other.
//!
//! The timer stays registered between requests. Otherwise tokio would wake its thread for almost every request, because
//! a new timer is often the only one.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Longest timeout. Longer ones could exceed the range of the clock.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// A timer for one request at a time.
#[derive(Debug, Default)]
pub struct RequestTimeout(Option<Pin<Box<Sleep>>>);

impl RequestTimeout {
    /// Returns the future's output, or `None` after `limit`.
    pub async fn apply<T>(&mut self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let deadline = Instant::now() + limit.min(LIMIT_MAX);
        let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().reset(deadline);
        tokio::select! {
            biased;
            output = future => Some(output),
            () = timer => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn each_request_has_the_whole_limit() {
        let limit = Duration::from_millis(40);
        let mut timeout = RequestTimeout::default();
        let start = Instant::now();
        assert_eq!(timeout.apply(limit, pending::<()>()).await, None);
        let answered = tokio::time::sleep(limit / 2);
        assert_eq!(timeout.apply(Duration::MAX, answered).await, Some(()));
        assert_eq!(timeout.apply(limit, pending::<()>()).await, None);
        assert!(start.elapsed() >= limit * 5 / 2);
    }
}
