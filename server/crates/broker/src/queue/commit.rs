//! Commits successful attempts. Until then, the messages that their handlers send are only kept.
//!
//! The writes of the handler, its messages and the end of the processed message are one transaction of the database that
//! has the state of the handlers. What belongs to other engines follows: messages go through the outbox, and a message
//! that another engine has is settled there last. So a crash between the two repeats an attempt, but loses nothing.

use std::sync::Arc;
use std::time::Duration;

use cleave_call::dispatch::Call;
use cleave_protocol::{QueueName, TraceContext};
use cleave_queue_engines::{CommitOutcome, Error, Fence, NewMessage, RejectReason, Result};

use super::engines::Routes;
use super::sqlite::Commit;
use super::{LeasedMessage, Queues};
use crate::transactions::{Effects, Transactions};

impl Queues {
    /// Returns the transactions of the running attempts.
    pub fn transactions(&self) -> &Transactions {
        &self.shared.transactions
    }

    /// Sends a message for a handler, to a queue or a topic. Returns its id or offset.
    ///
    /// If the handler does this during an attempt, the message is only accepted. It is stored when the attempt
    /// succeeds, and the returned id is a temporary one.
    pub(super) async fn send_for(
        &self,
        call: &Call,
        is_topic: bool,
        mut message: Box<NewMessage>,
    ) -> Result<String> {
        self.mark_for_side(&mut message)?;
        if let Some(transaction) = self.shared.transactions.of_call(call) {
            self.check(is_topic, &message)?;
            let queue = message.queue.clone();
            return transaction
                .send(is_topic, *message)
                .map_err(|error| Error::Invalid {
                    queue,
                    reason: error.to_string(),
                });
        }
        let id = if is_topic {
            Box::pin(self.publish(*message)).await?
        } else {
            self.enqueue_boxed(message).await?
        };
        Ok(id.to_string())
    }

    /// Stores a successful attempt with its effects, which took `ran`. `trace` is the context of its span.
    pub(super) async fn commit(
        &self,
        queue: &QueueName,
        leased: &LeasedMessage,
        trace: Option<TraceContext>,
        effects: &Arc<Effects>,
        ran: Duration,
    ) -> Result<CommitOutcome> {
        let engines = &self.shared.engines;
        // Kept until everything is stored, so that a move does not miss a message.
        let routes = engines.routes();
        let fence = Fence {
            trace,
            ..leased.fence()
        };
        let mut attempt = Commit {
            fence: leased.engine.is_home().then_some(fence),
            effects: Arc::clone(effects),
            messages: Vec::new(),
            publications: Vec::new(),
            outgoing: Vec::new(),
        };
        for pending in effects.messages() {
            let is_topic = pending.is_topic;
            let mut message = pending.message.clone();
            if is_topic && routes.of_topic(&message.queue).is_home() {
                attempt.publications.push(message);
            } else if !is_topic && self.stores_directly(&routes, &message.queue).await {
                attempt.messages.push(message);
            } else {
                // It is sent again if the node stops before it knows that it was accepted.
                message.dedupe_key.get_or_insert_with(|| pending.id.clone());
                attempt.outgoing.push((is_topic, message));
            }
        }
        let queues: Vec<QueueName> = attempt
            .messages
            .iter()
            .map(|message| message.queue.clone())
            .collect();
        let outcome = engines.home().commit(attempt).await?;
        if let CommitOutcome::Settled(settled) = outcome {
            self.record_settled(queue, leased, settled, Some(ran));
        }
        if outcome.is_stored() {
            for queue in &queues {
                self.update_stats(queue, |stats, now_ms| stats.record_enqueued(now_ms));
            }
        }
        Ok(outcome)
    }

    /// Returns true if the messages of a queue go directly into the database. After a move, they go through the outbox,
    /// because it may still have earlier ones for the other engine.
    async fn stores_directly(&self, routes: &Routes, queue: &QueueName) -> bool {
        routes.of_queue(queue).is_home() && self.shared.moves.get(queue).await.is_none()
    }

    /// Returns an error if a message would be rejected now. So a handler learns most reasons when it sends the message,
    /// and not by the failure of its attempt.
    fn check(&self, is_topic: bool, message: &NewMessage) -> Result<()> {
        let queue = &message.queue;
        message.check()?;
        let engines = &self.shared.engines;
        let routes = engines.routes();
        let reason = if is_topic {
            let is_known = self.settings().options.topics.contains_key(queue);
            (!is_known).then_some(RejectReason::NoSuchTopic)
        } else {
            let connected = routes.of_queue(queue);
            let calls = connected.watched(queue).map(|known| known.calls);
            if calls.is_some_and(|calls| calls != message.function.is_some()) {
                Some(RejectReason::KindMismatch)
            } else if connected.is_home() && engines.home().is_full(queue) {
                Some(RejectReason::Full(self.options(queue).messages_max))
            } else {
                None
            }
        };
        match reason {
            Some(reason) => Err(Error::Refused {
                queue: queue.clone(),
                reason,
            }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
