//! `OwnedMessages`: the messages that a lesson has caused, and that are deleted at its end.
//!
//! A message is recognized by the trace that sent it, so no other one is deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use cleave_api::ApiError;
use cleave_protocol::{QueueName, TraceId};
use cleave_queue_engines::{MessageId, PAGE_MAX, Selection, StoredMessage};
use parking_lot::Mutex;

use crate::home::Home;

/// Most messages of one lesson.
const MESSAGES_MAX: usize = 1_000;

/// The queue and the id of each message, with the trace that sent it.
#[derive(Clone, Default)]
pub(super) struct OwnedMessages(Arc<Mutex<BTreeMap<(QueueName, MessageId), TraceId>>>);

impl OwnedMessages {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Adds the message that a trace has sent. It must be among the newest of its queue.
    pub(super) async fn add(&self, home: &Home, queue: QueueName, trace: TraceId) -> Result<(), ApiError> {
        if self.0.lock().len() == MESSAGES_MAX {
            return Err(ApiError::too_many_requests(format!(
                "the tour has {MESSAGES_MAX} messages, which is the maximum; leave it and begin it again"
            )));
        }

        let all = Selection::all(queue.clone());
        let newest = home.stores.queues.messages(&all, None, PAGE_MAX).await?;
        let sent = newest
            .iter()
            .find(|stored| is_sent_by(stored, trace))
            .ok_or_else(|| {
                ApiError::not_found(format!(
                    "the queue `{queue}` has no recent message of the trace {trace}; repeat the step"
                ))
            })?;
        self.0.lock().insert((queue, sent.message.id), trace);
        Ok(())
    }

    pub(super) async fn delete(&self, home: &Home) {
        let owned = std::mem::take(&mut *self.0.lock());
        for ((queue, id), trace) in owned {
            if let Err(error) = delete(home, &queue, id, trace).await {
                tracing::warn!(%queue, id, "the tour's message {id} in `{queue}` cannot be deleted: {error}");
            }
        }
    }
}

async fn delete(
    home: &Home,
    queue: &QueueName,
    id: MessageId,
    trace: TraceId,
) -> cleave_queue_engines::Result<()> {
    let queues = &home.stores.queues;
    // After a change of the engine, the id can be that of another message.
    let stored = queues.message(queue, id).await?;
    if stored.is_some_and(|stored| is_sent_by(&stored, trace)) {
        queues.delete(&Selection::all(queue.clone()).with_id(id)).await?;
    }
    Ok(())
}

fn is_sent_by(stored: &StoredMessage, trace: TraceId) -> bool {
    stored.trace.is_some_and(|sender| sender.trace_id == trace)
}
