//! Determines from a component's sections whether it needs the concurrent engine. Pure; nothing is compiled.
//!
//! A component needs it if it has an `async func`, uses the async ABI, or has a stream or future type. It also needs it
//! if it imports an interface of WASI 0.3, which only that engine provides.

use cleave_protocol::api::handlers::Engine as EngineKind;
use wasmparser::{
    CanonicalFunction, CanonicalOption, ComponentDefinedType, ComponentType, ComponentTypeDeclaration,
    InstanceTypeDeclaration, Parser, Payload,
};

/// Returns the engine that a component needs. An unreadable component gets the sync engine, which then reports the
/// error.
pub fn required_engine(component: &[u8]) -> EngineKind {
    let is_async = Parser::new(0).parse_all(component).any(|payload| match payload {
        Ok(Payload::ComponentTypeSection(types)) => types.into_iter().flatten().any(|ty| is_async_type(&ty)),
        Ok(Payload::ComponentCanonicalSection(functions)) => functions
            .into_iter()
            .flatten()
            .any(|function| is_async_function(&function)),
        Ok(Payload::ComponentImportSection(imports)) => {
            let mut names = imports.into_iter().flatten().map(|import| import.name.name);
            // The versions of `wasi:otel` are its own.
            names.any(|name| {
                name.starts_with("wasi:") && !name.starts_with("wasi:otel/") && name.contains("@0.3.")
            })
        }
        _ => false,
    });
    if is_async { EngineKind::Concurrent } else { EngineKind::Sync }
}

fn is_async_function(function: &CanonicalFunction) -> bool {
    match function {
        CanonicalFunction::Lift { options, .. } | CanonicalFunction::Lower { options, .. } => options
            .iter()
            .any(|option| matches!(option, CanonicalOption::Async | CanonicalOption::Callback(_))),
        CanonicalFunction::ResourceNew { .. }
        | CanonicalFunction::ResourceDrop { .. }
        | CanonicalFunction::ResourceRep { .. } => false,
        // All other functions belong to the async ABI.
        _ => true,
    }
}

fn is_async_type(ty: &ComponentType<'_>) -> bool {
    match ty {
        ComponentType::Func(function) => function.async_,
        ComponentType::Defined(ComponentDefinedType::Future(_) | ComponentDefinedType::Stream(_)) => true,
        ComponentType::Component(declarations) => declarations.iter().any(|declaration| match declaration {
            ComponentTypeDeclaration::Type(ty) => is_async_type(ty),
            _ => false,
        }),
        ComponentType::Instance(declarations) => declarations.iter().any(|declaration| match declaration {
            InstanceTypeDeclaration::Type(ty) => is_async_type(ty),
            _ => false,
        }),
        ComponentType::Defined(_) | ComponentType::Resource { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wasi_0_3_needs_concurrent_engine() {
        let importing = |interface: &str| {
            let text = format!(
                r#"(component (import "{interface}" (instance (export "get-random-u64" (func (result u64))))))"#
            );
            required_engine(&wat::parse_str(text).unwrap())
        };
        assert_eq!(importing("wasi:random/random@0.3.0"), EngineKind::Concurrent);
        assert_eq!(importing("wasi:random/random@0.2.3"), EngineKind::Sync);
        assert_eq!(importing("shop:random/random@0.3.0"), EngineKind::Sync);
    }
}
