//! `Cut`: handlers that move together into one process.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::name::HandlerName;
use crate::{InvalidInput, invalid};

/// Handlers that move together into one process, joined by `+`: `inventory+pricing`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(try_from = "String", into = "String")]
pub struct Cut(Vec<HandlerName>);

impl Cut {
    /// Returns `None` if there are no handlers.
    pub fn new(handlers: impl IntoIterator<Item = HandlerName>) -> Option<Self> {
        let mut handlers: Vec<HandlerName> = handlers.into_iter().collect();
        handlers.sort();
        handlers.dedup();
        (!handlers.is_empty()).then_some(Self(handlers))
    }

    /// Returns at least one handler. They are sorted by name.
    pub fn handlers(&self) -> &[HandlerName] {
        &self.0
    }

    pub fn contains(&self, handler: &HandlerName) -> bool {
        self.0.contains(handler)
    }

    /// Returns the handlers of all these cuts.
    pub fn handlers_of(cuts: &[Self]) -> Vec<HandlerName> {
        cuts.iter().flat_map(Self::handlers).cloned().collect()
    }
}

impl From<HandlerName> for Cut {
    fn from(handler: HandlerName) -> Self {
        Self(vec![handler])
    }
}

impl FromStr for Cut {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        let names = || text.split('+').map(str::trim);
        if text.contains('+') && names().any(str::is_empty) {
            return Err(invalid!(
                "`{text}` lacks a name beside a `+`; write handlers that move together as `cart+checkout`"
            ));
        }

        let handlers: Result<Vec<HandlerName>, _> = names().map(HandlerName::parse).collect();
        let handlers = handlers.map_err(|error| error.to_string())?;
        Ok(Self::new(handlers).expect("a split text has a part"))
    }
}

impl TryFrom<String> for Cut {
    type Error = InvalidInput;

    fn try_from(text: String) -> Result<Self, InvalidInput> {
        text.parse()
    }
}

impl From<Cut> for String {
    fn from(cut: Cut) -> Self {
        cut.to_string()
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.0.iter().map(HandlerName::as_str).collect();
        out.pad(&names.join("+"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_repetition_of_the_handlers_do_not_matter() {
        let cut: Cut = "pricing+inventory+pricing".parse().unwrap();
        assert_eq!(cut.to_string(), "inventory+pricing");
        assert_eq!(serde_json::to_value(&cut).unwrap(), "inventory+pricing");
    }

    #[test]
    fn name_of_a_handler_is_a_cut() {
        let cut: Cut = serde_json::from_str("\"cart\"").unwrap();
        assert_eq!(cut, Cut::from(HandlerName::parse("cart").unwrap()));
    }

    #[test]
    fn refuses_missing_and_invalid_names() {
        let reason = |text: &str| text.parse::<Cut>().unwrap_err().reason;
        assert!(reason("cart+").contains("lacks a name"));
        assert!(reason("cart+Ad").contains("`Ad` is not a handler name"));
        assert!(reason("").contains("is not a handler name"));
    }
}
