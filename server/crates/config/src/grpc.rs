//! `GrpcKeys`: the keys that bind an interface to a gRPC service, and the sections `[public."INTERFACE"]`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use cleave_call::wit_interface::Interface;
use cleave_common::toml_document::values::{Reader, path, string, text};
use cleave_common::toml_document::{Located, Section};
use cleave_grpc::access::{Access, Guard, GuardName, Source};
use cleave_grpc::binding::find_service;
use cleave_grpc::prost_reflect::DescriptorPool;
use cleave_grpc::public::Listed;
use cleave_grpc::{Code, Rules, proto_file, status};
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, InvalidInput, invalid, suggest};

use super::{Config, Error, Problem};

/// The keys that `[public."INTERFACE"]` and `[service.NAME]` share.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct GrpcKeys {
    pub(super) proto: Option<Located<PathBuf>>,
    pub(super) include: Vec<PathBuf>,
    pub(super) service: Option<String>,
    pub(super) rules: Rules,
}

/// A section `[public."INTERFACE"]`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct PublicSection {
    interface: InterfaceName,
    pub(super) keys: GrpcKeys,
    access: Access,
    origin: Located<()>,
}

/// The sections `[public."INTERFACE"]`, each with the content of its `.proto` file.
#[derive(Debug, Default)]
pub struct PublicSections(Vec<(PublicSection, Option<DescriptorPool>)>);

pub(super) fn read(section: &mut Section<'_, '_>) -> GrpcKeys {
    let proto = section.find("proto", path);
    if !section.has("proto") && section.has("include") {
        section.report("`include` has the folders with the imports of a file; set `proto`");
    }
    let rename = mapping(section, "rename", string);
    let errors = mapping(section, "errors", text(status_name));
    GrpcKeys {
        proto,
        include: section.names("include", path),
        service: section.get("service", string),
        rules: Rules {
            rename,
            ignore: section.names("ignore", string).into_iter().collect(),
            errors,
        },
    }
}

fn mapping<T>(section: &mut Section<'_, '_>, key: &'static str, read: impl Reader<T>) -> BTreeMap<String, T> {
    let entries = section.entries(key, read);
    entries
        .into_iter()
        .map(|(key, value)| (key.value, value))
        .collect()
}

fn status_name(name: &str) -> Result<String, InvalidInput> {
    match status::from_name(name) {
        None | Some(Code::Ok) => Err(invalid!(
            "not a status of gRPC; write one of {}",
            status::NAMES[1..].join(", ")
        )),
        Some(code) => Ok(status::name(code).to_owned()),
    }
}

/// Parses the name of a guard, `INTERFACE.FUNCTION`, after the sections `[interface]` are read.
pub(super) fn guard_name(text: &str, config: &Config) -> Result<GuardName, InvalidInput> {
    let parts = text
        .rsplit_once('.')
        .filter(|(_, function)| function.starts_with(char::is_alphabetic));
    let path = parts
        .and_then(|(interface, name)| Some(FunctionPath::new(InterfaceName::parse(interface).ok()?, name)));
    let function = path.ok_or("write the interface and the function, such as `acme:accounts/guard.check`")?;
    let own = &function.interface;
    let configured = config
        .interfaces
        .iter()
        .find(|(name, _)| name.covers(own) || own.covers(name));
    Ok(GuardName {
        handler: configured.map(|(_, handler)| handler.clone()),
        function,
    })
}

fn source(text: &str) -> Result<Source, InvalidInput> {
    match text.strip_prefix("header:").map(str::parse::<http::HeaderName>) {
        Some(Ok(name)) => Ok(Source::Header(name.to_string())),
        _ if text == "identity" => Ok(Source::Identity),
        _ => Err(invalid!(
            "write `identity`, or `header:` and the name of a header"
        )),
    }
}

fn read_access(section: &mut Section<'_, '_>, config: &Config) -> Access {
    let access = Access {
        guard: section.get("guard", text(|name| guard_name(name, config))),
        unguarded: section.names("unguarded", string).into_iter().collect(),
        fill: mapping(section, "fill", text(source)),
    };
    let has_identity = access.fill.values().any(|source| *source == Source::Identity);
    if !section.has("guard") && (has_identity || section.has("unguarded")) {
        section.report("`identity` and `unguarded` need a guard; set `guard`");
    }
    access
}

pub(super) fn read_public(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("public") {
        let keys = read(&mut section);
        let access = read_access(&mut section, config);
        section.report_unknown_keys();
        if !section.has("proto") && (section.has("service") || section.has("rename")) {
            section.report("`service` and `rename` refer to names in a file; set `proto`");
        }
        let Some(interface) = section.check(InterfaceName::parse(name)) else {
            continue;
        };
        if config.is_public(&interface) {
            section.report("another section has the same interface; remove one");
        } else {
            config.public.push(PublicSection {
                interface,
                keys,
                access,
                origin: section.locate(()),
            });
        }
    }
}

