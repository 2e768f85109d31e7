//! Facets: the newest traces that match a query, counted by common values.
//!
//! Values from the trace rows are counted for all traces. Nodes and edges need the spans, so they are counted for the
//! newest traces only, and the result has their number. A trace counts once per value, even if several spans have it.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use protocol::TraceId;
use protocol::api::facets::{Facet, FacetValue, Facets, OPENED_MAX, TRACES_MAX, VALUES_MAX};
use protocol::api::traces::TraceQuery;

use crate::store::blocks;
use crate::{Error, Traces};

/// Maximum number of spans that are read. Traces that do not fit are skipped.
const SPANS_MAX: u64 = 100_000;
/// Number of traces whose spans are read together.
const TRACES_AT_ONCE: usize = 64;

/// Number of traces by value.
type Counts<T> = HashMap<T, u32>;

/// Counts from the trace rows.
#[derive(Default)]
struct RowCounts {
    traces: u32,
    failed: u32,
    placements: Counts<String>,
    handlers: Counts<String>,
    names: Counts<String>,
    /// Traces whose spans are read for nodes and edges.
    traces_to_open: Vec<TraceId>,
    spans: u64,
}

impl Traces {
    /// Returns the facets of the newest traces that match a query.
    pub async fn facets(&self, query: &TraceQuery) -> Result<Facets, Error> {
        let mut rows = RowCounts::default();
        let cut = self.scan_newest(query, TRACES_MAX as usize, |trace| {
            rows.traces += 1;
            rows.failed += u32::from(trace.errors > 0);
            let spans = u64::from(trace.spans);
            if rows.traces_to_open.len() < OPENED_MAX as usize && rows.spans + spans <= SPANS_MAX {
                rows.spans += spans;
                rows.traces_to_open.push(trace.trace_id);
            }
            count(&mut rows.names, trace.name);
            if !trace.placement.is_empty() {
                count(&mut rows.placements, trace.placement);
            }
            for handler in &trace.handlers {
                count(&mut rows.handlers, handler.as_str().to_owned());
            }
        });
        let is_cut = cut.await?.is_some();
        let (opened, nodes, edges) = self.count_nodes_and_edges(&rows.traces_to_open).await?;
        let status = [("ok", rows.traces - rows.failed), ("error", rows.failed)]
            .into_iter()
            .filter(|(_, count)| *count > 0);
        Ok(Facets {
            traces: rows.traces,
            is_cut,
            opened,
            status: facet(status.map(|(value, count)| (value.to_owned(), count)).collect()),
            placements: facet(rows.placements),
            handlers: facet(rows.handlers),
            names: facet(rows.names),
            nodes: self.facet_by_string_id(nodes),
            edges: self.facet_by_string_id(edges),
        })
    }

    /// Counts nodes and edges by string id. Also returns the number of traces that still existed.
    async fn count_nodes_and_edges(
        &self,
        traces: &[TraceId],
    ) -> Result<(u32, Counts<u32>, Counts<u32>), Error> {
        let inner = &self.0;
        let fault = |error| inner.db.error(error);
        let mut opened = 0;
        let mut nodes = Counts::new();
        let mut edges = Counts::new();
        if traces.is_empty() {
            return Ok((opened, nodes, edges));
        }
        let mut connection = inner.reader().await?;
        for some in traces.chunks(TRACES_AT_ONCE) {
            let mut ids = Vec::with_capacity(some.len());
            for trace_id in some {
                ids.extend(
                    blocks::trace_row_id(&mut connection, *trace_id)
                        .await
                        .map_err(fault)?,
                );
            }
            let packed = blocks::read_blocks_of_traces(&mut connection, &ids, false)
                .await
                .map_err(fault)?;
            for its in packed.values() {
                let mut at = HashSet::new();
                let mut edge_ids = HashSet::new();
                for block in its {
                    let head = block.head().map_err(fault)?;
                    at.extend(head.node.iter().copied());
                    // Spans that are not calls along an edge have none.
                    edge_ids.extend(head.edge.iter().copied().filter(|edge| *edge != 0));
                }
                opened += 1;
                at.into_iter().for_each(|node| count(&mut nodes, node));
                edge_ids.into_iter().for_each(|edge| count(&mut edges, edge));
            }
        }
        Ok((opened, nodes, edges))
    }

    fn facet_by_string_id(&self, counts: Counts<u32>) -> Facet {
        let named = counts.into_iter().filter_map(|(number, count)| {
            let text = self.0.strings.get(number)?;
            Some((text.as_ref().to_owned(), count))
        });
        facet(named.collect())
    }
}

fn count<T: Eq + Hash>(counts: &mut Counts<T>, value: T) {
    *counts.entry(value).or_default() += 1;
}

/// Sorts the values by number of traces, then by name.
fn facet(counts: Counts<String>) -> Facet {
    let mut sorted = Vec::from_iter(counts);
    sorted.sort_by(|a, b| (b.1, &a.0).cmp(&(a.1, &b.0)));
    let left_out = sorted.len().saturating_sub(VALUES_MAX) as u32;
    let values = sorted.into_iter().take(VALUES_MAX);
    Facet {
        values: values.map(|(value, count)| FacetValue { value, count }).collect(),
        left_out,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_values_by_count_and_counts_omitted() {
        let counts = (0..60).map(|n| (format!("name {n:02}"), 1 + n % 3)).collect();
        let facet = facet(counts);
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
