//! `EdgePattern`: an edge as a user writes it. This is the only parser of edges.
//!
//! The arrow is `->`, `→` or `..`, with or without spaces. After it comes one of these:
//!
//! - the callee: `cart -> state`
//! - the interface, with or without its version: `cart -> cleave:state/store`
//! - both: `cart -> state@cleave:state/store@0.1.0`
//! - the last word of the interface, unless a callee has that name: `cart -> store`

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::EdgeName;
use crate::name::{HandlerName, InterfaceName};
use crate::{InvalidInput, did_you_mean, invalid};

const ARROWS: [&str; 3] = ["->", "→", ".."];

/// An edge by its callee or its interface: `checkout -> email` or `checkout -> shop:email/email`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct EdgePattern {
    pub caller: HandlerName,
    /// At least one of callee and interface is there.
    callee: Option<HandlerName>,
    interface: Option<InterfaceName>,
}

/// An edge that has had calls, or that its caller can use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownEdge {
    pub name: EdgeName,
    /// `None` while no handler provides the interface.
    pub callee: Option<HandlerName>,
}

impl KnownEdge {
    pub fn new(caller: &HandlerName, callee: Option<&HandlerName>, interface: &InterfaceName) -> Self {
        Self {
            name: EdgeName {
                caller: caller.clone(),
                interface: interface.clone(),
            },
            callee: callee.cloned(),
        }
    }

    /// Returns the edge with its callee and with its interface, for suggestions.
    pub fn spellings(&self) -> impl Iterator<Item = String> {
        let by_callee = self
            .callee
            .iter()
            .map(|callee| format!("{} -> {callee}", self.name.caller));
        by_callee.chain([self.name.unversioned().to_string()])
    }
}

/// Returns the texts before and after the arrow. Modules of recorded programs can have any name.
pub fn edge_ends(text: &str) -> Option<[&str; 2]> {
    let (from, to) = ARROWS.iter().find_map(|arrow| text.split_once(arrow))?;
    Some([from.trim(), to.trim()])
}

impl EdgePattern {
    /// Parses an edge whose ends can also be external services.
    pub fn parse_traced(text: &str) -> Result<Self, InvalidInput> {
        text.parse().or_else(|error| {
            let ends = edge_ends(text).map(|ends| ends.map(HandlerName::parse_traced));
            let Some([Ok(caller), Ok(callee)]) = ends else {
                return Err(error);
            };
            Ok(Self {
                caller,
                callee: Some(callee),
                interface: None,
            })
        })
    }

    /// Returns the callee, if the pattern has one.
    pub fn callee(&self) -> Option<&HandlerName> {
        self.callee.as_ref()
    }

    /// Returns the name of the edge, if the pattern has its interface.
    pub fn name(&self) -> Option<EdgeName> {
        Some(EdgeName {
            caller: self.caller.clone(),
            interface: self.interface.clone()?,
        })
    }

    /// Returns the edges that the pattern stands for.
    pub fn select<'k>(&self, known: &'k [KnownEdge]) -> Vec<&'k KnownEdge> {
        let of_caller = known.iter().filter(|edge| edge.name.caller == self.caller);
        let exact = Vec::from_iter(of_caller.clone().filter(|edge| {
            (self.callee.is_none() || self.callee == edge.callee)
                && self
                    .interface
                    .as_ref()
                    .is_none_or(|interface| interface.covers(&edge.name.interface))
        }));

        match (&self.callee, &self.interface) {
            (Some(word), None) if known.iter().all(|edge| edge.callee != self.callee) => of_caller
                .filter(|edge| edge.name.interface.last_word() == word.as_str())
                .collect(),
            _ => exact,
        }
    }

    /// Returns the names under which settings of the edge are kept, at least one. An edge with an interface need not be
    /// known.
    pub fn names(&self, known: &[KnownEdge]) -> Result<BTreeSet<EdgeName>, InvalidInput> {
        if let Some(name) = self.name() {
            return Ok(BTreeSet::from([name]));
        }

        let names = BTreeSet::from_iter(self.select(known).iter().map(|edge| edge.name.unversioned()));
        if names.is_empty() {
            let all = Vec::from_iter(known.iter().flat_map(KnownEdge::spellings));
            let hint = did_you_mean(&self.to_string(), all.iter().map(String::as_str));
            return Err(invalid!("there is no edge `{self}`; see `cleave edge ls`{hint}"));
        }
        Ok(names)
    }

    /// Like [`names`](Self::names), for a change that concerns exactly one interface.
    pub fn only_name(&self, known: &[KnownEdge]) -> Result<EdgeName, InvalidInput> {
        match Vec::from_iter(self.names(known)?).as_slice() {
            [only] => Ok(only.clone()),
            several => {
                let names = Vec::from_iter(several.iter().map(EdgeName::to_string)).join(", ");
                Err(invalid!(
                    "`{self}` stands for several edges; write one of {names}"
                ))
            }
        }
    }
}

