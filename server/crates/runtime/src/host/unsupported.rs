//! Imports that Cleave does not have: their alternatives, and the functions that stand in for them.
//!
//! Toolchains import all interfaces of their platform, also those that a component never calls. So such an import is
//! linked, and only a call to it fails. One with plain values goes to the router, because a handler may provide it.

use std::future::pending;

use cleave_protocol::api::handlers::ImportKind;
use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{Linker, ResourceType};

use super::{Capability, is_capability, linker_for};
use crate::artifact::{Artifact, COMPOSE_IMPORT_REMEDY, ImportedInterface};
use crate::failure;
use crate::shared::active_calls;
use crate::store_state::StoreState;

/// Interfaces of platforms, by the beginning of their names, with the remedy for those that the host does not serve.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("cleave:handler/", "use `cleave:handler/names@0.1.0`"),
    ("fermyon:spin/config", SETTINGS),
    ("fermyon:spin/http", HTTP),
    ("fermyon:spin/key-value", STATE),
    ("fermyon:spin/llm", MODEL_SERVER),
    ("fermyon:spin/postgres", SQL),
    ("fermyon:spin/sqlite", SQL),
    ("fermyon:spin/variables", SETTINGS),
    ("fermyon:spin/", CLIENT_LIBRARY),
    ("spin:key-value/", STATE),
    ("spin:llm/", MODEL_SERVER),
    ("spin:mqtt/", CLIENT_LIBRARY),
    ("spin:mysql/", CLIENT_LIBRARY),
    ("spin:postgres/", SQL),
    ("spin:redis/", CLIENT_LIBRARY),
    ("spin:sqlite/", SQL),
    ("spin:variables/", SETTINGS),
    ("wasmcloud:bus/", "import the interface of the other handler"),
    ("wasmcloud:messaging/", MESSAGES),
    ("wasmcloud:postgres/", SQL),
    ("wasmcloud:secrets/", SETTINGS),
    ("wasi:blobstore/", "build it with version 0.2.0-draft"),
    ("wasi:config/", SETTINGS),
    ("wasi:http/handler@0.3", COMPOSE_IMPORT_REMEDY),
    ("wasi:keyvalue/", STATE),
    ("wasi:logging/", "build it with version 0.1.0-draft"),
    ("wasi:messaging/", MESSAGES),
    ("wasi:nn/", MODEL_SERVER),
    ("wasi:sql/", SQL),
    ("wasi:tls/", HTTP),
    ("wasi:", "use only released interfaces of WASI 0.2 or 0.3"),
];
/// Namespaces that have both the interfaces of a platform and those of its users.
const SHARED_NAMESPACES: [&str; 2] = ["spin:", "wasmcloud:"];
const CLIENT_LIBRARY: &str = "use a client library for TCP, and grant its server in `sockets`";
const HTTP: &str = "use `wasi:http/outgoing-handler`";
const MESSAGES: &str = "use `wasi:messaging/producer@0.2.0-draft`, or `cleave:queue/queue`";
const MODEL_SERVER: &str = "send requests to a model server by `wasi:http/outgoing-handler`";
const SETTINGS: &str = "use `wasi:config/store@0.2.0-rc.1`, or Spin's `variables` in version 2 or 3";
const SQL: &str = "use `spin:sqlite/sqlite` in version 3, or `spin:postgres/postgres` in version 3 or 4";
const STATE: &str = "use `wasi:keyvalue/store@0.2.0-draft2`, or Spin's `key-value` in version 2 or 3";

/// Interfaces whose resources the host passes to a handler, which therefore cannot work without them.
const ESSENTIAL: [&str; 3] = ["wasi:http/types", "wasi:io/", "wasi:messaging/types"];
/// The maximum number of imports that do not match the host's interface. A component with more is rejected.
const MISMATCHES_MAX: usize = 32;

