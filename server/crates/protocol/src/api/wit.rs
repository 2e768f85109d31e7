//! Structured form of a component's WIT: interfaces with their types and functions, for pages and forms.
//!
//! Types are written as in WIT (`result<list<product>, fault>`). A plain word is a primitive or the name of a type of
//! the same interface. Interfaces of `wasi` are omitted.

use serde::{Deserialize, Serialize};

/// Direction of an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    /// The component provides it.
    Export,
    /// The component uses its functions or types.
    Import,
}

/// An interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Interface {
    /// Name with its version.
    pub name: String,
    pub side: Side,
    /// Documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
    /// Types in the order of their definition.
    pub types: Vec<TypeDef>,
    /// Functions in the order of their definition.
    pub functions: Vec<Signature>,
}

/// Kind of a named type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum TypeKind {
    /// Fields, each with a type.
    Record,
    /// Cases, some with a type.
    Variant,
    /// Cases without types.
    Enum,
    /// Names that can each be set.
    Flags,
    /// A handle.
    Resource,
    /// Another name for a type, see `of` and `from`.
    Alias,
}

/// A named type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TypeDef {
    pub name: String,
    pub kind: TypeKind,
    /// Documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
    /// Fields, cases or flags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
    /// Type that an alias stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<String>,
    /// Interface that defines `of`, if it is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

/// A field, a case, a flag or a parameter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Member {
    pub name: String,
    /// Type, if it has one.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub ty: Option<String>,
    /// Documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
}

/// A function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Signature {
    pub name: String,
    /// Documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
    /// Parameters.
    pub params: Vec<Member>,
    /// Type of the result, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// True for an `async func`.
    #[serde(default, rename = "async")]
    pub is_async: bool,
}
