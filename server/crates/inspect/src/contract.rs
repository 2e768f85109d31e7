//! Converts a component's interfaces to the structured form of the API. Named types keep their names, so that pages can
//! link them.
//!
//! Pure. Interfaces of `wasi` are omitted; the list of imports names them. The structural types that calls need are in
//! `wit_type.rs`.

use cleave_protocol::api::wit::{Interface, Member, Side, Signature, TypeDef, TypeKind};
use wit_parser::{
    Docs, Function, Handle, InterfaceId, Resolve, Type, TypeDefKind, TypeId, TypeOwner, WorldId, WorldItem,
};

use crate::interfaces::{PLAIN_FUNCTIONS, is_build_hook, served_name};

/// The maximum depth of nested types. WIT has no recursive types, but a file may contain very deep ones.
const DEPTH_MAX: usize = 64;

/// Returns the functions that a world exports without an interface.
pub(super) fn plain_functions(resolve: &Resolve, world: WorldId) -> impl Iterator<Item = &Function> {
    let exports = resolve.worlds.get(world).map(|world| world.exports.values());
    exports.into_iter().flatten().filter_map(|item| match item {
        WorldItem::Function(function) => Some(function),
        WorldItem::Interface { .. } | WorldItem::Type { .. } => None,
    })
}

/// Returns the interfaces of a world: first its exports, then its imports.
pub(super) fn interfaces(resolve: &Resolve, world: WorldId) -> Vec<Interface> {
    let mut out = Vec::new();
    let plain: Vec<Signature> = plain_functions(resolve, world)
        .map(|function| signature(resolve, function))
        .collect();
    if !plain.is_empty() {
        out.push(Interface {
            name: PLAIN_FUNCTIONS.to_owned(),
            side: Side::Export,
            docs: None,
            types: Vec::new(),
            functions: plain,
        });
    }
    let Some(world) = resolve.worlds.get(world) else {
        return out;
    };
    for (side, items) in [(Side::Export, &world.exports), (Side::Import, &world.imports)] {
        for (key, item) in items {
            let WorldItem::Interface { id, .. } = item else {
                continue;
            };
            let name = resolve.name_world_key(key);
            let name = if side == Side::Export { served_name(&name) } else { name };
            if !name.starts_with("wasi:") && !is_build_hook(&name, resolve.interfaces[*id].functions.keys()) {
                out.extend(interface(resolve, *id, name, side));
            }
        }
    }
    out
}

fn interface(resolve: &Resolve, id: InterfaceId, name: String, side: Side) -> Option<Interface> {
    let definition = resolve.interfaces.get(id)?;
    let types = definition.types.iter();
    Some(Interface {
        name,
        side,
        docs: docs(&definition.docs),
        types: types
            .filter_map(|(name, ty)| type_def(resolve, id, name, *ty))
            .collect(),
        functions: definition
            .functions
            .values()
            .map(|function| signature(resolve, function))
            .collect(),
    })
}

fn signature(resolve: &Resolve, function: &Function) -> Signature {
    let params = function.params.iter();
    Signature {
        name: function.name.clone(),
        docs: docs(&function.docs),
        params: params
            .map(|param| member(resolve, &param.name, Some(&param.ty), None))
            .collect(),
        result: function
            .result
            .as_ref()
            .map(|ty| type_text(resolve, ty, DEPTH_MAX)),
        is_async: function.kind.is_async(),
    }
}

fn member(resolve: &Resolve, name: &str, ty: Option<&Type>, documentation: Option<&Docs>) -> Member {
    Member {
        name: name.to_owned(),
        ty: ty.map(|ty| type_text(resolve, ty, DEPTH_MAX)),
        docs: documentation.and_then(docs),
    }
}

