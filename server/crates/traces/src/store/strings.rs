//! `StringTable`: strings that spans share (handlers, nodes, edges, placements). Each is stored once and has an id.
//!
//! The writer and the readers share one table in memory. It is as large as the number of handlers and edges that were
//! ever deployed. Strings are never deleted. If the table is full, spans with new strings are rejected.

use std::collections::BTreeSet;
use std::sync::Arc;

use cleave_protocol::{EdgeName, HandlerName, Span, SpanStatus};
use cleave_spans::otlp::service_slug;
use cleave_sqlite::{Connection, SqlError};
use parking_lot::RwLock;
use rustc_hash::FxHashMap;

use crate::ingest::sides::side_of;
use crate::store::block::StringIds;

/// Maximum number of strings: thousands of handlers with dozens of edges each.
pub(super) const STRINGS_MAX: usize = 65_536;

/// The string under which the table `parts` lists the traces with a returned error. No name has a control character.
const RETURNED_ERROR: &str = "\treturned error";
/// The string under which it lists the traces of all sides of experiments.
const ANY_SIDE: &str = "\tside";

/// Returns the string under which it lists the traces of the sides with this name.
pub(crate) fn side_string(name: &str) -> String {
    format!("{ANY_SIDE} {name}")
}

/// The strings of one store.
#[derive(Debug, Default)]
pub(crate) struct StringTable(RwLock<Maps>);

#[derive(Debug, Default)]
struct Maps {
    ids: FxHashMap<Arc<str>, u32>,
    texts: FxHashMap<u32, Arc<str>>,
    /// Names of external services that no handler can have, by their slugs.
    by_slug: FxHashMap<String, Vec<Arc<str>>>,
    /// Edges by their callers.
    edges: FxHashMap<HandlerName, Vec<EdgeName>>,
}

impl StringTable {
    /// Loads all strings.
    pub(super) fn load(connection: &Connection) -> Result<Self, SqlError> {
        let table = Self::default();
        for (id, text) in connection.rows("SELECT id, text FROM words", ())? {
            table.insert(id, text);
        }
        Ok(table)
    }

    /// Adds the new strings of these spans, after `store` has stored them and returned their ids. Returns the string ids
    /// of the spans and removes the spans that have an unknown string from `spans`.
    pub(super) fn intern(
        &self,
        spans: &mut Vec<Span>,
        store: impl FnOnce(&[String]) -> Result<Vec<u32>, SqlError>,
    ) -> Result<Vec<StringIds>, SqlError> {
        let (numbers, missing) = self.lookup_ids(spans);
        if missing.is_empty() {
            return Ok(numbers);
        }
        let room = STRINGS_MAX.saturating_sub(self.len());
        let is_full = missing.len() > room;
        let texts: Vec<String> = missing.into_iter().take(room).collect();
        for (id, text) in store(&texts)?.into_iter().zip(texts) {
            self.insert(id, text.into());
        }
        if is_full {
            tracing::warn!(
                words.max = STRINGS_MAX,
                "trace store string table is full, spans with new names are dropped"
            );
            let known = self.0.read();
            spans.retain(|span| {
                StringIds::strings(span)
                    .into_iter()
                    .flatten()
                    .all(|text| known.ids.contains_key(text))
            });
        }
        Ok(self.lookup_ids(spans).0)
    }

    fn lookup_ids(&self, spans: &[Span]) -> (Vec<StringIds>, BTreeSet<String>) {
        let known = self.0.read();
        let mut missing = BTreeSet::new();
        let mut id_of = |text: &str| {
            known.ids.get(text).copied().unwrap_or_else(|| {
                missing.insert(text.to_owned());
                0
            })
        };
        if spans.iter().any(|span| span.status == SpanStatus::Err) {
            id_of(RETURNED_ERROR);
        }
        for side in spans.iter().filter_map(side_of).collect::<BTreeSet<_>>() {
            id_of(ANY_SIDE);
            id_of(&side_string(side));
        }
        let ids = spans.iter().map(|span| StringIds::new(span, &mut id_of));
        (ids.collect(), missing)
    }

    /// Returns the id of a string.
    pub(crate) fn id(&self, text: &str) -> Option<u32> {
        let known = self.0.read();
        known.ids.get(text).copied()
    }

    /// Returns the id of [`RETURNED_ERROR`], which exists from the first such span on.
    pub(super) fn returned_error_id(&self) -> Option<u32> {
        self.id(RETURNED_ERROR)
    }

    /// Returns the id of [`ANY_SIDE`], or one that no trace has while there is no span of a side.
    pub(crate) fn any_side_id(&self) -> u32 {
        self.id(ANY_SIDE).unwrap_or(0)
    }

    /// Returns the ids under which `parts` lists the trace of a span, if that belongs to a side.
    pub(super) fn side_ids(&self, span: &Span) -> Option<[u32; 2]> {
        let name = side_of(span)?;
        Some([self.id(ANY_SIDE)?, self.id(&side_string(name))?])
    }

    /// Returns the names of the external services that have this slug, but are not called so.
    pub(crate) fn with_slug(&self, slug: &str) -> Vec<Arc<str>> {
        self.0.read().by_slug.get(slug).cloned().unwrap_or_default()
    }

    /// Returns the edges of a caller. An external service has none.
    pub(crate) fn edges_of(&self, caller: &HandlerName) -> Vec<EdgeName> {
        self.0.read().edges.get(caller).cloned().unwrap_or_default()
    }

    /// Returns the ids of all edges.
    pub(crate) fn edge_ids(&self) -> Vec<u32> {
        let known = self.0.read();
        let edges = known.edges.values().flatten();
        edges
            .filter_map(|edge| known.ids.get(edge.to_string().as_str()).copied())
            .collect()
    }

    /// Returns the string with this id.
    pub(crate) fn get(&self, id: u32) -> Option<Arc<str>> {
        let known = self.0.read();
        known.texts.get(&id).cloned()
    }

    /// Returns the string with an id from a row. A missing string is an error.
    pub(super) fn text(&self, id: i64) -> Result<Arc<str>, sqlx::Error> {
        let text = u32::try_from(id).ok().and_then(|id| self.get(id));
        text.ok_or_else(|| sqlx::Error::Decode(format!("string {id} is missing").into()))
    }

    fn len(&self) -> usize {
        self.0.read().ids.len()
    }

    fn insert(&self, id: u32, text: Arc<str>) {
        let mut known = self.0.write();
        if let Ok(edge) = text.parse::<EdgeName>() {
            known.edges.entry(edge.caller.clone()).or_default().push(edge);
        } else if HandlerName::parse(&text).is_err() && !text.starts_with('\t') {
            known
                .by_slug
                .entry(service_slug(&text))
                .or_default()
                .push(Arc::clone(&text));
        }
        known.ids.insert(Arc::clone(&text), id);
        known.texts.insert(id, text);
    }
}
