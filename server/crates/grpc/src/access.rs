//! `Access`: who may call the functions of a public interface, and which of their parameters clients cannot send. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cleave_call::wit_interface::{Function, Interface};
use cleave_call::wit_type::{FunctionType, WitType};
use cleave_protocol::encoding_layout::EncodingLayout;
use cleave_protocol::http_call::Headers;
use cleave_protocol::value::{Reader, put_str};
use cleave_protocol::{FunctionPath, HandlerName, InvalidInput, TypeHash, invalid};
use serde::{Deserialize, Serialize};

use crate::binding::without_option;

/// The keys `guard`, `unguarded` and `fill` of a public interface.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Access {
    pub guard: Option<GuardName>,
    /// Functions that everyone may call.
    pub unguarded: BTreeSet<String>,
    /// The sources of values, by parameter.
    pub fill: BTreeMap<String, Source>,
}

/// A guard as `cleave.toml` names it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GuardName {
    pub function: FunctionPath,
    /// The handler in `[interface]`. Unlike for other calls, no other one takes its place.
    pub handler: Option<HandlerName>,
}

/// Where the value of a parameter comes from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Source {
    /// What the guard has returned.
    Identity,
    /// The header with this name in lower case.
    Header(String),
}

/// A function that gets the headers of a request, and returns an identity or refuses.
#[derive(Debug, Clone, PartialEq)]
pub struct Guard {
    pub handler: HandlerName,
    pub path: Arc<FunctionPath>,
    pub ty: FunctionType,
    pub hash: TypeHash,
}

impl Guard {
    /// Checks the type of a guard. `found` is `None` if no handler exports it.
    pub fn new(
        name: &GuardName,
        found: Option<(HandlerName, Arc<FunctionPath>, FunctionType)>,
    ) -> Result<Self, InvalidInput> {
        let name = &name.function;
        let (handler, path, ty) = found.ok_or_else(|| format!("no handler exports the guard `{name}`"))?;
        // Its `ok(false)` would let a request in.
        if ty.outcomes().0 == Some(&WitType::Bool) {
            return Err(invalid!(
                "the guard `{name}` returns a `bool`; refuse requests with an error"
            ));
        }
        let headers = WitType::List(WitType::Tuple(vec![WitType::String; 2]).into());
        if matches!(&ty.params[..], [(_, only)] if *only == headers)
            && ty.returns_result()
            && ty.is_serializable()
        {
            return Ok(Self {
                handler,
                path,
                hash: ty.hash(),
                ty,
            });
        }
        Err(invalid!(
            "the guard `{name}` must be `func(headers: {headers}) -> result<IDENTITY, ERROR>`"
        ))
    }
}

/// The guard of one function, and the source of each of its parameters.
#[derive(Debug)]
pub struct Gate {
    pub guard: Option<Guard>,
    /// All parameters of the function.
    parameters: Vec<Parameter>,
}

#[derive(Debug)]
enum Parameter {
    Sent(EncodingLayout),
    Identity,
    Header { name: String, is_optional: bool },
}

impl Access {
    fn is_guarded(&self, function: &str) -> bool {
        self.guard.is_some() && !self.unguarded.contains(function)
    }

    fn source(&self, function: &str, parameter: &str) -> Option<&Source> {
        let source = self.fill.get(parameter);
        source.filter(|source| **source != Source::Identity || self.is_guarded(function))
    }

    /// Returns the interface as clients see it, without the parameters that are filled.
    pub fn client_view(&self, interface: &Interface) -> Arc<Interface> {
        let mut view = interface.clone();
        for function in &mut view.functions {
            function
                .params
                .retain(|param| self.source(&function.name, &param.name).is_none());
        }
        Arc::new(view)
    }

    /// Fails if a name is not in the interface. After a typing error, clients could send the parameter themselves.
    pub(crate) fn check_names(&self, interface: &Interface) -> Result<(), InvalidInput> {
        let is_filled = |name: &String, function: &Function| {
            function.params.iter().any(|param| param.name == *name)
                && self.source(&function.name, name).is_some()
        };
        if let Some(name) = self
            .fill
            .keys()
            .find(|name| !interface.functions.iter().any(|one| is_filled(name, one)))
        {
            return Err(invalid!(
                "`fill` has `{name}`, which is no parameter of a function that gets it"
            ));
        }
        let is_unknown = |name: &&String| interface.functions.iter().all(|function| function.name != **name);
        let unknown = self.unguarded.iter().find(is_unknown);
        unknown.map_or(Ok(()), |name| {
            Err(invalid!("`unguarded` has `{name}`, which is no function"))
        })
    }

