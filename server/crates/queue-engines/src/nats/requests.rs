//! `Requests`: waits for answers of JetStream, and tells a lost request from one that waits behind other data.
//!
//! JetStream does not answer at all during an election. But on a slow link, an answer can take any time. So a request
//! counts as lost only if the connection is silent, or if a much later request has been answered.

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use async_nats::jetstream::Context;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::records::server::Failure;

/// Time that the server has for one answer, unless other data are ahead of it.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which the client library gives up any request.
const REQUEST_MAX: Duration = Duration::from_secs(600);
/// Time by which an answer can overtake another one without a fault, as when that waits for the disk.
const OVERTAKING_MAX: Duration = Duration::from_secs(1);
/// Size of the pings and pongs that arrive during [`REQUEST_TIMEOUT`], at most.
const PING_BYTES_MAX: u64 = 32;
/// Size of sent data from which they may still be on their way after [`REQUEST_TIMEOUT`].
const UPLOAD_BYTES_MIN: u64 = 256 << 10;

/// The request or its answer was lost.
#[derive(Debug, thiserror::Error)]
#[error("the request timed out")]
pub(super) struct Unanswered;

impl From<Unanswered> for Failure {
    fn from(error: Unanswered) -> Self {
        Self::Temporary(error.into())
    }
}

/// The requests of one connection.
#[derive(Debug)]
pub(super) struct Requests {
    /// Has no useful timeout, so each request needs [`Requests::answer`].
    pub context: Context,
    /// Start of the latest request that has been answered.
    latest_answered: Mutex<Instant>,
}

impl Requests {
    pub(super) fn new(mut context: Context) -> Self {
        context.set_timeout(REQUEST_MAX);
        Self {
            context,
            latest_answered: Mutex::new(Instant::now()),
        }
    }

    /// Sends a request, and waits for as long as its answer can be on the way.
    pub(super) async fn answer<T>(&self, request: impl Future<Output = T>) -> Result<T, Unanswered> {
        let begun = Instant::now();
        let statistics = self.context.client().statistics();
        let connects = statistics.connects.load(Relaxed);
        let mut request = pin!(request);
        loop {
            let received = statistics.in_bytes.load(Relaxed);
            let sent = statistics.out_bytes.load(Relaxed);
            let answer = timeout(REQUEST_TIMEOUT, &mut request).await;

            let mut latest_answered = self.latest_answered.lock();
            if let Ok(answer) = answer {
                *latest_answered = begun.max(*latest_answered);
                return Ok(answer);
            }

            let is_busy = statistics.in_bytes.load(Relaxed) - received > PING_BYTES_MAX
                || statistics.out_bytes.load(Relaxed) - sent >= UPLOAD_BYTES_MIN;
            let is_overtaken = *latest_answered > begun + OVERTAKING_MAX;
            if !is_busy || is_overtaken || statistics.connects.load(Relaxed) != connects {
                return Err(Unanswered);
            }
        }
    }
}
