//! Summary above the rows of a trace: shares of the critical path, the failure and the row to highlight. Pure.

use std::collections::HashMap;

use super::layout::TraceLayout;
use crate::store::span_columns::NONE;
use crate::store::summary::INGRESS;
use cleave_protocol::{SpanKind, Transport};

/// Maximum number of handlers in the result.
const SHARES_MAX: usize = 64;
/// Maximum number of calls whose wait time is read.
const CALLS_MAX: usize = 64;

/// Shares of the critical path.
#[derive(Debug, Default)]
pub(crate) struct PathShares {
    /// Name and time of each handler and external callee, the largest share first.
    pub(crate) handlers: Vec<(String, u64)>,
    /// Time in ns that remote calls spend outside their callee.
    pub(crate) travel_ns: u64,
    /// Calls of the first handler with their time on the path, the longest first.
    pub(crate) longest: Vec<(usize, u64)>,
}

impl TraceLayout {
    /// Returns the shares of handlers and transports in the critical path.
    pub(crate) fn critical_path_shares(&self) -> PathShares {
        let Self { columns, table, .. } = self;
        let mut by_span: HashMap<usize, u64> = HashMap::new();
        for segment in &self.critical_path {
            *by_span.entry(segment.span as usize).or_default() += segment.end - segment.start;
        }
        let mut by_handler: HashMap<&str, u64> = HashMap::new();
        let mut travel_ns = 0;
        for (&at, ns) in &by_span {
            let row = table.row_of[at];
            let is_client = columns.kind(at) == SpanKind::Client;
            // The own time of a client span is a wait for the network or for the callee.
            *match columns.transport(at) {
                Some(Transport::Queue) if columns.kind(at) != SpanKind::Consumer => {
                    by_handler.entry("queue").or_default()
                }
                Some(transport) if is_client && transport.is_between_nodes() => &mut travel_ns,
                None if is_client && table.server(row).is_some() => &mut travel_ns,
                _ => by_handler
                    .entry(columns.text(table.handler(columns, row)))
                    .or_default(),
            } += ns;
        }
        let mut handlers: Vec<_> = by_handler
            .into_iter()
            .map(|(name, ns)| (name.to_owned(), ns))
            .collect();
        handlers.sort_by(|a, b| (b.1, &a.0).cmp(&(a.1, &b.0)));
        handlers.truncate(SHARES_MAX);
        let mut longest = Vec::from_iter(by_span);
        longest.retain(|(at, _)| {
            columns.kind(*at) == SpanKind::Server && columns.text(columns.handler[*at]) == handlers[0].0
        });
        longest.sort_by_key(|(at, ns)| (std::cmp::Reverse(*ns), *at));
        longest.truncate(CALLS_MAX);
        PathShares {
            handlers,
            travel_ns,
            longest,
        }
    }

    /// Returns the deepest failed span.
    pub(crate) fn deepest_failure(&self) -> Option<usize> {
        let failed = (0..self.columns.len()).filter(|at| self.columns.has_failed(*at));
        failed.max_by_key(|at| self.tree.depth[*at])
    }

    /// Returns the row to highlight first: a failed call, otherwise the call with the longest part of the critical
    /// path.
    pub(crate) fn highlighted_row(&self) -> Option<u32> {
        let table = &self.table;
        let rows = || 0..table.len() as u32;
        let failed = rows()
            .filter(|row| {
                table.parent[*row as usize] != NONE
                    && table.repeats(*row).is_none()
                    && table.has_failed(&self.columns, *row)
            })
            .max_by_key(|row| table.depth[*row as usize]);
        if failed.is_some() {
            return failed;
        }
        let mut parts = vec![0u64; table.len()];
        for segment in &self.critical_path {
            let at = segment.span as usize;
            // The ingress has no steps that could explain its time.
            if self.columns.text(self.columns.handler[at]) != INGRESS
                || self.columns.kind(at) == SpanKind::Client
            {
                parts[table.row_of[at] as usize] += segment.end - segment.start;
            }
        }
        rows().max_by_key(|row| (parts[*row as usize], std::cmp::Reverse(*row)))
    }

    /// Returns the number of levels.
    pub(crate) fn levels(&self) -> u32 {
        self.table.depth.iter().max().map_or(0, |depth| depth + 1)
    }
}
