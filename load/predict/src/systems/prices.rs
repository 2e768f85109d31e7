//! What each call costs: its transport, and the frameworks on both sides. Waiting is neither. Pure.
//!
//! The overhead of a call is its client time minus its server time. Up to a multiple of the cheapest calls of its kind,
//! that is transport. A call beyond that has waited, and its transport is the usual one.
//!
//! Routing, middleware and encoding lie within the server span, and preparing and decoding outside of the client span.
//! No span shows them, so they are estimated: from the own time of the callee's cheapest requests, and from the shortest
//! gaps around the caller's calls. The factors are fitted to Flask, Express and FastAPI (`cargo xtask interop`), and to
//! the random systems of the tests.

use std::collections::HashMap;
use std::hash::Hash;

use cleave_common::statistics::median;
use cleave_protocol::TraceId;
use cleave_protocol::api::predictions::PricedEdgeKind;
use cleave_traces::service_calls::Name;

use super::workload::{Ends, Workload};
use crate::engine::steps::Step;

/// Minimum number of calls for a usual overhead.
pub(super) const CALLS_MIN: usize = 30;
/// Minimum number of requests or gaps of one kind for an estimate of a framework.
const ESTIMATES_MIN: usize = 5;
/// An overhead is transport up to this multiple of the 5th percentile, and this much more.
const USUAL: (u64, u64) = (4, 200_000);
/// The framework of one side takes at most this multiple of the transport. More own time is taken to be work.
const FRAMEWORK_PER_TRANSPORT_MAX: u64 = 2;

/// The same if health checks show it, because some of them ask a database that has no spans.
const CHECKED_PER_TRANSPORT_MAX: u64 = 5;
/// The shares of the callee's and of the caller's framework that are certain, if health checks show the former.
const CERTAIN: [f64; 2] = [0.8, 0.5];
/// A real request takes longer in a framework than the cheapest one does, by up to this factor.
const REAL_PER_CHEAPEST: f64 = 1.33;
/// A slow transport stands for slow frameworks up to this factor. More is taken to be the network's delay.
const SLOWDOWN_MAX: f64 = 1.5;
/// An answer may be large if the gap after its call exceeds the usual one by this share of the frameworks.
const LARGE_MIN: f64 = 0.7;
/// Encoding and decoding a large answer take at most this multiple of the callee's time beyond its framework.
const BOTH_SIDES_PER_CALLEE: f64 = 1.5;

/// Times in ns by a key.
#[derive(Debug)]
pub(super) struct Times<K>(HashMap<K, Vec<u64>>);

impl<K> Default for Times<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Eq + Hash> Times<K> {
    pub(super) fn add(&mut self, key: K, ns: u64) {
        self.0.entry(key).or_default().push(ns);
    }

    /// Returns for each group of keys the lowest median of one key.
    fn cheapest<G: Eq + Hash>(&mut self, group: impl Fn(&K) -> G) -> HashMap<G, u64> {
        let mut cheapest = HashMap::new();
        for (key, times) in self
            .0
            .iter_mut()
            .filter(|(_, times)| times.len() >= ESTIMATES_MIN)
        {
            let known = cheapest.entry(group(key)).or_insert(u64::MAX);
            *known = median(times).min(*known);
        }
        cheapest
    }
}

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Served {
    pub service: Name,
    /// The instrumentation that has traced it.
    pub library: Option<Name>,
    pub label: Name,
    pub is_probe: bool,
}

/// What the framework of a service takes for a small request.
#[derive(Debug, Clone, Copy, Default)]
struct Framework {
    ns: u64,
    /// True if health checks show it. They do no work, which the cheapest of other requests may do.
    is_certain: bool,
}

/// A group of the calls of an edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Calls {
    All,
    /// Those to one operation of the callee.
    To(Name),
    /// Those that the requests of the first operation make to the second.
    Within(Name, Name),
}

/// The overhead of calls that did not wait.
#[derive(Debug, Clone, Copy)]
struct Usual {
    /// The 5th percentile.
    cheap: u64,
    median: u64,
    limit: u64,
    calls: usize,
}