fn type_def(resolve: &Resolve, owner: InterfaceId, name: &str, id: TypeId) -> Option<TypeDef> {
    let definition = resolve.types.get(id)?;
    let describe = |name: &str, ty: Option<&Type>, docs: &Docs| member(resolve, name, ty, Some(docs));
    let (kind, members) = match &definition.kind {
        TypeDefKind::Record(record) => {
            let fields = record
                .fields
                .iter()
                .map(|field| describe(&field.name, Some(&field.ty), &field.docs));
            (TypeKind::Record, fields.collect())
        }
        TypeDefKind::Variant(variant) => {
            let cases = variant
                .cases
                .iter()
                .map(|case| describe(&case.name, case.ty.as_ref(), &case.docs));
            (TypeKind::Variant, cases.collect())
        }
        TypeDefKind::Enum(cases) => {
            let cases = cases.cases.iter();
            (
                TypeKind::Enum,
                cases.map(|case| describe(&case.name, None, &case.docs)).collect(),
            )
        }
        TypeDefKind::Flags(flags) => {
            let flags = flags.flags.iter();
            (
                TypeKind::Flags,
                flags.map(|flag| describe(&flag.name, None, &flag.docs)).collect(),
            )
        }
        TypeDefKind::Resource => (TypeKind::Resource, Vec::new()),
        _ => (TypeKind::Alias, Vec::new()),
    };
    let is_alias = kind == TypeKind::Alias;
    Some(TypeDef {
        name: name.to_owned(),
        kind,
        docs: docs(&definition.docs),
        members,
        of: is_alias.then(|| kind_text(resolve, &definition.kind, DEPTH_MAX)),
        from: alias_source(resolve, owner, &definition.kind),
    })
}

/// Returns the interface that an alias is imported from, if it is another one.
fn alias_source(resolve: &Resolve, owner: InterfaceId, kind: &TypeDefKind) -> Option<String> {
    let TypeDefKind::Type(Type::Id(id)) = kind else {
        return None;
    };
    match resolve.types.get(*id)?.owner {
        TypeOwner::Interface(other) if other != owner => resolve.id_of(other),
        _ => None,
    }
}

pub(super) fn docs(docs: &Docs) -> Option<String> {
    let text = docs.contents.as_deref()?.trim();
    (!text.is_empty()).then(|| text.to_owned())
}

/// Formats a type in WIT syntax.
fn type_text(resolve: &Resolve, ty: &Type, depth: usize) -> String {
    let primitive = match ty {
        Type::Bool => "bool",
        Type::U8 => "u8",
        Type::U16 => "u16",
        Type::U32 => "u32",
        Type::U64 => "u64",
        Type::S8 => "s8",
        Type::S16 => "s16",
        Type::S32 => "s32",
        Type::S64 => "s64",
        Type::F32 => "f32",
        Type::F64 => "f64",
        Type::Char => "char",
        Type::String => "string",
        Type::ErrorContext => "error-context",
        Type::Id(id) => {
            return match resolve.types.get(*id) {
                Some(definition) if depth > 0 => match &definition.name {
                    Some(name) => name.clone(),
                    None => kind_text(resolve, &definition.kind, depth - 1),
                },
                _ => "…".to_owned(),
            };
        }
    };
    primitive.to_owned()
}

