//! Rejects imports of other handlers' functions whose values cannot be sent to another process, by the WIT. The engine
//! also rejects such a component, but its error does not name the function. Pure.

use cleave_call::rejection::Rejection;
use wit_parser::{Function, Resolve, Type, TypeDefKind, WorldId, WorldItem};

use crate::interfaces::COMPOSE_IMPORT_REMEDY;
use crate::platforms::is_of_platform;

/// The maximum depth of nested types. WIT has no recursive types, but a file may contain very deep ones.
const DEPTH_MAX: usize = 64;

/// Rejects an import with a function that passes a stream, a future or an error context.
pub(super) fn check_imports(resolve: &Resolve, world: WorldId) -> Result<(), Rejection> {
    let Some(world) = resolve.worlds.get(world) else {
        return Ok(());
    };
    for item in world.imports.values() {
        let WorldItem::Interface { id, .. } = item else {
            continue;
        };
        let name = resolve.id_of(*id).filter(|name| !is_of_platform(name));
        let (Some(name), Some(interface)) = (name, resolve.interfaces.get(*id)) else {
            continue;
        };
        for function in interface.functions.values() {
            if let Some(obstacle) = function_obstacle(resolve, function) {
                return Err(Rejection::new(
                    format!(
                        "it imports `{}` of `{name}`, which has {obstacle} in its type; that cannot go from one handler \
                         to another",
                        function.name
                    ),
                    COMPOSE_IMPORT_REMEDY,
                ));
            }
        }
    }
    Ok(())
}

fn function_obstacle(resolve: &Resolve, function: &Function) -> Option<&'static str> {
    let params = function.params.iter().map(|param| &param.ty);
    params
        .chain(&function.result)
        .find_map(|ty| type_obstacle(resolve, ty, DEPTH_MAX))
}

fn type_obstacle(resolve: &Resolve, ty: &Type, depth: usize) -> Option<&'static str> {
    let id = match ty {
        Type::ErrorContext => return Some("an error context"),
        Type::Id(id) if depth > 0 => *id,
        _ => return None,
    };
    let parts: Vec<&Type> = match &resolve.types.get(id)?.kind {
        TypeDefKind::Stream(_) => return Some("a stream"),
        TypeDefKind::Future(_) => return Some("a future"),
        TypeDefKind::Record(record) => record.fields.iter().map(|field| &field.ty).collect(),
        TypeDefKind::Tuple(tuple) => tuple.types.iter().collect(),
        TypeDefKind::Variant(variant) => variant.cases.iter().filter_map(|case| case.ty.as_ref()).collect(),
        TypeDefKind::Result(result) => result.ok.iter().chain(&result.err).collect(),
        TypeDefKind::Option(ty)
        | TypeDefKind::List(ty)
        | TypeDefKind::FixedLengthList(ty, _)
        | TypeDefKind::Type(ty) => vec![ty],
        TypeDefKind::Map(key, value) => vec![key, value],
        _ => Vec::new(),
    };
    parts
        .into_iter()
        .find_map(|part| type_obstacle(resolve, part, depth - 1))
}
