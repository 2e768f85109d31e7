//! `Tasks`: the operations and the background work of an engine with a server, and their end.
//!
//! Operations continue if nobody waits for them. Closing refuses new ones, waits for the accepted ones, and only then ends
//! the background work, because operations can depend on it.
//!
//! Tasks are boxed before they are spawned, because tokio generates kilobytes of code for each type of task.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::{EngineKind, Error, Result};

/// Time that accepted operations have to finish when the engine is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest pause before the first upkeep, and after a failed one.
const UPKEEP_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The tasks of one engine. Dropping it ends the background work.
#[derive(Debug)]
pub(crate) struct Tasks {
    engine: EngineKind,
    /// Limit of [`Tasks::limited`].
    operation_timeout: Duration,
    pub operations: TaskTracker,
    /// Cancelled when no further operations are accepted.
    pub closing: CancellationToken,
    background: Mutex<JoinSet<()>>,
}

impl Tasks {
    pub(crate) fn new(engine: EngineKind, operation_timeout: Duration) -> Self {
        Self {
            engine,
            operation_timeout,
            operations: TaskTracker::new(),
            closing: CancellationToken::new(),
            background: Mutex::default(),
        }
    }

    /// Starts background work that never ends by itself.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.background.lock().spawn(task.boxed());
    }

    /// Starts background work that is done again and again. The pauses vary by a quarter of the interval, so that the
    /// machines do not meet each time.
    pub(crate) fn repeat<S, F>(&self, interval: Duration, state: &S, work: impl Fn(S) -> F + Send + 'static)
    where
        S: Clone + Send + 'static,
        F: Future<Output = Result<()>> + Send,
    {
        let state = state.clone();
        self.spawn(async move {
            let mut pause = interval.min(UPKEEP_RETRY_DELAY);
            loop {
                sleep(pause).await;
                let working = work(state.clone());
                pause = match working.await {
                    Ok(()) => interval.mul_f64(0.75 + rand::random::<f64>() / 2.0),
                    Err(error) => {
                        tracing::debug!(%error, "upkeep of queues failed; trying again");
                        // Work without an interval waits by itself, but not if it fails.
                        if interval.is_zero() {
                            UPKEEP_RETRY_DELAY
                        } else {
                            interval.min(UPKEEP_RETRY_DELAY)
                        }
                    }
                };
            }
        });
    }

    /// Runs an operation to its end, even if the returned future is dropped after its first poll.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> BoxFuture<'_, Result<T>> {
        let (sender, result) = oneshot::channel();
        let task = operation.map(|result| drop(sender.send(result))).boxed();
        self.finish(task, result).boxed()
    }

    async fn finish<T>(
        &self,
        task: BoxFuture<'static, ()>,
        result: oneshot::Receiver<Result<T>>,
    ) -> Result<T> {
        if self.closing.is_cancelled() {
            return Err(Error::Closed);
        }
        match self.operations.spawn(task).await {
            Err(error) if error.is_panic() => Err(Error::failed(self.engine, error)),
            // There is no result if the runtime stops.
            _ => result.await.unwrap_or(Err(Error::Closed)),
        }
    }

    /// Waits for an operation, but not longer than the timeout of the engine. It can still take effect later.
    pub(crate) fn limited<'a, T>(
        &'a self,
        operation: impl Future<Output = Result<T>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T>> {
        Box::pin(async move {
            let result = timeout(self.operation_timeout, operation).await;
            result.unwrap_or_else(|_| {
                let reason = format!("no response within {} s", self.operation_timeout.as_secs());
                Err(Error::failed(self.engine, reason))
            })
        })
    }

    /// Finishes the accepted operations, and ends the background work.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        self.operations.close();
        if timeout(CLOSE_TIMEOUT, self.operations.wait()).await.is_err() {
            tracing::warn!("operations of {} did not end in time", self.engine);
        }
        let mut background = std::mem::take(&mut *self.background.lock());
        background.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn closing_finishes_an_abandoned_operation_and_refuses_new_ones() {
        let tasks = Tasks::new(EngineKind::Redis, Duration::from_secs(1));
        let (finished, mut has_finished) = oneshot::channel();
        let slow = tasks.run(async {
            sleep(Duration::from_secs(5)).await;
            finished.send(()).unwrap();
            Ok(())
        });
        assert_eq!(
            tasks.limited(slow).await.unwrap_err().reason(),
            "no response within 1 s"
        );
        tasks.close().await;
        assert_eq!(has_finished.try_recv(), Ok(()));
        let refused = tasks.run(async { Ok(()) }).now_or_never();
        assert!(matches!(refused, Some(Err(Error::Closed))));
    }

    #[tokio::test]
    async fn operation_returns_its_result_or_its_panic() {
        let tasks = Tasks::new(EngineKind::Redis, Duration::from_secs(1));
        let error = tasks.run::<()>(async { panic!("no lease") }).await.unwrap_err();
        assert!(error.reason().contains("no lease"), "{error}");
        assert_eq!(tasks.run(async { Ok(7) }).await.unwrap(), 7);
    }
}
