//! What each remote call in the traces costs, and so what a merge saves. Pure.
//!
//! ```text
//! caller   ..gap..[---------- client span ----------]..gap..
//! callee                 [--- server span ---]
//! ```
//!
//! The lower bound is what spans measure: the overhead, which is the client time minus the server time, and what a
//! health check takes in the callee. The upper bound adds waiting, and as much of the gaps and of the callee's self time
//! as `assumptions` allows for frameworks and encoding.

use std::collections::HashMap;

use cleave_common::statistics::{median, percentile};
use cleave_protocol::TraceId;
use cleave_protocol::api::predictions::PricedEdgeKind;
use cleave_spans::service_calls::Name;

use super::workload::{Call, Ends, Workload};
use crate::assumptions::{TOLERANCE, UNSEEN_FACTOR, WAITING_FACTOR};
use crate::engine::Bounds;
use crate::engine::steps::{Step, offsets};

/// Minimum number of calls that have a distribution of their own.
pub(super) const CALLS_MIN: usize = 30;
/// Minimum number of overheads that stand for an unknown one, and of health checks.
const SAMPLES_MIN: usize = 5;
const OUTLIERS_PERMILLE: usize = (TOLERANCE * 1e3) as usize;

/// What one call costs, in ns.
#[derive(Debug, Clone, Copy)]
pub(super) struct Price {
    /// What a merge saves.
    pub whole: Bounds<u64>,
    /// What a new call like it would cost, without waiting and without a large response.
    pub small: Bounds<u64>,
}

/// What the calls of an edge cost, in ns.
#[derive(Debug, Clone, Default)]
pub(super) struct EdgePrice {
    pub transport: Option<u64>,
    pub frameworks: Option<u64>,
    /// Number of calls that waited, and the sum of their waits.
    pub waited: u64,
    pub waiting: u64,
    pub example: Option<TraceId>,
}

/// Calls of an edge that are compared with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Group {
    ends: Ends,
    callee_operation: Option<Name>,
    request_operation: Option<Name>,
}

impl Group {
    /// Returns the groups of a call, the narrowest first.
    fn all(ends: Ends, call: &Call, request: Name) -> [Self; 3] {
        let edge = Self {
            ends,
            callee_operation: None,
            request_operation: None,
        };
        let operation = Self {
            callee_operation: Some(call.label),
            ..edge
        };
        [
            Self {
                request_operation: Some(request),
                ..operation
            },
            operation,
            edge,
        ]
    }
}

/// The distribution of the overheads of a group, in ns.
#[derive(Debug, Clone, Copy)]
struct Overheads {
    count: usize,
    /// The smallest and the largest one that is no outlier.
    cheap: u64,
    slow: u64,
    /// A call with a larger overhead has waited.
    waiting_above: u64,
    /// The median of the calls that did not wait.
    transport: u64,
}

impl Overheads {
    fn of(mut times: Vec<u64>) -> Self {
        let mut positive = Vec::from_iter(times.iter().copied().filter(|ns| *ns > 0));
        let cheap = percentile(&mut positive, OUTLIERS_PERMILLE);
        let slow = percentile(&mut times, 1_000 - OUTLIERS_PERMILLE);
        let count = times.len();

        let waiting_above = cheap.saturating_mul(WAITING_FACTOR);
        times.retain(|ns| *ns <= waiting_above);
        Self {
            count,
            cheap,
            slow,
            waiting_above,
            transport: median(&mut times),
        }
    }
}

/// The time of a caller around a call that has no span, in ns.
#[derive(Debug, Clone, Copy, Default)]
struct Gaps {
    before: u64,
    after: u64,
}

/// Sets the price of each call and of each edge.
pub(super) fn assign(workload: &mut Workload) {
    let groups = overheads(workload);
    let checks = workload
        .health_checks
        .iter_mut()
        .filter(|(_, times)| times.len() >= SAMPLES_MIN);
    let checks: HashMap<Name, u64> = checks
        .map(|(service, times)| (*service, percentile(times, OUTLIERS_PERMILLE)))
        .collect();

    let mut frameworks: HashMap<Ends, Vec<u64>> = HashMap::new();
    for request in &workload.requests {
        let gaps = gaps(&workload.steps[request.steps.clone()]);
        for call in &mut workload.calls[request.calls.clone()] {
            let ends = workload.boundaries[call.boundary as usize].ends;
            let edge = workload.edges.entry(ends).or_default();
            let [narrow, wide, of_edge] =
                Group::all(ends, call, request.label).map(|group| groups.get(&group));
            let Some(of_edge) = of_edge else { continue };
            let is_unknown = call.overhead_ns.is_none() && of_edge.count < SAMPLES_MIN;
            if is_unknown || edge.is_too_coarse() || workload.undercounted.contains(&ends.caller) {
                continue;
            }

            let similar = narrow.or(wide).unwrap_or(of_edge);
            let overhead = call.overhead_ns.unwrap_or(similar.transport);
            if ends.kind == PricedEdgeKind::Database {
                // A statement is all that its client span shows. The cheapest ones are little more than a round trip.
                let whole = Bounds {
                    lower: of_edge.cheap,
                    upper: similar.waiting_above,
                }
                .map(|ns| ns.min(overhead));
                call.price = Some(Price { whole, small: whole });
                continue;
            }

            let gaps = call.step.map(|step| gaps[step.index()]).unwrap_or_default();
            let price = price(call, similar, gaps, checks.get(&ends.callee).copied());
            call.price = Some(price);
            frameworks
                .entry(ends)
                .or_default()
                .push(price.small.upper - price.small.lower);

            edge.price.transport = Some(of_edge.transport);
            if overhead > similar.waiting_above {
                edge.price.waited += 1;
                edge.price.waiting = edge.price.waiting.saturating_add(overhead - similar.transport);
                edge.price.example.get_or_insert(request.trace);
            }
        }
    }

    limit_outliers(workload);
    for (ends, mut times) in frameworks {
        workload.edges.entry(ends).or_default().price.frameworks = Some(median(&mut times));
    }
}

