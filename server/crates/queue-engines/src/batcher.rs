//! `Batcher`: operations that wait at the same time share one call of the server.
//!
//! The next batch forms while the previous ones are on their way, so no timer is needed. Operations of one group keep
//! their order. Closing the engine finishes those that were accepted.

use std::collections::HashMap;
use std::hash::Hash;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};

use crate::tasks::Tasks;
use crate::{Error, Result};

/// Maximum number of operations that wait. Further callers wait for a free place.
const WAITING_MAX: usize = 4_096;
/// Number of pipelined calls on their way from which further operations wait for an answer.
const CALLS_MAX: usize = 4;

/// What a server can take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub operations_max: usize,
    /// A single operation can be larger.
    pub bytes_max: usize,
    /// True if the server keeps the order of calls, so that one need not wait for the answer to the last.
    pub is_pipelined: bool,
}

type AnswerTo<O> = oneshot::Sender<Result<O>>;

/// Operations of one call, and their callers.
type Batch<I, O> = (Vec<I>, Vec<AnswerTo<O>>);

/// Handle to the task that turns inputs into outputs.
#[derive(Debug)]
pub(crate) struct Batcher<I, O>(mpsc::Sender<(I, AnswerTo<O>)>);

impl<I: Send + 'static, O: Send + 'static> Batcher<I, O> {
    /// Starts the task. `describe` returns the group of an operation and its approximate size. `execute` gets at least
    /// one operation, all of one group, and returns their results in the same order.
    pub(crate) fn start<G, F>(
        tasks: &Tasks,
        limits: Limits,
        describe: fn(&I) -> (G, usize),
        execute: impl Fn(Vec<I>) -> F + Send + 'static,
    ) -> Self
    where
        G: Eq + Hash + 'static,
        F: Future<Output = Vec<Result<O>>> + Send + 'static,
    {
        let (sender, mut receiver) = mpsc::channel(WAITING_MAX);
        let closing = tasks.closing.clone();
        tasks.operations.spawn(async move {
            let mut waiting = Vec::new();
            let mut calls = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    () = closing.cancelled(), if !receiver.is_closed() => receiver.close(),
                    Some(()) = calls.next() => {}
                    count = receiver.recv_many(&mut waiting, WAITING_MAX), if calls.len() < CALLS_MAX => {
                        if count == 0 {
                            break;
                        }
                    }
                }
                for (inputs, answers_to) in group(std::mem::take(&mut waiting), limits, describe) {
                    let call = answer(execute(inputs), answers_to);
                    if limits.is_pipelined {
                        calls.push(call);
                    } else {
                        call.await;
                    }
                }
            }
            while calls.next().await.is_some() {}
        });
        Self(sender)
    }

    /// Executes an operation. Dropping the future does not cancel it.
    pub(crate) async fn submit(&self, input: I) -> Result<O> {
        let (answer_to, answer) = oneshot::channel();
        self.0.send((input, answer_to)).await.map_err(|_| Error::Closed)?;
        answer.await.map_err(|_| Error::Closed)?
    }
}

async fn answer<O>(call: impl Future<Output = Vec<Result<O>>>, answers_to: Vec<AnswerTo<O>>) {
    for (result, answer_to) in call.await.into_iter().zip(answers_to) {
        // The caller may no longer wait.
        let _ = answer_to.send(result);
    }
}

fn group<I, O, G: Eq + Hash>(
    operations: Vec<(I, AnswerTo<O>)>,
    limits: Limits,
    describe: fn(&I) -> (G, usize),
) -> Vec<Batch<I, O>> {
    let mut batches: Vec<Batch<I, O>> = Vec::new();
    // Index and size of the batch that gets the next operation of a group.
    let mut open = HashMap::new();
    for (input, answer_to) in operations {
        let (group, bytes) = describe(&input);
        let (index, size) = open.entry(group).or_insert((usize::MAX, 0));
        *size += bytes;
        match batches.get_mut(*index) {
            Some((inputs, answers_to))
                if inputs.len() < limits.operations_max && *size <= limits.bytes_max =>
            {
                inputs.push(input);
                answers_to.push(answer_to);
            }
            _ => {
                (*index, *size) = (batches.len(), bytes);
                batches.push((vec![input], vec![answer_to]));
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::time::Duration;

    use futures_util::future::join_all;

    use super::*;
    use crate::EngineKind;

    #[tokio::test]
    async fn batches_have_one_group_and_a_limited_size_and_end_before_the_engine() {
        for is_pipelined in [true, false] {
            let tasks = Tasks::new(EngineKind::Redis, Duration::MAX);
            let limits = Limits {
                operations_max: 3,
                bytes_max: 10,
                is_pipelined,
            };
            let sizes = |inputs: Vec<(char, usize)>| ready(inputs.iter().map(|_| Ok(inputs.len())).collect());
            let batcher = Batcher::<_, usize>::start(&tasks, limits, |input| *input, sizes);
            let inputs = [
                ('a', 1),
                ('b', 1),
                ('a', 1),
                ('a', 1),
                ('a', 1),
                ('c', 11),
                ('c', 1),
                ('b', 9),
            ];
            let accepted = join_all(inputs.map(|input| batcher.submit(input)));
            let (sizes, ()) = tokio::join!(accepted, tasks.close());
            let sizes: Vec<usize> = sizes.into_iter().map(Result::unwrap).collect();
            assert_eq!(sizes, [3, 2, 3, 3, 1, 1, 1, 2]);
            assert!(matches!(batcher.submit(('a', 1)).await, Err(Error::Closed)));
        }
    }
}
