//! Declared queues: those of `cleave.toml` and of queued edges. Engines know a queue only from its first message on, but
//! commands treat these as if they had one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cleave_protocol::builtin::queue::on_message;
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::{Error, NewMessage, RejectReason, Result, WatchedQueue};

use super::engines::ConnectedEngine;
use super::moves::count_all;
use super::{QUEUES_MAX, Queues};

impl Queues {
    /// Sets the queues of edges, with the tries of their messages. A side declares none, because any queue of calls has a
    /// consumer from its first message on.
    pub(super) fn set_edge_queues(&self, tries: BTreeMap<QueueName, u32>) {
        if self.side.is_none() {
            self.shared.edge_queues.store(Arc::new(tries));
        }
    }

    pub(super) fn declared_names(&self) -> BTreeSet<QueueName> {
        let edges = self.shared.edge_queues.load();
        let configured = self.settings().options.queues.keys();
        configured.chain(edges.keys()).cloned().collect()
    }

    pub(super) fn is_declared(&self, queue: &QueueName) -> bool {
        self.settings().options.queues.contains_key(queue)
            || self.shared.edge_queues.load().contains_key(queue)
    }

    /// Returns a declared queue as its first message would create it, if the kind of that message is known.
    pub(super) fn declared(&self, queue: &QueueName) -> Option<WatchedQueue> {
        let (calls, tries) = if let Some(tries) = self.shared.edge_queues.load().get(queue) {
            (true, *tries)
        } else {
            let options = self.settings().options.queues.get(queue)?;
            // `CALLER.CALLEE` can belong to an edge whose handlers are not loaded yet.
            let is_plain = !queue.as_str().contains('.')
                || self.settings().handler(queue).is_some()
                || options.subscription.is_some();
            is_plain.then_some((false, options.tries))?
        };
        Some(WatchedQueue {
            calls,
            paused: false,
            tries,
        })
    }

    /// Returns a queue as its engine knows it, or else as it is declared.
    pub(super) fn watched(&self, queue: &QueueName) -> Option<WatchedQueue> {
        let known = self.connected(queue).watched(queue);
        known.or_else(|| self.declared(queue))
    }

    /// Gives a queue in an engine the pause of `wanted`. Creates it if that is necessary.
    pub(super) async fn pause_in(
        &self,
        connected: &ConnectedEngine,
        queue: &QueueName,
        wanted: &WatchedQueue,
    ) -> Result<()> {
        let exists = connected
            .call(|engine| engine.pause(queue, wanted.paused))
            .await?;
        if exists || !wanted.paused {
            return Ok(());
        }
        let first = NewMessage {
            function: wanted.calls.then(on_message),
            tries: wanted.tries,
            ..NewMessage::plain(
                queue.clone(),
                HandlerName::queue(),
                Bytes::new(),
                self.options(queue),
            )
        };
        connected.call(|engine| engine.create(first)).await?;
        connected.call(|engine| engine.pause(queue, true)).await.map(drop)
    }

    /// Refuses a first message that would take the name or the place of a declared queue.
    pub(super) async fn check_first_message(&self, message: &NewMessage) -> Result<()> {
        let queue = &message.queue;
        let connected = self.connected(queue);
        let known = connected.watch().borrow().len();
        let refused = |reason| {
            let queue = queue.clone();
            Err(Error::Refused { queue, reason })
        };
        if message.function.is_none() && self.shared.edge_queues.load().contains_key(queue) {
            return refused(RejectReason::KindMismatch);
        }
        let declared = self.declared_names();
        if !declared.contains(queue) && declared.len() + known >= QUEUES_MAX {
            let status = connected.call(|engine| engine.status()).await?;
            let others = status
                .iter()
                .filter(|(name, status)| !declared.contains(*name) && count_all(status) > 0);
            if declared.len() + others.count() >= QUEUES_MAX {
                return refused(RejectReason::TooManyQueues(QUEUES_MAX));
            }
        }
        Ok(())
    }
}
