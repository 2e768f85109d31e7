//! Rejects WebAssembly features, imports and exports that Cleave cannot link, each by its name and with a remedy. Pure.
//!
//! The engine also rejects such components, but only after their compilation and in terms of its linker. An interface
//! that Cleave does not have is no reason: see `host/unsupported.rs`.

use cleave_core::rejection::Rejection;
use wasmparser::{CompositeInnerType, Payload, SubType, TypeRef};
use wit_parser::{Resolve, WorldId, WorldItem};

use crate::artifact::Artifact;
use crate::host::wasi::has_released_version;

/// A feature with its remedy.
type Feature = (&'static str, &'static str);

const THREADS: Feature = (
    "the threads",
    "build it for one thread, without `-pthread` or the target feature `atomics`; Cleave runs several instances",
);
const GARBAGE_COLLECTION: Feature = (
    "the garbage collection",
    "build it with a compiler that brings its own, for example for Go, JavaScript or Python",
);
const EXCEPTIONS: Feature = (
    "the exceptions",
    "build it without `-fwasm-exceptions`, or with a compiler that does not need them",
);

/// Rejects a section of a core module with a feature that the engine does not have.
pub(super) fn check_section(section: &Payload<'_>) -> Result<(), Rejection> {
    match unsupported_feature(section) {
        None => Ok(()),
        Some((feature, remedy)) => Err(Rejection::new(
            format!("it uses {feature} of WebAssembly, which Cleave does not support"),
            remedy,
        )),
    }
}

fn unsupported_feature(section: &Payload<'_>) -> Option<Feature> {
    match section {
        Payload::MemorySection(memories) => {
            let mut memories = memories.clone().into_iter().flatten();
            memories.any(|memory| memory.shared).then_some(THREADS)
        }
        Payload::ImportSection(imports) => {
            let mut imports = imports.clone().into_imports().flatten();
            let is_shared =
                imports.any(|import| matches!(import.ty, TypeRef::Memory(memory) if memory.shared));
            is_shared.then_some(THREADS)
        }
        Payload::TypeSection(types) => {
            let is_function = |ty: &SubType| matches!(ty.composite_type.inner, CompositeInnerType::Func(_));
            let mut groups = types.clone().into_iter().flatten();
            let is_plain = groups.all(|group| group.types().all(is_function));
            (!is_plain).then_some(GARBAGE_COLLECTION)
        }
        Payload::TagSection(_) => Some(EXCEPTIONS),
        _ => None,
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
    fn missing_features_are_named() {
        for (module, feature) in [
            ("(memory 1 2 shared)", "threads"),
            (r#"(import "env" "memory" (memory 1 2 shared))"#, "threads"),
            ("(type (struct (field i32)))", "garbage collection"),
            ("(tag (param i32))", "exceptions"),
        ] {
            let rejection = rejection(&format!("(component (core module {module}))"));
            assert!(rejection.contains(feature), "{module}: {rejection}");
        }
    }
}
