//! Imports that Cleave does not have: their alternatives, and the functions that stand in for them.
//!
//! Toolchains import all interfaces of their platform, also those that a component never calls. So such an import is
//! linked, and only a call to it fails. Interfaces outside the namespaces of [`ALTERNATIVES`] belong to handlers.

use std::future::pending;

use protocol::api::handlers::ImportKind;
use wasmtime::AsContextMut as _;
use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{Linker, LinkerInstance, ResourceType};

use super::{Capability, is_capability, linker_for};
use crate::artifact::Artifact;
use crate::failure;
use crate::shared::active_calls;
use crate::store_state::StoreState;

/// Interfaces of platforms, by the beginning of their names, with the remedy for those that the host does not serve.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("cleave:handler/", "use `cleave:handler/names@0.1.0`"),
    ("fermyon:spin/config", VARIABLES),
    ("fermyon:spin/http", "use `wasi:http/outgoing-handler`"),
    ("fermyon:spin/inbound-", RECEIVE),
    ("fermyon:spin/key-value", KEY_VALUE),
    ("fermyon:spin/llm", MODEL_SERVER),
    ("fermyon:spin/postgres", POSTGRES),
    ("fermyon:spin/sqlite", SQLITE),
    ("fermyon:spin/variables", VARIABLES),
    ("fermyon:spin/", CLIENT_LIBRARY),
    ("spin:key-value/", KEY_VALUE),
    ("spin:postgres/", POSTGRES),
    ("spin:sqlite/", SQLITE),
    ("spin:variables/", VARIABLES),
    ("spin:", CLIENT_LIBRARY),
    ("wasmcloud:bus/", "import the interface of the other handler"),
    (
        "wasmcloud:messaging/",
        "use `wasi:messaging/producer`, or `cleave:queue/queue`",
    ),
    ("wasmcloud:postgres/", POSTGRES),
    ("wasmcloud:secrets/", "use `wasi:config/store`"),
    ("wasmcloud:", CLIENT_LIBRARY),
    ("wasi:blobstore/", "build it with version 0.2.0-draft"),
    ("wasi:config/", "use `wasi:config/store@0.2.0-rc.1`"),
    (
        "wasi:http/",
        "use `wasi:http/outgoing-handler@0.2` or `wasi:http/client@0.3`",
    ),
    (
        "wasi:keyvalue/",
        "use `wasi:keyvalue/store` or `wasi:keyvalue/atomics` in version 0.2.0-draft2",
    ),
    ("wasi:logging/", "use `wasi:logging/logging@0.1.0-draft`"),
    (
        "wasi:messaging/",
        "build it with version 0.2.0-draft, or use `cleave:queue/queue`",
    ),
    ("wasi:nn/", MODEL_SERVER),
    (
        "wasi:sql/",
        "use `spin:sqlite/sqlite` or `spin:postgres/postgres`",
    ),
    ("wasi:tls/", "use `wasi:http/outgoing-handler`"),
    (
        "wasi:",
        "use only released interfaces of WASI 0.2 or 0.3, or send requests to a service that does this",
    ),
];
const CLIENT_LIBRARY: &str =
    "use a client library that opens TCP connections, and grant its server in `sockets`";
const KEY_VALUE: &str =
    "use `fermyon:spin/key-value@2.0.0`, `spin:key-value/key-value@3.0.0` or `wasi:keyvalue/store`";
const MODEL_SERVER: &str = "send requests to a model server by `wasi:http/outgoing-handler`";
const POSTGRES: &str = "use `spin:postgres/postgres` in version 3 or 4";
const RECEIVE: &str =
    "export `wasi:http/incoming-handler` for requests, or `cleave:queue/consumer` for messages";
const SQLITE: &str = "use `fermyon:spin/sqlite@2.0.0`, or `spin:sqlite/sqlite` in version 3";
const VARIABLES: &str =
    "use `fermyon:spin/variables@2.0.0`, `spin:variables/variables@3.0.0` or `wasi:config/store`";

/// Interfaces whose resources the host passes to a handler, which therefore cannot work without them.
const ESSENTIAL: [&str; 3] = ["wasi:http/types", "wasi:io/", "wasi:messaging/types"];
/// The maximum number of imports that do not match the host's interface. A component with more is rejected.
const MISMATCHES_MAX: usize = 32;

