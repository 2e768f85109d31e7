//! `NodeCallers`: finds the handler and the type behind a call to a gRPC service.

use std::sync::Arc;

use cleave_broker::queue::current_sender;
use cleave_call::dispatch::Call;
use cleave_call::wit_type::FunctionType;
use cleave_grpc::service::{Author, Callers};
use cleave_protocol::HandlerName;
use cleave_runtime::Runtime;
use cleave_runtime::artifact::Artifact;
use parking_lot::Mutex;

use super::bindings::Component;

pub(super) struct NodeCallers {
    runtime: Arc<Runtime>,
    queue: HandlerName,
    /// On home, the components of all handlers. The sender of a queued call can run on another node.
    senders: Mutex<Vec<(HandlerName, Arc<Artifact>)>>,
}

impl NodeCallers {
    pub(super) fn new(runtime: Arc<Runtime>) -> Self {
        Self {
            runtime,
            queue: HandlerName::queue(),
            senders: Mutex::default(),
        }
    }

    pub(super) fn set_senders(&self, components: &[Component<'_>]) {
        let senders = components
            .iter()
            .map(|(name, component)| ((*name).clone(), Arc::clone(&component.artifact)));
        *self.senders.lock() = senders.collect();
    }
}

impl Callers for NodeCallers {
    fn author(&self, call: &Call) -> Author {
        let sender = (call.caller == self.queue).then(current_sender).flatten();
        let (handler, numbering) = match sender {
            Some(sender) => (sender.handler, sender.numbering),
            None => (call.caller.clone(), None),
        };
        Author { handler, numbering }
    }

    fn function_type(&self, author: &HandlerName, call: &Call) -> Option<FunctionType> {
        let of_sender = self
            .senders
            .lock()
            .iter()
            .filter(|(name, _)| name == author && call.caller == self.queue)
            .find_map(|(_, artifact)| artifact.function_type(&call.function, call.type_hash));
        of_sender.or_else(|| self.runtime.function_type(author, &call.function, call.type_hash))
    }
}
