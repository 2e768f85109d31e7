//! `PublicApi`: the functions that other programs may call, with the binding of each to gRPC. Pure.
//!
//! It is a snapshot, which is replaced when a handler changes. What is left out has a note with the reason.

mod descriptors;
mod sent;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cleave_call::wit_interface::Interface;
use cleave_call::wit_type::FunctionType;
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, InvalidInput, TypeHash, invalid};
use prost_reflect::{DescriptorPool, ServiceDescriptor};

use crate::access::{Access, Gate, Guard};
use crate::binding::{Binding, Side, find_service};
use crate::compatibility::breaking_changes;
use crate::errors::ErrorCases;
use crate::generate::{self, Changes};
use crate::history::{Current, Function, Histories, History};
use crate::proto_file;
use crate::rules::{Rules, key};

pub use sent::SentApi;

const BREAKS: &str = "this version breaks existing clients";
const REMEDY: &str =
    "to keep them working, make such changes in a new function or a new version of the package";

/// Texts of generated `.proto` files, by file name.
pub type GeneratedFiles = BTreeMap<String, String>;

/// An interface that `cleave.toml` lists.
#[derive(Debug, Clone, PartialEq)]
pub struct Listed {
    /// The handler that serves it.
    pub handler: HandlerName,
    pub wit: Arc<Interface>,
    /// The configured `.proto` file. Without it, one is generated.
    pub descriptors: Option<DescriptorPool>,
    /// The configured name of the service.
    pub service: Option<String>,
    pub rules: Rules,
    pub access: Access,
    /// The guard of `access`, or the reason why it cannot be called.
    pub guard: Option<Result<Guard, InvalidInput>>,
}

/// All public interfaces.
#[derive(Debug, Default)]
pub struct PublicApi {
    pub interfaces: Vec<PublicInterface>,
    /// The files of the interfaces without a configured one, and those of earlier snapshots.
    pub generated: GeneratedFiles,
    /// The interfaces that `cleave.toml` lists, whether a handler serves them or not.
    pub configured: Vec<InterfaceName>,
    /// What this snapshot was made of.
    pub listed: Vec<Listed>,
    /// The schemas that the interfaces with a configured file have had.
    pub histories: Histories,
    /// Interfaces of earlier snapshots that no handler exports now. Their clients can still exist.
    retired: Vec<PublicInterface>,
    by_method: HashMap<String, Arc<PublicFunction>>,
}

/// A public interface.
#[derive(Debug, Clone)]
pub struct PublicInterface {
    pub handler: HandlerName,
    /// The interface as clients see it.
    pub wit: Arc<Interface>,
    /// The functions whose values can leave the process.
    pub functions: Vec<Arc<PublicFunction>>,
    pub service: Option<ServiceDescriptor>,
    /// What is left out, and why.
    pub notes: Vec<String>,
    /// What this version has broken for existing clients.
    pub breaks: Vec<String>,
}

/// A public function.
#[derive(Debug)]
pub struct PublicFunction {
    pub path: Arc<FunctionPath>,
    /// The type as clients see it.
    pub ty: FunctionType,
    /// The hash of the type as the handler has it.
    pub hash: TypeHash,
    /// What happens before a call, if anything, or the reason why nobody may call.
    pub gate: Result<Option<Gate>, InvalidInput>,
    pub errors: ErrorCases,
    /// The method, or the reason why the function has none.
    pub binding: Result<Binding, InvalidInput>,
}

impl PublicApi {
    /// Binds the interfaces. `generated` has the files of the previous snapshot, whose numbers stay valid.
    pub fn new(listed: &[Listed], configured: Vec<InterfaceName>, generated: GeneratedFiles) -> Self {
        Self::with_histories(listed, configured, generated, Histories::new())
    }

