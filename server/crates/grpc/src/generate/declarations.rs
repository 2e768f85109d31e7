//! `Declarations`: the services, messages and enums for WIT interfaces, with numbers in the order of the WIT.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use cleave_call::wit_interface::{self as wit, Definition, Function, Interface, Kind, Type};
use cleave_call::wit_type::WitType;
use heck::{ToShoutySnakeCase as _, ToSnakeCase as _, ToUpperCamelCase as _};

use super::{Declaration, Form, Member, method_line, print_docs, service_name};

/// The name, the comment and the type of a member.
type Part = (String, Option<String>, String);

#[derive(Default)]
pub(super) struct Declarations {
    declared: Vec<Declaration>,
    /// Names of the declared types, by the full name or the structure of their WIT type.
    names: HashMap<String, String>,
    /// Names of services and types, which share a scope.
    taken: HashSet<String>,
    /// Names in the previous file, by origin.
    kept: HashMap<String, String>,
    /// Origins of the declarations, by name.
    origins: HashMap<String, (String, String)>,
    /// The WIT package, if other interfaces share its file.
    shared_package: Option<String>,
}

impl Declarations {
    /// Returns the comment and the methods of each service, and the types that they need. `all_services` has all that
    /// can be in the file.
    pub(super) fn of(
        interfaces: &[Arc<Interface>],
        all_services: &BTreeSet<String>,
        kept: HashMap<String, String>,
    ) -> (BTreeMap<String, (String, String)>, Vec<Declaration>) {
        let package = interfaces
            .first()
            .and_then(|first| first.name.as_str().split([':', '/']).nth(1));
        let mut all = Self {
            taken: kept.values().chain(all_services).cloned().collect(),
            kept,
            shared_package: package.filter(|_| all_services.len() > 1).map(str::to_owned),
            ..Self::default()
        };
        let mut services = BTreeMap::new();
        for interface in interfaces {
            let service = service_name(&interface.name);
            let (docs, methods) = services.entry(service.clone()).or_default();
            print_docs(interface.docs.as_deref(), "", docs);
            for function in &interface.functions {
                if function.structure().is_serializable() {
                    print_docs(function.docs.as_deref(), "  ", methods);
                    methods.push_str(&all.method(&service, function));
                }
            }
        }
        (services, all.declared)
    }

    fn method(&mut self, service: &str, function: &Function) -> String {
        let name = function.name.to_upper_camel_case();
        let (ok, err) = function.outcomes();
        let reserve = |all: &mut Self, role: &str| {
            all.reserve_for(
                format!("{service}.{name}{role}"),
                format!("{name}{role}"),
                service,
                service,
            )
        };
        let request = reserve(self, "Request");
        let response = reserve(self, "Response");
        self.declare(&request, None, Form::Message, |all| all.fields(&function.params));
        self.declare(&response, None, Form::Message, |all| all.wrapped(ok));
        if err.is_some() {
            let error = reserve(self, "Error");
            let docs = format!("In the details of the status, if {name} returns its own error.");
            self.declare(&error, Some(docs), Form::Message, |all| all.wrapped(err));
        }
        method_line(&name, &request, &response)
    }

    /// Returns the name of what `key` stands for. A new name in a shared file begins with `prefix`.
    fn reserve_for(&mut self, key: String, short: String, prefix: &str, scope: &str) -> String {
        let name = match self.kept.get(&key) {
            Some(kept) => kept.clone(),
            None if self.shared_package.is_some() => self.reserve(&format!("{prefix}{short}"), scope),
            None => self.reserve(&short, scope),
        };
        self.origins.insert(name.clone(), (key, short));
        name
    }

    /// Returns a name that nothing else has. `scope` tells equal names apart.
    fn reserve(&mut self, name: &str, scope: &str) -> String {
        let numbered = (2..).map(|number| format!("{scope}{name}{number}"));
        let mut candidates = [name.to_owned(), format!("{scope}{name}")]
            .into_iter()
            .chain(numbered);
        let free = candidates.find(|candidate| self.taken.insert(candidate.clone()));
        free.expect("there are more numbers than names")
    }

    /// Adds a declaration in front of those that its members need.
    fn declare(
        &mut self,
        name: &str,
        docs: Option<String>,
        form: Form,
        parts: impl FnOnce(&mut Self) -> Vec<Part>,
    ) {
        let position = self.declared.len();
        let members =
            parts(self)
                .into_iter()
                .zip(i64::from(form != Form::Enum)..)
                .map(|((name, docs, ty), number)| Member {
                    name,
                    docs,
                    ty,
                    number,
                });
        let declaration = Declaration {
            name: name.to_owned(),
            origin: self.origins.remove(name),
            docs,
            form,
            members: members.collect(),
            reserved: Default::default(),
        };
        self.declared.insert(position, declaration);
    }

    fn fields(&mut self, fields: &[wit::Member<Type>]) -> Vec<Part> {
        fields
            .iter()
            .map(|field| part(field, self.field_type(&field.ty)))
            .collect()
    }

    fn wrapped(&mut self, ty: Option<&Type>) -> Vec<Part> {
        Vec::from_iter(ty.map(|ty| ("value".to_owned(), None, self.field_type(ty))))
    }

