//! `Change`: which calls lose their cost or get one, and the durations that result.
//!
//! A request with a changed call of unknown cost is left out.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_protocol::api::predictions::{PredictionRequest, PricedEdgeKind};
use cleave_protocol::{InvalidInput, TraceId, invalid, suggest};
use cleave_traces::service_calls::Name;

use super::call_costs::CallCosts;
use super::list;
use super::modules::Modules;
use super::span_set::SpanSet;
use super::workload::{Boundary, Crossing, Request, Workload};
use crate::engine::outcome::{Durations, Outcome};
use crate::engine::replay::Replay;

/// What happens to the calls across a boundary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Stay,
    Merge,
    Split,
    /// They stay, but the repeated ones become a part of the first.
    Batch,
    SplitAndBatch,
}

#[derive(Debug)]
pub(super) struct Change {
    /// The effect on each boundary of the recording.
    effects: Vec<Effect>,
    /// The new process of each module that is split off.
    sides: HashMap<Name, usize>,
}

/// The result of replaying requests with a change.
pub(super) struct Replayed<'r> {
    pub outcome: Outcome<'r>,
    /// Number of changed calls, and of the requests that have some.
    pub calls: u64,
    pub requests: usize,
    /// The step that hides most of a gain: its label, the hidden ns of an average request, and a trace.
    pub hidden: Option<(u32, u64, TraceId)>,
}

impl Change {
    /// Creates the change of a request. Fails for an unknown service or edge.
    pub(super) fn requested(
        set: &SpanSet,
        workload: &Workload,
        modules: &Modules,
    ) -> Result<Self, InvalidInput> {
        let PredictionRequest {
            merge, split, batch, ..
        } = &set.request;
        let callees = workload
            .boundaries
            .iter()
            .filter(|boundary| boundary.ends.kind == PricedEdgeKind::Service);
        let services = workload
            .services
            .iter()
            .copied()
            .chain(callees.map(|boundary| boundary.ends.callee));
        let modules_to_split = split.iter().filter_map(|name| workload.names.find(name));
        let known: BTreeMap<&str, Name> = services
            .chain(modules_to_split.clone())
            .map(|name| (workload.names.text(name), name))
            .collect();
        let mut groups: HashMap<Name, usize> = HashMap::new();
        for (group, names) in merge.iter().enumerate() {
            for name in names {
                let member = known
                    .get(name.as_str())
                    .ok_or_else(|| unknown_service(name, &known))?;
                // Groups with a common member become one process.
                if let Some(old) = groups.insert(*member, group) {
                    groups
                        .values_mut()
                        .filter(|other| **other == old)
                        .for_each(|other| *other = group);
                }
            }
        }
        let side = |(index, module)| {
            (
                module,
                groups.get(&module).copied().unwrap_or(merge.len() + index),
            )
        };
        let sides = modules_to_split.enumerate().map(side).collect();
        let mut change = Self::new(workload, &groups, sides, modules.is_by_service());
        for (effect, Boundary { ends, .. }) in change.effects.iter_mut().zip(&workload.boundaries) {
            // Only the statements of the request have a boundary.
            let is_batched =
                ends.kind == PricedEdgeKind::Database || set.is_batched(ends.caller, ends.callee);
            *effect = match *effect {
                Effect::Split if is_batched => Effect::SplitAndBatch,
                Effect::Stay if is_batched && ends.kind != PricedEdgeKind::Module => Effect::Batch,
                other => other,
            };
        }
        let edges = BTreeSet::from_iter(workload.findings.edges().map(|ends| workload.edge_name(ends)));
        match batch.iter().find(|edge| !edges.contains(&super::edge_name(edge))) {
            Some(edge) => Err(invalid!(
                "the traces have no repeated call `{edge}`; they have {}",
                if edges.is_empty() { "none".to_owned() } else { list(&edges) }
            )),
            None => Ok(change),
        }
    }

    /// `groups` has the process of each merged service, and `sides` that of each module that is split off.
    pub(super) fn new(
        workload: &Workload,
        groups: &HashMap<Name, usize>,
        sides: HashMap<Name, usize>,
        is_by_service: bool,
    ) -> Self {
        let effect = |Boundary { ends, is_remote }: &Boundary| {
            let is_merged = groups
                .get(&ends.caller)
                .is_some_and(|group| groups.get(&ends.callee) == Some(group));
            let crosses = sides.get(&ends.caller) != sides.get(&ends.callee);
            match ends.kind {
                PricedEdgeKind::Service
                    if is_merged && ends.caller != ends.callee && !sides.contains_key(&ends.caller) =>
                {
                    Effect::Merge
                }
                PricedEdgeKind::Service if is_by_service && crosses && *is_remote != Some(true) => {
                    Effect::Split
                }
                PricedEdgeKind::Module if !is_by_service && crosses => Effect::Split,
                _ => Effect::Stay,
            }
        };
        Self {
            effects: workload.boundaries.iter().map(effect).collect(),
            sides,
        }
    }

