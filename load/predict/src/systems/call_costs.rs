//! `CallCosts`: what a new call costs. It is stated, measured by `cleave record`, or drawn from the remote calls that
//! are most like it.

use std::collections::{BTreeMap, HashSet};

use cleave_common::statistics::median;
use cleave_load_model::schedule::splitmix64;
use cleave_protocol::api::predictions::{NewCallCost, PricedEdgeKind};

use super::list;
use super::modules::Modules;
use super::prices::CALLS_MIN;
use super::recorded::CostCurve;
use super::span_set::SpanSet;
use super::workload::{Boundary, Crossing, Ends, Request, Workload};
use crate::document::precise;
use crate::engine::outcome::quantiles;
use crate::handlers::estimate::REPLAYS_MIN;

/// Number of replayed steps up to which requests are repeated with other costs.
const REPEATED_STEPS_MAX: usize = 500_000;
/// Largest ratio of the transports of two edges at which both can stand for a new one.
const SPREAD_MAX: u64 = 5;
/// In a loop, only the first call finds cold caches. The others cost at most this multiple of a cheap one, as fitted to
/// the recorded shops of `cargo xtask interop`.
const WARM_PER_CHEAP_MAX: f64 = 1.75;

/// Costs of new calls in ns. Those of one request are neighbours, because a busy moment slows down all of them.
#[derive(Debug, Default)]
pub(super) struct CallCosts {
    /// The transport, and that with the frameworks.
    costs: Vec<[u64; 2]>,
    /// The edges that they are from.
    edges: Vec<String>,
    curve: Option<CostCurve>,
    /// Why there are none.
    pub lack: String,
    seed: u64,
    /// Number of replays of a request that gets new calls.
    pub repeats: usize,
}

impl CallCosts {
    pub(super) fn new(set: &SpanSet, workload: &Workload, modules: &Modules) -> Self {
        let request = &set.request;
        let found = match (request.call_cost_ns, &set.cost_curve) {
            (None, Some(curve)) => Self {
                costs: vec![curve.at(0)],
                curve: Some(curve.clone()),
                ..Self::default()
            },
            (Some(cost), _) => Self {
                costs: vec![[cost; 2]],
                ..Self::default()
            },
            (None, None) => Self::measured(workload, modules),
        };
        let repeats = REPLAYS_MIN
            .div_ceil(workload.requests.len().max(1))
            .min(REPEATED_STEPS_MAX / workload.steps.len().max(1));
        Self {
            repeats: if found.costs.len() > 1 { repeats.max(1) } else { 1 },
            seed: request.seed,
            ..found
        }
    }

    fn measured(workload: &Workload, modules: &Modules) -> Self {
        let ends = |crossing: &Crossing| workload.boundaries[crossing.boundary as usize].ends;
        let is_remote = |crossing: &&Crossing| {
            let Boundary { ends, is_remote } = workload.boundaries[crossing.boundary as usize];
            // Services that are split may share a process now, so only calls that certainly leave it count.
            let is_remote = is_remote.unwrap_or_else(|| !modules.is_by_service());
            is_remote && ends.kind == PricedEdgeKind::Service && crossing.new_cost_ns[0] > 0
        };
        let is_inner = |ends: Ends| workload.edges[&ends].from_outside == 0;
        // A new call begins in a service with modules, and stays in its network.
        let choices: [&dyn Fn(Ends) -> bool; 3] = [
            &|ends| is_inner(ends) && modules.divides(ends.caller),
            &is_inner,
            &|_| true,
        ];
        let calls = choices.into_iter().map(|is_similar| {
            Vec::from_iter(
                workload
                    .crossings
                    .iter()
                    .filter(is_remote)
                    .filter(|crossing| is_similar(ends(crossing))),
            )
        });
        let Some(calls) = calls.into_iter().find(|calls| calls.len() >= CALLS_MIN) else {
            let lack = format!(
                "fewer than {CALLS_MIN} calls with a client and a server span are known to leave their process"
            );
            return Self {
                lack,
                ..Self::default()
            };
        };
        let used: HashSet<Ends> = calls.iter().map(|crossing| ends(crossing)).collect();
        let transports = used
            .iter()
            .filter_map(|ends| Some((workload.edge_name(*ends), workload.edges[ends].price.transport?)));
        let transports: BTreeMap<String, u64> = transports.collect();
        if transports.values().max()
            > transports
                .values()
                .min()
                .map(|ns| ns.saturating_mul(SPREAD_MAX))
                .as_ref()
        {
            let edges = transports
                .iter()
                .map(|(edge, ns)| format!("{edge}: {}", precise(*ns)));
            let lack = format!("remote calls differ widely ({})", list(edges));
            return Self {
                lack,
                ..Self::default()
            };
        }
        Self {
            costs: calls.iter().map(|crossing| crossing.new_cost_ns).collect(),
            edges: transports.into_keys().collect(),
            ..Self::default()
        }
    }

    pub(super) fn summary(&self) -> Option<NewCallCost> {
        let mut frameworks = Vec::from_iter(
            self.costs
                .iter()
                .map(|[transport, all]| all.saturating_sub(*transport)),
        );
        let mut transports = Vec::from_iter(self.costs.iter().map(|[transport, _]| *transport));
        Some(NewCallCost {
            calls: if self.edges.is_empty() { 0 } else { self.costs.len() as u64 },
            cost_ns: quantiles(&mut transports, self.costs.len())?,
            frameworks_ns: median(&mut frameworks),
            edges: self.edges.clone(),
            measured_with: self.curve.as_ref().map(|curve| curve.libraries.clone()),
        })
    }

    /// Returns a function that gives the cost of each new call of one replay, if that is known.
    pub(super) fn draw(&self, request: &Request, repeat: usize) -> impl FnMut(&Crossing) -> Option<[u64; 2]> {
        let first = splitmix64(self.seed ^ request.key, repeat as u64) as usize % self.costs.len().max(1);
        let mut drawn = self.costs[first..]
            .iter()
            .chain(self.costs.iter().cycle())
            .copied();
        let mut previous = None;
        move |crossing| {
            let Some(curve) = &self.curve else {
                return drawn.next();
            };
            let [cheap, slow] = curve.at(crossing.bytes);
            let warm = slow.min((cheap as f64 * WARM_PER_CHEAP_MAX) as u64);
            let is_repeated = previous.replace(crossing.label) == Some(crossing.label);
            Some([cheap, if is_repeated { warm } else { slow }])
        }
    }
}