impl FromStr for EdgePattern {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        let [from, to] = edge_ends(text).ok_or_else(|| {
            invalid!(
                "not an edge; write `CALLER -> CALLEE` or `CALLER -> INTERFACE`, such as `checkout -> email`"
            )
        })?;
        let handler = |text| HandlerName::parse(text).map_err(|error| error.to_string());
        let interface = |text| InterfaceName::parse(text).map_err(|error| error.to_string());

        let (callee, interface) = match to.split_once('@') {
            Some((callee, rest)) if rest.contains('/') => (Some(handler(callee)?), Some(interface(rest)?)),
            // External callees have a colon too: `db:orders`.
            _ if to.contains([':', '/']) && handler(to).is_err() => (None, Some(interface(to)?)),
            _ => (Some(handler(to)?), None),
        };
        Ok(Self {
            caller: handler(from)?,
            callee,
            interface,
        })
    }
}

impl fmt::Display for EdgePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let callee = self.callee.iter().map(HandlerName::as_str);
        let parts = Vec::from_iter(callee.chain(self.interface.iter().map(InterfaceName::as_str)));
        write!(f, "{} -> {}", self.caller, parts.join("@"))
    }
}

impl From<EdgeName> for EdgePattern {
    fn from(name: EdgeName) -> Self {
        Self {
            caller: name.caller,
            callee: None,
            interface: Some(name.interface),
        }
    }
}

impl TryFrom<String> for EdgePattern {
    type Error = InvalidInput;

    fn try_from(text: String) -> Result<Self, InvalidInput> {
        text.parse()
    }
}

impl From<EdgePattern> for String {
    fn from(edge: EdgePattern) -> Self {
        edge.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known() -> Vec<KnownEdge> {
        let edges = [
            ("state", "cleave:state/store@0.1.0"),
            ("db:orders", "cleave:external/sql"),
            ("tcp:localhost:6379", "cleave:external/tcp"),
            ("grpc:rates", "app:money/rates@1.0.0"),
            ("users", "app:users/login@1.0.0"),
            ("users", "app:users/state@1.0.0"),
        ];
        Vec::from(edges.map(|(callee, interface)| {
            KnownEdge::new(
                &"web".parse().unwrap(),
                Some(&callee.parse().unwrap()),
                &interface.parse().unwrap(),
            )
        }))
    }

    #[test]
    fn every_spelling_selects_its_edge() {
        let known = known();
        for edge in &known[..4] {
            let callee = edge.callee.as_ref().unwrap().as_str();
            let interface = &edge.name.interface;
            let both = format!("{callee}@{interface}");

            for end in [
                callee,
                interface.as_str(),
                interface.unversioned(),
                interface.last_word(),
                &both,
            ] {
                for arrow in ["->", " -> ", "→", " → ", "..", " .. "] {
                    let pattern: EdgePattern = format!(" web{arrow}{end} ").parse().unwrap();
                    assert_eq!(pattern.select(&known), [edge], "{pattern}");
                    assert_eq!(pattern.to_string(), format!("web -> {end}"));
                }
            }
        }
    }

    #[test]
    fn errors_have_the_remedy() {
        for (text, expected) in [
            ("web users", "write `CALLER -> CALLEE`"),
            ("web -> ", "is not a handler name"),
            ("web -> app:users", "write `namespace:package/interface`"),
            ("web -> usres", "did you mean `web -> users`"),
            (
                "web -> users",
                "write one of web -> app:users/login, web -> app:users/state",
            ),
        ] {
            let error = text
                .parse()
                .and_then(|pattern: EdgePattern| pattern.only_name(&known()))
                .unwrap_err();
            assert!(error.reason.contains(expected), "{text}: {error}");
        }
    }
}
