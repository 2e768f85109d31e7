//! The sections `[service.NAME]`: gRPC services that provide interfaces.

use std::collections::BTreeMap;

use cleave_common::toml_document::values::text;
use cleave_common::toml_document::{Located, Section};
use cleave_grpc::channel::Address;
use cleave_grpc::history::Histories;
use cleave_grpc::service::Settings;
use cleave_protocol::control::ServiceRoute;
use cleave_protocol::{HandlerName, InterfaceName, InvalidInput, invalid};
use cleave_wiring::Resolution;

use super::grpc::{self, GrpcKeys};
use super::{Config, Error, Problem, settings};

/// A gRPC service outside of Cleave.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Service {
    pub(super) name: Located<HandlerName>,
    pub(super) address: Address,
    interface: InterfaceName,
    pub(super) keys: GrpcKeys,
    parameters: BTreeMap<String, String>,
}

/// Reads the sections, after those of `[interface]`. Each service becomes the configured provider of its interface.
pub(super) fn read(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("service") {
        // An address with a password is refused, and must not be repeated in the message.
        section.mark_secret("address");
        let address = section.get("address", text(str::parse::<Address>));
        let interface = section.get("interface", text(|name| free_interface(name, config)));
        let keys = grpc::read(&mut section);
        let (credentials, parameters) = settings::read_service(&mut section);
        if address.as_ref().is_some_and(|address| !address.is_tls) {
            section.refuse(
                "certificate",
                "a certificate needs TLS; begin `address` with `https://`",
            );
        }
        section.report_unknown_keys();
        for key in ["address", "interface"] {
            section.required(key);
        }
        let Some(callee) = HandlerName::service(name) else {
            let reason = "use a to z, 0 to 9 and `-`, starting with a letter, at most 58 characters";
            section.report(reason);
            continue;
        };
        if let Some((address, interface)) = address.zip(interface) {
            config.interfaces.insert(interface.clone(), callee.clone());
            if !credentials.is_empty() {
                config.settings.insert(callee.clone(), credentials);
            }
            config.services.push(Service {
                name: section.locate(callee),
                address,
                interface,
                keys,
                parameters,
            });
        }
    }
}

fn free_interface(name: &str, config: &Config) -> Result<InterfaceName, InvalidInput> {
    let name = InterfaceName::parse(name).map_err(|error| error.to_string())?;
    if ["wasi:", "cleave:"]
        .iter()
        .any(|namespace| name.as_str().starts_with(namespace))
    {
        return Err(invalid!(
            "Cleave itself provides this namespace; name an interface of your application"
        ));
    }
    let mut configured = config.interfaces.iter();
    match configured.find(|(other, _)| other.covers(&name) || name.covers(other)) {
        Some((_, provider)) => Err(invalid!(
            "`{provider}` is already its provider; remove one of the two sections"
        )),
        None => Ok(name),
    }
}

impl Config {
    /// Reads the `.proto` files of the services, and returns what nodes need to call them.
    pub fn service_routes(&self, histories: &Histories) -> Result<Vec<ServiceRoute>, Error> {
        let mut routes = Vec::new();
        let mut problems = Vec::new();
        for service in &self.services {
            let roots = if service.address.is_tls {
                self.read_roots(&mut problems)
            } else {
                Default::default()
            };
            let settings = Settings {
                address: service.address.url.clone(),
                interface: service.interface.clone(),
                service: service.keys.service.clone(),
                rules: service.keys.rules.clone(),
                system_roots: roots.system,
                roots: roots.others.into_iter().map(Vec::from).collect(),
                parameters: service.parameters.clone(),
                has_credentials: self.settings.contains_key(&service.name.value),
                is_withheld: self.isolation.withholds(&service.name.value),
                history: histories
                    .get(service.interface.unversioned())
                    .cloned()
                    .unwrap_or_default(),
            };
            let descriptors =
                self.proto_descriptors(&service.keys, |pool| settings.check_rules(pool), &mut problems);
            if let Some(Err(reason)) = descriptors.as_ref().map(|pool| settings.find_in(pool)) {
                problems.push(service.name.problem(reason));
            }
            routes.push(settings.to_route(service.name.value.clone(), descriptors.as_ref()));
        }
        self.check_problems(problems)?;
        Ok(routes)
    }

    /// Returns a problem for each service that provides no import.
    pub fn unused_services(&self, resolution: &Resolution) -> Vec<Problem> {
        let is_unused = |service: &&Service| {
            resolution
                .served_by
                .values()
                .all(|name| *name != service.name.value)
        };
        let problem = |unused: &Service| {
            unused
                .name
                .problem(format!("no handler imports `{}`", unused.interface))
        };
        self.services.iter().filter(is_unused).map(problem).collect()
    }
}
