//! `MissingCallees`: what calls wait for without attempts.
//!
//! Each message is checked, because the name of its queue does not tell its callee: a call that was sent while its
//! interface had no provider goes to the next one, whatever its name is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cleave_protocol::{HandlerName, InterfaceName, QueueName};
use cleave_queue_engines::Lease;

use super::Queues;

/// Callees that the node does not have.
#[derive(Debug, Default)]
pub struct MissingCallees {
    /// Handlers that were deleted.
    pub handlers: BTreeSet<HandlerName>,
    /// Imports without a provider, by caller.
    pub imports: BTreeMap<HandlerName, Vec<InterfaceName>>,
}

/// The destination of a stored call.
#[derive(Debug, Clone)]
pub(super) enum Callee {
    Handler(HandlerName),
    Provider {
        caller: HandlerName,
        interface: InterfaceName,
    },
}

impl Callee {
    /// Returns `None` for a plain message.
    fn of(lease: &Lease) -> Option<Self> {
        let function = lease.function.as_ref()?;
        Some(match &lease.handler {
            Some(handler) => Self::Handler(handler.clone()),
            None => Self::Provider {
                caller: lease.caller.clone(),
                interface: function.interface.clone(),
            },
        })
    }
}

impl MissingCallees {
    /// Returns the reason with the remedy, if a callee is missing.
    fn problem(&self, callee: &Callee) -> Option<String> {
        match callee {
            Callee::Handler(handler) => self.handlers.contains(handler).then(|| {
                format!("there is no handler `{handler}`; add `{handler}.wasm` to the handlers folder")
            }),
            Callee::Provider { caller, interface } => {
                let is_missing = self.imports.get(caller)?.contains(interface);
                is_missing
                    .then(|| format!("no running handler provides `{interface}`; see `cleave handler ls`"))
            }
        }
    }
}

impl Queues {
    /// Sets the callees that are missing. Consumers notice it at once after [`super::Consumers::routes_changed`].
    pub fn set_missing_callees(&self, missing: MissingCallees) {
        self.shared.missing_callees.store(Arc::new(missing));
    }

    /// Returns true if a message must wait for its callee, and remembers that for lists.
    pub(super) fn hold_for_callee(&self, queue: &QueueName, lease: &Lease) -> bool {
        let missing = self.shared.missing_callees.load();
        let awaited = Callee::of(lease).filter(|callee| missing.problem(callee).is_some());
        let is_held = awaited.is_some();
        self.update_stats(queue, |stats, _| stats.awaited_callee = awaited);
        is_held
    }

    /// Returns the reason why the last message of a queue was held, if it still applies.
    pub(super) fn callee_problem(&self, queue: &QueueName) -> Option<String> {
        let stats = self.shared.stats.lock();
        let awaited = stats.get(queue)?.awaited_callee.as_ref()?;
        self.shared.missing_callees.load().problem(awaited)
    }
}

#[cfg(test)]
mod tests {
    use cleave_common::polling::eventually;
    use cleave_protocol::api::queues::MessageState;
    use cleave_queue_engines::NewMessage;

    use super::*;
    use crate::queue::QueueSettings;
    use crate::queue::consumer::LEASE;
    use crate::queue::fake_handler::{ConsumerHarness, FakeBehavior};
    use crate::queue::test_harness::{call_message, handler, queue};

    /// Returns a queue without an edge whose only message has waited for this reason.
    async fn waiting(message: NewMessage, reason: &str) -> ConsumerHarness {
        let harness = ConsumerHarness::new(&[FakeBehavior::Ok], QueueSettings::default(), LEASE).await;
        let interface = call_message().function.unwrap().interface;
        harness.queues().set_missing_callees(MissingCallees {
            handlers: [handler("email")].into(),
            imports: [(message.caller.clone(), vec![interface])].into(),
        });
        harness.queues().enqueue(message).await.unwrap();

        let listed = async || harness.queues().detail(&queue()).await.unwrap().unwrap().queue;
        eventually(async || {
            listed()
                .await
                .consumer_problem
                .is_some_and(|text| text.starts_with(reason))
        })
        .await;
        let listed = listed().await;
        assert_eq!(
            (listed.done, listed.refused_attempts, listed.last_failure),
            (0, 0, None)
        );
        harness
    }

    #[tokio::test]
    async fn call_of_deleted_handler_waits_without_attempts() {
        let harness = waiting(call_message(), "there is no handler `email`").await;
        harness.queues().set_missing_callees(MissingCallees::default());
        harness.wait_for_count(&queue(), MessageState::Done, 1).await;
    }

    #[tokio::test]
    async fn call_without_callee_goes_to_a_successor_with_another_name() {
        let message = NewMessage {
            handler: None,
            ..call_message()
        };
        let harness = waiting(message, "no running handler provides").await;
        harness.queues().set_missing_callees(MissingCallees {
            handlers: [handler("email")].into(),
            ..MissingCallees::default()
        });
        harness.wait_for_count(&queue(), MessageState::Done, 1).await;
    }
}
