//! Finds calls between processes whose functions have no error type. Pure.

use std::collections::BTreeSet;

use cleave_protocol::api::handlers::{Export, Handler, Import, ImportKind};

/// Returns the calls, such as `booth -> example:tickets/office.is-open`, of which the caller runs on a node without the
/// callee. A queued call is not one of them, because the queue repeats it.
pub(crate) fn calls_without_error_type(handlers: &[Handler]) -> BTreeSet<String> {
    let mut calls = BTreeSet::new();
    for caller in handlers {
        for import in caller
            .imports
            .iter()
            .filter(|import| import.kind == ImportKind::Handler)
        {
            let callee = handlers
                .iter()
                .find(|callee| Some(&callee.name) == import.served_by.as_ref());
            let Some(callee) = callee else { continue };
            let is_remote = caller.nodes.iter().any(|node| !callee.nodes.contains(node));
            if !is_remote || is_queued(callee, caller, import) {
                continue;
            }
            let covers = |export: &&Export| import.interface.covers(&export.interface);
            let functions = callee
                .exports
                .iter()
                .filter(covers)
                .flat_map(|export| &export.functions);
            let unsafe_functions = functions.filter(|function| {
                !function.reports_failed_calls && import.functions.contains(&function.name)
            });
            calls.extend(unsafe_functions.map(|function| {
                let interface = import.interface.unversioned();
                format!("{} -> {interface}.{}", caller.name, function.name)
            }));
        }
    }
    calls
}

fn is_queued(callee: &Handler, caller: &Handler, import: &Import) -> bool {
    let mut callers = callee.callers.iter();
    callers.any(|entry| entry.queued && entry.handler == caller.name && entry.interface == import.interface)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::handlers::HandlerStats;
    use serde_json::json;

    use super::*;

    /// Returns a caller and a callee with one safe and one unsafe function. The caller runs on the first node.
    fn handlers(callee_node: &str, is_queued: bool) -> Vec<Handler> {
        let handler = |name: &str, node: &str, imports: serde_json::Value, more: serde_json::Value| {
            let mut handler = json!({
                "name": name, "state": "serving", "version": "0", "size_bytes": 0, "compile_ms": 0, "http": false,
                "exports": [], "imports": imports, "nodes": [node], "warnings": [],
                "figures": HandlerStats::default(),
            });
            for (key, value) in more.as_object().unwrap() {
                handler[key] = value.clone();
            }
            serde_json::from_value(handler).unwrap()
        };
        let function = |name: &str, is_safe: bool| json!({ "name": name, "signature": "", "reach": "routable", "reports_failed_calls": is_safe });
        let functions = ["price", "is-open"];
        let import = json!([{
            "interface": "a:b/office@0.1.0", "kind": "handler", "functions": functions, "served_by": "office",
        }]);
        let caller = json!({
            "handler": "booth", "interface": "a:b/office@0.1.0", "functions": functions, "queued": is_queued,
        });
        let export = json!({
            "interface": "a:b/office@0.1.2",
            "functions": [function("price", true), function("is-open", false), function("unused", false)],
        });
        vec![
            handler("booth", "home", import, json!({})),
            handler(
                "office",
                callee_node,
                json!([]),
                json!({ "exports": [export], "callers": [caller] }),
            ),
        ]
    }

    #[test]
    fn finds_only_used_functions_in_other_processes() {
        assert_eq!(
            calls_without_error_type(&handlers("home", false)),
            BTreeSet::new()
        );
        assert_eq!(
            calls_without_error_type(&handlers("office-1", true)),
            BTreeSet::new()
        );
        let found = calls_without_error_type(&handlers("office-1", false));
        assert_eq!(found, BTreeSet::from(["booth -> a:b/office.is-open".to_owned()]));
    }
}
