//! `Change`: which calls lose their overhead or get one, and the latencies that result.
//!
//! A request with a changed call of unknown cost is left out. A latency is only predicted from enough requests, and only
//! if most of those that change are known.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_traces::service_calls::Name;
use load_model::schedule::splitmix64;
use protocol::api::predictions::{NewCallCost, PredictedOperation, PredictionRequest, PricedEdgeKind};
use protocol::suggest;

use super::super::estimate::REPLAYS_MIN;
use super::super::names::OperationNames;
use super::modules::Modules;
use super::recording::{Boundary, Recording, Request};
use super::{REQUESTS_MIN, Refused, is_ranking, list, quantiles, steps};

/// Minimum number of remote calls from which the cost of a new one is drawn.
pub(super) const CALLS_MIN: usize = 30;
/// Number of replayed steps up to which requests are repeated with other costs.
const REPEATED_STEPS_MAX: usize = 500_000;

/// Costs of new calls in ns. Those of one request are neighbours, because a busy moment slows down all of them.
#[derive(Debug)]
pub(super) struct CallCosts {
    costs: Vec<u64>,
    is_stated: bool,
    seed: u64,
    /// Number of replays of a request that gets new calls.
    pub repeats: usize,
}

impl CallCosts {
    pub(super) fn new(request: &PredictionRequest, recording: &Recording, modules: &Modules) -> Self {
        // Services that are split may share a process now, so only calls that certainly leave it count.
        let is_remote = |boundary: &Boundary| boundary.is_remote.unwrap_or_else(|| !modules.is_by_service());
        let is_priced =
            |boundary: &Boundary| is_remote(boundary) && recording.edges[&boundary.ends].overhead.is_some();
        let is_priced = Vec::from_iter(recording.boundaries.iter().map(is_priced));
        let calls = recording
            .crossings
            .iter()
            .filter(|call| is_priced[call.boundary as usize]);
        let measured = Vec::from_iter(calls.filter_map(|call| call.overhead_ns).filter(|ns| *ns > 0));
        let costs = match request.call_cost_ns {
            Some(cost) => vec![cost],
            None if measured.len() < CALLS_MIN => Vec::new(),
            None => measured,
        };
        let repeats = REPLAYS_MIN
            .div_ceil(recording.requests.len().max(1))
            .min(REPEATED_STEPS_MAX / recording.steps.len().max(1))
            .max(1);
        Self {
            repeats: if costs.len() > 1 { repeats } else { 1 },
            is_stated: request.call_cost_ns.is_some(),
            seed: request.seed,
            costs,
        }
    }

    pub(super) fn summary(&self) -> Option<NewCallCost> {
        Some(NewCallCost {
            calls: if self.is_stated { 0 } else { self.costs.len() as u64 },
            cost_ns: quantiles(&mut self.costs.clone(), self.costs.len())?,
        })
    }

    /// Returns the costs of the new calls of one replay. It has no items if they are unknown.
    fn draw(&self, request: &Request, repeat: usize) -> impl Iterator<Item = u64> {
        let first = splitmix64(self.seed ^ request.key, repeat as u64) as usize % self.costs.len().max(1);
        self.costs[first..]
            .iter()
            .chain(self.costs.iter().cycle())
            .copied()
    }
}

/// What happens to the calls across a boundary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Stay,
    Merge,
    /// They are merged, but the clock is too coarse for their overhead.
    MergeUnknown,
    Split,
}

#[derive(Debug)]
pub(super) struct Change {
    /// The effect on each boundary of the recording.
    effects: Vec<Effect>,
    /// The new process of each module that is split off.
    sides: HashMap<Name, usize>,
    /// False if nothing is to be predicted.
    is_requested: bool,
}

/// Recorded and predicted durations of requests, in ns.
#[derive(Debug, Default)]
pub(super) struct Durations {
    current: Vec<u64>,
    /// The same number of replays of each request in `current`.
    predicted: Vec<u64>,
    /// Recorded durations of the requests whose change is unknown.
    unknown: Vec<u64>,
    /// Number of requests in `current` that change.
    affected: usize,
}

impl Change {
    /// Creates the change of a request. Fails for an unknown service.
    pub(super) fn requested(
        request: &PredictionRequest,
        recording: &Recording,
        modules: &Modules,
    ) -> Result<Self, Refused> {
        let callees = recording
            .boundaries
            .iter()
            .filter(|boundary| boundary.ends.kind == PricedEdgeKind::Service);
        let services: BTreeMap<&str, Name> = recording
            .services
            .iter()
            .copied()
            .chain(callees.map(|boundary| boundary.ends.callee))
            .map(|name| (recording.names.text(name), name))
            .collect();
        let mut groups: HashMap<Name, usize> = HashMap::new();
        for (group, names) in request.merge.iter().enumerate() {
            for name in names {
                let service = services.get(name.as_str()).ok_or_else(|| {
                    let near = suggest(name, services.keys().copied())
                        .map(|near| format!(" (did you mean `{near}`?)"))
                        .unwrap_or_default();
                    Refused(format!(
                        "the traces have no service `{name}`{near}; they have {}",
                        list(services.keys().copied())
                    ))
                })?;
                // Groups with a common service become one process.
                if let Some(old) = groups.insert(*service, group) {
                    groups
                        .values_mut()
                        .filter(|other| **other == old)
                        .for_each(|other| *other = group);
                }
            }
        }
        let mut sides = HashMap::new();
        for (side, name) in request.split.iter().enumerate() {
            sides.extend(recording.names.find(name).map(|module| (module, side)));
        }
        Ok(Self {
            is_requested: !is_ranking(request),
            ..Self::new(recording, &groups, sides, modules.is_by_service())
        })
    }

