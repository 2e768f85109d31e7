//! `EdgeId`: the identity of an edge. Caller and interface are not enough, because several handlers can export one
//! interface, as all web handlers do.

use std::collections::{BTreeSet, HashMap};

use cleave_protocol::api::edge_costs::EdgeCost;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::history::EdgeHistory;
use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::{
    EdgeName, EdgePattern, HandlerName, InterfaceName, KnownEdge, builtin, edge_name, http_call,
};

/// Calls from one handler to one interface of another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct EdgeId {
    pub caller: HandlerName,
    pub callee: HandlerName,
    pub interface: InterfaceName,
}

macro_rules! impl_from {
    ($($edge:ty),*) => {$(
        impl From<&$edge> for EdgeId {
            fn from(edge: &$edge) -> Self {
                Self {
                    caller: edge.caller.clone(),
                    callee: edge.callee.clone(),
                    interface: edge.interface.clone(),
                }
            }
        }
    )*};
}

impl_from!(Edge, EdgeCost, EdgeHistory);

impl EdgeId {
    /// Returns the address parameter: `frontend -> cart@shop:cart/cart@0.1.0`.
    pub fn to_parameter(&self) -> String {
        format!("{} -> {}@{}", self.caller, self.callee, self.interface)
    }

    /// Returns true for any spelling of this edge.
    pub fn is_named(&self, text: &str) -> bool {
        let Ok(pattern) = text.parse::<EdgePattern>() else {
            return false;
        };

        // An edge that only traces know has no version, and stands for all of them.
        let named = pattern.name().map(|name| name.interface);
        let named = named.filter(|named| named.unversioned() == self.interface.as_str());
        let interface = named.as_ref().unwrap_or(&self.interface);
        let edge = [KnownEdge::new(&self.caller, Some(&self.callee), interface)];
        !pattern.select(&edge).is_empty()
    }

    fn name(&self) -> String {
        edge_name(&self.caller, &self.interface)
    }

    /// Returns the search for traces with a call along this edge.
    pub fn trace_query(&self) -> TraceQuery {
        let name = self.name();
        let callee = &self.callee;
        TraceQuery {
            q: Some(format!("{{ edge = \"{name}\" && peer = \"{callee}\" }}")),
            edge: Some(name),
            ..TraceQuery::default()
        }
    }

    /// Returns the interface if one of `all` is another edge between the same handlers.
    pub fn distinction(&self, all: impl IntoIterator<Item = Self>) -> Option<String> {
        let is_twin = |other: &Self| {
            other.caller == self.caller && other.callee == self.callee && other.interface != self.interface
        };
        let twin = all.into_iter().find(is_twin)?;
        let full = self.interface.to_string();
        let short = self.interface.unversioned();
        Some(match full.as_str() {
            http_call::INTERFACE => "HTTP".to_owned(),
            _ if twin.interface.unversioned() == short => full,
            _ => short.to_owned(),
        })
    }
}

/// Returns `cart → state` for the name that traces have for an edge. That name lacks the callee, by which all pages
/// call the edge, so it comes from the `known` edges.
pub fn label(name: &EdgeName, known: &[EdgeId]) -> String {
    let EdgeName { caller, interface } = name;
    let is_meant = |edge: &&EdgeId| edge.caller == *caller && interface.covers(&edge.interface);
    let meant = Vec::from_iter(known.iter().filter(is_meant));

    let callees = BTreeSet::from_iter(meant.iter().map(|edge| edge.callee.as_str()));
    let callees = if callees.is_empty() {
        // Providers are known for interfaces with a version, whichever it is.
        let provider = builtin::provider(&format!("{}@", interface.unversioned()));
        provider
            .map_or_else(|| interface.last_word(), HandlerName::as_str)
            .to_owned()
    } else {
        Vec::from_iter(callees).join(", ")
    };

    match meant
        .iter()
        .find_map(|edge| edge.distinction(known.iter().cloned()))
    {
        Some(distinction) => format!("{caller} → {callees} ({distinction})"),
        None => format!("{caller} → {callees}"),
    }
}

/// Puts edges in the order in which they are `shown`. New ones come last.
pub fn keep_order(shown: &[EdgeId], edges: &mut [EdgeId]) {
    let places: HashMap<&EdgeId, usize> = shown.iter().zip(0..).collect();
    edges.sort_by_key(|edge| places.get(edge).copied().unwrap_or(usize::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(callee: &str, interface: &str) -> EdgeId {
        EdgeId {
            caller: "api".parse().unwrap(),
            callee: callee.parse().unwrap(),
            interface: InterfaceName::parse(interface).unwrap(),
        }
    }

    #[test]
    fn edges_differ_by_callee_and_by_interface() {
        let all = [
            id("notes", http_call::INTERFACE),
            id("users", http_call::INTERFACE),
            id("users", "app:users/login@1.0.0"),
        ];
        assert!(all[0].is_named(&all[0].to_parameter()) && !all[1].is_named(&all[0].to_parameter()));
        assert!(all[2].is_named("api -> app:users/login") && all[2].is_named("api → users"));
        assert!(id("users", "app:users/login").is_named(&all[2].to_parameter()));
        assert_ne!(all[0].trace_query(), all[1].trace_query());
        let distinctions = all.each_ref().map(|edge| edge.distinction(all.clone()));
        assert_eq!(
            distinctions,
            [None, Some("HTTP".into()), Some("app:users/login".into())]
        );
    }

    #[test]
    fn edge_of_a_trace_is_called_by_its_callee() {
        let label_of =
            |interface: &str, known: &[EdgeId]| label(&format!("api -> {interface}").parse().unwrap(), known);
        let known = [
            id("state", "cleave:state/store@0.1.0"),
            id("db:shop", "cleave:external/sql"),
            id("notes", http_call::INTERFACE),
            id("users", http_call::INTERFACE),
        ];
        assert_eq!(label_of("cleave:state/store", &known), "api → state");
        assert_eq!(label_of("cleave:external/sql", &known), "api → db:shop");
        assert_eq!(label_of("cleave:http/exchange", &known), "api → notes, users");

        // Traces outlast the edges that a node has seen.
        for service in [
            "state/store",
            "state/blobs",
            "state/settings",
            "websocket/connections",
        ] {
            assert_eq!(label_of(&format!("cleave:{service}"), &[]), "api → state");
        }

        let twins = [known[0].clone(), id("state", "cleave:state/blobs@0.1.0")];
        assert_eq!(
            label_of("cleave:state/blobs", &twins),
            "api → state (cleave:state/blobs)"
        );
    }
}
