//! `CallCosts`: what a new call costs. It is stated, measured by `cleave record`, or drawn from the remote calls that
//! are most like it.

use std::collections::{BTreeMap, HashSet};

use cleave_common::statistics::median;
use cleave_load_model::schedule::splitmix64;
use cleave_protocol::api::predictions::{NewCallCost, PricedEdgeKind};

use super::list;
use super::measured_costs::{MeasuredCosts, Payload};
use super::modules::Modules;
use super::prices::CALLS_MIN;
use super::span_set::SpanSet;
use super::workload::{Boundary, Call, Ends, Request, Workload};
use crate::REPLAYS_MIN;
use crate::assumptions::WAITING_FACTOR;
use crate::document::precise;
use crate::engine::Bounds;
use crate::engine::outcome::quantiles;

/// Number of replayed steps up to which requests are repeated with other costs.
const REPEATED_STEPS_MAX: usize = 500_000;

#[derive(Debug)]
enum Source {
    Stated(u64),
    Measured(MeasuredCosts),
    /// The costs of remote calls in the order of time, and their edges.
    Similar {
        costs: Vec<Bounds<u64>>,
        edges: Vec<String>,
    },
    /// With the reason.
    Unknown(String),
}

/// What one new call costs, in ns.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewCost {
    pub alone: Bounds<f64>,
    /// What each call adds that runs at the same time.
    pub per_parallel_call: Bounds<f64>,
}

#[derive(Debug)]
pub(super) struct CallCosts {
    source: Source,
    seed: u64,
    /// Number of replays of a request that gets new calls.
    pub repeats: usize,
}

impl CallCosts {
    pub(super) fn new(set: &SpanSet, workload: &Workload, modules: &Modules) -> Self {
        let source = match (set.request.call_cost_ns, &set.measured_costs) {
            (Some(cost), _) => Source::Stated(cost),
            (None, Some(measured)) => Source::Measured(measured.clone()),
            (None, None) => similar_calls(workload, modules),
        };

        let repeats = match source {
            Source::Similar { .. } => REPLAYS_MIN
                .div_ceil(workload.requests.len().max(1))
                .min(REPEATED_STEPS_MAX / workload.steps.len().max(1)),
            _ => 1,
        };
        Self {
            source,
            seed: set.request.seed,
            repeats: repeats.max(1),
        }
    }

    /// Returns the cost of a small call, or why it is not known.
    pub(super) fn summary(&self) -> Result<NewCallCost, &str> {
        let of = |costs: &[Bounds<u64>]| {
            let mut lower = Vec::from_iter(costs.iter().map(|cost| cost.lower));
            let mut rest = Vec::from_iter(costs.iter().map(|cost| cost.upper.saturating_sub(cost.lower)));
            NewCallCost {
                calls: 0,
                cost_ns: quantiles(&mut lower, costs.len()).unwrap_or_default(),
                frameworks_ns: median(&mut rest),
                edges: Vec::new(),
                measured_with: None,
            }
        };
        match &self.source {
            Source::Stated(ns) => Ok(of(&[Bounds::exact(*ns)])),
            Source::Measured(measured) => Ok(NewCallCost {
                measured_with: Some(measured.libraries.clone()),
                ..of(&[measured.of(Payload::default()).alone.map(|ns| ns as u64)])
            }),
            Source::Similar { costs, edges } => Ok(NewCallCost {
                calls: costs.len() as u64,
                edges: edges.clone(),
                ..of(costs)
            }),
            Source::Unknown(reason) => Err(reason),
        }
    }

    /// Returns a function that gives the cost of each new call of one replay, if that is known. Drawn costs are
    /// neighbours in time, because a busy moment slows down all calls of a request.
    pub(super) fn draw(&self, request: &Request, repeat: usize) -> impl FnMut(&Call) -> Option<NewCost> {
        let mut next = splitmix64(self.seed ^ request.key, repeat as u64) as usize;
        move |call| {
            let alone = match &self.source {
                Source::Stated(ns) => Bounds::exact(*ns),
                Source::Measured(measured) => {
                    // A recording is of one program, so each concurrent request may have a call before this one.
                    let mut cost = measured.of(call.payload);
                    cost.alone.upper += cost.per_parallel_call.upper * f64::from(request.beside);
                    return Some(cost);
                }
                Source::Similar { costs, .. } => {
                    next = next.wrapping_add(1) % costs.len();
                    costs[next]
                }
                Source::Unknown(_) => return None,
            };

            // Such a cost may be all network, which calls can share, or all work of the caller's thread.
            let alone = alone.map(|ns| ns as f64);
            Some(NewCost {
                alone,
                per_parallel_call: Bounds { lower: 0.0, ..alone },
            })
        }
    }
}

fn similar_calls(workload: &Workload, modules: &Modules) -> Source {
    let remote = |call: &Call| {
        let Boundary { ends, is_remote } = workload.boundaries[call.boundary as usize];
        // Services that are split may share a process now, so only calls that certainly leave it count.
        let is_remote = is_remote.unwrap_or_else(|| !modules.is_by_service());
        let cost = call.price?.small;
        (is_remote && ends.kind == PricedEdgeKind::Service && cost.lower > 0).then_some((ends, cost))
    };
    let requests = workload.requests.iter().filter(|request| !request.is_copy);
    let all = requests
        .flat_map(|request| workload.calls_of(request))
        .filter_map(remote);

    // A new call begins in a service with modules, and stays in its network.
    let is_inner = |ends: Ends| workload.edges[&ends].from_outside == 0;
    let choices: [&dyn Fn(Ends) -> bool; 3] = [
        &|ends| is_inner(ends) && modules.divides(ends.caller),
        &is_inner,
        &|_| true,
    ];
    let mut choices = choices
        .into_iter()
        .map(|is_similar| Vec::from_iter(all.clone().filter(|(ends, _)| is_similar(*ends))));
    let Some(calls) = choices.find(|calls| calls.len() >= CALLS_MIN) else {
        return Source::Unknown(format!(
            "fewer than {CALLS_MIN} calls with a client and a server span are known to leave their process"
        ));
    };

    let (used, costs): (HashSet<Ends>, Vec<Bounds<u64>>) = calls.into_iter().unzip();
    let transport = |ends: &Ends| Some((workload.edge_name(*ends), workload.edges[ends].price.transport?));
    let transports: BTreeMap<String, u64> = used.iter().filter_map(transport).collect();
    let cheapest = transports.values().copied().min().unwrap_or(0);
    if transports.values().any(|ns| *ns / WAITING_FACTOR > cheapest) {
        let edges = transports
            .iter()
            .map(|(edge, ns)| format!("{edge}: {}", precise(*ns)));
        return Source::Unknown(format!("remote calls differ widely ({})", list(edges)));
    }
    Source::Similar {
        costs,
        edges: transports.into_keys().collect(),
    }
}
