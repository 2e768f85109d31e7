//! Describes the exports and imports of a component in the types of the API. The API, placement and `cleave check` use
//! it.
//!
//! Pure. Each function has its reach (routable, or local only). Each import has its kind (host, built-in, handler or
//! types) and its provider.

use std::collections::BTreeSet;

use cleave_inspect::Docs;
use cleave_protocol::api::handlers::{Export, Function, Import, ImportKind, MissingImport, Remotability};
use cleave_protocol::{HandlerName, InterfaceName};
use cleave_runtime::artifact::{Artifact, ExportedFunction, ExportedInterface};

use super::Resolution;

/// Returns the exports of a handler, without the platform's own interfaces.
pub fn exports(name: &HandlerName, artifact: &Artifact, docs: &Docs, resolution: &Resolution) -> Vec<Export> {
    let exports = artifact.exports.iter().map(|interface| {
        let key = (name.clone(), interface.name.clone());
        let functions = interface.functions.iter();
        Export {
            interface: interface.name.clone(),
            functions: functions
                .map(|exported| describe_function(interface, exported, docs))
                .collect(),
            shadowed_by: resolution.shadowed_by.get(&key).cloned(),
        }
    });
    exports.collect()
}

fn describe_function(interface: &ExportedInterface, function: &ExportedFunction, docs: &Docs) -> Function {
    let name = &function.path.function;
    Function {
        name: name.to_string(),
        signature: function.ty.signature(),
        reach: if function.ty.is_serializable() {
            Remotability::Routable
        } else {
            Remotability::LocalOnly
        },
        docs: docs.get(&format!("{}.{name}", interface.name)).cloned(),
        reports_failed_calls: function.ty.call_failed().is_some(),
    }
}

/// Returns the imports of a handler.
pub fn imports(name: &HandlerName, artifact: &Artifact, resolution: &Resolution) -> Vec<Import> {
    let imports = artifact.imports.iter().map(|import| {
        let key = (name.clone(), import.name.clone());
        let functions = import.functions.iter();
        Import {
            interface: import.name.clone(),
            kind: if resolution.unsupported.contains(&key) {
                ImportKind::Unsupported
            } else {
                import.kind
            },
            functions: functions
                .map(|function| function.path.function.to_string())
                .collect(),
            served_by: resolution.served_by.get(&key).cloned(),
        }
    });
    imports.collect()
}

/// Returns the handlers that have one of `callees` as the provider of an import, also while that is stopped.
pub fn callers_of<'r>(
    callees: &BTreeSet<&HandlerName>,
    resolution: &'r Resolution,
) -> BTreeSet<&'r HandlerName> {
    let served = resolution
        .served_by
        .iter()
        .map(|((caller, _), callee)| (caller, callee));
    let stopped = resolution.missing.iter().flat_map(|(caller, missing)| {
        let callees = missing
            .iter()
            .filter_map(|missing| missing.stopped_provider.as_ref());
        callees.map(move |callee| (caller, callee))
    });

    let edges = served
        .chain(stopped)
        .filter(|(_, callee)| callees.contains(callee));
    edges.map(|(caller, _)| caller).collect()
}

/// Returns the imports without a provider. `is_queued` returns true for interfaces whose calls wait in a queue
/// meanwhile.
pub fn missing(
    name: &HandlerName,
    resolution: &Resolution,
    is_queued: impl Fn(&InterfaceName) -> bool,
) -> Vec<MissingImport> {
    let missing = resolution
        .missing
        .get(name)
        .into_iter()
        .flatten()
        .map(|missing| MissingImport {
            interface: missing.interface.clone(),
            functions: missing.functions.clone(),
            queued: is_queued(&missing.interface),
            reason: missing.reason.clone(),
            stopped_provider: missing.stopped_provider.clone(),
        });
    missing.collect()
}

/// Describes a missing import for the user: the reason, and the effect on its calls.
pub fn describe_missing(missing: &MissingImport) -> String {
    let functions: Vec<_> = missing.functions.iter().map(|name| format!("`{name}`")).collect();
    let calls = if functions.is_empty() {
        "its calls".to_owned()
    } else {
        format!("its calls of {}", functions.join(", "))
    };
    let outcome = if missing.queued { "wait in their queue" } else { "fail with `not-found`" };
    match &missing.stopped_provider {
        Some(provider) => format!(
            "{}, so {calls} {outcome}; run `cleave handler start {provider}`",
            missing.reason
        ),
        None => format!("{}; {calls} {outcome} until one does", missing.reason),
    }
}
