//! Rejects WebAssembly features, imports and exports that Cleave cannot link, each by its name and with a remedy. Pure.
//!
//! The engine also rejects such components, but only after their compilation and in terms of its linker. An interface
//! that Cleave does not have is no reason: see `host/unsupported.rs` of the runtime.

use cleave_call::rejection::Rejection;
use wasmparser::{CanonicalFunction, CanonicalOption, Parser, Payload, TypeRef};
use wit_parser::{Resolve, WorldId, WorldItem};

use crate::interfaces::is_base_interface;
use crate::unserved;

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

/// Rejects a world whose exports cannot be served.
pub(super) fn check_world(resolve: &Resolve, world: WorldId) -> Result<(), Rejection> {
    let Some(world) = resolve.worlds.get(world) else {
        return Ok(());
    };

    // Such a module also has an empty `main`, which is not what it is for.
    let names = Vec::from_iter(world.exports.keys().map(|key| resolve.name_world_key(key)));
    let old_http = names.iter().find(|name| unserved::is_old_spin_http(name));
    if let Some(name) = old_http.filter(|_| !names.iter().any(|name| name.starts_with("wasi:http/"))) {
        return Err(cleave_componentize::old_spin_http(name));
    }

    let reasons = world.exports.values().zip(&names).map(|(item, name)| match item {
        WorldItem::Interface { .. } => unserved::reason(name),
        WorldItem::Function(_) | WorldItem::Type { .. } => None,
    });
    let reasons = reasons.collect::<Option<Vec<_>>>().unwrap_or_default();
    reasons.into_iter().next().map_or(Ok(()), Err)
}

/// Rejects a component with UTF-16 strings, unless only Wasmtime gets them: Cleave's own encoding reads UTF-8.
pub(super) fn check_strings(component: &[u8], resolve: &Resolve, world: WorldId) -> Result<(), Rejection> {
    let world = &resolve.worlds[world];
    let keys = world.imports.keys().chain(world.exports.keys());
    let is_only_wasi = keys
        .map(|key| resolve.name_world_key(key))
        .all(|name| name.starts_with("wasi:http/") || is_base_interface(&name));
    if is_only_wasi || !uses_utf16(component) {
        return Ok(());
    }
    Err(Rejection::new(
        "its strings are UTF-16",
        "build it with a toolchain that uses UTF-8 strings (for example for Rust, Python, JavaScript, Go or C)",
    ))
}

fn uses_utf16(component: &[u8]) -> bool {
    let is_utf16 = |option| matches!(option, CanonicalOption::UTF16 | CanonicalOption::CompactUTF16);
    let mut payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    payloads.any(|payload| {
        let Payload::ComponentCanonicalSection(functions) = payload else {
            return false;
        };
        functions.into_iter().flatten().any(|function| match function {
            CanonicalFunction::Lift { options, .. } | CanonicalFunction::Lower { options, .. } => {
                options.iter().copied().any(is_utf16)
            }
            _ => false,
        })
    })
}

#[cfg(test)]
mod tests {
    use crate::inspect;

    fn rejection(text: &str) -> String {
        let bytes = wat::parse_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        inspect(&bytes)
            .err()
            .map_or_else(String::new, |rejection| rejection.to_string())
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
    fn old_http_interface_of_spin_is_named_also_beside_a_main() {
        let text = r#"(component (instance $i)
            (export "wasi:cli/run@0.2.0" (instance $i)) (export "fermyon:spin/inbound-http" (instance $i)))"#;
        assert!(rejection(text).contains("Spin's old HTTP interface"));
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
