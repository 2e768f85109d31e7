//! `Batcher`: collects operations of one kind and executes those that wait at the same time in one transaction.
//!
//! - The next batch forms while the server writes the current one, so no timer is needed.
//! - A batch that was rolled back because of its content is halved until only the operation at fault fails.
//! - After a lost connection it is unknown whether the batch took effect. All its operations fail, and none is
//!   repeated.

use std::sync::Arc;

use sqlx::postgres::PgConnection;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connections::Connections;
use super::failure::{Failure, FailureKind};
use super::{ANSWER_TIMEOUT, OPERATION_TIMEOUT};
use crate::{Error, Result};

/// Maximum number of operations in a batch.
const BATCH_OPS_MAX: usize = 512;
/// Maximum size of a batch in bytes. A single operation can be larger.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Maximum number of waiting operations. Further callers wait for a free place.
const OPS_QUEUED_MAX: usize = 4_096;
/// Maximum number of attempts of a batch that other transactions roll back.
const ATTEMPTS_MAX: u32 = 5;

/// A kind of operations that can share a transaction.
pub(super) trait Batch: Send + Sync + 'static {
    type Input: Send + Sync + 'static;
    type Output: Send + 'static;

    /// Returns the approximate size of an operation.
    fn bytes(input: &Self::Input) -> usize;

    /// Executes the operations and returns their results in the same order. An error means that they can be repeated.
    fn execute<'a>(
        &'a self,
        connection: &'a mut PgConnection,
        inputs: &'a [Self::Input],
    ) -> impl Future<Output = sqlx::Result<Vec<Self::Output>>> + Send + 'a;
}

/// An operation that waits for its result.
struct Request<B: Batch> {
    input: B::Input,
    reply_to: oneshot::Sender<Result<B::Output>>,
}

/// Operations of one transaction.
struct Requests<B: Batch> {
    inputs: Vec<B::Input>,
    replies_to: Vec<oneshot::Sender<Result<B::Output>>>,
}

/// Handle to the task that executes the batches.
pub(super) struct Batcher<B: Batch> {
    requests: mpsc::Sender<Request<B>>,
}

impl<B: Batch> Batcher<B> {
    /// Starts the task. When `closing` changes, it finishes the accepted operations and ends.
    pub fn start(
        batch: B,
        connections: &Arc<Connections>,
        closing: &watch::Sender<bool>,
        tasks: &mut JoinSet<()>,
    ) -> Self {
        let (requests, waiting) = mpsc::channel(OPS_QUEUED_MAX);
        tasks.spawn(run(batch, Arc::clone(connections), waiting, closing.subscribe()));
        Self { requests }
    }

    /// Executes an operation. Dropping the future does not cancel it.
    pub async fn submit(&self, input: B::Input) -> Result<B::Output> {
        let (reply_to, reply) = oneshot::channel();
        let answer = async {
            let request = Request { input, reply_to };
            self.requests.send(request).await.map_err(|_| Error::Closed)?;
            reply.await.map_err(|_| Error::Closed)?
        };
        timeout(OPERATION_TIMEOUT, answer)
            .await
            .unwrap_or_else(|_| Err(Failure::timed_out(OPERATION_TIMEOUT).into()))
    }
}

async fn run<B: Batch>(
    batch: B,
    connections: Arc<Connections>,
    mut waiting: mpsc::Receiver<Request<B>>,
    mut closing: watch::Receiver<bool>,
) {
    let mut carried = None;
    loop {
        let first = match carried.take() {
            Some(request) => Some(request),
            None => tokio::select! {
                biased;
                request = waiting.recv() => request,
                _ = closing.changed(), if !waiting.is_closed() => {
                    waiting.close();
                    continue;
                }
            },
        };
        let Some(first) = first else { return };
        let (requests, next) = Requests::collect(first, &mut waiting);
        carried = next;
        requests.execute(&batch, &connections).await;
    }
}

impl<B: Batch> Requests<B> {
    /// Takes waiting operations up to the limits of a batch. Also returns the one that did not fit.
    fn collect(first: Request<B>, waiting: &mut mpsc::Receiver<Request<B>>) -> (Self, Option<Request<B>>) {
        let mut bytes = B::bytes(&first.input);
        let mut requests = Self {
            inputs: vec![first.input],
            replies_to: vec![first.reply_to],
        };
        while requests.inputs.len() < BATCH_OPS_MAX {
            let Ok(request) = waiting.try_recv() else { break };
            bytes += B::bytes(&request.input);
            if bytes > BATCH_BYTES_MAX {
                return (requests, Some(request));
            }
            requests.inputs.push(request.input);
            requests.replies_to.push(request.reply_to);
        }
        (requests, None)
    }

    async fn execute(self, batch: &B, connections: &Arc<Connections>) {
        let mut remaining = vec![self];
        while let Some(mut requests) = remaining.pop() {
            match attempt(batch, connections, &requests.inputs).await {
                Ok(outputs) => {
                    for (reply_to, output) in requests.replies_to.into_iter().zip(outputs) {
                        // The caller may no longer wait.
                        let _ = reply_to.send(Ok(output));
                    }
                }
                Err(failure) if failure.kind == FailureKind::Operation && requests.inputs.len() > 1 => {
                    let half = requests.inputs.len() / 2;
                    remaining.push(Self {
                        inputs: requests.inputs.split_off(half),
                        replies_to: requests.replies_to.split_off(half),
                    });
                    remaining.push(requests);
                }
                Err(failure) => {
                    for reply_to in requests.replies_to {
                        let _ = reply_to.send(Err(failure.clone().into()));
                    }
                }
            }
        }
    }
}

/// Executes a batch. Repeats it while other transactions roll it back.
async fn attempt<B: Batch>(
    batch: &B,
    connections: &Arc<Connections>,
    inputs: &[B::Input],
) -> std::result::Result<Vec<B::Output>, Failure> {
    let mut attempts = 1;
    loop {
        let mut session = connections.limited(connections.acquire()).await?;
        let executing = async {
            let result = batch.execute(session.connection(), inputs).await;
            session.finish(result)
        };
        match connections.within(ANSWER_TIMEOUT, executing).await {
            Err(failure) if failure.kind == FailureKind::Conflict && attempts < ATTEMPTS_MAX => attempts += 1,
            result => return result,
        }
    }
}
