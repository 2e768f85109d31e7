//! `Side`: one way to run the handlers, which an experiment compares with others.

use std::collections::BTreeMap;

use cleave_protocol::api::edges::Delivery;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{EdgePattern, HandlerName, InvalidInput, TransportOptions, invalid};
use serde::{Deserialize, Serialize};

use crate::node::policies::side_name;

/// A placement with its replicas, policies and queued edges. What it does not set is as the operator has set it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    /// `together`, `apart` or a name chosen by the user.
    pub name: String,
    pub placement: Placement,
    /// True if the policies are on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policies: Option<bool>,
    /// Edges that are direct or queued.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub via: BTreeMap<EdgePattern, Delivery>,
    /// Handlers that a cut has moved. They take no replicas from the operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub split_off: Vec<HandlerName>,
}

/// The sections of `cleave.toml` that describe a side.
#[derive(Deserialize)]
struct File {
    placement: Placement,
    #[serde(default)]
    edge: BTreeMap<EdgePattern, toml::Table>,
    #[serde(default)]
    handler: BTreeMap<HandlerName, HandlerSection>,
    policies: Option<PoliciesSection>,
}

#[derive(Deserialize)]
struct HandlerSection {
    replicas: Option<u32>,
}

#[derive(Deserialize)]
struct PoliciesSection {
    enabled: Option<bool>,
}

impl Side {
    pub fn new(name: impl Into<String>, placement: Placement) -> Self {
        Self {
            name: name.into(),
            placement,
            ..Self::default()
        }
    }

    /// Returns `together` or `apart`, without further settings.
    pub fn of_mode(mode: Mode) -> Self {
        let placement = Placement {
            mode,
            ..Placement::default()
        };
        Self::new(mode.as_str(), placement)
    }

    /// Parses a side from TOML: sections as in `cleave.toml`, or only the keys of `[placement]`.
    pub fn parse(name: &str, toml: &str) -> Result<Self, InvalidInput> {
        let table = toml.parse::<toml::Table>().unwrap_or_default();
        let is_sectioned = table.contains_key("placement");
        if !is_sectioned
            && ["edge", "handler", "policies"]
                .iter()
                .any(|section| table.contains_key(*section))
        {
            return Err(invalid!(
                "`{name}` has no placement; add a section `[placement]` with a `mode`, such as \"together\""
            ));
        }

        let side = if is_sectioned {
            toml::from_str(toml).and_then(|file| Self::of_file(name, file))
        } else {
            toml::from_str(toml).map(|placement| Self::new(name, placement))
        };
        Ok(side.map_err(|error| format!("`{name}` is not a placement: {}", error.message()))?)
    }

    fn of_file(name: &str, file: File) -> Result<Self, toml::de::Error> {
        let mut side = Self::new(name, file.placement);
        side.policies = file.policies.and_then(|section| section.enabled);
        for (handler, section) in file.handler {
            side.placement
                .replicas
                .extend(section.replicas.map(|replicas| (handler, replicas)));
        }

        for (edge, mut keys) in file.edge {
            if let Some(via) = keys.remove("via") {
                side.via.insert(edge.clone(), via.try_into()?);
            }
            if !keys.is_empty() {
                side.placement.edges.insert(edge, keys.try_into()?);
            }
        }
        Ok(side)
    }

