//! `Operation`: what can share one call of a script with others of the same kind and queue.
//!
//! With `appendfsync always`, the server writes the changes of all calls that it has received together to the disk at once.

use std::sync::Arc;

use ::redis::Value;
use bytes::Bytes;
use cleave_protocol::QueueName;
use rand::RngExt;

use super::failure::{decode, failed, full};
use super::script;
use super::settings::to_json;
use super::shared::Shared;
use crate::batcher::{Batcher, Limits};
use crate::tasks::Tasks;
use crate::{Error, Result};

/// The server does nothing else during a call.
const LIMITS: Limits = Limits {
    operations_max: 128,
    // The server is silent until a call has arrived, also on a slow link.
    bytes_max: 256 << 10,
    is_pipelined: true,
};

/// Kind of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Enqueue,
    Settle,
    /// The queue is a topic.
    Publish,
}

/// The script and its queue, and the arguments for it.
pub(super) type Operation = ((Kind, QueueName), Vec<Bytes>);

pub(super) fn start(shared: &Arc<Shared>, tasks: &Tasks) -> Batcher<Operation, Value> {
    let shared = Arc::clone(shared);
    Batcher::start(
        tasks,
        LIMITS,
        |(group, arguments): &Operation| (group.clone(), arguments.iter().map(Bytes::len).sum()),
        move |batch| send(Arc::clone(&shared), batch),
    )
}

async fn send(shared: Arc<Shared>, batch: Vec<Operation>) -> Vec<Result<Value>> {
    let ((kind, queue), _) = &batch[0];
    let mut call = match kind {
        Kind::Enqueue => shared.queue_call(&script::ENQUEUE, queue),
        Kind::Settle => shared.queue_call(&script::SETTLE, queue).arg(random()),
        Kind::Publish => shared
            .topic_call(&script::PUBLISH, queue)
            .arg(to_json(&shared.registry.subscribers(queue))),
    };
    for argument in batch.iter().flat_map(|(_, arguments)| arguments) {
        call = call.arg(&argument[..]);
    }
    let answers = if call.is_sending() {
        shared.link.commit(call).await
    } else {
        shared.link.call(call).await
    };
    match answers.and_then(decode::<Vec<Value>>) {
        Ok(answers) => answers.into_iter().map(Ok).collect(),
        // Callers without an answer get this error.
        Err(Error::Closed) => Vec::new(),
        Err(error) if error.is_lack_of_space() => batch.iter().map(|_| Err(full())).collect(),
        Err(error) => batch.iter().map(|_| Err(failed(&error.reason()))).collect(),
    }
}

/// Returns a random number for scripts.
pub(super) fn random() -> i32 {
    rand::rng().random_range(0..i32::MAX)
}
