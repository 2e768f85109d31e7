//! `Interface`: the functions of an exported interface, with the names and comments of its WIT.
//!
//! Documents for clients are made from it: OpenAPI and `.proto` files. Calls need only the structure, see `wit_type`.

use cleave_protocol::InterfaceName;

use crate::wit_type::{FunctionType, WitType};

/// An interface that a component exports.
#[derive(Debug, Clone, PartialEq)]
pub struct Interface {
    pub name: InterfaceName,
    pub docs: Option<String>,
    pub functions: Vec<Function>,
}

/// A function of an interface.
#[derive(Debug, Clone, PartialEq)]
pub struct Function {
    pub name: String,
    pub docs: Option<String>,
    pub params: Vec<Member<Type>>,
    pub result: Option<Type>,
}

/// A parameter, a field, a case or a flag.
#[derive(Debug, Clone, PartialEq)]
pub struct Member<T> {
    pub name: String,
    pub docs: Option<String>,
    pub ty: T,
}

/// A type. Aliases are resolved.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// A type without parts, which includes those that cannot be serialized.
    Simple(WitType),
    List(Box<Self>),
    Option(Box<Self>),
    Tuple(Vec<Self>),
    Result(Option<Box<Self>>, Option<Box<Self>>),
    Named(Box<Definition>),
}

/// A type that has a name.
#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    pub name: String,
    /// The interface that defines it, with its package: `shop:currency/types@0.1.0`.
    pub owner: String,
    pub docs: Option<String>,
    pub kind: Kind,
}

/// The members of a named type.
#[derive(Debug, Clone, PartialEq)]
pub enum Kind {
    Record(Vec<Member<Type>>),
    Variant(Vec<Member<Option<Type>>>),
    Enum(Vec<Member<()>>),
    Flags(Vec<Member<()>>),
}

impl Function {
    /// Returns the type without the names of its types.
    pub fn structure(&self) -> FunctionType {
        FunctionType {
            params: fields(&self.params),
            result: self.result.as_ref().map(Type::structure),
            is_async: false,
        }
    }

    /// Returns the type of the value after a success, and the type of the function's own error.
    pub fn outcomes(&self) -> (Option<&Type>, Option<&Type>) {
        match &self.result {
            Some(Type::Result(ok, err)) => (ok.as_deref(), err.as_deref()),
            other => (other.as_ref(), None),
        }
    }
}

impl Definition {
    /// Returns the name of its package without namespace and version, which tells types of the same name apart.
    pub fn package(&self) -> &str {
        self.owner.split([':', '/']).nth(1).unwrap_or_default()
    }
}

impl Type {
    /// Returns the type without the names of its types.
    pub fn structure(&self) -> WitType {
        let boxed = |ty: &Self| Box::new(ty.structure());
        let names = |members: &[Member<()>]| members.iter().map(|member| member.name.clone()).collect();
        match self {
            Self::Simple(ty) => ty.clone(),
            Self::List(element) => WitType::List(boxed(element)),
            Self::Option(some) => WitType::Option(boxed(some)),
            Self::Tuple(types) => WitType::Tuple(types.iter().map(Self::structure).collect()),
            Self::Result(ok, err) => WitType::Result(ok.as_deref().map(boxed), err.as_deref().map(boxed)),
            Self::Named(definition) => match &definition.kind {
                Kind::Record(members) => WitType::Record(fields(members)),
                Kind::Variant(cases) => {
                    let cases = cases
                        .iter()
                        .map(|case| (case.name.clone(), case.ty.as_ref().map(Self::structure)));
                    WitType::Variant(cases.collect())
                }
                Kind::Enum(cases) => WitType::Enum(names(cases)),
                Kind::Flags(flags) => WitType::Flags(names(flags)),
            },
        }
    }
}

fn fields(members: &[Member<Type>]) -> Vec<(String, WitType)> {
    let members = members.iter();
    members
        .map(|member| (member.name.clone(), member.ty.structure()))
        .collect()
}
