//! Rejects WebAssembly features and interfaces that Cleave does not have, each by its name and with an alternative.
//! Pure.
//!
//! The engine also rejects such components, but only after their compilation and in terms of its linker.

use cleave_core::rejection::Rejection;
use wasmparser::{CompositeInnerType, Payload, SubType, TypeRef};
use wit_parser::{Resolve, TypeDefKind, TypeId, WorldId, WorldItem};

use crate::artifact::Artifact;
use crate::host::is_capability;

/// Interfaces of other platforms and of WASI proposals, by the beginning of their names, with the remedy.
const ALTERNATIVES: [(&str, &str); 20] = [
    ("fermyon:spin/http", "use `wasi:http/outgoing-handler`"),
    ("fermyon:spin/inbound-redis", RECEIVE_MESSAGES),
    ("fermyon:spin/key-value", "use `wasi:keyvalue/store`"),
    ("fermyon:spin/variables", "use `wasi:config/store`"),
    ("fermyon:spin/llm", MODEL_SERVER),
    ("fermyon:spin/", DATABASE),
    ("spin:key-value/", "use `wasi:keyvalue/store`"),
    ("spin:variables/", "use `wasi:config/store`"),
    ("spin:", DATABASE),
    ("wasmcloud:bus/", "import the interface of the other handler"),
    (
        "wasmcloud:messaging/",
        "use `wasi:messaging/producer`, or `cleave:queue/queue`",
    ),
    ("wasmcloud:secrets/", "use `wasi:config/store`"),
    ("wasmcloud:", DATABASE),
    ("wasi:blobstore/", "build it with version 0.2.0-draft"),
    (
        "wasi:keyvalue/",
        "use `wasi:keyvalue/store` or `wasi:keyvalue/atomics`",
    ),
    (
        "wasi:messaging/",
        "build it with version 0.2.0-draft, or use `cleave:queue/queue`",
    ),
    ("wasi:nn/", MODEL_SERVER),
    ("wasi:sql/", DATABASE),
    ("wasi:tls/", "use `wasi:http/outgoing-handler`"),
    (
        "wasi:",
        "remove the import, or send requests to a service that does this",
    ),
];
const DATABASE: &str = "use `wasi:keyvalue/store`, or send requests to a service with the database by \
                        `wasi:http/outgoing-handler`";
const MODEL_SERVER: &str = "send requests to a model server by `wasi:http/outgoing-handler`";
const RECEIVE_MESSAGES: &str = "export `cleave:queue/consumer`, and set `handler` of a queue";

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

/// Rejects imports that neither the host nor another handler can provide.
pub(super) fn check_imports(resolve: &Resolve, world: WorldId) -> Result<(), Rejection> {
    let imports = resolve.worlds.get(world).map(|world| world.imports.values());
    for item in imports.into_iter().flatten() {
        let id = match item {
            WorldItem::Interface { id, .. } => *id,
            WorldItem::Function(function) => {
                return Err(Rejection::new(
                    format!("it imports the function `{}` without an interface", function.name),
                    "import the interface that has it, so that another handler can export the same one",
                ));
            }
            WorldItem::Type { .. } => continue,
        };
        let (Some(name), Some(interface)) = (resolve.id_of(id), resolve.interfaces.get(id)) else {
            continue;
        };
        let is_resource = |ty: &TypeId| {
            let definition = resolve.types.get(*ty);
            definition.is_some_and(|definition| matches!(definition.kind, TypeDefKind::Resource))
        };
        if is_capability(&name)
            || interface.functions.is_empty() && !interface.types.values().any(is_resource)
        {
            continue;
        }
        if let Some((_, remedy)) = ALTERNATIVES.iter().find(|(start, _)| name.starts_with(start)) {
            return Err(Rejection::new(
                format!("it imports `{name}`, which Cleave does not provide"),
                *remedy,
            ));
        }
    }
    Ok(())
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
    fn foreign_interfaces_are_named_with_an_alternative() {
        for (interface, alternative) in [
            ("fermyon:spin/variables@2.0.0", "wasi:config/store"),
            ("fermyon:spin/sqlite@2.0.0", "wasi:keyvalue/store"),
            ("wasmcloud:bus/lattice@1.0.0", "other handler"),
            ("wasi:nn/inference@0.2.0-rc-2024-10-28", "model server"),
            ("wasi:telepathy/minds@0.2.0", "remove the import"),
        ] {
            let text = format!(r#"(component (import "{interface}" (instance (export "f" (func)))))"#);
            let rejection = rejection(&text);
            assert!(
                rejection.contains(&format!("`{interface}`")) && rejection.contains(alternative),
                "{rejection}"
            );
        }
        for known in ["shop:cart/cart@1.0.0", "wasi:random/random@0.2.3"] {
            let text = format!(r#"(component (import "{known}" (instance (export "f" (func)))))"#);
            assert_eq!(rejection(&text), "");
        }
        let function = r#"(component (import "log" (func)))"#;
        assert!(rejection(function).contains("`log` without an interface"));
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
