//! `PendingReplies`: replies to control messages that home waits for.

use std::collections::BTreeMap;

use cleave_protocol::control::Control;
use cleave_protocol::{HandlerName, NodeName};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Handlers that a node could not load, with the reasons.
pub(super) type FailedHandlers = Vec<(HandlerName, String)>;

/// A reply that a request waits for, with the generation or the number that it names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ExpectedReply {
    Prepared(NodeName, u64),
    Ready(NodeName, u64),
    FaultsApplied(NodeName, u64),
    Reported(NodeName, u64),
}

/// The expected replies, each with the incarnation that will send it.
#[derive(Debug, Default)]
pub(super) struct PendingReplies(Mutex<BTreeMap<ExpectedReply, (u64, oneshot::Sender<FailedHandlers>)>>);

impl PendingReplies {
    /// Returns the receiver of a reply. An earlier one for the same reply gets nothing.
    pub(super) fn add(&self, reply: ExpectedReply, incarnation: u64) -> oneshot::Receiver<FailedHandlers> {
        let (sender, receiver) = oneshot::channel();
        self.0.lock().insert(reply, (incarnation, sender));
        receiver
    }

    /// Stops waiting for a reply.
    pub(super) fn remove(&self, reply: &ExpectedReply) {
        self.0.lock().remove(reply);
    }

    /// Passes a reply of a node to the request that waits for it. Other messages are ignored.
    pub(super) fn handle(&self, node: &NodeName, control: Control) {
        let node = node.clone();
        let (reply, failed) = match control {
            Control::Prepared { generation, failed } => (ExpectedReply::Prepared(node, generation), failed),
            Control::Ready { generation, failed } => (ExpectedReply::Ready(node, generation), failed),
            Control::FaultsApplied { generation } => {
                (ExpectedReply::FaultsApplied(node, generation), Vec::new())
            }
            Control::Reported { number } => (ExpectedReply::Reported(node, number), Vec::new()),
            _ => return,
        };
        if let Some((_, waiting)) = self.0.lock().remove(&reply) {
            // Fails if the request has timed out.
            let _ = waiting.send(failed);
        }
    }

    /// Ends the requests to a process that has ended, except those to load handlers. The reconciler itself gives up on
    /// them, and continues differently than after an error.
    pub(super) fn abandon(&self, ended: &NodeName, incarnation: u64) {
        self.0.lock().retain(|reply, (expected, _)| match reply {
            ExpectedReply::Prepared(..) => true,
            ExpectedReply::Ready(node, _)
            | ExpectedReply::FaultsApplied(node, _)
            | ExpectedReply::Reported(node, _) => node != ended || *expected > incarnation,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_a_process_ends_only_its_own_requests() {
        let cart = NodeName::parse("cart").unwrap();
        let email = NodeName::parse("email").unwrap();
        let pending = PendingReplies::default();
        let mut ended = pending.add(ExpectedReply::Ready(cart.clone(), 1), 4);
        let mut restarted = pending.add(ExpectedReply::Ready(cart.clone(), 2), 5);
        let mut other = pending.add(ExpectedReply::Ready(email.clone(), 1), 4);
        pending.abandon(&cart, 4);
        assert_eq!(ended.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        let ready = |generation| Control::Ready {
            generation,
            failed: Vec::new(),
        };
        pending.handle(&cart, ready(2));
        pending.handle(&email, ready(1));
        assert_eq!(
            (restarted.try_recv(), other.try_recv()),
            (Ok(Vec::new()), Ok(Vec::new()))
        );
    }
}
