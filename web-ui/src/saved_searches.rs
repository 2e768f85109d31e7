//! Saved searches: a name with the query string of the trace list.
//!
//! Each search is a separate entry in the browser's storage, so that two tabs do not overwrite each other. Entries of
//! other programs are ignored. The module has no UI code.
//! Not here: the access to the storage (`app/pages/traces/saved.rs`).

use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::url::with_query;
use cleave_protocol::url::{decode, encode};

use crate::route::{Route, trace_parameters};

/// Prefix of the storage keys.
const PREFIX: &str = "cleave.search.";
/// Maximum length of a name, in characters.
pub const NAME_MAX: usize = 60;
/// Maximum number of saved searches.
pub const SEARCHES_MAX: usize = 50;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedSearch {
    pub name: String,
    /// Query string of the address, without the `?`.
    pub text: String,
}

impl SavedSearch {
    /// Returns the storage key.
    pub fn key(&self) -> String {
        format!("{PREFIX}{}", encode(&self.name))
    }

    /// Parses a storage entry. Returns `None` if it is not a saved search.
    pub fn from_entry(key: &str, text: &str) -> Option<Self> {
        let name = decode(key.strip_prefix(PREFIX)?);
        // Removes parameters that the address would not keep.
        let Route::Traces(query) = Route::parse("/traces", text) else {
            return None;
        };
        (!name.is_empty()).then(|| Self {
            name,
            text: query_text(&query),
        })
    }
}

/// Returns the query string of a trace query.
pub fn query_text(query: &TraceQuery) -> String {
    let text = with_query("", &trace_parameters(query));
    text.trim_start_matches('?').to_owned()
}

/// Normalizes a name to one line. Returns `None` if it is empty or too long.
pub fn normalize_name(typed: &str) -> Option<String> {
    let name = typed.split_whitespace().collect::<Vec<_>>().join(" ");
    let name: String = name
        .chars()
        .filter(|char| !char.is_control())
        .take(NAME_MAX)
        .collect();
    (!name.is_empty()).then_some(name)
}

/// Predefined searches.
pub const EXAMPLES: [(&str, &str); 4] = [
    ("Failed requests", "status=error"),
    ("Slower than 50 ms", "min_ms=50"),
    ("Cold starts", "q=%7B%20cold%20%3D%20true%20%7D"),
    (
        "Hidden failures (request still succeeded)",
        "q=%7B%20root.status%20%3D%20ok%20%7D%20%3E%3E%20%7B%20status%20%3D%20error%20%7D",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_searches_round_trip() {
        let query = TraceQuery {
            q: Some("{ name = \"ü & =\" }".into()),
            min_us: Some(350),
            from: Some(1_790_000_000_000),
            ..TraceQuery::default()
        };
        let search = SavedSearch {
            name: "slow & odd: ü".into(),
            text: query_text(&query),
        };
        assert_eq!(
            SavedSearch::from_entry(&search.key(), &search.text),
            Some(search.clone())
        );
        assert_eq!(Route::parse("/traces", &search.text), Route::Traces(query));
        assert_eq!(SavedSearch::from_entry("cleave.theme", "dark"), None);
        assert_eq!(SavedSearch::from_entry("cleave.search.", "status=ok"), None);
        assert_eq!(
            SavedSearch::from_entry("cleave.search.x", "colour=red")
                .unwrap()
                .text,
            ""
        );
        for (name, text) in EXAMPLES {
            assert_eq!(
                SavedSearch::from_entry(&format!("{PREFIX}{}", encode(name)), text)
                    .unwrap()
                    .text,
                text
            );
        }
    }

    #[test]
    fn names_are_short_lines() {
        assert_eq!(normalize_name("  two\n words\t"), Some("two words".to_owned()));
        assert_eq!(normalize_name(" \n "), None);
        assert_eq!(normalize_name(&"x".repeat(200)).unwrap().len(), NAME_MAX);
    }
}
