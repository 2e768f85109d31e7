//! Names in traces, where an external service takes the place of a handler and keeps its own name: `Cart Service`.
//!
//! Only [`HandlerName::parse_traced`] and the fields that use these functions accept such a name. Parsing and
//! deserialization of all other names reject it, so it cannot name a handler, a file or a node.

use serde::{Deserialize, Deserializer};

use super::{HandlerName, NAME_BYTES_MAX, NameError};

/// Maximum length of the name of an external service.
pub const TRACED_NAME_BYTES_MAX: usize = 255;

impl HandlerName {
    /// Parses the name of a handler or of an external service.
    pub fn parse_traced(text: &str) -> Result<Self, NameError> {
        if (1..=TRACED_NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control) {
            return Ok(Self(text.into()));
        }
        Err(NameError {
            name: text.chars().take(NAME_BYTES_MAX).collect(),
            kind: "the name of a handler or service",
            rule: "use 1 to 255 bytes without control characters",
        })
    }
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Traced(HandlerName);

impl TryFrom<String> for Traced {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        HandlerName::parse_traced(&text).map(Self)
    }
}

pub(crate) fn one<'de, D: Deserializer<'de>>(from: D) -> Result<HandlerName, D::Error> {
    Ok(Traced::deserialize(from)?.0)
}

pub(crate) fn optional<'de, D: Deserializer<'de>>(from: D) -> Result<Option<HandlerName>, D::Error> {
    Ok(Option::<Traced>::deserialize(from)?.map(|name| name.0))
}

pub(crate) fn list<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<HandlerName>, D::Error> {
    let names = Vec::<Traced>::deserialize(from)?;
    Ok(names.into_iter().map(|name| name.0).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeName;
    use crate::api::traces::TraceQuery;

    #[test]
    fn names_of_external_services_are_valid_only_in_traces() {
        for text in ["库存服务", "Cart Service", "unknown_service:java", "../etc"] {
            let query: TraceQuery = serde_json::from_value(serde_json::json!({ "handler": text })).unwrap();
            let name = query.handler.unwrap();
            assert!(name.as_str() == text && !name.is_reserved(), "{text}");
            assert!(serde_json::from_value::<HandlerName>(text.into()).is_err());
            assert!(HandlerName::parse(text).is_err() && NodeName::parse(text).is_err());
        }
        for bad in ["", "a\nb", "\u{1b}[31m", &"x".repeat(256)] {
            assert!(HandlerName::parse_traced(bad).is_err(), "{bad:?}");
        }
    }
}
