//! Finds out how handlers receive the messages of queues, and which ones cannot.

use std::collections::{BTreeMap, BTreeSet};

use cleave_broker::queue::{HandlerProblem, MissingCallees, Receiver};
use cleave_config::Config;
use cleave_protocol::builtin::program::is_async_run;
use cleave_protocol::{HandlerName, InterfaceName, QueueName};
use cleave_runtime::message_consumer::{consumer_interface, consumer_problem};

use super::handlers::{Handlers, Version};

/// Returns the queues whose handler does not exist or cannot receive messages, with the reason. While files are loaded,
/// this includes handlers that call a missing one: it may be among them, and the attempts would fail until then.
pub(super) fn handler_problems(config: &Config, handlers: &Handlers) -> BTreeMap<QueueName, HandlerProblem> {
    let loading = handlers.loading();
    let missing = if loading.is_empty() {
        BTreeMap::default()
    } else {
        handlers.resolution().missing
    };
    let problems = config.queue.consumers.iter().filter_map(|(queue, consumer)| {
        let handler = consumer.handler.as_ref()?;
        let version = handlers.version(handler);
        let missing = missing.get(handler).and_then(|missing| missing.first());
        let problem = match (&version, missing) {
            (None, _) if loading.contains(handler) => {
                HandlerProblem::Loading(format!("`{handler}` is still being compiled"))
            }
            // `cleave dev` itself reports a build that fails.
            (None, _) if config.dev_handlers.contains(handler) => {
                HandlerProblem::Loading(format!("`cleave dev` has not deployed `{handler}` yet"))
            }
            (None, _) if config.lab_handlers.contains(handler) => HandlerProblem::NotRequested,
            (Some(_), Some(missing)) => HandlerProblem::Loading(format!(
                "`{handler}` calls `{}`, whose handler may still be being compiled",
                missing.interface
            )),
            _ => {
                let artifact = version.as_ref().map(Version::artifact);
                HandlerProblem::Fault(consumer_problem(handler, artifact.map(AsRef::as_ref))?)
            }
        };
        Some((queue.clone(), problem))
    });
    problems.collect()
}

/// Returns the callees that stored calls wait for. `former` has the names of all handlers that were ever installed.
pub(super) fn missing_callees(mut former: BTreeSet<HandlerName>, handlers: &Handlers) -> MissingCallees {
    former.retain(|name| !handlers.contains(name.as_str()));

    let resolution = handlers.resolution();
    let imports = resolution.missing.iter().map(|(caller, missing)| {
        // An import is also missing if its provider lacks only some functions.
        let has_no_provider = |interface: &InterfaceName| {
            !resolution
                .served_by
                .contains_key(&(caller.clone(), interface.clone()))
        };
        let interfaces = missing.iter().map(|missing| missing.interface.clone());
        (caller.clone(), interfaces.filter(has_no_provider).collect())
    });
    MissingCallees {
        handlers: former,
        imports: imports.collect(),
    }
}

/// Returns the functions with which handlers receive messages, unless it is that of `cleave:queue/consumer`.
pub(super) fn receivers(handlers: &Handlers) -> BTreeMap<HandlerName, Receiver> {
    let names = handlers.names().into_iter();
    let receivers = names.filter_map(|name| {
        let version = handlers.version(&name)?;
        let interface = consumer_interface(version.artifact())?;
        let receiver = match interface.unversioned() {
            "wasi:messaging/incoming-handler" => Receiver::IncomingHandler,
            "wasi:cli/run" if is_async_run(interface) => Receiver::AsyncProgram,
            "wasi:cli/run" => Receiver::Program,
            _ => return None,
        };
        Some((name, receiver))
    });
    receivers.collect()
}