    /// Returns true if the calls across the boundary with this index change.
    pub(super) fn concerns(&self, boundary: usize) -> bool {
        self.effects[boundary] != Effect::Stay
    }

    pub(super) fn is_merge(&self) -> bool {
        self.sides.is_empty()
    }

    /// Returns a value that differs between the sides of the split. Without a split, it differs between all modules.
    pub(super) fn side(&self, module: Name) -> (Option<usize>, Option<Name>) {
        (
            self.sides.get(&module).copied(),
            self.sides.is_empty().then_some(module),
        )
    }

    /// Returns the additional ns of the calls of a crossing at both ends of the range, or `None` if that is unknown.
    fn extra(
        &self,
        crossing: &Crossing,
        cost: &mut impl FnMut(&Crossing) -> Option<[u64; 2]>,
    ) -> Option<[f64; 2]> {
        let effect = self.effects[crossing.boundary as usize];
        match (effect, crossing.repeats == crossing.calls) {
            _ if crossing.is_background => Some([0.0; 2]),
            (Effect::Stay, _) | (Effect::Batch, false) | (Effect::SplitAndBatch, true) => Some([0.0; 2]),
            (Effect::Merge, _) => Some(crossing.cost_ns?.map(|ns| -(ns as f64))),
            // A call that is no longer made may not wait either.
            (Effect::Batch, true) => {
                let [low, high] = crossing.cost_ns?;
                Some([low, high.saturating_add(crossing.waiting_ns)].map(|ns| -(ns as f64)))
            }
            // A call between services of one process already has an overhead.
            (Effect::Split | Effect::SplitAndBatch, _) => {
                let first =
                    cost(crossing)?.map(|ns| ns.saturating_sub(crossing.overhead_ns.unwrap_or(0)) as f64);
                let batched = if effect == Effect::Split { 0 } else { crossing.repeats };
                let further = crossing.calls - batched - 1;
                let each = if further > 0 { cost(crossing)? } else { [0; 2] };
                Some([0, 1].map(|end| first[end] + each[end] as f64 * f64::from(further)))
            }
        }
    }

    /// Replays requests.
    pub(super) fn replay<'r>(
        &self,
        workload: &'r Workload,
        costs: &CallCosts,
        requests: &[&Request],
    ) -> Replayed<'r> {
        let repeats = if self.is_merge() { 1 } else { costs.repeats };
        let mut calls = 0;
        let mut changed_requests = 0;
        let mut outcome = Outcome::default();
        let mut hidden: BTreeMap<u32, (f64, TraceId)> = BTreeMap::new();
        let mut replays = [Replay::default(), Replay::default()];
        // At the end with the larger gain, a call that has never been the last to end does not hide it.
        replays[1].is_optimistic = self.is_merge();
        for request in requests {
            let crossings = &workload.crossings[request.crossings.clone()];
            let steps = &workload.steps[request.steps.clone()];
            let recorded = steps[0].duration;
            let durations = outcome
                .0
                .entry([request.label, request.service].map(|name| workload.names.text(name)))
                .or_insert_with(|| Durations::needing(workload.requests_min));
            durations.copies += usize::from(request.is_copy);
            let changed = crossings
                .iter()
                .filter(|crossing| self.concerns(crossing.boundary as usize))
                .map(|crossing| u64::from(crossing.calls))
                .sum::<u64>();
            calls += changed;
            changed_requests += usize::from(changed > 0);
            if changed == 0 {
                durations.add(
                    request.batch,
                    recorded,
                    None,
                    std::iter::repeat_n([recorded; 2], repeats),
                );
                continue;
            }
            let replay = |repeat| {
                replays.iter_mut().for_each(|replay| replay.begin(steps));
                let mut cost = costs.draw(request, repeat);
                for crossing in crossings {
                    for (replay, extra) in replays.iter_mut().zip(self.extra(crossing, &mut cost)?) {
                        replay.extra[crossing.step as usize] += extra;
                    }
                }
                Some(replays.each_mut().map(|replay| replay.run(steps, 1.0)))
            };
            let Some(results) = (0..repeats).map(replay).collect::<Option<Vec<_>>>() else {
                durations.unknown.push(recorded);
                continue;
            };
            durations.add(request.batch, recorded, Some(request.trace), results);
            if let Some((label, ns)) = replays[0].hidden(steps).filter(|_| self.is_merge()) {
                hidden.entry(label).or_insert((0.0, request.trace)).0 += ns;
            }
        }
        let hidden = hidden
            .into_iter()
            .map(|(label, (ns, trace))| (label, (ns / requests.len() as f64) as u64, trace));
        Replayed {
            outcome,
            calls,
            requests: changed_requests,
            hidden: hidden.max_by_key(|(_, ns, _)| *ns),
        }
    }
}

fn unknown_service(name: &str, known: &BTreeMap<&str, Name>) -> InvalidInput {
    let near = suggest(name, known.keys().copied()).map(|near| format!(" (did you mean `{near}`?)"));
    invalid!(
        "the traces have no service `{name}`{}; they have {}. Modules can be merged if `--split` names them too",
        near.unwrap_or_default(),
        list(known.keys())
    )
}