    /// Does the same, and keeps the numbers that functions have in earlier versions of configured files.
    pub fn with_histories(
        listed: &[Listed],
        configured: Vec<InterfaceName>,
        generated: GeneratedFiles,
        histories: Histories,
    ) -> Self {
        let mut api = Self {
            histories,
            generated,
            configured,
            listed: listed.to_vec(),
            ..Self::default()
        };
        for one in listed {
            let service = match &one.descriptors {
                Some(descriptors) => find_service(descriptors, one.service.as_deref(), &one.wit.name),
                None => api.generate_service(one, listed),
            };
            let service = service.and_then(|service| api.check_unique(service));
            let history = match one.descriptors {
                Some(_) => api
                    .histories
                    .entry(one.wit.name.unversioned().to_owned())
                    .or_default(),
                // A generated file never changes a name or a number.
                None => &mut History::default(),
            };
            let interface = PublicInterface::new(one, service, history);
            for function in &interface.functions {
                if let Ok(binding) = &function.binding {
                    api.by_method
                        .insert(binding.path().to_owned(), Arc::clone(function));
                }
            }
            api.interfaces.push(interface);
        }
        api
    }

    /// Adds a note for each function that clients of an earlier snapshot can no longer call. The notes of an interface
    /// stay until it changes again.
    pub fn note_breaking_changes(&mut self, before: &Self) {
        self.retire_interfaces(before);
        for now in &mut self.interfaces {
            let mut earlier = before.interfaces.iter().chain(&before.retired);
            let Some(old) = earlier.find(|old| old.wit.name.is_compatible_with(&now.wit.name)) else {
                continue;
            };
            if old.wit == now.wit {
                now.breaks.clone_from(&old.breaks);
                continue;
            }
            for old in &old.functions {
                let new = now
                    .functions
                    .iter()
                    .find(|new| new.path.function == old.path.function);
                let reasons = match new {
                    Some(new) => breaking_changes(&old.ty, &new.ty).join(", "),
                    None => "it was removed".to_owned(),
                };
                if !reasons.is_empty() {
                    now.breaks
                        .push(format!("{BREAKS} of `{}`: {reasons}; {REMEDY}", old.path));
                }
            }
        }
    }

    /// Keeps the interfaces that are gone, with a note until the public interfaces of their handler change again.
    fn retire_interfaces(&mut self, before: &Self) {
        let mut retired = before.retired.clone();
        for old in &mut retired {
            let is_own = |one: &&Listed| one.handler == old.handler;
            if !self
                .listed
                .iter()
                .filter(is_own)
                .eq(before.listed.iter().filter(is_own))
            {
                old.breaks.clear();
            }
        }
        retired.extend(before.interfaces.iter().map(|old| PublicInterface {
            notes: Vec::new(),
            breaks: vec![format!(
                "no handler exports the public interface `{}` now, which breaks existing clients",
                old.wit.name
            )],
            ..old.clone()
        }));
        retired.retain(|old| {
            !self
                .interfaces
                .iter()
                .any(|now| old.wit.name.is_compatible_with(&now.wit.name))
        });
        self.retired = retired;
    }

    fn generate_service(&mut self, one: &Listed, all: &[Listed]) -> Result<ServiceDescriptor, InvalidInput> {
        let name = generate::file_name(&one.wit.name);
        let same_file: Vec<_> = all
            .iter()
            .filter(|other| other.descriptors.is_none())
            .filter(|other| generate::file_name(&other.wit.name) == name)
            .map(|other| other.access.client_view(&other.wit))
            .collect();
        let previous = self.generated.get(&name).map(String::as_str);
        let text = generate::proto(&same_file, &self.configured, previous, Changes::Keep)
            .map_err(|reason| invalid!("cannot write `{name}`: {reason}"))?;
        let descriptors = proto_file::compile(&name, &text)?;
        self.generated.insert(name, text);
        find_service(
            &descriptors,
            Some(&generate::service_name(&one.wit.name)),
            &one.wit.name,
        )
    }

    /// Refuses a service that clients could not tell apart from an earlier one.
    fn check_unique(&self, service: ServiceDescriptor) -> Result<ServiceDescriptor, InvalidInput> {
        for (interface, other) in self.services() {
            let name = &interface.wit.name;
            if other.full_name() == service.full_name() {
                return Err(invalid!(
                    "`{}` already serves `{name}`; set `service`",
                    other.full_name()
                ));
            }
        }
        Ok(service)
    }

    /// Returns the interfaces that have a gRPC service, each with it.
    pub fn services(&self) -> impl Iterator<Item = (&PublicInterface, &ServiceDescriptor)> {
        self.interfaces
            .iter()
            .filter_map(|interface| Some((interface, interface.service.as_ref()?)))
    }