    /// Returns the fields within the parameters of clients that have a name of `fill`, such as `order.user`.
    pub(crate) fn unfilled_fields(&self, function: &str, sent: &FunctionType) -> Vec<String> {
        let mut found = Vec::new();
        let mut open = Vec::from_iter(sent.params.iter().map(|(name, ty)| (name.clone(), ty)));
        while let Some((path, ty)) = open.pop() {
            let parts: Vec<&WitType> = match ty {
                WitType::Record(fields) => {
                    for (name, ty) in fields {
                        let path = format!("{path}.{name}");
                        found.extend(self.source(function, name).map(|_| path.clone()));
                        open.push((path, ty));
                    }
                    continue;
                }
                WitType::List(part) | WitType::Option(part) => vec![part],
                WitType::Tuple(parts) => parts.iter().collect(),
                WitType::Variant(cases) => cases.iter().filter_map(|(_, ty)| ty.as_ref()).collect(),
                WitType::Result(ok, err) => ok.as_deref().into_iter().chain(err.as_deref()).collect(),
                _ => continue,
            };
            open.extend(parts.into_iter().map(|part| (path.clone(), part)));
        }
        found
    }

    /// Returns `None` for a function that needs neither guard nor headers.
    pub(crate) fn gate(
        &self,
        function: &str,
        ty: &FunctionType,
        guard: Option<&Result<Guard, InvalidInput>>,
    ) -> Result<Option<Gate>, InvalidInput> {
        let guard = guard.filter(|_| self.is_guarded(function)).cloned().transpose()?;
        let identity = guard.as_ref().and_then(|guard| guard.ty.outcomes().0);
        let parameters = ty
            .params
            .iter()
            .map(|(name, ty)| match self.source(function, name) {
                None => Ok(Parameter::Sent(
                    ty.layout()
                        .expect("the values of a public function can leave the process"),
                )),
                Some(Source::Identity) if identity == Some(ty) => Ok(Parameter::Identity),
                Some(Source::Identity) => Err(invalid!("`{name}` must have the type that the guard returns")),
                Some(Source::Header(header)) if *without_option(ty) == WitType::String => {
                    Ok(Parameter::Header {
                        name: header.clone(),
                        is_optional: *ty != WitType::String,
                    })
                }
                Some(Source::Header(_)) => Err(invalid!("`{name}` must be a `string` or an option of one")),
            });
        let parameters = parameters.collect::<Result<Vec<_>, _>>()?;
        let is_needed = guard.is_some() || parameters.iter().any(|one| !matches!(one, Parameter::Sent(_)));
        Ok(is_needed.then_some(Gate { guard, parameters }))
    }
}

impl Gate {
    /// Returns all arguments, from those that the client has sent. The error names a header that is missing.
    pub fn fill(&self, sent: &[u8], identity: &[u8], headers: &Headers) -> Result<Vec<u8>, InvalidInput> {
        let mut reader = Reader::new(sent);
        let mut args = Vec::new();
        for parameter in &self.parameters {
            match parameter {
                Parameter::Sent(layout) => {
                    args.extend(layout.take(&mut reader).expect("they were encoded by this type"))
                }
                Parameter::Identity => args.extend(identity),
                Parameter::Header { name, is_optional } => {
                    let values = headers.iter().filter(|(other, _)| other == name);
                    let values = Vec::from_iter(values.map(|(_, value)| String::from_utf8_lossy(value)));
                    args.extend(is_optional.then_some(u8::from(!values.is_empty())));
                    if !values.is_empty() {
                        put_str(&mut args, &values.join(", "));
                    } else if !is_optional {
                        return Err(invalid!("the header `{name}` is missing"));
                    }
                }
            }
        }
        Ok(args)
    }

    /// Returns the headers that fill parameters, each with true if it is required.
    pub fn headers(&self) -> impl Iterator<Item = (&str, bool)> {
        self.parameters.iter().filter_map(|parameter| match parameter {
            Parameter::Header { name, is_optional } => Some((name.as_str(), !is_optional)),
            _ => None,
        })
    }
}