/// Returns true if an interface belongs to a platform. No handler can provide it.
pub(crate) fn is_of_platform(interface: &str) -> bool {
    alternative(interface).is_some()
}

fn alternative(interface: &str) -> Option<&'static str> {
    let found = ALTERNATIVES
        .iter()
        .find(|(start, _)| interface.starts_with(start));
    found.map(|(_, remedy)| *remedy)
}

/// The resources of all unsupported interfaces. No value exists, because no function returns.
enum NoResource {}

pub(super) struct Unsupported;

impl Capability for Unsupported {
    fn adapt(&self, linker: &mut Linker<StoreState>, artifact: &Artifact) -> wasmtime::Result<()> {
        define_failures(linker, artifact, &[ImportKind::Unsupported])
    }
}

/// Marks imports of the host as unsupported if its interface has another version, or other functions.
pub(crate) fn mark_mismatches(base: &Linker<StoreState>, artifact: &mut Artifact) -> wasmtime::Result<()> {
    for _ in 0..MISMATCHES_MAX {
        let mut linker = linker_for(base, artifact)?;
        define_failures(&mut linker, artifact, &[ImportKind::Handler, ImportKind::BuiltIn])?;
        let Err(error) = linker.instantiate_pre(&artifact.component) else {
            break;
        };
        // The linker names only the first import that does not match.
        let error = error.to_string();
        let mismatch = artifact.imports.iter_mut().find(|import| {
            let is_essential = ESSENTIAL
                .iter()
                .any(|start| import.name.as_str().starts_with(start));
            import.kind == ImportKind::Capability
                && !is_essential
                && error.contains(&format!("`{}`", import.name))
        });
        let Some(import) = mismatch else { break };
        import.kind = ImportKind::Unsupported;
    }
    Ok(())
}

/// Defines the imports of these kinds with functions that fail.
fn define_failures(
    linker: &mut Linker<StoreState>,
    artifact: &Artifact,
    kinds: &[ImportKind],
) -> wasmtime::Result<()> {
    let engine = artifact.component.engine();
    let ty = artifact.component.component_type();
    // An interface may use the resource of one before it, which must keep its type.
    let mut served = Vec::new();
    for import in &artifact.imports {
        let (interface, fails) = (import.name.as_str(), kinds.contains(&import.kind));
        let item = ty.get_import(engine, interface).map(|item| item.ty);
        let Some(ComponentItem::ComponentInstance(items)) = item else {
            continue;
        };
        for (name, item) in items.exports(engine) {
            match item.ty {
                ComponentItem::Resource(resource) if served.contains(&resource) => {}
                ComponentItem::Resource(resource) if !fails => served.push(resource),
                ComponentItem::Resource(_) => {
                    let resource = ResourceType::host::<NoResource>();
                    linker
                        .instance(interface)?
                        .resource(name, resource, |_, _| Ok(()))?;
                }
                ComponentItem::ComponentFunc(function) if fails => {
                    define_failure(
                        linker.instance(interface)?,
                        name,
                        &function,
                        reason(interface, name),
                    )?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

fn reason(interface: &str, function: &str) -> String {
    let difference = if is_capability(interface) {
        " in this version or with these types"
    } else {
        ""
    };
    let remedy = alternative(interface).unwrap_or_default();
    format!("it calls `{function}` of `{interface}`, which Cleave does not provide{difference}; {remedy}")
}

/// Defines a function that fails the call that uses it.
fn define_failure(
    mut instance: LinkerInstance<'_, StoreState>,
    name: &str,
    function: &ComponentFunc,
    reason: String,
) -> wasmtime::Result<()> {
    if !function.async_() {
        return instance.func_new(name, move |_, _, _, _| wasmtime::bail!("{reason}"));
    }
    instance.func_new_concurrent(name, move |accessor, _, _, _| {
        let reason = reason.clone();
        Box::pin(async move {
            accessor.with(|mut access| {
                let Some(task) = active_calls::enter_current_call(&mut access.as_context_mut())? else {
                    wasmtime::bail!("{reason}");
                };
                active_calls::fail_call(access.data_mut(), task, |what, guest| {
                    failure::unsupported_call(what, guest, &reason)
                });
                Ok(())
            })?;
            // Suspend the guest until the instance ends, because a trap would also fail the other calls.
            pending().await
        })
    })
}