    /// Returns the files of all services as an encoded `FileDescriptorSet`.
    pub fn descriptors(&self) -> Vec<u8> {
        descriptors::merge(self.services().map(|(_, service)| service.parent_pool()))
    }

    /// Returns what is left out of a handler's interfaces.
    pub fn notes<'a>(&'a self, handler: &'a HandlerName) -> impl Iterator<Item = &'a String> {
        self.interfaces
            .iter()
            .chain(&self.retired)
            .filter(move |interface| interface.handler == *handler)
            .flat_map(PublicInterface::all_notes)
    }

    /// Returns the function of a gRPC path, or the reason why there is none.
    pub fn method(&self, path: &str) -> Result<&Arc<PublicFunction>, InvalidInput> {
        self.by_method.get(path).ok_or_else(|| {
            let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
            let mut functions = self
                .services()
                .filter(|(_, known)| known.full_name() == service)
                .flat_map(|(interface, _)| &interface.functions);
            let function = functions.find(|function| key(&function.path.function) == key(method));
            match function.and_then(|function| function.binding.as_ref().err()) {
                Some(reason) => invalid!("`{path}` does not match the function of its handler: {reason}"),
                None => invalid!("`{path}` is not a public method"),
            }
        })
    }
}

impl PublicInterface {
    fn new(listed: &Listed, service: Result<ServiceDescriptor, InvalidInput>, history: &mut History) -> Self {
        let current = service
            .clone()
            .map(|service| Current::new(service, &listed.rules, Side::Server));
        let Listed { rules, access, .. } = listed;
        let wit = access.client_view(&listed.wit);
        let names = access.check_names(&listed.wit);
        let mut functions = Vec::new();
        let mut notes = Vec::new();
        notes.extend(
            service
                .as_ref()
                .err()
                .map(|reason| format!("`{}` has no gRPC service: {reason}", wit.name)),
        );
        for (function, own) in wit.functions.iter().zip(&listed.wit.functions) {
            let path = FunctionPath::new(wit.name.clone(), &function.name);
            let ty = function.structure();
            let own = own.structure();
            if let Some(obstacle) = own.remote_call_obstacle() {
                notes.push(format!(
                    "`{path}` is not public: its type has {obstacle}, which cannot leave the process"
                ));
                continue;
            }
            let binding = current.clone().and_then(|current| {
                let function = Function {
                    handler: &listed.handler,
                    name: &function.name,
                    ty: &ty,
                    written: None,
                };
                history.remember(&current, &[function]);
                let binding = history.bind(&current, function);
                binding.inspect_err(|reason| notes.push(format!("`{path}` has no gRPC method: {reason}")))
            });
            let lost = binding.iter().flat_map(|binding| &binding.notes);
            notes.extend(lost.map(|note| format!("gRPC calls of `{path}` can lose a value: {note}")));
            notes.extend(access.unfilled_fields(&function.name, &ty).iter().map(|field| {
                format!("clients of `{path}` choose `{field}` themselves, because `fill` sets only parameters; make it a parameter, or give it another name")
            }));
            let gate = names
                .clone()
                .and_then(|()| access.gate(&function.name, &own, listed.guard.as_ref()));
            notes.extend(
                gate.as_ref()
                    .err()
                    .map(|reason| format!("nobody may call `{path}`: {reason}")),
            );
            functions.push(Arc::new(PublicFunction {
                path: Arc::new(path),
                hash: own.hash(),
                gate,
                errors: ErrorCases::new(&ty, rules),
                ty,
                binding,
            }));
        }
        for case in rules.errors.keys() {
            let mut known = functions.iter().flat_map(|function| function.errors.cases());
            if !known.any(|(known, ..)| known == case) {
                notes.push(format!(
                    "`errors` of `{}` has `{case}`, which no function returns",
                    wit.name
                ));
            }
        }
        Self {
            handler: listed.handler.clone(),
            wit,
            functions,
            service: service.ok(),
            notes,
            breaks: Vec::new(),
        }
    }

    pub fn all_notes(&self) -> impl Iterator<Item = &String> {
        self.notes.iter().chain(&self.breaks)
    }
}