    /// Applies a transport suffix as in `apart+uds+2ms`.
    pub fn with_suffix(self, suffix: &str) -> Result<Self, InvalidInput> {
        let transport = suffix
            .split('+')
            .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)?
            .or(self.placement.transport_options());
        Ok(Self {
            name: format!("{}+{suffix}", self.name),
            placement: self.placement.with_transport_options(transport),
            ..self
        })
    }

    /// Returns the placement to request, if the operator has set `found`.
    ///
    /// A cut has one process. With replicas, it would show their cost too, and survive the kill of one.
    pub fn requested_placement(&self, found: &Placement) -> Placement {
        let mut found = found.clone();
        found
            .replicas
            .retain(|handler, _| !self.split_off.contains(handler));
        requested_placement(&self.placement, &found)
    }

    /// Returns this side without policies, and with them.
    pub fn without_and_with_policies(&self) -> [Self; 2] {
        [Some(false), Some(true)].map(|policies| Self {
            name: side_name(&self.name, policies),
            policies,
            ..self.clone()
        })
    }

    /// Gives replicas to the process of a handler. In a monolith, that is the process of `all` handlers.
    #[must_use]
    pub fn with_replicas(mut self, handler: &HandlerName, replicas: u32, all: &[HandlerName]) -> Self {
        // Only a group can have replicas.
        if self.process_of(handler).is_empty() {
            let ungrouped = all.iter().filter(|other| self.process_of(other).is_empty());
            let ungrouped = ungrouped.cloned().collect();
            if std::mem::replace(&mut self.placement.mode, Mode::Groups) != Mode::Groups {
                self.placement.groups.clear();
            }
            self.placement.groups.push(ungrouped);
        }

        let process = self.process_of(handler);
        self.placement
            .replicas
            .extend(process.into_iter().map(|handler| (handler, replicas)));
        self.name = format!("{}-x{replicas}", self.name);
        self
    }

    /// Returns the handlers in the process of a handler, including itself, sorted. Empty if it is in the process that all
    /// handlers without a group share.
    pub fn process_of(&self, handler: &HandlerName) -> Vec<HandlerName> {
        let mut groups = self.placement.groups.iter();
        let mut process = match self.placement.mode {
            Mode::Together => Vec::new(),
            Mode::Apart => vec![handler.clone()],
            Mode::Groups => groups
                .find(|group| group.contains(handler))
                .cloned()
                .unwrap_or_default(),
        };
        process.sort();
        process
    }
}

/// Returns the placement to request. Replicas and edges that `wanted` does not set are those of the original placement.
pub fn requested_placement(wanted: &Placement, found: &Placement) -> Placement {
    let mut placement = wanted.clone();
    if placement.replicas.is_empty() {
        placement.replicas = found.replicas.clone();
    }
    if placement.edges.is_empty() {
        placement.edges = found.edges.clone();
    }
    placement
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_sets_replicas_policies_and_queued_edges() {
        let text = "[placement]\nmode = 'apart'\n[policies]\nenabled = false\n[handler.cart]\nreplicas = 3\n\
                    [edge.'cart -> email']\nvia = 'queue'\n";
        let side = Side::parse("queued", text).unwrap();
        assert_eq!(
            (side.placement.to_string().as_str(), side.policies),
            ("apart, cart ×3", Some(false))
        );
        assert_eq!(Vec::from_iter(side.via.values()), [&Delivery::Queue]);

        let error = Side::parse("queued", &format!("{text}tries = 3")).unwrap_err();
        assert!(error.reason.contains("`tries`"), "{error}");
        let error = Side::parse("queued", "[policies]").unwrap_err();
        assert!(error.reason.contains("add a section `[placement]`"), "{error}");
    }

    #[test]
    fn replicas_of_a_handler_in_a_monolith_are_replicas_of_all() {
        let all = ["ad", "cart"].map(|name| name.parse().unwrap());
        let scaled = |mode| {
            Side::of_mode(mode)
                .with_replicas(&all[1], 2, &all)
                .placement
                .to_string()
        };
        assert_eq!(scaled(Mode::Together), "groups [ad, cart], ad ×2, cart ×2");
        assert_eq!(scaled(Mode::Apart), "apart, cart ×2");
    }

    #[test]
    fn cut_takes_no_replicas_from_the_operator() {
        let found = Placement {
            replicas: ["ad", "cart"].map(|name| (name.parse().unwrap(), 2)).into(),
            ..Placement::default()
        };
        let side = Side {
            split_off: vec!["cart".parse().unwrap()],
            ..Side::of_mode(Mode::Apart)
        };
        assert_eq!(side.requested_placement(&found).to_string(), "apart, ad ×2");
    }

    #[test]
    fn parses_side_with_or_without_section() {
        let bare = Side::parse("pairs", "mode = \"groups\"\ngroups = [[\"cart\", \"checkout\"]]").unwrap();
        let sectioned = "[placement]\nmode = \"groups\"\ngroups = [[\"cart\", \"checkout\"]]\n[ingress]\nroot = \"frontend\"";
        assert_eq!(Side::parse("pairs", sectioned).unwrap(), bare);
        assert_eq!(
            (bare.placement.mode, bare.placement.groups[0].len()),
            (Mode::Groups, 2)
        );
        assert!(
            Side::parse("x", "mode = \"sideways\"")
                .unwrap_err()
                .reason
                .contains("`x` is not a placement")
        );
    }
}
