//! Says what a request can do from the handlers that it can reach: their imports, grants and versions. Pure.
//!
//! An import counts as a means to change something unless it is known not to be one, as a span does in `trace_effects.rs`.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::handlers::{Export, Handler, Import, ImportKind};
use cleave_protocol::{Grants, HandlerName};

/// The packages of the host that change nothing without a grant.
const HARMLESS: [&str; 13] = [
    "cleave:handler/",
    "fermyon:spin/variables",
    "spin:variables/",
    "wasi:cli/",
    "wasi:clocks/",
    "wasi:config/",
    "wasi:filesystem/",
    "wasi:http/",
    "wasi:io/",
    "wasi:logging/",
    "wasi:otel/",
    "wasi:random/",
    "wasi:sockets/",
];

/// The handlers of a node.
pub(crate) struct Deployed<'h> {
    handlers: BTreeMap<&'h HandlerName, &'h Handler>,
    /// Those with a second version, whose imports are not known here.
    with_canary: BTreeSet<HandlerName>,
}

impl<'h> Deployed<'h> {
    pub(crate) fn new(handlers: &'h [Handler], with_canary: BTreeSet<HandlerName>) -> Self {
        Self {
            handlers: handlers.iter().map(|handler| (&handler.name, handler)).collect(),
            with_canary,
        }
    }

    /// Returns true if no handler that a request to `entry` can reach has the means to change anything.
    pub(crate) fn is_harmless(&self, entry: &HandlerName) -> bool {
        let reached = self.reachable(entry);
        let has_queued_calls = |handler: &Handler| {
            let mut callers = handler.callers.iter();
            callers.any(|caller| caller.queued && reached.contains(&caller.handler))
        };

        reached.iter().all(|name| {
            self.only_version(name)
                .is_some_and(|handler| !has_means(handler) && !has_queued_calls(handler))
        })
    }

    /// Returns true if a trace with these handlers shows what a request to `entry` would do now.
    pub(crate) fn is_shown_by(
        &self,
        entry: &HandlerName,
        traced: &BTreeSet<HandlerName>,
        unix_ms: u64,
    ) -> bool {
        let reached = self.reachable(entry);
        let is_unchanged = |name: &HandlerName| {
            let since = self.only_version(name).and_then(|handler| handler.since_unix_ms);
            name.is_reserved() || since.is_some_and(|since| since <= unix_ms)
        };

        traced.contains(entry)
            && traced
                .iter()
                .all(|name| name.is_reserved() || reached.contains(name))
            && reached.iter().all(is_unchanged)
    }

    fn only_version(&self, name: &HandlerName) -> Option<&'h Handler> {
        let handler = self.handlers.get(name).copied();
        handler.filter(|_| !self.with_canary.contains(name))
    }

    fn reachable(&self, entry: &HandlerName) -> BTreeSet<HandlerName> {
        let mut reached = BTreeSet::new();
        let mut waiting = vec![entry];
        while let Some(name) = waiting.pop() {
            if reached.insert(name.clone())
                && let Some(caller) = self.handlers.get(name)
            {
                let callees = self.handlers.values().filter(|callee| can_call(caller, callee));
                waiting.extend(callees.map(|callee| &callee.name));
                waiting.extend(caller.providers());
            }
        }
        reached
    }
}

/// Every handler with the function counts, because a fallback or the caller itself can choose another than the provider.
fn can_call(caller: &Handler, callee: &Handler) -> bool {
    let provides = |export: &Export, import: &Import| {
        let mut functions = export.functions.iter();
        export.interface.unversioned() == import.interface.unversioned()
            && functions.any(|function| import.functions.contains(&function.name))
    };
    let is_exported = |import: &Import| callee.exports.iter().any(|export| provides(export, import));

    (callee.http && sends_http(caller)) || caller.imports.iter().any(is_exported)
}

pub(crate) fn sends_http(handler: &Handler) -> bool {
    let mut imported = handler
        .imports
        .iter()
        .map(|import| import.interface.unversioned());
    imported.any(|name| matches!(name, "wasi:http/outgoing-handler" | "wasi:http/client"))
}

