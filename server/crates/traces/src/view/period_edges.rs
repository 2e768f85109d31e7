//! The edges that the stored traces of a period have used. Unlike counters, they outlast a restart and a deleted handler.
//!
//! Only a few traces are read: the newest of each edge name, and the newest of each set of handlers, because one name can
//! have several callees.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use cleave_protocol::{EdgeName, HandlerName, SpanKind, Transport};
use parking_lot::Mutex;

use crate::numbers::ms_to_ns;
use crate::store::block::Head;
use crate::store::versions::TraceVersion;
use crate::store::{blocks, versions};
use crate::{Error, Traces};

/// Maximum number of traces that are in memory at once.
const TRACES_PER_READ: usize = 16;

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
struct SeenCall {
    transport: Transport,
    has_failed: bool,
}

/// The calls of the traces that the last report has read. A page asks for nearly the same ones every few seconds.
#[derive(Debug, Default)]
pub(crate) struct ExampleCache(Mutex<Vec<(TraceVersion, Arc<SeenCalls>)>>);

impl Traces {
    /// Returns the edges of the traces that started in a period, given in ms since the Unix epoch.
    pub async fn edges_of_period(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> Result<Vec<TracedEdge>, Error> {
        let fault = |error| self.0.db.error(error);
        let strings = &self.0.strings;
        let names = strings.edge_ids();
        if names.is_empty() {
            return Ok(Vec::new());
        }

        let mut connection = self.0.reader().await?;
        let examples = versions::examples_of_period(
            &mut connection,
            since_ms.map_or(0, ms_to_ns),
            until_ms.map_or(i64::MAX, ms_to_ns),
            strings.any_side_id(),
            &names,
        );
        let examples = examples.await.map_err(fault)?;

        let mut known = self.0.example_cache.0.lock().clone();
        known.retain(|(version, _)| examples.contains(version));
        let is_new = |version: &&TraceVersion| known.iter().all(|(read, _)| read != *version);
        let new: Vec<TraceVersion> = examples.iter().filter(is_new).copied().collect();
        for versions in new.chunks(TRACES_PER_READ) {
            let ids: Vec<i64> = versions.iter().map(|version| version.id).collect();
            let traces = blocks::read_blocks_of_traces(&mut connection, &ids, false).await;
            let traces = traces.map_err(fault)?;
            for version in versions {
                let mut calls = SeenCalls::new();
                for block in traces.get(&version.id).into_iter().flatten() {
                    add_calls(&block.head().map_err(fault)?, &mut calls);
                }
                known.push((*version, Arc::new(calls)));
            }
        }

        known.sort_by_key(|(version, _)| Reverse(version.id));
        let mut seen = SeenCalls::new();
        for (ids, call) in known.iter().flat_map(|(_, calls)| calls.iter()) {
            add_call(*ids, *call, &mut seen);
        }
        *self.0.example_cache.0.lock() = known;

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