    /// Returns the type of a field with its label.
    fn field_type(&mut self, ty: &Type) -> String {
        match ty {
            Type::List(element) if **element != Type::Simple(WitType::U8) => {
                format!("repeated {}", self.single_type(Some(element)))
            }
            Type::Option(some) => format!("optional {}", self.single_type(Some(some))),
            _ => self.single_type(Some(ty)),
        }
    }

    /// Returns a type without a label. A list or an option is then a message around its field.
    fn single_type(&mut self, ty: Option<&Type>) -> String {
        let scalar = match ty {
            Some(Type::Simple(WitType::Bool)) => "bool",
            Some(Type::Simple(WitType::U8 | WitType::U16 | WitType::U32)) => "uint32",
            Some(Type::Simple(WitType::S8 | WitType::S16 | WitType::S32)) => "int32",
            Some(Type::Simple(WitType::U64)) => "uint64",
            Some(Type::Simple(WitType::S64)) => "int64",
            Some(Type::Simple(WitType::F32)) => "float",
            Some(Type::Simple(WitType::F64)) => "double",
            Some(Type::Simple(_)) => "string",
            Some(Type::List(element)) if **element == Type::Simple(WitType::U8) => "bytes",
            Some(Type::Named(definition)) => return self.named(definition),
            _ => return self.anonymous(ty),
        };
        scalar.to_owned()
    }

    fn named(&mut self, definition: &Definition) -> String {
        let key = format!("{}.{}", definition.owner, definition.name);
        if let Some(name) = self.names.get(&key) {
            return name.clone();
        }
        let scope = definition.package();
        let owner = definition
            .owner
            .split(['/', '@'])
            .nth(1)
            .filter(|owner| *owner != "types");
        let other_package = Some(scope).filter(|scope| Some(*scope) != self.shared_package.as_deref());
        let prefix = format!(
            "{} {}",
            other_package.unwrap_or_default(),
            owner.unwrap_or_default()
        );
        let name = self.reserve_for(
            key.clone(),
            definition.name.to_upper_camel_case(),
            &prefix.to_upper_camel_case(),
            &scope.to_upper_camel_case(),
        );
        self.names.insert(key, name.clone());
        let docs = definition.docs.clone();
        match &definition.kind {
            Kind::Record(fields) => self.declare(&name, docs, Form::Message, |all| all.fields(fields)),
            Kind::Variant(cases) => self.declare(&name, docs, Form::OneOf, |all| {
                cases
                    .iter()
                    .map(|case| part(case, all.single_type(case.ty.as_ref())))
                    .collect()
            }),
            Kind::Flags(flags) => self.declare(&name, docs, Form::Message, |_| {
                flags.iter().map(|flag| part(flag, "bool".to_owned())).collect()
            }),
            Kind::Enum(cases) => self.declare(&name, docs, Form::Enum, |_| enum_values(&name, cases)),
        }
        name
    }

    /// Declares a message that is named after the structure of its type. Without a type, it is empty.
    fn anonymous(&mut self, ty: Option<&Type>) -> String {
        let (kind, types) = match ty {
            Some(Type::List(element)) => ("List", vec![Some(&**element)]),
            Some(Type::Option(some)) => ("Option", vec![Some(&**some)]),
            Some(Type::Tuple(types)) => ("Tuple", types.iter().map(Some).collect()),
            Some(Type::Result(ok, err)) => ("Result", vec![ok.as_deref(), err.as_deref()]),
            _ => ("Empty", Vec::new()),
        };
        let inner: Vec<String> = types.iter().map(|ty| self.single_type(*ty)).collect();
        let key = format!("{kind}<{}>", inner.join(", "));
        if let Some(name) = self.names.get(&key) {
            return name.clone();
        }
        let name = self.reserve(&key.to_upper_camel_case(), "Wit");
        self.names.insert(key, name.clone());
        match ty {
            Some(Type::Tuple(types)) => self.declare(&name, None, Form::Message, |all| {
                types
                    .iter()
                    .zip(1..)
                    .map(|(ty, at)| (format!("item{at}"), None, all.field_type(ty)))
                    .collect()
            }),
            Some(Type::Result(..)) => self.declare(&name, None, Form::OneOf, |_| {
                ["ok", "err"]
                    .into_iter()
                    .zip(inner)
                    .map(|(case, ty)| (case.to_owned(), None, ty))
                    .collect()
            }),
            _ => {
                let label = if kind == "List" { "repeated" } else { "optional" };
                let value = inner
                    .first()
                    .map(|ty| ("value".to_owned(), None, format!("{label} {ty}")));
                self.declare(&name, None, Form::Message, |_| Vec::from_iter(value));
            }
        }
        name
    }
}

fn part<T>(member: &wit::Member<T>, ty: String) -> Part {
    (member.name.to_snake_case(), member.docs.clone(), ty)
}

/// Returns the values of an enum, behind a zero value that stands for no case.
fn enum_values(name: &str, cases: &[wit::Member<()>]) -> Vec<Part> {
    let is_taken = cases.iter().any(|case| case.name == "unspecified");
    let zero = if is_taken { "not-set" } else { "unspecified" };
    let cases = cases.iter().map(|case| (case.name.as_str(), case.docs.clone()));
    let values = [(zero, None)].into_iter().chain(cases);
    let prefix = name.to_shouty_snake_case();
    let value = |case: &str| format!("{prefix}_{}", case.to_shouty_snake_case());
    values
        .map(|(case, docs)| (value(case), docs, String::new()))
        .collect()
}
