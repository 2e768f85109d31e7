//! `EdgeName`: caller and interface of an edge, written `checkout -> shop:email/email`.

pub(crate) mod pattern;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use self::pattern::EdgePattern;
use crate::name::{HandlerName, InterfaceName};
use crate::{InvalidInput, http_call, invalid};

/// Caller and interface of an edge.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct EdgeName {
    pub caller: HandlerName,
    /// Called interface. Without a version it matches every version.
    pub interface: InterfaceName,
}

impl EdgeName {
    /// Returns true if a call from `caller` to this exported interface goes along the edge.
    pub fn matches(&self, caller: &HandlerName, exported: &InterfaceName) -> bool {
        self.caller == *caller && self.interface.covers(exported)
    }

    /// Returns the name for every version of the interface.
    #[must_use]
    pub fn unversioned(&self) -> Self {
        Self {
            caller: self.caller.clone(),
            interface: InterfaceName::parse(self.interface.unversioned()).expect("the version is optional"),
        }
    }

    /// Returns true if the edge stands for the caller's HTTP requests to handlers.
    pub fn is_http(&self) -> bool {
        self.interface.covers(http_call::interface())
    }

    /// Returns the only rule that applies to calls from `caller` to this exported interface. A rule with a version takes
    /// precedence over the one for every version.
    pub fn find_rule<'r, T>(
        rules: &'r BTreeMap<Self, T>,
        caller: &HandlerName,
        exported: &InterfaceName,
    ) -> Option<(&'r Self, &'r T)> {
        // The name without a version sorts before those with one.
        rules
            .iter()
            .rev()
            .find(|(edge, _)| edge.matches(caller, exported))
    }

    /// Returns true if this rule is the one that applies to the caller's calls to an exported interface.
    pub fn is_applied<T>(&self, rules: &BTreeMap<Self, T>, exported: &InterfaceName) -> bool {
        Self::find_rule(rules, &self.caller, exported).is_some_and(|(applied, _)| applied == self)
    }
}

impl fmt::Display for EdgeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {}", self.caller, self.interface)
    }
}

impl FromStr for EdgeName {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        let name = text.parse::<EdgePattern>()?.name();
        name.ok_or_else(|| {
            invalid!("`{text}` lacks its interface; write it as in `checkout -> shop:email/email`")
        })
    }
}

impl TryFrom<String> for EdgeName {
    type Error = InvalidInput;

    fn try_from(text: String) -> Result<Self, InvalidInput> {
        text.parse()
    }
}

impl From<EdgeName> for String {
    fn from(edge: EdgeName) -> Self {
        edge.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edge_name_round_trips_and_matches_calls() {
        let edge: EdgeName = "checkout->shop:email/email".parse().unwrap();
        assert_eq!(edge.to_string(), "checkout -> shop:email/email");
        let interface = |text: &str| InterfaceName::parse(text).unwrap();
        let handler = |text: &str| HandlerName::parse(text).unwrap();
        assert!(edge.matches(&handler("checkout"), &interface("shop:email/email@0.1.3")));
        assert!(!edge.matches(&handler("cart"), &interface("shop:email/email@0.1.3")));
        assert!("checkout shop:email/email".parse::<EdgeName>().is_err());
        assert!("checkout -> email".parse::<EdgeName>().is_err());
    }

    #[test]
    fn rule_with_a_version_takes_precedence() {
        let rules: BTreeMap<EdgeName, u32> = [
            ("checkout -> shop:email/email", 0),
            ("checkout -> shop:email/email@1.2.0", 1),
        ]
        .map(|(edge, rule)| (edge.parse().unwrap(), rule))
        .into();
        let applied = |interface: &str| {
            let interface = InterfaceName::parse(interface).unwrap();
            EdgeName::find_rule(&rules, &HandlerName::parse("checkout").unwrap(), &interface)
                .map(|(_, rule)| *rule)
        };
        assert_eq!(applied("shop:email/email@1.3.0"), Some(1));
        assert_eq!(applied("shop:email/email@2.0.0"), Some(0));
        assert_eq!(applied("shop:ad/ad@1.2.0"), None);
    }
}
