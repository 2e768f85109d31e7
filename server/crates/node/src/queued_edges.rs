//! Resolves `[edge]` rules with `via = "queue"` to the data that the router and the queue need.
//!
//! An edge can be queued if every function of the interface returns nothing or `result<_, E>`. The caller gets `ok`
//! once the message is durable.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cleave_broker::queue::{EdgeSettings, ErrorFormatter, ImmediateReply};
use cleave_call::json;
use cleave_call::wit_type::WitType;
use cleave_config::{ATTEMPT_TIMEOUT_DEFAULT, EdgeName, EdgeRule};
use cleave_protocol::api::edges::Delivery;
use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::control::{EdgeTimeout, QueuedEdge};
use cleave_protocol::{
    FunctionPath, HandlerName, InterfaceName, InvalidInput, QueueName, http_call, invalid,
};
use cleave_runtime::artifact::{ImportedFunction, ImportedInterface};
use cleave_transport::ExportEntry;

use super::affinity::exported_functions;
use super::handlers::{Handlers, Version};

/// Maximum size of an error value that is stored as JSON.
const ERROR_JSON_BYTES_MAX: usize = 64 * 1_024;

const HTTP_IS_NOT_QUEUED: &str = "an HTTP request needs its response, which a queue cannot deliver; queue a function that returns nothing instead";

/// Resolved queued edges.
#[derive(Default)]
pub(super) struct QueuedEdges {
    /// Entries for the routes.
    pub(super) edges: Vec<QueuedEdge>,
    /// Settings for the queue.
    pub(super) settings: Vec<EdgeSettings>,
    /// Exports of home, because children send these calls to the queue.
    pub(super) exports: Vec<ExportEntry>,
    /// Rules that cannot be applied, with the reason.
    pub(super) problems: Vec<(EdgeName, String)>,
}

/// Resolves the queued edges of all callers. An edge needs no provider: its messages wait until there is one.
pub(super) fn resolve_queued_edges(handlers: &Handlers, rules: &BTreeMap<EdgeName, EdgeRule>) -> QueuedEdges {
    let mut queued = QueuedEdges::default();
    for (name, rule) in rules.iter().filter(|(_, rule)| rule.via == Delivery::Queue) {
        let caller = &name.caller;
        if name.is_http() {
            queued
                .problems
                .push((name.clone(), HTTP_IS_NOT_QUEUED.to_owned()));
            continue;
        }
        let Some(version) = handlers.version(caller) else {
            continue;
        };
        let mut imports = handler_imports(&version);
        let Some(import) = imports.find(|import| name.is_applied(rules, &import.name)) else {
            continue;
        };
        let replies = match immediate_replies(import) {
            Ok(replies) => replies,
            Err(error) => {
                queued.problems.push((name.clone(), error.reason));
                continue;
            }
        };
        let last_provider = handlers.last_provider(caller, &import.name);
        let mut exports = version.artifact().exports.iter();
        let is_own = exports.any(|export| export.name.is_compatible_with(&import.name));
        let callee = handlers.provider(caller, &import.name);
        let callee = callee.or_else(|| handlers.stopped_provider(caller, &import.name));
        // If the caller exports the interface too, it must not become the provider of its own messages: it would send
        // them to itself forever.
        let callee = callee.or_else(|| last_provider.clone().filter(|_| is_own));
        if is_own && callee.is_none() {
            continue;
        }
        let target = callee
            .clone()
            .or(last_provider)
            .map_or_else(|| import.name.last_word().to_owned(), |name| name.to_string());
        let Ok(queue) = QueueName::parse(&caller.queue_to(&target)) else {
            continue;
        };
        for function in &import.functions {
            queued.exports.push(ExportEntry {
                handler: HandlerName::queue(),
                function: (*function.path).clone(),
                type_hash: function.hash,
            });
        }
        queued.edges.push(QueuedEdge {
            caller: caller.clone(),
            interface: import.name.clone(),
            queue: queue.clone(),
        });
        queued.settings.push(EdgeSettings {
            caller: caller.clone(),
            interface: import.name.clone(),
            queue,
            callee,
            tries: rule.tries,
            backoff: rule.backoff,
            timeout: rule.timeout.unwrap_or(ATTEMPT_TIMEOUT_DEFAULT),
            immediate_replies: replies,
            numberings: handlers.numberings(caller, &version, &import.name),
        });
    }
    queued
}

