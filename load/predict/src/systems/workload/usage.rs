//! What each module or service does for the requests: which it serves, and how much of their time it takes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_protocol::SpanKind;
use cleave_spans::service_calls::Name;

use super::marks::Mark;
use super::{Trace, Workload};
use crate::advice::Needs;
use crate::engine::steps::ANCESTORS_MAX;
use crate::systems::recorded::Role;

#[derive(Debug, Default)]
pub(in crate::systems) struct Usage {
    /// Number of requests that ran code in it, and of those that ran any of its code, if only a copy.
    pub requests: u64,
    pub requests_with_copies: u64,
    /// The routes and jobs that begin in it, with their numbers of requests.
    pub operations: HashMap<Name, u64>,
}

/// The time of one request in one module or service.
#[derive(Debug, Clone, Copy)]
pub(in crate::systems) struct PartTime {
    pub part: Name,
    pub ns: f32,
}

impl Workload {
    /// Counts a request for its parts, and returns their times. `tree` has its spans, with the root first.
    pub(super) fn add_usage(&mut self, trace: &Trace<'_>, tree: &[usize], marks: &[Mark]) -> Box<[PartTime]> {
        let root = &trace.records[tree[0]];
        // The ingress of a node passes each request on to a handler.
        let begins = |span: &&usize| {
            marks[**span].is_view
                || (!root.facts.is_external && trace.spans[**span].service != root.facts.service)
        };
        let owner = marks[*tree.iter().find(begins).unwrap_or(&tree[0])].part;
        if let Some(owner) = owner.filter(|_| root.role != Role::Test) {
            *self
                .usage
                .entry(owner)
                .or_default()
                .operations
                .entry(root.label)
                .or_default() += 1;
        }

        let ran = tree
            .iter()
            .flat_map(|span| [marks[*span].part, marks[*span].defined_in]);
        for part in BTreeSet::from_iter(ran.flatten()) {
            self.usage.entry(part).or_default().requests_with_copies += 1;
        }

        let mut times: BTreeMap<Name, f64> = BTreeMap::new();
        let mut elapsed = 0.0;
        for &span in tree {
            let ns = trace.records[span].total_ns as f64;
            let part_of = |span: usize| {
                if span == tree[0] && root.role != Role::Test {
                    owner
                } else {
                    marks[span].part
                }
            };
            let is_awaited = |parent: &usize| {
                marks[*parent].is_background == marks[span].is_background
                    && trace.spans[span].kind != SpanKind::Consumer
            };
            if let Some(part) = part_of(span) {
                *times.entry(part).or_default() += ns;
            }
            match trace.calls.parents[span]
                .filter(is_awaited)
                .and_then(|parent| part_of(around(trace, parent, span)))
            {
                Some(part) => *times.entry(part).or_default() -= ns,
                None => elapsed += ns,
            }
        }

        let needs = Needs {
            code: times.keys().copied().collect(),
            callees: tree
                .iter()
                .flat_map(|span| &marks[*span].module_calls)
                .map(|call| self.boundaries[call.boundary as usize].ends.callee)
                .collect(),
        };
        *self.needs.entry(needs).or_default() += 1;

        // Parallel calls together can take longer than their request.
        let sum: f64 = times.values().map(|ns| ns.max(0.0)).sum();
        let times = times.into_iter().map(|(part, ns)| {
            self.usage.entry(part).or_default().requests += 1;
            PartTime {
                part,
                ns: (ns.max(0.0) * elapsed / sum.max(1.0)) as f32,
            }
        });
        times.collect()
    }
}

/// Returns the span whose time includes that of another one. A lazy query runs after its parent has returned.
pub(super) fn around(trace: &Trace<'_>, parent: usize, span: usize) -> usize {
    let inner = &trace.spans[span];
    let was_running = |above: &usize| {
        let outer = &trace.spans[*above];
        let end = outer.start_unix_ns.saturating_add(outer.duration_ns);
        trace.records[*above].calls > 1 || outer.service != inner.service || inner.start_unix_ns < end
    };
    let ancestors = std::iter::successors(Some(parent), |above| trace.calls.parents[*above]);
    ancestors.take(ANCESTORS_MAX).find(was_running).unwrap_or(parent)
}
