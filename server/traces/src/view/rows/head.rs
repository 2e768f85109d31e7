//! Summary above the rows of a trace: shares of the critical path, the failure and the row to highlight. Pure.

use std::collections::HashMap;

use super::layout::TraceLayout;
use crate::store::span_columns::NONE;
use protocol::{SpanKind, Transport};

/// Maximum number of handlers in the result.
const SHARES_MAX: usize = 12;
/// Maximum number of calls whose wait time is read.
const CALLS_MAX: usize = 64;

/// Shares of the critical path.
#[derive(Debug, Default)]
pub(crate) struct PathShares {
    /// String index and time of each handler and external callee, the largest share first.
    pub(crate) handlers: Vec<(u32, u64)>,
    /// Time in ns that remote calls spend outside their callee.
    pub(crate) travel_ns: u64,
    /// Calls of the first handler with their time on the path, the longest first.
    pub(crate) longest: Vec<(usize, u64)>,
}

impl TraceLayout {
    /// Returns the shares of handlers and transports in the critical path.
    pub(crate) fn critical_path_shares(&self) -> PathShares {
        let columns = &self.columns;
        let mut by_handler: HashMap<u32, u64> = HashMap::new();
        let mut travel_ns = 0;
        for segment in &self.critical_path {
            let at = segment.span as usize;
            let ns = segment.end - segment.start;
            match columns
                .transport(at)
                .filter(|_| columns.kind(at) == SpanKind::Client)
            {
                Some(transport) if transport.is_between_nodes() => travel_ns += ns,
                Some(Transport::External) => *by_handler.entry(columns.peer[at]).or_default() += ns,
                _ => *by_handler.entry(columns.handler[at]).or_default() += ns,
            }
        }
        let mut handlers: Vec<(u32, u64)> = by_handler.into_iter().collect();
        handlers.sort_by_key(|(handler, ns)| (std::cmp::Reverse(*ns), *handler));
        handlers.truncate(SHARES_MAX);
        let mut calls: HashMap<u32, u64> = HashMap::new();
        for segment in &self.critical_path {
            let at = segment.span as usize;
            let is_call = columns.kind(at) == SpanKind::Server;
            if is_call
                && handlers
                    .first()
                    .is_some_and(|(top, _)| columns.handler[at] == *top)
            {
                *calls.entry(segment.span).or_default() += segment.end - segment.start;
            }
        }
        let mut longest: Vec<(usize, u64)> =
            calls.into_iter().map(|(span, ns)| (span as usize, ns)).collect();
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
            let row = table.row_of[segment.span as usize] as usize;
            if table.server(row as u32).is_some() {
                parts[row] += segment.end - segment.start;
            }
        }
        let longest = rows().max_by_key(|row| (parts[*row as usize], std::cmp::Reverse(*row)));
        longest
            .filter(|row| parts[*row as usize] > 0)
            .or_else(|| rows().next())
    }

    /// Returns the number of levels.
    pub(crate) fn levels(&self) -> u32 {
        self.table.depth.iter().max().map_or(0, |depth| depth + 1)
    }
}
