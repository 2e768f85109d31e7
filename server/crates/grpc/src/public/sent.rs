//! `SentApi`: what a [`PublicApi`] is made of, in a form that another process can bind again.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cleave_call::wit_interface::{Definition, Function, Interface, Kind, Member, Type};
use cleave_call::wit_type::{FunctionType, WitType};
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, InvalidInput, TypeHash, invalid};
use prost_reflect::DescriptorPool;
use serde::{Deserialize, Serialize};

use super::{GeneratedFiles, Listed, PublicApi};
use crate::access::{Access, Guard};
use crate::history::Histories;
use crate::rules::Rules;

/// The types without parts whose values can leave a process.
const SIMPLE: [WitType; 13] = [
    WitType::Bool,
    WitType::U8,
    WitType::S8,
    WitType::U16,
    WitType::S16,
    WitType::U32,
    WitType::S32,
    WitType::U64,
    WitType::S64,
    WitType::F32,
    WitType::F64,
    WitType::Char,
    WitType::String,
];

/// The input of a snapshot. With its generated files and histories, all numbers of fields stay the same.
#[derive(Debug, Serialize, Deserialize)]
pub struct SentApi {
    listed: Vec<SentInterface>,
    configured: Vec<InterfaceName>,
    generated: GeneratedFiles,
    histories: Histories,
}

