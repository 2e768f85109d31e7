//! Converts the exported interfaces of a component to `wit_interface`, which keeps the names and comments of types. Pure.

use std::sync::Arc;

use cleave_call::wit_interface::{Definition, Function, Interface, Kind, Member, Type};
use cleave_call::wit_type::{DEPTH_MAX, WitType};
use cleave_protocol::InterfaceName;
use wit_parser::{Docs, Resolve, TypeDefKind, TypeId, TypeOwner, WorldId, WorldItem};

use super::contract::{docs, plain_functions};
use crate::interfaces::{PLAIN_FUNCTIONS, is_build_hook, served_name};

/// Returns the interfaces that a world exports, except those of `wasi`.
pub(super) fn interfaces(resolve: &Resolve, world: WorldId) -> Vec<Arc<Interface>> {
    let plain: Vec<_> = plain_functions(resolve, world).collect();
    let mut exported = vec![(PLAIN_FUNCTIONS.to_owned(), None, plain)];
    for (key, item) in &resolve.worlds[world].exports {
        if let WorldItem::Interface { id, .. } = item {
            let interface = &resolve.interfaces[*id];
            let functions = interface.functions.values().collect();
            let name = served_name(&resolve.name_world_key(key));
            if !is_build_hook(&name, interface.functions.keys()) {
                exported.push((name, docs(&interface.docs), functions));
            }
        }
    }
    exported.retain(|(name, _, functions)| !name.starts_with("wasi:") && !functions.is_empty());
    let exported = exported.into_iter().filter_map(|(name, docs, functions)| {
        let name = InterfaceName::parse(&name).ok()?;
        let functions = functions
            .into_iter()
            .map(|function| convert_function(resolve, function));
        Some(Arc::new(Interface {
            name,
            docs,
            functions: functions.collect(),
        }))
    });
    exported.collect()
}

fn convert_function(resolve: &Resolve, function: &wit_parser::Function) -> Function {
    let params = function
        .params
        .iter()
        .map(|param| member(&param.name, &Docs::default(), convert_type(resolve, param.ty, 0)));
    Function {
        name: function.name.clone(),
        docs: docs(&function.docs),
        params: params.collect(),
        result: function.result.map(|ty| convert_type(resolve, ty, 0)),
    }
}

fn convert_type(resolve: &Resolve, ty: wit_parser::Type, depth: usize) -> Type {
    use wit_parser::Type as Parsed;
    Type::Simple(match ty {
        _ if depth >= DEPTH_MAX => WitType::Unsupported("a type nested deeper than 32 levels"),
        Parsed::Bool => WitType::Bool,
        Parsed::U8 => WitType::U8,
        Parsed::U16 => WitType::U16,
        Parsed::U32 => WitType::U32,
        Parsed::U64 => WitType::U64,
        Parsed::S8 => WitType::S8,
        Parsed::S16 => WitType::S16,
        Parsed::S32 => WitType::S32,
        Parsed::S64 => WitType::S64,
        Parsed::F32 => WitType::F32,
        Parsed::F64 => WitType::F64,
        Parsed::Char => WitType::Char,
        Parsed::String => WitType::String,
        Parsed::ErrorContext => WitType::StoreBound("an error context"),
        Parsed::Id(id) => return compound(resolve, id, depth),
    })
}

fn compound(resolve: &Resolve, mut id: TypeId, depth: usize) -> Type {
    while let TypeDefKind::Type(wit_parser::Type::Id(aliased)) = resolve.types[id].kind {
        id = aliased;
    }
    let definition = &resolve.types[id];
    let part = |ty: wit_parser::Type| convert_type(resolve, ty, depth + 1);
    let kind = match &definition.kind {
        TypeDefKind::Type(ty) => return convert_type(resolve, *ty, depth),
        TypeDefKind::List(ty) => return Type::List(Box::new(part(*ty))),
        TypeDefKind::Option(ty) => return Type::Option(Box::new(part(*ty))),
        TypeDefKind::Tuple(tuple) => return Type::Tuple(tuple.types.iter().copied().map(part).collect()),
        TypeDefKind::Result(result) => {
            let ok = result.ok.map(part).map(Box::new);
            return Type::Result(ok, result.err.map(part).map(Box::new));
        }
        TypeDefKind::Record(record) => {
            let fields = record.fields.iter();
            Kind::Record(
                fields
                    .map(|one| member(&one.name, &one.docs, part(one.ty)))
                    .collect(),
            )
        }
        TypeDefKind::Variant(variant) => {
            let cases = variant
                .cases
                .iter()
                .map(|one| member(&one.name, &one.docs, one.ty.map(part)));
            Kind::Variant(cases.collect())
        }
        TypeDefKind::Enum(all) => Kind::Enum(
            all.cases
                .iter()
                .map(|one| member(&one.name, &one.docs, ()))
                .collect(),
        ),
        TypeDefKind::Flags(all) => Kind::Flags(
            all.flags
                .iter()
                .map(|one| member(&one.name, &one.docs, ()))
                .collect(),
        ),
        TypeDefKind::Resource | TypeDefKind::Handle(_) => {
            return Type::Simple(WitType::StoreBound("a resource"));
        }
        TypeDefKind::Future(_) => return Type::Simple(WitType::StoreBound("a future")),
        TypeDefKind::Stream(_) => return Type::Simple(WitType::StoreBound("a stream")),
        _ => return Type::Simple(WitType::Unsupported("a map or a list of fixed length")),
    };
    let owner = match definition.owner {
        TypeOwner::Interface(interface) => resolve.id_of(interface),
        _ => None,
    };
    Type::Named(Box::new(Definition {
        name: definition.name.clone().unwrap_or_else(|| "unnamed".to_owned()),
        owner: owner.unwrap_or_default(),
        docs: docs(&definition.docs),
        kind,
    }))
}

fn member<T>(name: &str, documentation: &Docs, ty: T) -> Member<T> {
    Member {
        name: name.to_owned(),
        docs: docs(documentation),
        ty,
    }
}
