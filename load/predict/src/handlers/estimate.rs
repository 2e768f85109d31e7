//! Estimates latencies in another placement by replaying stored requests. Pure.
//!
//! Each call that travels in another way gets the cost of a stored call over its new transport, to a process that had
//! been idle for about as long. The higher or lower CPU load slows down or speeds up the work, in busy moments more
//! than in others. A call that is batched with an earlier one keeps only the work of its callee.

mod earlier;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_common::splitmix64::to_unit_f64;
use cleave_load_model::schedule::splitmix64;
use cleave_protocol::{EdgeName, HandlerName, TraceId, Transport};

pub use self::earlier::move_to_current;
use super::costs::{Basis, Costs, TransportCosts};
use super::idle::{IdleClass, classify};
use super::places::{Places, Route};
use super::queueing::Usage;
use super::report::{EdgeRow, Row};
use super::request::{Call, Replayed, Request};
use crate::REPLAYS_MIN;
use crate::assumptions::UNSEEN_FACTOR;
use crate::engine::Bounds;
use crate::engine::outcome::{Durations, Operation, Outcome};
use crate::names;

/// What a prediction depends on.
#[derive(Debug, Clone, Copy)]
pub struct Input<'i> {
    /// Requests in the current placement.
    pub requests: &'i [Request],
    /// The operation of each name of a request.
    pub operations: &'i HashMap<&'i str, String>,
    /// The current placement.
    pub current: &'i Places,
    /// The placement to predict.
    pub target: &'i Places,
    /// Costs of calls by transport.
    pub costs: &'i Costs,
    /// Use of the machine during the requests. `None` leaves the effect of a higher load out.
    pub usage: Option<Usage>,
    /// Seed of the random costs.
    pub seed: u64,
}

/// Predicted latencies.
#[derive(Debug)]
pub struct Estimate<'i> {
    pub outcome: Outcome<'i>,
    /// Calls by edge, those that change a request most first.
    pub edges: Vec<EdgeRow>,
    /// Transports whose costs were used.
    pub transports: BTreeSet<Transport>,
    /// Predicted use of the machine.
    pub usage: Option<Usage>,
    /// Share of the requests with calls to processes that would be idle for longer than those of the stored calls.
    pub uncertain: f64,
}

/// The calls of an edge, with their current and their predicted route.
struct Edge {
    durations: Durations,
    from: Route,
    to: Route,
}

/// Several handlers can serve one interface, so an edge is known by its callee too.
type Edges<'i> = BTreeMap<(&'i EdgeName, &'i HandlerName), Edge>;

/// The most likely value, and the bounds around it.
struct Expectation<T> {
    likely: T,
    bounds: Bounds<T>,
}

/// A call with its routes in both placements.
struct Change<'i> {
    call: &'i Call,
    from: Route,
    to: Route,
    /// For how long the callee's process would have been idle.
    idle: IdleClass,
    /// Costs over the new transport. `None` if the transport stays the same.
    costs: Option<&'i TransportCosts>,
    /// True if it becomes a part of an earlier call.
    is_batched: bool,
}

/// Returns the operation of each name of these requests.
pub fn operations(requests: &[Request]) -> HashMap<&str, String> {
    names::operations(requests.iter().map(|request| request.name.as_str()))
}