    /// `groups` has the process of each merged service, and `sides` that of each module that is split off.
    pub(super) fn new(
        recording: &Recording,
        groups: &HashMap<Name, usize>,
        sides: HashMap<Name, usize>,
        is_by_service: bool,
    ) -> Self {
        let effect = |Boundary { ends, is_remote }: &Boundary| {
            let is_call = ends.kind == PricedEdgeKind::Service;
            let is_merged = groups
                .get(&ends.caller)
                .is_some_and(|group| groups.get(&ends.callee) == Some(group));
            let can_split = if is_by_service { is_call && *is_remote != Some(true) } else { !is_call };
            if is_call && is_merged && ends.caller != ends.callee {
                if recording.edges[ends].overhead.is_some() {
                    Effect::Merge
                } else {
                    Effect::MergeUnknown
                }
            } else if can_split && sides.get(&ends.caller) != sides.get(&ends.callee) {
                Effect::Split
            } else {
                Effect::Stay
            }
        };
        Self {
            effects: recording.boundaries.iter().map(effect).collect(),
            sides,
            is_requested: true,
        }
    }

    /// Returns true if the calls across the boundary with this index change.
    pub(super) fn concerns(&self, boundary: usize) -> bool {
        self.effects[boundary] != Effect::Stay
    }

    /// Returns a value that differs between the sides of the split. Without a split, it differs between all modules.
    pub(super) fn side(&self, module: Name) -> Option<Name> {
        (self.sides.is_empty() || self.sides.contains_key(&module)).then_some(module)
    }

    /// Returns the latencies of all requests, and of each operation.
    pub(super) fn operations(
        &self,
        recording: &Recording,
        costs: &CallCosts,
    ) -> (PredictedOperation, Vec<PredictedOperation>) {
        let labels: BTreeSet<Name> = recording.requests.iter().map(|request| request.label).collect();
        let names = OperationNames::new(labels.iter().map(|label| recording.names.text(*label)));
        let mut requests: BTreeMap<(String, &str), Vec<&Request>> = BTreeMap::new();
        for request in &recording.requests {
            let operation = names.operation(recording.names.text(request.label));
            requests
                .entry((operation, recording.names.text(request.service)))
                .or_default()
                .push(request);
        }
        let mut total = Durations::default();
        let mut operations = Vec::new();
        for ((name, service), requests) in requests {
            let durations = self.replay(recording, costs, &requests);
            total.current.extend(&durations.current);
            total.predicted.extend(&durations.predicted);
            total.unknown.extend(&durations.unknown);
            total.affected += durations.affected;
            operations.push(durations.row(name, service, self.is_requested));
        }
        operations.sort_by_key(|operation| Reverse(operation.count));
        (
            total.row("all requests".to_owned(), "", self.is_requested),
            operations,
        )
    }

    /// Replays requests.
    pub(super) fn replay(
        &self,
        recording: &Recording,
        costs: &CallCosts,
        requests: &[&Request],
    ) -> Durations {
        let repeats = if self.sides.is_empty() { 1 } else { costs.repeats };
        let mut durations = Durations::default();
        let mut extra = Vec::new();
        for request in requests {
            let crossings = &recording.crossings[request.crossings.clone()];
            let steps = &recording.steps[request.steps.clone()];
            let mut replay = |repeat| {
                extra.clear();
                extra.resize(steps.len(), 0.0);
                let mut drawn = costs.draw(request, repeat);
                for crossing in crossings {
                    extra[crossing.step as usize] += match self.effects[crossing.boundary as usize] {
                        Effect::Stay => continue,
                        Effect::Merge => -(crossing.overhead_ns? as f64),
                        Effect::MergeUnknown => return None,
                        // A call between services of one process already has an overhead.
                        Effect::Split => {
                            drawn.next()?.saturating_sub(crossing.overhead_ns.unwrap_or(0)) as f64
                        }
                    };
                }
                Some(steps::replay(steps, &mut extra))
            };
            if !crossings
                .iter()
                .any(|crossing| self.concerns(crossing.boundary as usize))
            {
                durations
                    .predicted
                    .extend(std::iter::repeat_n(request.duration_ns, repeats));
            } else if let Some(first) = replay(0) {
                durations
                    .predicted
                    .extend([first].into_iter().chain((1..repeats).filter_map(replay)));
                durations.affected += 1;
            } else {
                durations.unknown.push(request.duration_ns);
                continue;
            }
            durations.current.push(request.duration_ns);
        }
        durations
    }
}

impl Durations {
    fn is_enough(&self) -> bool {
        self.current.len() >= REQUESTS_MIN && self.affected >= self.unknown.len()
    }

    /// Returns the change of the mean duration in ns.
    pub(super) fn mean_change_ns(&self) -> Option<i64> {
        let mean = |times: &[u64]| times.iter().map(|ns| *ns as f64).sum::<f64>() / times.len() as f64;
        self.is_enough()
            .then(|| (mean(&self.predicted) - mean(&self.current)).round() as i64)
    }

    pub(super) fn row(mut self, name: String, service: &str, is_requested: bool) -> PredictedOperation {
        let is_predicted = is_requested && self.is_enough();
        let affected = self.affected > 0 || !self.unknown.is_empty();
        if !is_predicted {
            self.current.append(&mut self.unknown);
            self.predicted.clear();
        }
        let count = self.current.len();
        PredictedOperation {
            name,
            service: service.to_owned(),
            count: count as u64,
            affected,
            current_ns: quantiles(&mut self.current, count),
            predicted_ns: quantiles(&mut self.predicted, count),
        }
    }
}
