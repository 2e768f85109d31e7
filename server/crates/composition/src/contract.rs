//! `Contract`: what a member imports and exports, and whether the values of each can leave its instance.

use cleave_protocol::InterfaceName;
use wasmparser::component_types::{
    ComponentAnyTypeId, ComponentDefinedType, ComponentEntityType, ComponentValType,
};
use wasmparser::types::Types;
use wasmparser::{
    CanonicalFunction, CanonicalOption, Parser, Payload, PrimitiveValType, ValidPayload, Validator,
    WasmFeatures,
};

use crate::{Error, sections};

const RESOURCES: &str = "resources";

/// The imports and exports of a member, in their order. Types that are imported or exported by themselves are left out.
pub(crate) struct Contract<'f> {
    pub(crate) imports: Vec<Port<'f>>,
    pub(crate) exports: Vec<Port<'f>>,
}

/// An import or an export.
#[derive(Clone, Copy)]
pub(crate) struct Port<'f> {
    pub(crate) name: &'f str,
    pub(crate) kind: Kind,
    /// What it passes that cannot go from one handler to another, in the plural.
    pub(crate) obstacle: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Interface,
    /// A function without an interface.
    Function,
    /// An interface with only the types of values, which needs no provider.
    Types,
}

impl<'f> Contract<'f> {
    pub(crate) fn read(component: &'f [u8]) -> Result<Self, Error> {
        let types = validate(component)?;
        let mut contract = Self {
            imports: Vec::new(),
            exports: Vec::new(),
        };
        for section in sections::of(component) {
            match section? {
                Payload::ComponentImportSection(imports) => {
                    for import in imports {
                        let name = import?.name.name;
                        let item = types.component_item_for_import(name);
                        contract.imports.extend(
                            item.map(|item| port(&types, name, &item.ty))
                                .transpose()?
                                .flatten(),
                        );
                    }
                }
                Payload::ComponentExportSection(exports) => {
                    for export in exports {
                        let name = export?.name.name;
                        let item = types.component_item_for_export(name);
                        contract.exports.extend(
                            item.map(|item| port(&types, name, &item.ty))
                                .transpose()?
                                .flatten(),
                        );
                    }
                }
                _ => {}
            }
        }
        Ok(contract)
    }
}

/// Returns the name that all interchangeable versions of an interface share.
pub(crate) fn semver_range(name: &str) -> String {
    InterfaceName::parse(name).map_or_else(|_| name.to_owned(), |name| name.semver_range().to_owned())
}

/// Returns the types of a component. The bodies of its functions are left to the compiler.
fn validate(component: &[u8]) -> Result<Types, Error> {
    let mut validator = Validator::new_with_features(WasmFeatures::all());
    let mut outermost = None;
    for payload in Parser::new(0).parse_all(component) {
        let payload = payload?;
        if let ValidPayload::End(types) = validator.payload(&payload)? {
            outermost = Some(types);
        }
        if has_utf16(payload) {
            let reason = "a component in it has UTF-16 strings, which handlers cannot exchange";
            return Err(Error::Inseparable(reason.to_owned()));
        }
    }
    outermost.ok_or_else(sections::cut_short)
}

fn has_utf16(payload: Payload<'_>) -> bool {
    let Payload::ComponentCanonicalSection(functions) = payload else {
        return false;
    };
    functions.into_iter().flatten().any(|function| match function {
        CanonicalFunction::Lift { options, .. } | CanonicalFunction::Lower { options, .. } => {
            options.contains(&CanonicalOption::UTF16) || options.contains(&CanonicalOption::CompactUTF16)
        }
        _ => false,
    })
}

fn port<'f>(types: &Types, name: &'f str, entity: &ComponentEntityType) -> Result<Option<Port<'f>>, Error> {
    let obstacle = entity_obstacle(types, entity);
    let kind = match entity {
        ComponentEntityType::Type { .. } => return Ok(None),
        ComponentEntityType::Func(_) => Kind::Function,
        ComponentEntityType::Instance(instance) => {
            let mut items = types[*instance].exports.values();
            let has_functions = items.any(|item| matches!(item.ty, ComponentEntityType::Func(_)));
            if has_functions || obstacle.is_some() { Kind::Interface } else { Kind::Types }
        }
        _ => {
            let reason =
                format!("a component in it exchanges `{name}`, which is neither an interface nor a function");
            return Err(Error::Inseparable(reason));
        }
    };
    Ok(Some(Port { name, kind, obstacle }))
}

/// The validator limits the depth and the size of types, and so this recursion.
fn entity_obstacle(types: &Types, entity: &ComponentEntityType) -> Option<&'static str> {
    match entity {
        ComponentEntityType::Type { created, .. } => {
            matches!(created, ComponentAnyTypeId::Resource(_)).then_some(RESOURCES)
        }
        ComponentEntityType::Func(function) => {
            let function = &types[*function];
            let params = function.params.iter().map(|(_, ty)| ty);
            params
                .chain(&function.result)
                .find_map(|ty| value_obstacle(types, ty))
        }
        ComponentEntityType::Instance(instance) => {
            types[*instance].exports.values().find_map(|item| match item.ty {
                ComponentEntityType::Instance(_) => Some("interfaces"),
                _ => entity_obstacle(types, &item.ty),
            })
        }
        _ => Some("code or constants"),
    }
}

fn value_obstacle(types: &Types, value: &ComponentValType) -> Option<&'static str> {
    let primitive =
        |ty: &PrimitiveValType| (*ty == PrimitiveValType::ErrorContext).then_some("error contexts");
    let defined = match value {
        ComponentValType::Primitive(ty) => return primitive(ty),
        ComponentValType::Type(id) => &types[*id],
    };

    let within = |ty| value_obstacle(types, ty);
    match defined {
        ComponentDefinedType::Own(_) | ComponentDefinedType::Borrow(_) => Some(RESOURCES),
        ComponentDefinedType::Stream { .. } => Some("streams"),
        ComponentDefinedType::Future { .. } => Some("futures"),
        ComponentDefinedType::Map { .. } => Some("maps"),
        ComponentDefinedType::FixedLengthList { .. } => Some("lists of a fixed length"),
        ComponentDefinedType::Primitive(ty) => primitive(ty),
        ComponentDefinedType::Flags(_) | ComponentDefinedType::Enum(_) => None,
        ComponentDefinedType::List { element: ty, .. } | ComponentDefinedType::Option { ty, .. } => {
            within(ty)
        }
        ComponentDefinedType::Result { ok, err, .. } => ok.iter().chain(err).find_map(within),
        ComponentDefinedType::Record(record) => record.fields.values().find_map(within),
        ComponentDefinedType::Tuple(tuple) => tuple.types.iter().find_map(within),
        ComponentDefinedType::Variant(variant) => {
            variant.cases.values().flat_map(|case| &case.ty).find_map(within)
        }
    }
}