#[derive(Debug, Serialize, Deserialize)]
struct SentInterface {
    handler: HandlerName,
    name: InterfaceName,
    docs: Option<String>,
    functions: Vec<SentFunction>,
    /// A `FileDescriptorSet` in Base64.
    descriptors: Option<String>,
    service: Option<String>,
    rules: Rules,
    access: Access,
    guard: Option<Result<SentGuard, String>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SentFunction {
    name: String,
    docs: Option<String>,
    params: Vec<SentMember>,
    result: Option<SentType>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SentGuard {
    handler: HandlerName,
    path: FunctionPath,
    params: Vec<SentMember>,
    result: Option<SentType>,
    is_async: bool,
    hash: TypeHash,
}

/// Name, documentation and type.
#[derive(Debug, Serialize, Deserialize)]
struct SentMember(String, Option<String>, Option<SentType>);

/// Name, owner and documentation of a named type.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Label(String, String, Option<String>);

#[derive(Debug, Serialize, Deserialize)]
enum SentType {
    /// The position in [`SIMPLE`].
    Simple(Option<usize>),
    List(Box<Self>),
    Option(Box<Self>),
    Tuple(Vec<Self>),
    Result(Option<Box<Self>>, Option<Box<Self>>),
    Record(Label, Vec<SentMember>),
    Variant(Label, Vec<SentMember>),
    Enum(Label, Vec<SentMember>),
    Flags(Label, Vec<SentMember>),
}

impl SentApi {
    pub fn new(api: &PublicApi) -> Self {
        Self {
            listed: api.listed.iter().map(SentInterface::new).collect(),
            configured: api.configured.clone(),
            generated: api.generated.clone(),
            histories: api.histories.clone(),
        }
    }

    /// Binds the functions as the sender has done.
    pub fn bind(self) -> Result<PublicApi, InvalidInput> {
        let listed = self.listed.into_iter().map(SentInterface::restore);
        let listed = listed.collect::<Result<Vec<_>, _>>()?;
        Ok(PublicApi::with_histories(
            &listed,
            self.configured,
            self.generated,
            self.histories,
        ))
    }
}

impl SentInterface {
    fn new(listed: &Listed) -> Self {
        let function = |function: &Function| SentFunction {
            name: function.name.clone(),
            docs: function.docs.clone(),
            params: send_members(&function.params, |ty| Some(SentType::declared(ty))),
            result: function.result.as_ref().map(SentType::declared),
        };
        let guard = |guard: &Result<Guard, InvalidInput>| {
            guard
                .as_ref()
                .map(SentGuard::new)
                .map_err(|error| error.reason.clone())
        };
        Self {
            handler: listed.handler.clone(),
            name: listed.wit.name.clone(),
            docs: listed.wit.docs.clone(),
            functions: listed.wit.functions.iter().map(function).collect(),
            descriptors: listed
                .descriptors
                .as_ref()
                .map(|pool| STANDARD.encode(pool.encode_to_vec())),
            service: listed.service.clone(),
            rules: listed.rules.clone(),
            access: listed.access.clone(),
            guard: listed.guard.as_ref().map(guard),
        }
    }

    fn restore(self) -> Result<Listed, InvalidInput> {
        let decode = |text: String| {
            let bytes = STANDARD.decode(text).ok();
            let pool = bytes.and_then(|bytes| DescriptorPool::decode(bytes.as_slice()).ok());
            pool.ok_or_else(|| invalid!("the descriptors of a public interface cannot be decoded"))
        };
        let function = |function: SentFunction| Function {
            name: function.name,
            docs: function.docs,
            params: restore_members(function.params, required),
            result: function.result.map(SentType::restore),
        };
        let guard = |guard: Result<SentGuard, String>| {
            guard
                .map(SentGuard::restore)
                .map_err(|reason| InvalidInput { reason })
        };
        Ok(Listed {
            handler: self.handler,
            wit: Arc::new(Interface {
                name: self.name,
                docs: self.docs,
                functions: self.functions.into_iter().map(function).collect(),
            }),
            descriptors: self.descriptors.map(decode).transpose()?,
            service: self.service,
            rules: self.rules,
            access: self.access,
            guard: self.guard.map(guard),
        })
    }
}

impl SentGuard {
    fn new(guard: &Guard) -> Self {
        Self {
            handler: guard.handler.clone(),
            path: FunctionPath::clone(&guard.path),
            params: guard
                .ty
                .params
                .iter()
                .map(|(name, ty)| plain_member(name, Some(ty)))
                .collect(),
            result: guard.ty.result.as_ref().map(SentType::structural),
            is_async: guard.ty.is_async,
            hash: guard.hash,
        }
    }

    fn restore(self) -> Guard {
        let params = restore_members(self.params, |ty| required(ty).structure());
        Guard {
            handler: self.handler,
            path: Arc::new(self.path),
            ty: FunctionType {
                params: params.into_iter().map(|param| (param.name, param.ty)).collect(),
                result: self.result.map(|ty| ty.restore().structure()),
                is_async: self.is_async,
            },
            hash: self.hash,
        }
    }
}

impl SentType {
    fn declared(ty: &Type) -> Self {
        let boxed = |ty: &Type| Box::new(Self::declared(ty));
        match ty {
            Type::Simple(ty) => Self::structural(ty),
            Type::List(element) => Self::List(boxed(element)),
            Type::Option(some) => Self::Option(boxed(some)),
            Type::Tuple(types) => Self::Tuple(types.iter().map(Self::declared).collect()),
            Type::Result(ok, err) => Self::Result(ok.as_deref().map(boxed), err.as_deref().map(boxed)),
            Type::Named(named) => {
                let label = Label(named.name.clone(), named.owner.clone(), named.docs.clone());
                match &named.kind {
                    Kind::Record(fields) => {
                        Self::Record(label, send_members(fields, |ty| Some(Self::declared(ty))))
                    }
                    Kind::Variant(cases) => {
                        Self::Variant(label, send_members(cases, |ty| ty.as_ref().map(Self::declared)))
                    }
                    Kind::Enum(cases) => Self::Enum(label, send_members(cases, |()| None)),
                    Kind::Flags(flags) => Self::Flags(label, send_members(flags, |()| None)),
                }
            }
        }
    }

    fn structural(ty: &WitType) -> Self {
        let boxed = |ty: &WitType| Box::new(Self::structural(ty));
        let names = |names: &[String]| Vec::from_iter(names.iter().map(|name| plain_member(name, None)));
        match ty {
            WitType::List(element) => Self::List(boxed(element)),
            WitType::Option(some) => Self::Option(boxed(some)),
            WitType::Tuple(types) => Self::Tuple(types.iter().map(Self::structural).collect()),
            WitType::Result(ok, err) => Self::Result(ok.as_deref().map(boxed), err.as_deref().map(boxed)),
            WitType::Record(fields) => {
                let fields = fields.iter().map(|(name, ty)| plain_member(name, Some(ty)));
                Self::Record(Label::default(), fields.collect())
            }
            WitType::Variant(cases) => {
                let cases = cases.iter().map(|(name, ty)| plain_member(name, ty.as_ref()));
                Self::Variant(Label::default(), cases.collect())
            }
            WitType::Enum(cases) => Self::Enum(Label::default(), names(cases)),
            WitType::Flags(flags) => Self::Flags(Label::default(), names(flags)),
            other => Self::Simple(SIMPLE.iter().position(|simple| simple == other)),
        }
    }

    fn restore(self) -> Type {
        let boxed = |ty: Box<Self>| Box::new(ty.restore());
        let named = |Label(name, owner, docs): Label, kind: Kind| {
            Type::Named(Box::new(Definition {
                name,
                owner,
                docs,
                kind,
            }))
        };
        match self {
            Self::Simple(position) => {
                let simple = position.and_then(|position| SIMPLE.into_iter().nth(position));
                Type::Simple(simple.unwrap_or(WitType::StoreBound("resource")))
            }
            Self::List(element) => Type::List(boxed(element)),
            Self::Option(some) => Type::Option(boxed(some)),
            Self::Tuple(types) => Type::Tuple(types.into_iter().map(Self::restore).collect()),
            Self::Result(ok, err) => Type::Result(ok.map(boxed), err.map(boxed)),
            Self::Record(label, fields) => named(label, Kind::Record(restore_members(fields, required))),
            Self::Variant(label, cases) => named(
                label,
                Kind::Variant(restore_members(cases, |ty| ty.map(Self::restore))),
            ),
            Self::Enum(label, cases) => named(label, Kind::Enum(restore_members(cases, drop))),
            Self::Flags(label, flags) => named(label, Kind::Flags(restore_members(flags, drop))),
        }
    }
}

/// Restores the type of a parameter or a field. Without one, its function is left out.
fn required(ty: Option<SentType>) -> Type {
    ty.unwrap_or(SentType::Simple(None)).restore()
}

fn plain_member(name: &str, ty: Option<&WitType>) -> SentMember {
    SentMember(name.to_owned(), None, ty.map(SentType::structural))
}

fn send_members<T>(members: &[Member<T>], send: fn(&T) -> Option<SentType>) -> Vec<SentMember> {
    let sent = |member: &Member<T>| SentMember(member.name.clone(), member.docs.clone(), send(&member.ty));
    members.iter().map(sent).collect()
}

fn restore_members<T>(members: Vec<SentMember>, restore: fn(Option<SentType>) -> T) -> Vec<Member<T>> {
    let restored = |SentMember(name, docs, ty): SentMember| Member {
        name,
        docs,
        ty: restore(ty),
    };
    members.into_iter().map(restored).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member<T>(name: &str, ty: T) -> Member<T> {
        let docs = Some(format!("About {name}."));
        Member {
            name: name.to_owned(),
            docs,
            ty,
        }
    }

    fn named(name: &str, kind: Kind) -> Type {
        Type::Named(Box::new(Definition {
            name: name.to_owned(),
            owner: "acme:shop/orders@0.1.0".to_owned(),
            docs: None,
            kind,
        }))
    }

    #[test]
    fn receiver_binds_the_same_functions_with_the_same_guard() {
        let text = || Type::Simple(WitType::String);
        let size = named("size", Kind::Enum(vec![member("small", ())]));
        let fields = vec![
            member("notes", Type::List(text().into())),
            member("size", Type::Option(size.into())),
        ];
        let error = named(
            "error",
            Kind::Variant(vec![member("late", None), member("other", Some(text()))]),
        );
        let function = Function {
            name: "place".to_owned(),
            docs: None,
            params: vec![member("order", named("order", Kind::Record(fields)))],
            result: Some(Type::Result(None, Some(error.into()))),
        };

        let name = InterfaceName::parse("acme:shop/orders@0.1.0").unwrap();
        let handler = HandlerName::parse("orders").unwrap();
        let guard = Guard {
            handler: handler.clone(),
            path: Arc::new(FunctionPath::new(name.clone(), "check")),
            ty: function.structure(),
            hash: function.structure().hash(),
        };
        let listed = Listed {
            handler,
            wit: Arc::new(Interface {
                name: name.clone(),
                docs: None,
                functions: vec![function],
            }),
            descriptors: None,
            service: None,
            rules: Rules::default(),
            access: Access::default(),
            guard: Some(Ok(guard)),
        };
        let api = PublicApi::new(&[listed], vec![name], GeneratedFiles::new());

        let text = serde_json::to_string(&SentApi::new(&api)).unwrap();
        let received = serde_json::from_str::<SentApi>(&text).unwrap().bind().unwrap();
        assert_eq!(received.listed, api.listed);
        assert_eq!(received.generated, api.generated);
    }
}