fn has_means(handler: &Handler) -> bool {
    let is_means = |import: &Import| match import.kind {
        ImportKind::Types | ImportKind::Unsupported | ImportKind::Handler => false,
        ImportKind::Capability | ImportKind::BuiltIn => {
            let name = import.interface.as_str();
            !HARMLESS.iter().any(|package| name.starts_with(package))
        }
    };
    let Grants {
        hosts,
        sockets,
        data_folder,
        ..
    } = &handler.grants;

    !hosts.is_empty()
        || !sockets.is_empty()
        || data_folder.is_some()
        || handler.imports.iter().any(is_means)
        || handler.missing.iter().any(|missing| missing.queued)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::handlers::HandlerStats;
    use serde_json::{Value, json};

    use super::*;

    const PRICES: &str = "shop:prices/prices";
    const STATE: &str = "cleave:state/store@0.1.0";

    /// Returns a handler that has run since the time 100, with these fields in place of empty ones.
    fn handler(name: &str, fields: Value) -> Handler {
        let mut all = json!({
            "name": name, "state": "serving", "version": "", "size_bytes": 0, "compile_ms": 0, "since_unix_ms": 100,
            "http": false, "exports": [], "imports": [], "nodes": [], "figures": HandlerStats::default(), "warnings": [],
        });
        let Value::Object(fields) = fields else {
            unreachable!()
        };
        all.as_object_mut().unwrap().extend(fields);
        serde_json::from_value(all).unwrap()
    }

    fn import(interface: &str, kind: &str) -> Value {
        json!({ "interface": interface, "kind": kind, "functions": ["get"] })
    }

    /// Returns `web`, and a handler with these fields whose function it imports.
    fn shop(mut fields: Value) -> Vec<Handler> {
        let get =
            json!({ "name": "get", "signature": "", "reach": "routable", "reports_failed_calls": false });
        fields["exports"] = json!([{ "interface": PRICES, "functions": [get] }]);
        let imports = [
            import(PRICES, "handler"),
            import("wasi:clocks/wall-clock@0.2.0", "capability"),
        ];
        vec![
            handler("web", json!({ "http": true, "imports": imports })),
            handler("prices", fields),
            handler(
                "notes",
                json!({ "http": true, "imports": [import(STATE, "built-in")] }),
            ),
        ]
    }

    fn names(text: &str) -> BTreeSet<HandlerName> {
        text.split_whitespace()
            .map(|name| name.parse().unwrap())
            .collect()
    }

    #[test]
    fn request_is_harmless_only_if_no_handler_behind_it_has_means() {
        let is_harmless = |fields, canaries| {
            Deployed::new(&shop(fields), names(canaries)).is_harmless(&"web".parse().unwrap())
        };
        let of_service =
            json!({ "interface": "a:b/c", "kind": "handler", "functions": [], "served_by": "elsewhere" });
        let queued = json!({ "handler": "web", "interface": PRICES, "functions": [], "queued": true });

        assert!(is_harmless(json!({}), "notes"));
        assert!(!is_harmless(json!({}), "prices"));
        for means in [
            json!({ "imports": [import(STATE, "built-in")] }),
            json!({ "imports": [import("wasi:blobstore/blobstore@0.2.0-draft", "capability")] }),
            json!({ "imports": [import("wasi:future/anything@0.1.0", "capability")] }),
            json!({ "imports": [import("wasi:http/outgoing-handler@0.2.0", "capability")] }),
            json!({ "imports": [of_service] }),
            json!({ "grants": { "hosts": ["example.org"] } }),
            json!({ "grants": { "sockets": ["example.org:1"] } }),
            json!({ "grants": { "data_folder": { "path": "/data", "bytes_max": 1 } } }),
            json!({ "callers": [queued] }),
        ] {
            assert!(!is_harmless(means.clone(), ""), "{means}");
        }
    }

    #[test]
    fn trace_counts_only_for_the_handlers_and_versions_that_would_run_now() {
        let handlers = shop(json!({ "since_unix_ms": 200 }));
        for (traced, unix_ms, canaries, expected) in [
            ("ingress web prices state", 200, "", true),
            ("web", 200, "notes", true),
            ("web", 199, "", false),
            ("web", 200, "prices", false),
            ("web removed", 200, "", false),
            ("prices", 200, "", false),
        ] {
            let deployed = Deployed::new(&handlers, names(canaries));
            let is_shown = deployed.is_shown_by(&"web".parse().unwrap(), &names(traced), unix_ms);
            assert_eq!(is_shown, expected, "{traced} at {unix_ms}, canaries: {canaries}");
        }
    }
}
