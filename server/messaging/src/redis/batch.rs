//! `Batches`: operations on the same queue that wait at the same time share one call of a script.
//!
//! The next batch forms while the previous ones are on their way, so no timer is needed. With `appendfsync always`, the
//! server writes the changes of all calls that it has received together to the disk at once.

use std::collections::HashMap;
use std::sync::Arc;

use ::redis::Value;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use protocol::QueueName;
use rand::Rng;
use tokio::sync::{mpsc, oneshot};

use super::failure::{Failure, decode};
use super::script;
use super::settings::to_json;
use super::shared::Shared;

/// Maximum number of operations in a call. The server does nothing else meanwhile.
const OPERATIONS_MAX: usize = 128;
/// Size of the arguments from which a call gets no further operations.
const BYTES_MAX: usize = 1 << 20;
/// Number of calls on their way from which further operations wait for an answer.
const CALLS_MAX: usize = 4;
/// Maximum number of operations that wait. Further callers wait for a free place.
const WAITING_MAX: usize = 4_096;

/// Kind of an operation. The same kinds share a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Enqueue,
    Settle,
    /// The queue is a topic.
    Publish,
}

/// An operation with the arguments of its script.
#[derive(Debug)]
pub(super) struct Operation {
    kind: Kind,
    queue: QueueName,
    arguments: Vec<Bytes>,
    answer_to: oneshot::Sender<Result<Value, Failure>>,
}

/// Accepts operations until it is dropped.
#[derive(Debug, Clone)]
pub(super) struct Batches(mpsc::Sender<Operation>);

impl Batches {
    /// Creates the queue of operations for [`run`].
    pub(super) fn new() -> (Self, mpsc::Receiver<Operation>) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        (Self(sender), receiver)
    }

    /// Executes an operation. Dropping the future does not cancel it.
    pub(super) async fn execute(
        &self,
        kind: Kind,
        queue: QueueName,
        arguments: Vec<Bytes>,
    ) -> Result<Value, Failure> {
        let (answer_to, answer) = oneshot::channel();
        let operation = Operation {
            kind,
            queue,
            arguments,
            answer_to,
        };
        self.0.send(operation).await.map_err(|_| Failure::Closed)?;
        answer.await.map_err(|_| Failure::Closed)?
    }
}

/// Executes operations until all senders are dropped, and then the remaining ones.
pub(super) async fn run(shared: Arc<Shared>, mut operations: mpsc::Receiver<Operation>) {
    let mut waiting = Vec::new();
    let mut calls: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
    loop {
        tokio::select! {
            count = operations.recv_many(&mut waiting, WAITING_MAX), if calls.len() < CALLS_MAX => {
                if count == 0 {
                    break;
                }
                for batch in group(waiting.drain(..)) {
                    calls.push(Box::pin(send(&shared, batch)));
                }
            }
            Some(()) = calls.next(), if !calls.is_empty() => {}
        }
    }
    while calls.next().await.is_some() {}
}

/// Groups operations of the same kind and queue in their order.
fn group(operations: impl Iterator<Item = Operation>) -> Vec<Vec<Operation>> {
    let mut batches: Vec<Vec<Operation>> = Vec::new();
    // Index and size of the batch that gets the next operation.
    let mut open: HashMap<(Kind, QueueName), (usize, usize)> = HashMap::new();
    for operation in operations {
        let bytes: usize = operation.arguments.iter().map(Bytes::len).sum();
        let (index, size) = open
            .entry((operation.kind, operation.queue.clone()))
            .or_insert((usize::MAX, 0));
        match batches.get_mut(*index) {
            Some(batch) if batch.len() < OPERATIONS_MAX && *size < BYTES_MAX => {
                *size += bytes;
                batch.push(operation);
            }
            _ => {
                (*index, *size) = (batches.len(), bytes);
                batches.push(vec![operation]);
            }
        }
    }
    batches
}

async fn send(shared: &Shared, batch: Vec<Operation>) {
    let Some(first) = batch.first() else { return };
    let mut call = match first.kind {
        Kind::Enqueue => shared.queue_call(&script::ENQUEUE, &first.queue),
        Kind::Settle => shared.queue_call(&script::SETTLE, &first.queue).arg(random()),
        Kind::Publish => shared
            .topic_call(&script::PUBLISH, &first.queue)
            .arg(to_json(&shared.registry.subscribers(&first.queue))),
    };
    for argument in batch.iter().flat_map(|operation| &operation.arguments) {
        call = call.arg(&argument[..]);
    }
    let answers = if call.is_sending() {
        shared.link.commit(call).await
    } else {
        shared.link.call(call).await
    };
    match answers.and_then(decode::<Vec<Value>>) {
        Ok(answers) => {
            for (operation, answer) in batch.into_iter().zip(answers) {
                // The caller may no longer wait.
                let _ = operation.answer_to.send(Ok(answer));
            }
        }
        Err(failure) => {
            for operation in batch {
                let _ = operation.answer_to.send(Err(failure.clone()));
            }
        }
    }
}

/// Returns a random number for scripts.
pub(super) fn random() -> i32 {
    rand::rng().random_range(0..i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(kind: Kind, queue: &str, bytes: usize) -> Operation {
        Operation {
            kind,
            queue: QueueName::parse(queue).unwrap(),
            arguments: vec![vec![0; bytes].into()],
            answer_to: oneshot::channel().0,
        }
    }

    #[test]
    fn batches_have_one_script_and_queue_and_a_limited_size() {
        let small = (0..OPERATIONS_MAX + 1).map(|_| operation(Kind::Enqueue, "mail", 1));
        let others = [
            operation(Kind::Settle, "mail", 1),
            operation(Kind::Enqueue, "news", BYTES_MAX),
            operation(Kind::Enqueue, "news", 1),
            operation(Kind::Settle, "mail", 1),
        ];
        let sizes: Vec<usize> = group(small.chain(others)).iter().map(Vec::len).collect();
        assert_eq!(sizes, [OPERATIONS_MAX, 1, 2, 1, 1]);
    }
}