/// Returns what to use instead of an interface, if it is known as one of a platform.
pub(crate) fn alternative(interface: &str) -> Option<&'static str> {
    let mut entries = ALTERNATIVES.iter();
    entries.find_map(|(start, remedy)| interface.starts_with(start).then_some(*remedy))
}

/// Returns true if a platform may have this interface, so that a component may import it without ever calling it.
pub(crate) fn is_of_platform(interface: &str) -> bool {
    alternative(interface).is_some() || SHARED_NAMESPACES.iter().any(|start| interface.starts_with(start))
}

/// Returns a warning for each unsupported import that a component probably needs: another component has it.
pub(crate) fn composition_warnings(artifact: &Artifact) -> impl Iterator<Item = String> {
    let imports = artifact.imports.iter();
    imports
        .filter(|import| import.kind == ImportKind::Unsupported && !import.functions.is_empty())
        .filter(|import| remedy(import.name.as_str()) == COMPOSE_IMPORT_REMEDY)
        .map(|import| {
            format!(
                "its calls of `{}` fail, because resources and streams cannot be passed between handlers; \
                 {COMPOSE_IMPORT_REMEDY}",
                import.name
            )
        })
}

fn remedy(interface: &str) -> &'static str {
    alternative(interface).unwrap_or(COMPOSE_IMPORT_REMEDY)
}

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
        let mut imports = artifact.imports.iter_mut();
        let mismatch = imports.find(|import| error.contains(&format!("`{}`", import.name)));
        let is_optional =
            |name: &str| is_capability(name) && !ESSENTIAL.iter().any(|start| name.starts_with(start));
        let Some(import) = mismatch.filter(|import| is_optional(import.name.as_str())) else {
            break;
        };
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
        let fails = kinds.contains(&import.kind);
        let items = match import
            .import
            .as_ref()
            .and_then(|name| ty.get_import(engine, name))
        {
            Some(item) => match item.ty {
                ComponentItem::ComponentInstance(instance) => Vec::from_iter(
                    instance
                        .exports(engine)
                        .map(|(name, item)| (name.to_owned(), item.ty)),
                ),
                _ => continue,
            },
            None => Vec::from_iter(ty.imports(engine).map(|(name, item)| (name.to_owned(), item.ty))),
        };
        for (name, item) in items {
            match item {
                ComponentItem::Resource(resource) if served.contains(&resource) => {}
                ComponentItem::Resource(resource) if !fails => served.push(resource),
                ComponentItem::Resource(_) => {
                    let mut instance = import.place_in(linker)?;
                    instance.resource(&name, ResourceType::host::<Unsupported>(), |_, _| Ok(()))?;
                }
                ComponentItem::ComponentFunc(ty) if fails => define_failure(linker, import, &name, &ty)?,
                _ => {}
            }
        }
    }
    Ok(())
}

/// Defines a function that fails the call that uses it.
fn define_failure(
    linker: &mut Linker<StoreState>,
    import: &ImportedInterface,
    name: &str,
    function: &ComponentFunc,
) -> wasmtime::Result<()> {
    let interface = import.name.as_str();
    let how = if is_capability(interface) { " in this form" } else { "" };
    let remedy = remedy(interface);
    let reason = format!("it calls `{name}` of `{interface}`, which Cleave does not provide{how}; {remedy}");
    let mut instance = import.place_in(linker)?;
    if !function.async_() {
        return instance.func_new(name, move |_, _, _, _| wasmtime::bail!("{reason}"));
    }
    instance.func_new_concurrent(name, move |accessor, _, _, _| {
        let reason = reason.clone();
        Box::pin(async move {
            accessor.with(|mut access| {
                let Some(call) = active_calls::enter_current_call(access.data_mut()) else {
                    wasmtime::bail!("{reason}");
                };
                active_calls::fail_call(access.data_mut(), call, |what, guest| {
                    failure::unsupported_call(what, guest, &reason)
                });
                Ok(())
            })?;
            // Suspend the guest until the instance ends, because a trap would also fail the other calls.
            pending().await
        })
    })
}
