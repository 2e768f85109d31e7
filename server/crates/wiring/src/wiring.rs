//! `Wiring`: the providers that the configuration and composed files have chosen, and the choices that nobody has made.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::{EdgeName, HandlerName, InterfaceName};

use super::{Incumbents, Resolution};

#[derive(Debug, Clone, Default)]
pub struct Wiring {
    /// The setting `[interface."…"] handler = …` and the gRPC services, by interface with or without version.
    pub interfaces: BTreeMap<InterfaceName, HandlerName>,
    /// The only provider of an edge.
    pub edges: BTreeMap<EdgeName, HandlerName>,
    /// The inner parts of composed files, each with the handler of its file. They serve only the edges that name them.
    pub parts: BTreeMap<HandlerName, HandlerName>,
    /// The edges within composed files. Both of their ends are always deployed together.
    pub inner_edges: BTreeSet<EdgeName>,
    pub incumbents: Incumbents,
    /// The handlers that have a file and do not serve: they are stopped, loading or rejected.
    pub absent: BTreeSet<HandlerName>,
    /// Those of them that are stopped, with the interfaces that they export.
    pub stopped: BTreeMap<HandlerName, Vec<InterfaceName>>,
}

impl Wiring {
    pub(super) fn provider(&self, importer: &HandlerName, import: &InterfaceName) -> Option<&HandlerName> {
        EdgeName::find_rule(&self.edges, importer, import).map(|(_, provider)| provider)
    }

    pub(super) fn prefers(&self, handler: &HandlerName, interface: &InterfaceName) -> bool {
        let mut preferred = self.interfaces.iter();
        preferred.any(|(wanted, provider)| provider == handler && wanted.covers(interface))
    }
}

/// Says that `provider` has the calls of an edge, although nobody has chosen it.
pub(super) fn not_chosen(edge: &EdgeName, provider: &HandlerName, others: &[&HandlerName]) -> String {
    let others = Vec::from_iter(others.iter().map(|name| format!("`{name}`"))).join(", ");
    format!(
        "`{provider}` gets its calls of `{}`, which {others} could serve too; {}",
        edge.interface,
        remedy(edge, provider.as_str())
    )
}

/// Says so if the providers of an edge's interface pass its calls back to the caller, as wrappers can.
pub(super) fn cycle(edge: &EdgeName, resolution: &Resolution) -> Option<String> {
    // All versions of the interface come after this name.
    let unversioned = edge.unversioned().interface;
    let provider_of = |importer: &HandlerName| {
        let served = resolution
            .served_by
            .range((importer.clone(), unversioned.clone())..);
        let found = served
            .take_while(|((name, _), _)| name == importer)
            .find(|((_, import), _)| import.is_compatible_with(&edge.interface));
        found.map(|(_, provider)| provider)
    };

    let mut path = vec![&edge.caller];
    let mut next = provider_of(&edge.caller)?;
    while !path.contains(&next) {
        path.push(next);
        next = provider_of(next)?;
    }
    (*next == edge.caller).then(|| {
        let names = Vec::from_iter(path.iter().chain([&next]).map(|name| name.as_str()));
        format!(
            "its calls of `{}` go in a cycle, {}; {}",
            edge.interface,
            names.join(" -> "),
            remedy(edge, "NAME")
        )
    })
}

fn remedy(edge: &EdgeName, provider: &str) -> String {
    format!(
        "to choose the provider, write `handler = \"{provider}\"` under [edge.\"{}\"] in cleave.toml and deploy it again",
        edge.unversioned()
    )
}