impl Config {
    /// Reads the `.proto` file of a section, if it has one.
    pub(super) fn proto_descriptors(
        &self,
        keys: &GrpcKeys,
        check: impl FnOnce(&DescriptorPool) -> Result<(), InvalidInput>,
        problems: &mut Vec<Problem>,
    ) -> Option<DescriptorPool> {
        let file = keys.proto.as_ref()?;
        let include = Vec::from_iter(keys.include.iter().map(|folder| self.resolve_path(folder)));
        proto_file::read_all(&[self.resolve_path(&file.value)], &include)
            .and_then(|(descriptors, _)| check(&descriptors).map(|()| descriptors))
            .map_err(|reason| problems.push(file.problem(reason)))
            .ok()
    }

    /// Reads the `.proto` files of the public interfaces.
    pub fn public_sections(&self) -> Result<PublicSections, Error> {
        let mut sections = Vec::new();
        let mut problems = Vec::new();
        for section in &self.public {
            let descriptors = self.proto_descriptors(
                &section.keys,
                |pool| section.keys.rules.check(pool),
                &mut problems,
            );
            let service = section.keys.service.as_deref();
            if let Some(Err(reason)) = descriptors
                .as_ref()
                .map(|all| find_service(all, service, &section.interface))
            {
                problems.push(section.origin.problem(reason));
            }
            sections.push((section.clone(), descriptors));
        }
        self.check_problems(problems).map(|()| PublicSections(sections))
    }

    /// Returns true if an interface is listed as public. Without a version, any of its versions is enough.
    pub fn is_public(&self, name: &InterfaceName) -> bool {
        self.public
            .iter()
            .any(|section| section.interface.covers(name) || name.covers(&section.interface))
    }

    /// Returns the interfaces that are listed as public, in the order of the file.
    pub fn public_interfaces(&self) -> Vec<InterfaceName> {
        let mut sections = Vec::from_iter(&self.public);
        sections.sort_by_key(|section| section.origin.line);
        sections.iter().map(|section| section.interface.clone()).collect()
    }

    /// Returns `None` if an interface is not public, otherwise the path of its `.proto` file if it has one.
    pub fn public_proto(&self, interface: &InterfaceName) -> Option<Option<PathBuf>> {
        let section = self
            .public
            .iter()
            .find(|section| section.interface.covers(interface))?;
        Some(
            section
                .keys
                .proto
                .as_ref()
                .map(|file| self.resolve_path(&file.value)),
        )
    }

    /// Returns an interface as clients see it.
    pub fn client_view(&self, interface: Arc<Interface>) -> Arc<Interface> {
        let section = self
            .public
            .iter()
            .find(|section| section.interface.covers(&interface.name));
        section
            .map(|section| section.access.client_view(&interface))
            .unwrap_or(interface)
    }

    /// Returns a problem for each public interface that is not among the `exported` ones.
    pub fn unknown_public_interfaces(&self, exported: &[&InterfaceName]) -> Vec<Problem> {
        let sections = self.public.iter();
        let unknown = sections.filter(|section| !exported.iter().any(|name| section.interface.covers(name)));
        let problem = |section: &PublicSection| Problem {
            nearest: suggest(
                section.interface.as_str(),
                exported.iter().map(|name| name.unversioned()),
            )
            .map(str::to_owned),
            ..section.origin.problem("no handler exports this interface")
        };
        unknown.map(problem).collect()
    }
}

impl PublicSections {
    /// Returns the public ones of the exported interfaces, in the order of the sections, and older versions first. Of
    /// several exporters, the first one counts.
    pub fn select(&self, exported: &[(&HandlerName, &Arc<Interface>)]) -> Vec<Listed> {
        let mut listed: Vec<Listed> = Vec::new();
        for (section, descriptors) in &self.0 {
            let mut matching = exported.to_vec();
            matching.retain(|(_, wit)| section.interface.covers(&wit.name));
            matching.sort_by_key(|(_, wit)| version_numbers(&wit.name));
            for (handler, wit) in matching {
                if !listed
                    .iter()
                    .any(|other| other.wit.name.is_compatible_with(&wit.name))
                {
                    listed.push(Listed {
                        handler: handler.clone(),
                        wit: Arc::clone(wit),
                        descriptors: descriptors.clone(),
                        service: section.keys.service.clone(),
                        rules: section.keys.rules.clone(),
                        access: section.access.clone(),
                        guard: section
                            .access
                            .guard
                            .as_ref()
                            .map(|name| find_guard(name, exported)),
                    });
                }
            }
        }
        listed
    }
}

fn find_guard(name: &GuardName, exported: &[(&HandlerName, &Arc<Interface>)]) -> Result<Guard, InvalidInput> {
    let found = exported.iter().find_map(|(handler, wit)| {
        let is_named =
            name.function.interface.covers(&wit.name) && name.handler.iter().all(|only| only == *handler);
        let function = wit
            .functions
            .iter()
            .find(|function| is_named && *function.name == *name.function.function)?;
        let path = FunctionPath::new(wit.name.clone(), &function.name);
        Some(((*handler).clone(), Arc::new(path), function.structure()))
    });
    Guard::new(name, found)
}

/// Returns the numbers of an interface's semver range.
fn version_numbers(interface: &InterfaceName) -> Vec<Option<u64>> {
    let range = interface.semver_range();
    let version = range.split_once('@').unwrap_or_default().1;
    version.split('.').map(|number| number.parse().ok()).collect()
}
