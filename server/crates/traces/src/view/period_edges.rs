//! The edges that the stored traces of a period have used. Unlike counters, they outlast a restart and a deleted handler.
//!
//! Only a few traces are read: the newest of each edge name, and the newest of each set of handlers, because one name can
//! have several callees.

use std::collections::BTreeMap;

use cleave_protocol::{EdgeName, HandlerName, SpanKind, Transport};

use crate::numbers::ms_to_ns;
use crate::store::block::Head;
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

#[derive(Clone, Copy)]
struct SeenCall {
    transport: Transport,
    has_failed: bool,
}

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
        let mut connection = self.0.reader().await?;
        let ids = versions::examples_of_period(
            &mut connection,
            since_ms.map_or(0, ms_to_ns),
            until_ms.map_or(i64::MAX, ms_to_ns),
            strings.any_side_id(),
            &names,
        );
        let ids = ids.await.map_err(fault)?;

        let mut seen = SeenCalls::new();
        for ids in ids.chunks(TRACES_PER_READ) {
            let traces = blocks::read_blocks_of_traces(&mut connection, ids, false).await;
            let traces = traces.map_err(fault)?;
            for block in ids.iter().filter_map(|id| traces.get(id)).flatten() {
                add_calls(&block.head().map_err(fault)?, &mut seen);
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

fn add_calls(head: &Head<'_>, seen: &mut SeenCalls) {
    for at in (0..head.len()).filter(|at| head.kind(*at) == SpanKind::Client) {
        let Some(transport) = head.transport(at) else {
            continue;
        };
        let call = SeenCall {
            transport,
            has_failed: head.has_failed(at),
        };

        // A call that has failed may not have reached its transport.
        let known = seen.entry((head.edge[at], head.peer[at])).or_insert(call);
        if known.has_failed && !call.has_failed {
            *known = call;
        }
    }
}
