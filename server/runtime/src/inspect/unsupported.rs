//! Rejects WebAssembly features, imports and exports that Cleave cannot link, each by its name and with a remedy. Pure.
//!
//! The engine also rejects such components, but only after their compilation and in terms of its linker. An interface
//! that Cleave does not have is no reason: see `host/unsupported.rs`.

use cleave_core::rejection::Rejection;
use wasmparser::{Payload, TypeRef};
use wit_parser::{Resolve, WorldId, WorldItem};

use crate::artifact::Artifact;
use crate::host::wasi::has_released_version;

/// Rejects a section of a core module that needs threads.
pub(super) fn check_section(section: &Payload<'_>) -> Result<(), Rejection> {
    if has_shared_memory(section) {
        return Err(Rejection::new(
            "it uses the threads of WebAssembly, which Cleave does not support",
            "build it for one thread, without `-pthread` or the target feature `atomics`; Cleave runs several instances",
        ));
    }
    Ok(())
}

fn has_shared_memory(section: &Payload<'_>) -> bool {
    match section {
        Payload::MemorySection(memories) => {
            memories.clone().into_iter().flatten().any(|memory| memory.shared)
        }
        Payload::ImportSection(imports) => {
            let mut imports = imports.clone().into_imports().flatten();
            imports.any(|import| matches!(import.ty, TypeRef::Memory(memory) if memory.shared))
        }
        _ => false,
    }
}

/// Rejects an imported function without an interface, and an HTTP handler of an unknown version.
pub(super) fn check_world(resolve: &Resolve, world: WorldId) -> Result<(), Rejection> {
    let Some(world) = resolve.worlds.get(world) else {
        return Ok(());
    };
    for item in world.imports.values() {
        if let WorldItem::Function(function) = item {
            return Err(Rejection::new(
                format!("it imports the function `{}` without an interface", function.name),
                "import the interface that has it, so that another handler can export the same one",
            ));
        }
    }
    let mut exports = world.exports.keys().map(|key| resolve.name_world_key(key));
    match exports.find(|name| name.starts_with("wasi:http/") && !has_released_version(name)) {
        None => Ok(()),
        Some(name) => Err(Rejection::new(
            format!("it exports `{name}`, and Cleave does not have this version"),
            "build it with tools for a released version of WASI 0.2 or 0.3",
        )),
    }
}

/// Explains why the engine could not link a component. `error` is the engine's own message.
pub fn link_rejection(artifact: &Artifact, error: &str) -> Rejection {
    let mut imports = artifact.imports.iter();
    let import = imports.find(|import| error.contains(&format!("`{}`", import.name)));
    match import {
        Some(import) => Rejection::new(
            format!(
                "it imports `{}`, but Cleave has another version of this interface, or functions of other types",
                import.name
            ),
            "build it with a current version of its tools and their WIT; `CLEAVE_LOG=debug` shows the difference",
        ),
        None => Rejection::new(
            "its imports do not match those of Cleave",
            "import only interfaces of the host or of other handlers; `CLEAVE_LOG=debug` shows the difference",
        ),
    }
}

#[cfg(test)]
mod tests {
    use crate::inspect::inspect;

    fn rejection(text: &str) -> String {
        let bytes = wat::parse_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        inspect(&bytes)
            .err()
            .map_or_else(String::new, |rejection| rejection.to_string())
    }

    #[test]
    fn function_without_interface_is_named() {
        let function = r#"(component (import "log" (func)))"#;
        assert!(rejection(function).contains("`log` without an interface"));
    }

    #[test]
    fn http_handler_needs_a_release_or_its_last_candidate() {
        let exporting = |name| {
            rejection(&format!(
                r#"(component (instance $i) (export "{name}" (instance $i)))"#
            ))
        };
        for known in [
            "wasi:http/incoming-handler@0.2.3",
            "wasi:http/handler@0.3.0-rc-2026-03-15",
        ] {
            assert_eq!(exporting(known), "");
        }
        let old = "wasi:http/handler@0.3.0-rc-2026-01-06";
        assert!(exporting(old).contains(&format!("it exports `{old}`")));
    }

    #[test]
    fn threads_are_named() {
        for module in [
            "(memory 1 2 shared)",
            r#"(import "env" "memory" (memory 1 2 shared))"#,
        ] {
            let rejection = rejection(&format!("(component (core module {module}))"));
            assert!(rejection.contains("threads"), "{module}: {rejection}");
        }
    }
}
