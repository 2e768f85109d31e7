//! The edges that the stored traces of a period have used. Unlike counters, they outlast a restart and a deleted handler.
//!
//! Only some traces are read: the newest ones, and examples for the rest of the period. Those are the newest of each edge
//! name, and the newest of each set of handlers, because one name can have several callees.

use std::collections::BTreeMap;

use cleave_protocol::{EdgeName, HandlerName, SpanKind, Transport};

use super::analysis_cache::AnalysisCache;
use crate::numbers::ms_to_ns;
use crate::store::StringTable;
use crate::store::block::Head;
use crate::store::blocks::StoredBlock;
use crate::store::versions::{self, TraceVersion};
use crate::{Error, Traces};

/// Maximum number of examples that are in memory at once.
const TRACES_PER_READ: usize = 16;
/// Maximum number of spans of the cached traces. It is high, because an entry has only one call for each edge.
const CACHED_SPANS_MAX: usize = 1_000_000;

/// An edge as spans name it. Its interface has no version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracedEdge {
    pub name: EdgeName,
    pub callee: HandlerName,
    /// Transport of one of its newest calls.
    pub transport: Transport,
}

/// A call that was seen for each pair of string ids of edge and callee.
type SeenCalls = BTreeMap<(u32, u32), SeenCall>;

#[derive(Debug, Clone, Copy)]
pub(crate) struct SeenCall {
    transport: Transport,
    has_failed: bool,
}

/// A page asks for nearly the same traces every few seconds.
pub(crate) type ExampleCache = AnalysisCache<SeenCalls, CACHED_SPANS_MAX, false>;

impl Traces {
    /// Returns the edges of the traces that started in a period, given in ms since the Unix epoch.
    pub async fn edges_of_period(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> Result<Vec<TracedEdge>, Error> {
        let strings = &self.0.strings;
        let names = strings.edge_ids();
        if names.is_empty() {
            return Ok(Vec::new());
        }

        let newest = self.newest_of_period(since_ms, until_ms).await?;
        let examples = versions::examples_of_period(
            &mut *self.0.reader().await?,
            since_ms.map_or(0, ms_to_ns),
            until_ms.map_or(i64::MAX, ms_to_ns),
            strings.any_side_id(),
            &names,
        )
        .await;
        let examples = examples.map_err(|error| self.0.db.error(error))?;

        let mut seen = SeenCalls::new();
        for traces in std::iter::once(newest.as_slice()).chain(examples.chunks(TRACES_PER_READ)) {
            let of_traces = self.0.example_cache.get(&self.0, traces, calls_of_trace).await?;
            for (ids, call) in of_traces.iter().flat_map(|calls| calls.iter()) {
                add_call(*ids, *call, &mut seen);
            }
        }

        let edges = seen.into_iter().filter_map(|((edge, callee), call)| {
            Some(TracedEdge {
                name: strings.get(edge)?.parse().ok()?,
                callee: HandlerName::parse(&strings.get(callee)?).ok()?,
                transport: call.transport,
            })
        });
        Ok(edges.collect())
    }
}

fn calls_of_trace(
    _: &TraceVersion,
    blocks: &[StoredBlock],
    _: &StringTable,
) -> Result<SeenCalls, sqlx::Error> {
    let mut calls = SeenCalls::new();
    for block in blocks {
        add_calls(&block.head()?, &mut calls);
    }
    Ok(calls)
}

fn add_calls(head: &Head<'_>, seen: &mut SeenCalls) {
    for at in (0..head.len()).filter(|at| head.kind(*at) == SpanKind::Client) {
        let Some(transport) = head.transport(at) else {
            continue;
        };
        let call = SeenCall {
            transport,
            has_failed: head.has_failed(at),
        };
        add_call((head.edge[at], head.peer[at]), call, seen);
    }
}

fn add_call(ids: (u32, u32), call: SeenCall, seen: &mut SeenCalls) {
    // A call that has failed may not have reached its transport.
    let known = seen.entry(ids).or_insert(call);
    if known.has_failed && !call.has_failed {
        *known = call;
    }
}
