//! Costs of calls over each transport, from stored calls or from the server's estimate.
//!
//! A replay draws calls to processes that had been idle for about as long. It takes consecutive ones, because a busy
//! moment slows down all calls of a request. With only an estimate, all calls cost the same, so the predicted tail is
//! too short.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cleave_common::statistics::{median, percentile};
use cleave_load_model::schedule::splitmix64;
use cleave_protocol::Transport;
use cleave_protocol::api::edge_costs::EdgeCosts;
use serde::Serialize;

use super::idle::{IdleClass, classify};
use super::places::Places;
use super::request::Request;
use crate::assumptions::UNSEEN_FACTOR;

/// Minimum number of stored calls over a transport. Fewer are not representative.
const CALLS_MIN: usize = 30;
/// Minimum number of stored calls after similar pauses. With fewer, those after other pauses are used.
const CLASS_CALLS_MIN: usize = 10;

/// Source of a cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Basis {
    /// Stored calls over the same transport on this machine.
    Calls,
    /// The server's estimate from few calls or its built-in benchmark, because not enough calls are stored.
    Estimate,
}

/// Costs of calls over one transport.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransportCosts {
    pub basis: Basis,
    /// Time that each call travelled, in ns.
    calls: CallTimes,
    /// The lower bound for each class.
    cheap: [u64; IdleClass::COUNT],
}

/// Times of calls by [`IdleClass`], in the order of the calls.
type CallTimes = [Vec<u64>; IdleClass::COUNT];

/// The requests of one placement, and that placement if its network may be emulated.
pub type Calls<'c> = (&'c [Request], Option<&'c Places>);

/// Costs of calls by transport.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Costs {
    by_transport: BTreeMap<Transport, TransportCosts>,
}

impl Costs {
    /// Collects the costs of stored requests. Each source has those of one placement, and the most similar one comes
    /// first. `estimates` has the costs of transports without enough calls.
    pub fn new(sources: &[Calls<'_>], estimates: &EdgeCosts) -> Self {
        let mut stored: BTreeMap<Transport, CallTimes> = BTreeMap::new();
        for source in sources {
            for (transport, found) in call_times(*source) {
                let known = stored.entry(transport).or_default();
                for (known, found) in known.iter_mut().zip(found) {
                    if known.len() < CLASS_CALLS_MIN {
                        known.extend(found);
                    }
                }
            }
        }
        let mut by_transport = estimated_costs(estimates);
        for (transport, calls) in stored {
            let costs = TransportCosts {
                basis: Basis::Calls,
                cheap: calls.clone().map(|mut times| percentile(&mut times, 250)),
                calls,
            };
            if costs.count() >= CALLS_MIN {
                by_transport.insert(transport, costs);
            }
        }
        Self { by_transport }
    }

    /// Adds to each estimate the time to wake a process, which a benchmark never has to.
    pub fn add_wake_ups(&mut self, in_loop_ns: u64, after_pause_ns: u64) {
        let remote = self
            .by_transport
            .iter_mut()
            .filter(|(transport, _)| transport.is_between_nodes());
        for (_, costs) in remote.filter(|(_, costs)| costs.basis == Basis::Estimate) {
            for (class, (calls, cheap)) in costs.calls.iter_mut().zip(&mut costs.cheap).enumerate() {
                let ns = if class == IdleClass::IN_USE.index() { in_loop_ns } else { after_pause_ns };
                calls.iter_mut().chain([cheap]).for_each(|cost| *cost += ns);
            }
        }
    }

    /// Returns the costs of calls over a transport.
    pub fn over(&self, transport: Transport) -> Option<&TransportCosts> {
        self.by_transport.get(&transport)
    }
}

impl TransportCosts {
    /// Returns the cost of a call in ns. `draw` selects the first call of a request, `index` counts its calls.
    pub fn draw(&self, idle: IdleClass, draw: u64, index: usize) -> u64 {
        let calls = &self.calls[self.similar(idle)];
        // The same share of each class, so that its calls belong to about the same time.
        let start = (u128::from(splitmix64(draw, 0)) * calls.len() as u128) >> 64;
        calls
            .get((start as usize + index) % calls.len().max(1))
            .copied()
            .unwrap_or_default()
    }

    /// Returns true if enough calls to processes are stored that had been idle for at least about as long.
    pub fn covers(&self, idle: IdleClass) -> bool {
        let calls = self.calls[idle.index()..].iter();
        calls.map(Vec::len).sum::<usize>() >= CLASS_CALLS_MIN
    }

    /// Returns the least that a call costs, in ns.
    pub fn cheap(&self, idle: IdleClass) -> u64 {
        self.cheap[self.similar(idle)]
    }

    /// Returns the class with the most similar pauses that has enough calls.
    fn similar(&self, idle: IdleClass) -> usize {
        let classes = self.calls.iter().enumerate();
        let nearest = classes
            .filter(|(_, calls)| !calls.is_empty())
            .min_by_key(|(index, calls)| {
                let is_rare = calls.len() < CLASS_CALLS_MIN;
                (is_rare, index.abs_diff(idle.index()), Reverse(*index))
            });
        nearest.map_or(0, |(index, _)| index)
    }

    /// Returns the number of calls.
    pub fn count(&self) -> usize {
        self.calls.iter().map(Vec::len).sum()
    }

    /// Returns the median time on the way to the callee and back, in ns.
    pub fn round_trip_p50_ns(&self) -> u64 {
        median(&mut self.calls.concat())
    }
}

/// Returns the times of the calls of one placement.
fn call_times((requests, places): Calls<'_>) -> BTreeMap<Transport, CallTimes> {
    let classes = classify(requests, |call| call.nodes.clone());
    let mut times: BTreeMap<Transport, CallTimes> = BTreeMap::new();
    let calls = requests
        .iter()
        .zip(&classes)
        .flat_map(|(request, classes)| request.calls().zip(classes));
    for (call, idle) in calls.filter(|(call, _)| call.transport != Transport::Queue) {
        let emulated = places.map_or(0, |places| places.route(call).emulated_ns() as u64);
        times.entry(call.transport).or_default()[idle.index()]
            .push(call.round_trip_ns.saturating_sub(emulated));
    }
    times
}

/// Returns the server's estimate for each transport. It includes the time to copy arguments and results, so that of the
/// cheapest edge is closest to the transport's own cost.
fn estimated_costs(costs: &EdgeCosts) -> BTreeMap<Transport, TransportCosts> {
    let mut cheapest: BTreeMap<Transport, u64> = BTreeMap::new();
    for estimate in costs.edges.iter().flat_map(|edge| &edge.transport_costs) {
        let cost = cheapest.entry(estimate.transport.transport()).or_insert(u64::MAX);
        *cost = estimate.overhead_ns.min(*cost);
    }
    let costs = |round_trip_ns: u64| TransportCosts {
        basis: Basis::Estimate,
        calls: std::array::from_fn(|_| vec![round_trip_ns]),
        cheap: [round_trip_ns / UNSEEN_FACTOR; IdleClass::COUNT],
    };
    cheapest
        .into_iter()
        .map(|(transport, ns)| (transport, costs(ns)))
        .collect()
}