/// Lowers the few upper bounds that are far above those of similar calls. A trace that has lost spans has such gaps.
fn limit_outliers(workload: &mut Workload) {
    let mut groups: HashMap<Group, Vec<usize>> = HashMap::new();
    for request in workload.requests.iter().filter(|request| !request.is_copy) {
        for (index, call) in request.calls.clone().zip(workload.calls_of(request)) {
            let [narrowest, ..] = Group::all(workload.ends(call), call, request.label);
            groups.entry(narrowest).or_default().push(index);
        }
    }

    for indexes in groups.into_values() {
        let prices = indexes.iter().filter_map(|index| workload.calls[*index].price);
        let mut assumed =
            Vec::from_iter(prices.map(|price| price.whole.upper.saturating_sub(price.whole.lower)));
        let assumed_max = percentile(&mut assumed, 1_000 - OUTLIERS_PERMILLE);
        for index in indexes {
            if let Some(Price { whole, .. }) = &mut workload.calls[index].price {
                whole.upper = whole.upper.min(whole.lower.saturating_add(assumed_max));
            }
        }
    }
}

/// `health_check` is the time that the callee needs for a request without work.
fn price(call: &Call, similar: &Overheads, gaps: Gaps, health_check: Option<u64>) -> Price {
    let at_most = |seen: u64| seen.saturating_mul(UNSEEN_FACTOR);
    let sum = |parts: &[u64]| parts.iter().fold(0, |sum: u64, ns| sum.saturating_add(*ns));

    let overhead = call.overhead_ns.unwrap_or(similar.transport);
    let transport = if overhead > similar.waiting_above { similar.transport } else { overhead };
    let waiting = overhead.min(similar.slow).saturating_sub(transport);

    // Some health checks ask a database that has no spans.
    let checked = health_check.unwrap_or(0).min(at_most(similar.transport));
    let framework_max = at_most(similar.transport.max(checked));
    let self_time = call.callee_self_ns.unwrap_or(checked);
    let in_callee = self_time.min(framework_max);

    // Before a parallel call, the caller has also prepared the others.
    let around = gaps.before + gaps.after;
    let in_caller = around.min(framework_max.saturating_mul(1 + u64::from(call.beside)));

    let encoding = (self_time - in_callee).min(at_most(gaps.after));
    let decoding = (around - in_caller).min(gaps.after).min(self_time);
    Price {
        whole: Bounds {
            lower: sum(&[transport, checked.min(self_time)]),
            upper: sum(&[transport, waiting, in_callee, in_caller, encoding, decoding]),
        },
        small: Bounds {
            lower: transport,
            upper: sum(&[transport, in_callee, in_caller.min(framework_max)]),
        },
    }
}

/// Returns the distribution of each edge, and of each smaller group that has enough calls.
fn overheads(workload: &Workload) -> HashMap<Group, Overheads> {
    let mut groups: HashMap<Group, Vec<u64>> = HashMap::new();
    for request in &workload.requests {
        for call in workload.calls_of(request) {
            let Some(overhead) = call.overhead_ns else {
                continue;
            };
            for group in Group::all(workload.ends(call), call, request.label) {
                groups.entry(group).or_default().push(overhead);
            }
        }
    }

    groups.retain(|group, times| group.callee_operation.is_none() || times.len() >= CALLS_MIN);
    groups
        .into_iter()
        .map(|(group, times)| (group, Overheads::of(times)))
        .collect()
}

/// Returns the gaps of each step. The one between two calls of a loop belongs to the first.
fn gaps(steps: &[Step]) -> Vec<Gaps> {
    let starts = offsets(steps);
    let end = |at: usize| starts[at] + steps[at].duration;

    let mut gaps = vec![Gaps::default(); steps.len()];
    for (at, step) in steps.iter().enumerate().rev() {
        if let Some(last) = step.links.last_child {
            gaps[last.index()].after = end(at).saturating_sub(end(last.index()));
        }

        gaps[at].before = step.start;
        if let Some(predecessor) = step.links.predecessor {
            let gap = starts[at].saturating_sub(end(predecessor.index()));
            gaps[predecessor.index()].after = gap;
            gaps[at].before = if steps[predecessor.index()].label == step.label { 0 } else { gap };
        }
    }

    for (at, step) in steps.iter().enumerate() {
        if let Some(joined) = step.links.joins {
            gaps[at].after = gaps[joined.index()].after;
        }
    }
    gaps
}
