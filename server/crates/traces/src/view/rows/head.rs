//! Summary above the rows of a trace: shares of the critical path, the failure and the row to highlight. Pure.

use std::collections::HashMap;

use cleave_protocol::api::rows::{Activity, PathShare};
use cleave_protocol::outcome::RETRY_PAUSE;
use cleave_protocol::{SpanKind, Transport};

use super::QUEUE;
use super::layout::TraceLayout;
use crate::store::span_columns::NONE;
use crate::store::summary::INGRESS;

/// Maximum number of handlers in the result.
const SHARES_MAX: usize = 64;
/// Maximum number of calls whose wait time is read.
const CALLS_MAX: usize = 64;

/// Shares of the critical path.
#[derive(Debug, Default)]
pub(crate) struct PathShares {
    /// Shares of the handlers and external callees, the largest first. They lack the waits for an instance.
    pub(crate) handlers: Vec<PathShare>,
    /// Time in ns that remote calls spend outside their callee.
    pub(crate) travel_ns: u64,
    /// Calls of the first handler with their time on the path, the longest first.
    pub(crate) longest: Vec<(usize, u64)>,
}

impl TraceLayout {
    /// Returns the shares of handlers and transports in the critical path.
    pub(crate) fn critical_path_shares(&self) -> PathShares {
        let columns = &self.columns;
        let mut by_span: HashMap<usize, u64> = HashMap::new();
        for segment in &self.critical_path {
            *by_span.entry(segment.span as usize).or_default() += segment.end - segment.start;
        }
        let mut by_handler: HashMap<(&str, Activity), u64> = HashMap::new();
        let mut travel_ns = 0;
        for (&at, ns) in &by_span {
            match self.own_activity(at) {
                Some(activity) => *by_handler.entry(activity).or_default() += ns,
                None => travel_ns += ns,
            }
        }
        let shares = by_handler.into_iter().map(|((handler, activity), ns)| PathShare {
            handler: handler.to_owned(),
            activity,
            ns,
            wait_ns: 0,
        });
        let mut handlers = Vec::from_iter(shares);
        handlers.sort_by(|a, b| (b.ns, &a.handler, a.activity).cmp(&(a.ns, &b.handler, b.activity)));
        handlers.truncate(SHARES_MAX);
        let mut longest = Vec::from_iter(by_span);
        longest.retain(|(at, _)| {
            columns.kind(*at) == SpanKind::Server
                && self.own_activity(*at)
                    == handlers
                        .first()
                        .map(|first| (first.handler.as_str(), first.activity))
        });
        longest.sort_by_key(|(at, ns)| (std::cmp::Reverse(*ns), *at));
        longest.truncate(CALLS_MAX);
        PathShares {
            handlers,
            travel_ns,
            longest,
        }
    }

    /// Returns who has spent the self time of a span, and on what. Returns `None` for the way between two nodes.
    fn own_activity(&self, at: usize) -> Option<(&str, Activity)> {
        let Self { columns, table, .. } = self;
        let row = table.row_of[at];
        let handler = columns.text(table.handler(columns, row));
        let has_callee_span = table.server(row).is_some();

        let activity = match (columns.kind(at), columns.transport(at)) {
            (SpanKind::Consumer, Some(Transport::Queue)) => Activity::Delivering,
            (_, Some(Transport::Queue)) => return Some((QUEUE, Activity::Sending)),
            (SpanKind::Internal, _) if columns.text(columns.name[at]) == RETRY_PAUSE => Activity::Pausing,
            (SpanKind::Client, Some(Transport::External)) => Activity::Work,
            // The time can be that of the network or of the callee.
            (SpanKind::Client, Some(_)) if columns.has_failed(at) && !has_callee_span => Activity::Unanswered,
            (SpanKind::Client, Some(transport)) if transport.is_between_nodes() => return None,
            (SpanKind::Client, None) if has_callee_span => return None,
            _ if handler == QUEUE => Activity::Sending,
            _ => Activity::Work,
        };
        Some((handler, activity))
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
        // A returned error can be the reason why a request or a message has failed.
        let has_failure = self.deepest_failure().is_some();
        let failed = rows()
            .filter(|row| {
                table.parent[*row as usize] != NONE
                    && table.repeats(*row).is_none()
                    && has_failure
                    && !table.outcome(&self.columns, *row).is_success()
            })
            .max_by_key(|row| (table.has_failed(&self.columns, *row), table.depth[*row as usize]));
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
