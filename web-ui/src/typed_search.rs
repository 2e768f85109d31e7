//! `TypedSearch`: the meaning of a text in the search field of the traces page.
//!
//! A trace id opens the trace, also within a `traceparent` header. Words without operators are searched in names, error
//! messages and log lines, and hexadecimal digits also at the start of ids. An edge finds its calls. Everything else is a query.

use cleave_protocol::{EdgePattern, TraceId};

use crate::filters::quoted;

/// Characters that only queries contain.
const OPERATORS: [char; 12] = ['{', '}', '(', ')', '=', '<', '>', '!', '&', '|', '"', '`'];
/// Fewer digits would be the start of many ids.
const ID_DIGITS_MIN: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TypedSearch {
    Trace(TraceId),
    /// Text in the language of `docs/measure/traces.md`. It can be empty.
    Query(String),
}

impl TypedSearch {
    pub fn parse(text: &str) -> Self {
        let text = text.trim();
        if let Some(id) = trace_id(text) {
            return Self::Trace(id);
        }
        // Two dots are more likely a part of a message.
        if let Ok(edge) = text.parse::<EdgePattern>()
            && !text.contains("..")
        {
            return Self::Query(format!("{{ edge = {} }}", quoted(&edge.to_string())));
        }
        if text.is_empty() || text.contains(OPERATORS) {
            return Self::Query(text.to_owned());
        }
        // A word such as `dead` or `4711` can be either.
        let may_be_id = text.len() >= ID_DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = if may_be_id { format!("trace.id =~ \"{text}*\" || ") } else { String::new() };
        let text = quoted(text);
        Self::Query(format!(
            "{{ {id}name =~ {text} || message =~ {text} || log =~ {text} }}"
        ))
    }
}

/// Returns the id in `4bf92f35…` or `00-4bf92f35…-00f067aa0ba902b7-01`.
fn trace_id(text: &str) -> Option<TraceId> {
    let mut parts = text.split('-');
    match (parts.next()?, parts.next(), parts.count()) {
        (id, None, _) => id.parse().ok(),
        (version, Some(id), 2) if version.len() == 2 => id.parse().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_trace_ids() {
        let id = TraceId(0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        for text in [
            " 4bf92f3577b34da6a3ce929d0e0e4736\n",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
        ] {
            assert_eq!(TypedSearch::parse(text), TypedSearch::Trace(id), "{text}");
        }
    }

    #[test]
    fn turns_words_into_a_query_and_keeps_queries() {
        let query = |text| match TypedSearch::parse(text) {
            TypedSearch::Query(query) => query,
            TypedSearch::Trace(id) => panic!("{text} is the id {id}"),
        };
        assert_eq!(
            query("harbour mug"),
            r#"{ name =~ "harbour mug" || message =~ "harbour mug" || log =~ "harbour mug" }"#
        );
        assert_eq!(
            query(r"C:\data"),
            r#"{ name =~ "C:\\data" || message =~ "C:\\data" || log =~ "C:\\data" }"#
        );
        assert!(query("4bf92f").starts_with(r#"{ trace.id =~ "4bf92f*" || name =~ "4bf92f" "#));
        assert_eq!(query("frontend → cart"), r#"{ edge = "frontend -> cart" }"#);
        for text in ["", "{ }", "duration > 5ms", "handler = cart"] {
            assert_eq!(query(text), text);
        }
    }
}
