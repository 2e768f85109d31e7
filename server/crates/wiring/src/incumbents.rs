//! `Incumbents`: the providers that have the calls now. They keep them, whatever is deployed beside them. Pure.
//!
//! An incumbent loses its calls only to a provider that the configuration names, or if it is removed or has none of the
//! imported functions. While it is stopped, loading or rejected, no other handler gets them, because that has another state.

use std::collections::BTreeMap;

use cleave_protocol::control::InterfaceRoute;
use cleave_protocol::{HandlerName, InterfaceName};
use serde::{Deserialize, Serialize};

use super::{Artifacts, OWN_PACKAGE, Resolution, Wiring, exported_name, handler_imports};

/// Providers by the semver range of their interface.
type ByRange = BTreeMap<String, HandlerName>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incumbents {
    /// For new callers, and for calls from outside.
    pub(super) interfaces: ByRange,
    /// By caller.
    edges: BTreeMap<HandlerName, ByRange>,
}

impl Incumbents {
    pub fn of_interface(&self, interface: &InterfaceName) -> Option<&HandlerName> {
        self.interfaces.get(interface.semver_range())
    }

    pub(super) fn of_edge(&self, importer: &HandlerName, import: &InterfaceName) -> Option<&HandlerName> {
        self.edges.get(importer)?.get(import.semver_range())
    }

    /// Returns the incumbents after a resolution with this wiring. `deployed` includes the stopped handlers.
    pub fn after(resolution: &Resolution, wiring: &Wiring, deployed: &Artifacts) -> Self {
        let mut next = wiring.incumbents.clone();
        next.forget_removed(wiring, deployed);

        // The plain functions of different handlers have nothing in common.
        let is_shared = |route: &&InterfaceRoute| !route.interface.as_str().starts_with(OWN_PACKAGE);
        for route in resolution.interfaces.iter().filter(is_shared) {
            if let Some(first) = route
                .providers
                .first()
                .filter(|name| deployed.contains_key(*name))
            {
                next.interfaces
                    .insert(route.interface.semver_range().to_owned(), first.clone());
            }
        }

        // Only the configuration and composed files lead to gRPC services and parts.
        let is_file = |name: &HandlerName| deployed.contains_key(name) && !wiring.parts.contains_key(name);
        for ((importer, import), provider) in &resolution.served_by {
            let incumbent = next.of_edge(importer, import);
            if is_file(provider) && incumbent.is_none_or(|name| !wiring.absent.contains(name)) {
                let edges = next.edges.entry(importer.clone()).or_default();
                edges.insert(import.semver_range().to_owned(), provider.clone());
            }
        }
        next
    }

    fn forget_removed(&mut self, wiring: &Wiring, deployed: &Artifacts) {
        let exports = |name: &HandlerName, range: &str| match deployed.get(name) {
            Some(artifact) => exported_name(artifact, range).is_some(),
            None => wiring.absent.contains(name),
        };
        let imports = |name: &HandlerName, range: &str| match deployed.get(name) {
            Some(artifact) => handler_imports(artifact).any(|import| import.name.semver_range() == range),
            None => wiring.absent.contains(name),
        };

        self.interfaces.retain(|range, provider| exports(provider, range));
        self.edges.retain(|importer, edges| {
            edges.retain(|range, provider| imports(importer, range) && exports(provider, range));
            !edges.is_empty()
        });
    }
}