fn kind_text(resolve: &Resolve, kind: &TypeDefKind, depth: usize) -> String {
    let text = |ty: &Type| type_text(resolve, ty, depth);
    let some = |ty: Option<&Type>| ty.map_or_else(|| "_".to_owned(), text);
    let name = |id: &TypeId| text(&Type::Id(*id));
    match kind {
        TypeDefKind::Type(ty) => text(ty),
        TypeDefKind::List(ty) => format!("list<{}>", text(ty)),
        TypeDefKind::FixedLengthList(ty, length) => format!("list<{}, {length}>", text(ty)),
        TypeDefKind::Map(key, value) => format!("map<{}, {}>", text(key), text(value)),
        TypeDefKind::Option(ty) => format!("option<{}>", text(ty)),
        TypeDefKind::Tuple(tuple) => {
            let types: Vec<String> = tuple.types.iter().map(text).collect();
            format!("tuple<{}>", types.join(", "))
        }
        TypeDefKind::Result(result) => match (&result.ok, &result.err) {
            (None, None) => "result".to_owned(),
            (Some(ok), None) => format!("result<{}>", text(ok)),
            (ok, err) => format!("result<{}, {}>", some(ok.as_ref()), some(err.as_ref())),
        },
        TypeDefKind::Handle(Handle::Own(id)) => name(id),
        TypeDefKind::Handle(Handle::Borrow(id)) => format!("borrow<{}>", name(id)),
        TypeDefKind::Future(ty) => format!("future<{}>", some(ty.as_ref())),
        TypeDefKind::Stream(ty) => format!("stream<{}>", some(ty.as_ref())),
        TypeDefKind::Record(_) => "record".to_owned(),
        TypeDefKind::Variant(_) => "variant".to_owned(),
        TypeDefKind::Enum(_) => "enum".to_owned(),
        TypeDefKind::Flags(_) => "flags".to_owned(),
        TypeDefKind::Resource => "resource".to_owned(),
        TypeDefKind::Unknown => "…".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WIT: &str = "
        package test:shelf@1.2.0;
        /// Words.
        interface types {
            /// A coin.
            record coin { /// How much.
                 value: u32, face: option<string> }
            enum side { heads, tails }
            flags wear { bent, worn }
            variant fault { lost, stolen(string) }
            type purse = list<coin>;
        }
        /// Tosses.
        interface toss {
            use types.{coin, side, fault};
            /// Tosses one.
            /// Twice, if asked.
            toss: func(coin: coin, pair: tuple<u8, char>) -> result<side, fault>;
            wait: async func() -> result<_, fault>;
        }
        world shelf { import types; export toss; }";

    fn sample_interfaces() -> Vec<Interface> {
        let mut resolve = Resolve::default();
        let package = resolve.push_str("shelf.wit", WIT).unwrap();
        let world = resolve.select_world(&[package], Some("shelf")).unwrap();
        interfaces(&resolve, world)
    }

    #[test]
    fn keeps_type_names_with_their_interface() {
        let all = sample_interfaces();
        let names: Vec<_> = all.iter().map(|one| (one.name.as_str(), one.side)).collect();
        assert_eq!(
            names,
            [
                ("test:shelf/toss@1.2.0", Side::Export),
                ("test:shelf/types@1.2.0", Side::Import)
            ]
        );
        let coin = &all[0].types[0];
        assert_eq!((coin.name.as_str(), coin.kind), ("coin", TypeKind::Alias));
        assert_eq!(coin.from.as_deref(), Some("test:shelf/types@1.2.0"));
        assert_eq!(coin.of.as_deref(), Some("coin"));
        let toss = &all[0].functions[0];
        assert_eq!(toss.docs.as_deref(), Some("Tosses one.\nTwice, if asked."));
        assert_eq!(toss.result.as_deref(), Some("result<side, fault>"));
        assert_eq!(toss.params[1].ty.as_deref(), Some("tuple<u8, char>"));
        let wait = &all[0].functions[1];
        assert!(wait.is_async && wait.result.as_deref() == Some("result<_, fault>"));
    }

    #[test]
    fn members_keep_order_types_and_docs() {
        let all = sample_interfaces();
        let types = &all[1].types;
        let kinds: Vec<TypeKind> = types.iter().map(|ty| ty.kind).collect();
        assert_eq!(
            kinds,
            [
                TypeKind::Record,
                TypeKind::Enum,
                TypeKind::Flags,
                TypeKind::Variant,
                TypeKind::Alias
            ]
        );
        assert_eq!(types[0].docs.as_deref(), Some("A coin."));
        assert_eq!(types[0].members[0].docs.as_deref(), Some("How much."));
        assert_eq!(types[0].members[1].ty.as_deref(), Some("option<string>"));
        assert_eq!(types[3].members[0].ty, None);
        assert_eq!(types[4].of.as_deref(), Some("list<coin>"));
        assert_eq!(types[4].from, None);
    }
}