impl Usual {
    fn of(overheads: &mut [u64]) -> Self {
        overheads.sort_unstable();
        let positive = &overheads[overheads.partition_point(|ns| *ns == 0)..];
        let cheap = positive.get(positive.len() / 20).copied().unwrap_or_default();
        let limit = cheap.saturating_mul(USUAL.0).saturating_add(USUAL.1);
        let count = overheads.partition_point(|ns| *ns <= limit);
        Self {
            cheap,
            median: median(&mut overheads[..count]),
            limit,
            calls: overheads.len(),
        }
    }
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

/// Sets the cost of each crossing, and the price of each edge.
pub(super) fn assign(workload: &mut Workload) {
    let usual = usual_overheads(workload);
    let callers = caller_frameworks(workload);
    let callees = callee_frameworks(&mut workload.own_times);
    let mut frameworks = Times::default();
    let mut prices: HashMap<Ends, EdgePrice> = HashMap::new();
    for request in &workload.requests {
        let gaps_after = gaps_after(&workload.steps[request.steps.clone()]);
        for crossing in &mut workload.crossings[request.crossings.clone()] {
            let ends = workload.boundaries[crossing.boundary as usize].ends;
            if workload.undercounted.contains(&ends.caller) || workload.edges[&ends].is_too_coarse() {
                continue;
            }
            let is_known = |usual: &&Usual| crossing.overhead_ns.is_some() || usual.calls >= ESTIMATES_MIN;
            let Some(of_edge) = usual.get(&(ends, Calls::All)).filter(is_known) else {
                continue;
            };
            let Usual { median, limit, .. } =
                *usual.get(&(ends, Calls::To(crossing.label))).unwrap_or(of_edge);
            let overhead = crossing.overhead_ns.unwrap_or(median);
            if ends.kind == PricedEdgeKind::Database {
                // A statement is all that its client span shows. The cheapest ones are little more than a round trip.
                crossing.cost_ns = Some([overhead.min(of_edge.cheap), overhead.min(limit)]);
                continue;
            }
            let price = prices.entry(ends).or_default();
            price.transport = Some(of_edge.median);
            if overhead > limit {
                price.waited += 1;
                price.waiting = price.waiting.saturating_add(overhead - median);
                price.example.get_or_insert(request.trace);
            }
            let transport = if overhead > limit { median } else { overhead };
            crossing.waiting_ns = overhead - transport;
            let sides = Sides {
                transport: median,
                callee: callees.get(&ends.callee).copied().unwrap_or_default(),
                own: crossing.own_ns,
                caller: callers.get(&ends.caller).copied().unwrap_or_default(),
                gap_after: gaps_after[crossing.step as usize],
            };
            let [certain, cheapest, small, large] = sides.frameworks().map(|ns| ns as u64);
            frameworks.add(ends, cheapest);
            // In some operations a call is slower than usual, for example with cold caches outside of a loop. What slows
            // its transport there may slow its frameworks too.
            let here = usual.get(&(ends, Calls::Within(request.label, crossing.label)));
            let slowdown = here.map_or(1.0, |here| here.median as f64 / median.max(1) as f64);
            let possible = large.max((small as f64 * slowdown.min(SLOWDOWN_MAX)) as u64);
            crossing.cost_ns = Some([certain, possible].map(|ns| transport.saturating_add(ns)));
            // Health checks say nothing about a service that does not exist yet.
            crossing.new_cost_ns = [transport, transport.saturating_add(small)];
        }
    }
    for (ends, mut price) in prices {
        price.frameworks = frameworks.0.get_mut(&ends).map(|times| median(times));
        workload.edges.entry(ends).or_default().price = price;
    }
}

/// What the traces show of the frameworks around one call, in ns.
struct Sides {
    /// The usual transport of such calls.
    transport: u64,
    callee: Framework,
    /// The callee's own time in this call.
    own: Option<u64>,
    /// The caller's shortest time around a call, and its time after this one.
    caller: u64,
    gap_after: u64,
}

impl Sides {
    /// Returns the time of both frameworks: what is certain, that of the cheapest request, that of a small real one, and
    /// that with the encoding of a large answer.
    fn frameworks(&self) -> [f64; 4] {
        let most = self.transport.saturating_mul(FRAMEWORK_PER_TRANSPORT_MAX);
        let own = self.own.unwrap_or(self.callee.ns) as f64;
        let limit = if self.callee.is_certain {
            self.transport.saturating_mul(CHECKED_PER_TRANSPORT_MAX)
        } else {
            most
        };
        let callee = own.min(self.callee.ns.min(limit) as f64);
        let caller = (self.caller as f64).min((most as f64).max(callee * 1.5));
        let cheapest = callee + caller;
        let small = cheapest * REAL_PER_CHEAPEST;
        if !self.callee.is_certain {
            return [0.0, cheapest, small, small];
        }
        // A large answer takes time on both sides, which no span tells from work.
        let decoding = self.gap_after as f64 - caller;
        let encoding = ((own - callee) * BOTH_SIDES_PER_CALLEE)
            .min(decoding * 2.0)
            .min(self.transport as f64 + cheapest);
        let large = if decoding > cheapest * LARGE_MIN { small + encoding } else { small };
        [
            callee * CERTAIN[0] + caller.min(callee) * CERTAIN[1],
            cheapest,
            small,
            large,
        ]
    }
}

/// Returns the usual overhead of each edge, and of each group of its calls that is large enough.
fn usual_overheads(workload: &Workload) -> HashMap<(Ends, Calls), Usual> {
    let mut overheads = Times::default();
    for request in &workload.requests {
        for crossing in &workload.crossings[request.crossings.clone()] {
            let Some(overhead) = crossing.overhead_ns else {
                continue;
            };
            let ends = workload.boundaries[crossing.boundary as usize].ends;
            overheads.add((ends, Calls::All), overhead);
            overheads.add((ends, Calls::To(crossing.label)), overhead);
            overheads.add((ends, Calls::Within(request.label, crossing.label)), overhead);
        }
    }
    overheads
        .0
        .retain(|(_, calls), times| *calls == Calls::All || times.len() >= CALLS_MIN);
    overheads
        .0
        .iter_mut()
        .map(|(key, times)| (*key, Usual::of(times)))
        .collect()
}

/// Returns for each service the shortest time that it needs around a call.
fn caller_frameworks(workload: &Workload) -> HashMap<Name, u64> {
    let [mut before, mut after, mut in_loops] = std::array::from_fn(|_| Times::default());
    for request in &workload.requests {
        let steps = &workload.steps[request.steps.clone()];
        let gaps_after = gaps_after(steps);
        for crossing in workload.crossings[request.crossings.clone()]
            .iter()
            .filter(|crossing| crossing.step != 0)
        {
            let ends = workload.boundaries[crossing.boundary as usize].ends;
            if ends.kind == PricedEdgeKind::Service && crossing.overhead_ns.is_some() {
                let step = &steps[crossing.step as usize];
                let previous = (step.after != 0).then(|| &steps[step.after as usize]);
                let gaps = if previous.is_some_and(|previous| previous.label == step.label) {
                    &mut in_loops
                } else {
                    &mut before
                };
                gaps.add(
                    (ends.caller, step.label),
                    step.start.saturating_sub(previous.map_or(0, Step::end)),
                );
                after.add((ends.caller, step.label), gaps_after[crossing.step as usize]);
            }
        }
    }
    let [mut callers, after, in_loops] =
        [before, after, in_loops].map(|mut gaps| gaps.cheapest(|(caller, _)| *caller));
    for (caller, before) in &mut callers {
        *before += after.get(caller).map_or(0, |after| (*after).min(*before * 2));
    }
    // A gap in a loop has exactly the end of one call and the start of the next.
    callers.extend(in_loops);
    callers
}

/// Returns for each step the time from its end to whatever it starts.
fn gaps_after(steps: &[Step]) -> Vec<u64> {
    let mut gaps = vec![0; steps.len()];
    for step in steps.iter().rev() {
        for (after, at) in [(step.last, step.duration), (step.after, step.start)] {
            gaps[after as usize] = at.saturating_sub(steps[after as usize].end());
        }
    }
    gaps
}

/// Returns the own time of the health checks of each service, or else that of its cheapest requests. Services with the
/// same library have a similar framework, so the latter is at most twice the median of theirs.
fn callee_frameworks(own_times: &mut Times<Served>) -> HashMap<Name, Framework> {
    let cheapest = own_times.cheapest(|served| (served.service, served.library, served.is_probe));
    let mut cheapest = Vec::from_iter(cheapest);
    cheapest.sort_unstable_by_key(|((service, _, is_probe), ns)| (*service, !is_probe, *ns));
    cheapest.dedup_by_key(|((service, ..), _)| *service);
    let mut libraries = Times::default();
    cheapest
        .iter()
        .for_each(|((_, library, _), ns)| libraries.add(*library, *ns));
    let usual: HashMap<_, u64> = libraries
        .0
        .into_iter()
        .map(|(library, mut times)| (library, median(&mut times)))
        .collect();
    let framework = |((service, library, is_certain), ns): ((Name, Option<Name>, bool), u64)| {
        let ns = if is_certain { ns } else { ns.min(usual[&library].saturating_mul(2)) };
        (service, Framework { ns, is_certain })
    };
    cheapest.into_iter().map(framework).collect()
}
