//! Facets: the traces of a search, counted by common values.
//!
//! A trace counts once per value, even if several spans have it. The counts follow each trace that a search gains or
//! loses, so an answer does not visit the others.

use std::borrow::Borrow;
use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;

use cleave_protocol::api::facets::{Facet, FacetValue, Facets, VALUES_MAX};
use cleave_protocol::api::traces::TraceSummary;

use crate::store::StringTable;
use crate::store::blocks::StoredBlock;

/// Number of traces by value.
type Counts<T> = HashMap<T, u32>;

/// The values that only the spans of a trace have, as string ids.
#[derive(Debug)]
pub(crate) struct SpanValues {
    nodes: Vec<u32>,
    edges: Vec<u32>,
}

impl SpanValues {
    pub(crate) fn read(blocks: &[StoredBlock]) -> Result<Self, sqlx::Error> {
        let mut nodes = BTreeSet::new();
        let mut edges = BTreeSet::new();
        for block in blocks {
            let head = block.head()?;
            nodes.extend(head.node.iter().copied());
            // Spans that are not calls along an edge have none.
            edges.extend(head.edge.iter().copied().filter(|edge| *edge != 0));
        }
        Ok(Self {
            nodes: Vec::from_iter(nodes),
            edges: Vec::from_iter(edges),
        })
    }
}

/// The counts of all facets.
#[derive(Debug, Default)]
pub(crate) struct FacetCounts {
    traces: u32,
    /// Number of traces in `nodes` and `edges`.
    opened: u32,
    status: Counts<String>,
    placements: Counts<String>,
    handlers: Counts<String>,
    names: Counts<String>,
    nodes: Counts<u32>,
    edges: Counts<u32>,
}

impl FacetCounts {
    /// Adds a trace with a `change` of 1, and removes it with -1.
    pub(crate) fn count(&mut self, trace: &TraceSummary, values: Option<&SpanValues>, change: i32) {
        self.traces = self.traces.saturating_add_signed(change);
        count(
            &mut self.status,
            if trace.errors > 0 { "error" } else { "ok" },
            change,
        );
        count(&mut self.names, trace.name.as_str(), change);
        if !trace.placement.is_empty() {
            count(&mut self.placements, trace.placement.as_str(), change);
        }
        for handler in &trace.handlers {
            count(&mut self.handlers, handler.as_str(), change);
        }

        let Some(values) = values else { return };
        self.opened = self.opened.saturating_add_signed(change);
        for node in &values.nodes {
            count(&mut self.nodes, node, change);
        }
        for edge in &values.edges {
            count(&mut self.edges, edge, change);
        }
    }

    pub(super) fn to_facets(&self, strings: &StringTable, is_cut: bool) -> Facets {
        let by_string_id = |counts: &Counts<u32>| {
            let named = counts
                .iter()
                .filter_map(|(id, count)| Some((strings.get(*id)?.as_ref().to_owned(), *count)));
            facet(&named.collect())
        };

        Facets {
            traces: self.traces,
            is_cut,
            opened: self.opened,
            status: facet(&self.status),
            placements: facet(&self.placements),
            handlers: facet(&self.handlers),
            names: facet(&self.names),
            nodes: by_string_id(&self.nodes),
            edges: by_string_id(&self.edges),
        }
    }
}

fn count<K, V>(counts: &mut Counts<K>, value: &V, change: i32)
where
    K: Eq + Hash + Borrow<V>,
    V: Eq + Hash + ToOwned<Owned = K> + ?Sized,
{
    let Some(count) = counts.get_mut(value) else {
        counts.insert(value.to_owned(), 1);
        return;
    };

    *count = count.saturating_add_signed(change);
    if *count == 0 {
        counts.remove(value);
    }
}

/// Sorts the values by number of traces, then by name.
fn facet(counts: &Counts<String>) -> Facet {
    let mut sorted = Vec::from_iter(counts);
    sorted.sort_by_key(|(value, count)| (std::cmp::Reverse(**count), *value));
    let left_out = sorted.len().saturating_sub(VALUES_MAX) as u32;
    let values = sorted.into_iter().take(VALUES_MAX);
    Facet {
        values: values
            .map(|(value, count)| FacetValue {
                value: value.clone(),
                count: *count,
            })
            .collect(),
        left_out,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_values_by_count_and_counts_omitted() {
        let counts = (0..60).map(|n| (format!("name {n:02}"), 1 + n % 3)).collect();
        let facet = facet(&counts);
        assert_eq!((facet.values.len(), facet.left_out), (VALUES_MAX, 10));
        let first: Vec<_> = facet
            .values
            .iter()
            .take(2)
            .map(|value| (value.value.as_str(), value.count))
            .collect();
        assert_eq!(first, [("name 02", 3), ("name 05", 3)]);
    }
}