impl<'i> Input<'i> {
    /// Returns the calls of all requests, and those of the consumers of their messages.
    pub fn calls(self) -> impl Iterator<Item = &'i Call> {
        self.requests.iter().flat_map(Request::calls_with_messages)
    }

    /// Returns the handlers that would move, if no call reaches any of them. The requests then say nothing about the move.
    pub fn unreached(self) -> Vec<String> {
        let moves = |name: &HandlerName| self.current.nodes.get(name) != self.target.nodes.get(name);
        if self
            .calls()
            .any(|call| moves(&call.callee) || moves(&call.edge.caller))
        {
            return Vec::new();
        }

        let moved = self.target.nodes.keys().filter(|name| moves(name));
        moved.map(ToString::to_string).collect()
    }

    /// Replays all requests.
    pub fn estimate(&self) -> Estimate<'i> {
        let usage = self
            .usage
            .map(|usage| usage.with_cpu_per_request(self.extra_cpu_ns()));
        let mut outcome = Outcome::default();
        let mut edges = Edges::new();
        let mut uncertain = 0;
        let classes = classify(self.requests, |call| self.target.nodes_of(call));

        for (index, (request, classes)) in self.requests.iter().zip(classes).enumerate() {
            let changes = Vec::from_iter(
                request
                    .calls()
                    .zip(classes)
                    .map(|(call, idle)| self.change(request, call, idle)),
            );
            uncertain += usize::from(changes.iter().any(Change::is_uncertain));
            let replays = self.replays(request, index, &changes, usage);
            add_calls(&mut edges, request, &changes, &replays);

            let operation = Operation {
                name: &self.operations[request.name.as_str()],
                service: "",
            };
            let durations = outcome.operations.entry(operation).or_default();
            let mut is_changed = changes.iter().any(Change::has_effect);
            for (_, statement) in request.batched_statements() {
                let saved = Bounds::exact(-(statement.duration as f64));
                durations.tally.add(statement.links.wait, 1, saved);
                is_changed = true;
            }
            let changed = is_changed.then_some(request.trace);
            add_replays(durations, request.duration_ns(), changed, &replays, |replayed| {
                replayed.request_ns
            });
            for (at, change) in changes
                .iter()
                .enumerate()
                .filter(|(_, change)| change.has_effect())
            {
                let extra = change.extra_ns(1.0, splitmix64(self.seed, index as u64), at);
                durations
                    .tally
                    .add(request.wait_for(change.call), 1, extra.bounds);
            }

            for message in &request.messages {
                let changes = Vec::from_iter(
                    message
                        .calls()
                        .map(|call| self.change(message, call, IdleClass::IN_USE)),
                );
                add_calls(
                    &mut edges,
                    message,
                    &changes,
                    &self.replays(message, index, &changes, usage),
                );
            }
        }

        let rerouted = edges
            .values()
            .filter(|edge| edge.from.transport != edge.to.transport);
        Estimate {
            outcome,
            transports: rerouted.map(|edge| edge.to.transport).collect(),
            edges: edge_rows(edges, self.requests.len()),
            usage,
            uncertain: uncertain as f64 / self.requests.len().max(1) as f64,
        }
    }

    /// Replays one request several times, each time with other costs and at another moment. `usage` is the predicted
    /// use of the machine.
    fn replays(
        &self,
        request: &Request,
        index: usize,
        changes: &[Change<'_>],
        usage: Option<Usage>,
    ) -> Vec<Expectation<Replayed>> {
        let repeats = REPLAYS_MIN.div_ceil(self.requests.len().max(1));
        let replays = (0..repeats).map(|repeat| {
            let draw = splitmix64(self.seed, (index * repeats + repeat) as u64);
            let moment = to_unit_f64(splitmix64(draw, 1));
            let slowdown = match (self.usage, usage) {
                (Some(before), Some(after)) => after.slowdown(moment) / before.slowdown(moment),
                _ => 1.0,
            };

            let extras = Vec::from_iter(
                changes
                    .iter()
                    .enumerate()
                    .map(|(index, change)| change.extra_ns(slowdown, draw, index)),
            );
            let run = |ns: fn(&Expectation<f64>) -> f64| {
                request.replay(slowdown, &Vec::from_iter(extras.iter().map(ns)))
            };
            Expectation {
                likely: run(|extra| extra.likely),
                bounds: Bounds {
                    lower: run(|extra| extra.bounds.lower),
                    upper: run(|extra| extra.bounds.upper),
                },
            }
        });
        replays.collect()
    }

    fn change(&self, request: &Request, call: &'i Call, idle: IdleClass) -> Change<'i> {
        let routes = [self.current.route(call), self.target.route(call)];
        Change {
            is_batched: request.is_batched(call),
            ..Change::new(call, routes, idle, self.costs)
        }
    }

    /// Returns the additional CPU time of an average request, in ns.
    fn extra_cpu_ns(&self) -> f64 {
        let mut sum = 0.0;
        let medians: BTreeMap<Transport, f64> = Transport::ALL
            .into_iter()
            .filter_map(|transport| Some((transport, self.costs.over(transport)?.round_trip_p50_ns() as f64)))
            .collect();
        let cpu = |route: &Route| {
            if route.is_remote() {
                medians.get(&route.transport).copied().unwrap_or_default()
            } else {
                0.0
            }
        };
        for request in self.requests {
            let messages = request.messages.iter();
            for part in messages.chain([request]) {
                for call in part.calls() {
                    let after = if part.is_batched(call) { 0.0 } else { cpu(&self.target.route(call)) };
                    sum += after - cpu(&self.current.route(call));
                }
            }
        }
        sum / self.requests.len().max(1) as f64
    }
}

impl<'i> Change<'i> {
    fn new(call: &'i Call, [from, to]: [Route; 2], idle: IdleClass, costs: &'i Costs) -> Self {
        let is_other = from.transport != to.transport;
        Self {
            call,
            from,
            to,
            idle,
            costs: is_other.then(|| costs.over(to.transport)).flatten(),
            is_batched: false,
        }
    }

    /// Returns the additional time of the call, in ns. `draw` has the random number of the request and the index of the
    /// call.
    fn extra_ns(&self, slowdown: f64, draw: u64, index: usize) -> Expectation<f64> {
        if self.is_batched {
            // A batch may have to copy the same values, so only the round trip is sure to be saved.
            let saved = |ns: u64| -(ns as f64) * slowdown;
            let bounds = Bounds {
                lower: saved(self.call.overhead_ns),
                upper: saved(self.call.round_trip_ns),
            };
            return Expectation {
                likely: bounds.upper,
                bounds,
            };
        }

        let emulated = self.to.emulated_ns() - self.from.emulated_ns();
        let Some(costs) = self.costs else {
            return Expectation {
                likely: emulated,
                bounds: Bounds::exact(emulated),
            };
        };
        let old = match self.call.transport {
            // The time to store the message in a queue, which stays.
            Transport::Queue if !self.from.is_remote() => 0,
            _ => self
                .call
                .round_trip_ns
                .saturating_sub(self.from.emulated_ns() as u64),
        };

        let drawn = costs.draw(self.idle, draw, index);
        let cheap = costs.cheap(self.idle).min(drawn);
        // A local call that took longer than a remote one has waited, as for a core. A split does not save that time.
        let is_split = !self.from.is_remote() && self.to.is_remote();
        let old = if is_split { old.min(cheap) } else { old };

        // The replay slows down the old cost too.
        let difference = |ns: u64| (ns as f64 - old as f64) * slowdown;
        let bounds = Bounds {
            lower: difference(cheap),
            upper: difference(drawn) * UNSEEN_FACTOR as f64,
        };
        Expectation {
            likely: difference(drawn) + emulated,
            bounds: bounds + Bounds::exact(emulated),
        }
    }

    fn has_effect(&self) -> bool {
        self.is_batched || self.from != self.to
    }

    /// Returns true if no stored call went to a process that had been idle for as long.
    fn is_uncertain(&self) -> bool {
        let stored = self.costs.filter(|costs| costs.basis == Basis::Calls);
        stored.is_some_and(|costs| !costs.covers(self.idle))
    }
}

fn add_calls<'i>(
    edges: &mut Edges<'i>,
    request: &Request,
    changes: &[Change<'i>],
    replays: &[Expectation<Replayed>],
) {
    for (at, change) in changes.iter().enumerate() {
        let Change { call, from, to, .. } = *change;
        let edge = edges.entry((&call.edge, &call.callee)).or_insert_with(|| Edge {
            durations: Durations::default(),
            from,
            to,
        });
        let changed = change.has_effect().then_some(request.trace);
        add_replays(
            &mut edge.durations,
            call.duration_ns,
            changed,
            replays,
            |replayed| replayed.calls_ns[at],
        );
    }
}

fn add_replays(
    durations: &mut Durations,
    baseline: u64,
    changed: Option<TraceId>,
    replays: &[Expectation<Replayed>],
    time: impl Fn(&Replayed) -> u64,
) {
    let bounds = replays.iter().map(|Expectation { bounds, .. }| Bounds {
        lower: time(&bounds.lower),
        upper: time(&bounds.upper),
    });
    durations.add(baseline, changed, bounds);
    durations
        .expected
        .extend(replays.iter().map(|replay| time(&replay.likely)));
}

fn edge_rows(edges: Edges<'_>, requests: usize) -> Vec<EdgeRow> {
    let mut rows: Vec<EdgeRow> = edges
        .into_iter()
        .map(|((edge, callee), Edge { durations, from, to })| EdgeRow {
            caller: edge.caller.clone(),
            callee: callee.clone(),
            calls_per_request: durations.count() as f64 / requests.max(1) as f64,
            transport: from.transport.as_str(),
            predicted_transport: to.transport.as_str(),
            row: Row::new(&edge.to_string(), &durations),
        })
        .collect();
    rows.sort_by(|a, b| b.change_per_request_ns().total_cmp(&a.change_per_request_ns()));
    rows
}

#[cfg(test)]
mod tests;
