//! Imports that Cleave does not have, and the functions that stand in for them.
//!
//! Toolchains import all interfaces of their platform, also those that a component never calls. So such an import is
//! linked, and only a call to it fails. One with plain values goes to the router, because a handler may provide it.

use std::future::pending;

use cleave_inspect::interfaces::COMPOSE_IMPORT_REMEDY;
use cleave_inspect::platforms::alternative;
use cleave_protocol::api::handlers::ImportKind;
use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{Linker, ResourceType};

use super::{Capability, is_capability, linker_for};
use crate::artifact::{Artifact, ImportedInterface};
use crate::failure;
use crate::shared::active_calls;
use crate::store_state::StoreState;

/// Interfaces whose resources the host passes to a handler, which therefore cannot work without them.
const ESSENTIAL: [&str; 3] = ["wasi:http/types", "wasi:io/", "wasi:messaging/types"];
/// The maximum number of imports that do not match the host's interface. A component with more is rejected.
const MISMATCHES_MAX: usize = 32;

/// Returns a warning for each unsupported import that a component probably needs: another component has it.
pub fn composition_warnings(artifact: &Artifact) -> impl Iterator<Item = String> {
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