/// Returns the interfaces that a handler imports from others.
fn handler_imports(version: &Version) -> impl Iterator<Item = &ImportedInterface> {
    let imports = version.artifact().imports.iter();
    imports.filter(|import| import.kind == ImportKind::Handler)
}

/// Checks that the caller of an edge has this import, and that its functions can be queued if `via` says so. Returns the
/// import with its version.
pub(super) fn check(
    handlers: &Handlers,
    edge: &EdgeName,
    via: Delivery,
) -> Result<InterfaceName, InvalidInput> {
    if edge.is_http() {
        return Err(HTTP_IS_NOT_QUEUED.into());
    }
    let version = handlers
        .version(&edge.caller)
        .ok_or_else(|| invalid!("there is no handler `{}`", edge.caller))?;
    let import = handler_imports(&version).find(|import| edge.interface.covers(&import.name));
    let import = import.ok_or_else(|| invalid!("`{}` does not import `{}`", edge.caller, edge.interface))?;
    if via == Delivery::Queue {
        immediate_replies(import)?;
    }
    Ok(import.name.clone())
}

/// Returns the configured timeouts of direct edges. Guests cannot set a timeout themselves.
pub(super) fn edge_timeouts(handlers: &Handlers, rules: &BTreeMap<EdgeName, EdgeRule>) -> Vec<EdgeTimeout> {
    let resolution = handlers.resolution();
    let timeout = |(caller, interface): &(HandlerName, InterfaceName)| {
        let (_, rule) = EdgeName::find_rule(rules, caller, interface)?;
        Some(EdgeTimeout {
            caller: caller.clone(),
            interface: interface.clone(),
            timeout_ms: rule.policy_with_timeout().timeout_ms?,
        })
    };
    // Requests to other handlers are not imports of theirs.
    let http = http_call::interface();
    let http_rules = rules.keys().filter(|edge| edge.is_applied(rules, http));
    let http_edges: Vec<_> = http_rules
        .map(|edge| (edge.caller.clone(), http.clone()))
        .collect();
    let public_edges: Vec<_> = resolution
        .interfaces
        .iter()
        .map(|route| (HandlerName::ingress(), route.interface.clone()))
        .collect();
    let edges = resolution
        .served_by
        .keys()
        .chain(&http_edges)
        .chain(&public_edges);
    edges.filter_map(timeout).collect()
}

/// Returns a function that formats error values as JSON, with the types of the handler's active version.
pub(super) fn error_formatter(handlers: Arc<Handlers>) -> ErrorFormatter {
    Arc::new(move |handler: &HandlerName, path: &FunctionPath, value: &[u8]| {
        if value.len() > ERROR_JSON_BYTES_MAX {
            return Some(format!("{} bytes", value.len()));
        }
        let version = handlers.version(handler)?;
        let known = exported_functions(version.artifact()).find(|function| {
            function.path.function == path.function
                && function.path.interface.is_compatible_with(&path.interface)
        })?;
        let result = json::decode_result(&known.ty, value).ok()?;
        match result.get("err")? {
            serde_json::Value::Null => None,
            error => Some(error.to_string()),
        }
    })
}

fn immediate_replies(
    interface: &ImportedInterface,
) -> Result<HashMap<Arc<str>, ImmediateReply>, InvalidInput> {
    let reply = |function: &ImportedFunction| match &function.ty.result {
        None => Ok(ImmediateReply::Empty),
        Some(WitType::Result(None, _)) => Ok(ImmediateReply::Ok),
        Some(other) => Err(invalid!(
            "`{}` returns {other}, which a queue cannot deliver; only functions that return nothing or `result<_, E>` can be queued",
            function.path
        )),
    };
    let functions = interface.functions.iter();
    functions
        .map(|function| Ok((Arc::clone(&function.path.function), reply(function)?)))
        .collect()
}
