//! `Batch`: a kind of operations, of which those that wait at the same time share one transaction.
//!
//! - A batch that was rolled back because of its content is halved until only the operation at fault fails.
//! - After a lost connection it is unknown whether the batch took effect. All its operations fail, and none is
//!   repeated.

use std::sync::Arc;

use sqlx::postgres::PgConnection;

use super::ANSWER_TIMEOUT;
use super::connections::Connections;
use super::failure::{Failure, FailureKind};
use crate::Result;
use crate::batcher::{Batcher, Limits};
use crate::tasks::Tasks;

const LIMITS: Limits = Limits {
    operations_max: 512,
    // A batch must arrive within `ANSWER_TIMEOUT`, also on a slow link.
    bytes_max: 512 << 10,
    is_pipelined: false,
};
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

/// Handle to the task that executes the batches of a kind.
pub(super) type BatcherOf<B> = Batcher<<B as Batch>::Input, <B as Batch>::Output>;

pub(super) fn start<B: Batch>(batch: B, connections: &Arc<Connections>, tasks: &Tasks) -> BatcherOf<B> {
    let shared = Arc::new((batch, Arc::clone(connections)));
    let describe = |input: &B::Input| ((), B::bytes(input));
    Batcher::start(tasks, LIMITS, describe, move |inputs| {
        let shared = Arc::clone(&shared);
        async move { execute(&shared.0, &shared.1, &inputs).await }
    })
}

async fn execute<B: Batch>(
    batch: &B,
    connections: &Arc<Connections>,
    inputs: &[B::Input],
) -> Vec<Result<B::Output>> {
    let mut results = Vec::new();
    let mut remaining = vec![inputs];
    while let Some(inputs) = remaining.pop() {
        match attempt(batch, connections, inputs).await {
            Ok(outputs) => results.extend(outputs.into_iter().map(Ok)),
            Err(failure) if failure.kind == FailureKind::Operation && inputs.len() > 1 => {
                let (first, second) = inputs.split_at(inputs.len() / 2);
                remaining.extend([second, first]);
            }
            Err(failure) => results.extend(inputs.iter().map(|_| Err(failure.clone().into()))),
        }
    }
    results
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
