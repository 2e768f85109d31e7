//! `Dependents`: what needs a handler, and the sentences that say what its stop or deletion affects.

use std::collections::BTreeSet;
use std::fmt::Display;

use serde::{Deserialize, Serialize};

use super::handlers::Handler;
use crate::name::{HandlerName, InterfaceName, QueueName};

/// What needs a handler, besides the handlers that call it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Dependents {
    /// Routes of the ingress that lead to it, such as `/` or `blog.localhost/admin`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<String>,
    /// Interfaces whose functions other programs call.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub public_interfaces: Vec<InterfaceName>,
    /// Queues whose messages it processes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<QueueName>,
    /// Version of its running canary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<String>,
}

impl Dependents {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A way to take a handler out of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Withdrawal {
    Stop,
    /// It includes the other parts of the handler's file.
    Deletion,
}

impl Withdrawal {
    /// Returns a sentence for each kind of thing that is affected. `all` are all handlers.
    pub fn effects(self, name: &HandlerName, all: &[Handler]) -> Vec<String> {
        let is_part = |handler: &Handler| self == Self::Deletion && handler.part_of.as_ref() == Some(name);
        let handlers = Vec::from_iter(
            all.iter()
                .filter(|handler| handler.name == *name || is_part(handler)),
        );
        let dependents = || handlers.iter().map(|handler| &handler.dependents);
        let callers = |is_queued: bool| {
            let callers = handlers.iter().flat_map(|handler| &handler.callers);
            let of_kind = callers.filter(|caller| caller.queued == is_queued);
            let names = of_kind.map(|caller| &caller.handler);
            list(names.filter(|name| handlers.iter().all(|handler| handler.name != **name)))
        };

        let parts = list(
            all.iter()
                .filter(|handler| is_part(handler))
                .map(|part| &part.name),
        );
        let routes = list(dependents().flat_map(|of| &of.routes));
        let public = list(dependents().flat_map(|of| &of.public_interfaces));
        let queues = list(dependents().flat_map(|of| &of.queues));
        let canaries = list(dependents().flat_map(|of| &of.canary));
        let sentences = [
            parts.map(|parts| format!("Its parts go with it: {parts}.")),
            routes.map(|routes| format!("Requests to {routes} will fail.")),
            public.map(|public| format!("Public calls of {public} will fail.")),
            callers(false).map(|callers| format!("Calls from {callers} will fail.")),
            callers(true)
                .map(|callers| format!("Calls from {callers} will wait in a queue until it is back.")),
            queues.map(|queues| format!("Messages in {queues} will wait until it is back.")),
            canaries.map(|version| format!("Its canary, version {version}, is discarded.")),
        ];
        sentences.into_iter().flatten().collect()
    }

    /// Returns the text of the question before it.
    pub fn question(self, name: &HandlerName, all: &[Handler]) -> String {
        let effects = self.effects(name, all);
        let effects = if effects.is_empty() {
            "No route, queue or other handler leads to it.".to_owned()
        } else {
            effects.join(" ")
        };
        match self {
            Self::Stop => effects,
            Self::Deletion => format!("Its file is deleted. {effects}"),
        }
    }
}

/// Lists each name once. Returns `None` if there is none.
fn list(names: impl Iterator<Item = impl Display>) -> Option<String> {
    let mut names = BTreeSet::from_iter(names.map(|name| format!("`{name}`")));
    let last = names.pop_last()?;
    let others = Vec::from_iter(names).join(", ");
    Some(if others.is_empty() { last } else { format!("{others} and {last}") })
}
