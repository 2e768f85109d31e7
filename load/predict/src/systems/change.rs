//! `Change`: which calls lose their cost or get one, and the durations that result.
//!
//! A request with a changed call of unknown cost is left out.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cleave_protocol::api::predictions::{PredictionRequest, PricedEdgeKind};
use cleave_protocol::{InvalidInput, TraceId, invalid, suggest};
use cleave_spans::service_calls::Name;

use super::call_costs::{CallCosts, NewCost};
use super::list;
use super::modules::Modules;
use super::span_set::SpanSet;
use super::workload::{Boundary, Call, Request, Workload};
use crate::engine::Bounds;
use crate::engine::outcome::{Durations, Operation, Outcome};
use crate::engine::replay::{Hiding, Replay};
use crate::engine::steps::{Step, Wait};
use crate::engine::sum::Tally;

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
    /// The effect on each boundary of the workload.
    effects: Vec<Effect>,
    /// The new process of each module that is split off.
    sides: HashMap<Name, usize>,
}

/// What a change adds to the calls of one span. A saving is negative.
#[derive(Default)]
struct Difference {
    count: u32,
    own_ns: Bounds<f64>,
    /// The wait for the caller's thread.
    contention_ns: Bounds<f64>,
}

/// One replay of a request.
struct Run {
    duration_ns: Bounds<u64>,
    tally: Tally,
}

/// The part of a gain that an average request does not get, because a kind of step runs at the same time.
#[derive(Debug, Clone, Copy)]
pub(super) struct HiddenGain {
    pub label: u32,
    pub ns: f64,
    pub example: TraceId,
}

/// The result of replaying requests with a change.
#[derive(Default)]
pub(super) struct Replayed<'w> {
    pub outcome: Outcome<'w>,
    /// Number of changed calls.
    pub calls: u64,
    /// The largest one.
    pub hidden: Option<HiddenGain>,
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

    /// Keeps the calls into these modules within their process, unless they are split off themselves.
    pub(super) fn copy(&mut self, libraries: &HashSet<Name>, workload: &Workload) {
        for (effect, Boundary { ends, .. }) in self.effects.iter_mut().zip(&workload.boundaries) {
            if libraries.contains(&ends.callee) && !self.sides.contains_key(&ends.callee) {
                *effect = Effect::Stay;
            }
        }
    }

    /// Returns the new process of a module that is split off.
    pub(super) fn side(&self, module: Name) -> Option<usize> {
        self.sides.get(&module).copied()
    }

    /// Returns what happens to a call, or `None` if that is unknown.
    fn difference(&self, call: &Call, cost: &mut impl FnMut(&Call) -> Option<NewCost>) -> Option<Difference> {
        let effect = self.effects[call.boundary as usize];
        let count = match effect {
            Effect::Stay => 0,
            Effect::Merge | Effect::Split => call.count,
            Effect::Batch => call.repeats,
            Effect::SplitAndBatch => call.count - call.repeats,
        };
        if count == 0 {
            return Some(Difference::default());
        }
        if matches!(effect, Effect::Merge | Effect::Batch) {
            return Some(Difference {
                count,
                own_ns: call.price?.whole.map(|ns| -(ns as f64)),
                ..Difference::default()
            });
        }

        // A call between services of one process already has an overhead.
        let cost = cost(call)?;
        let each = cost
            .alone
            .map(|ns| (ns - call.overhead_ns.unwrap_or(0) as f64).max(0.0));
        Some(Difference {
            count,
            own_ns: each * f64::from(count),
            contention_ns: cost.per_parallel_call * f64::from(call.beside),
        })
    }

    /// Replays requests, which are in the order of time.
    pub(super) fn replay<'w>(
        &self,
        workload: &'w Workload,
        costs: &CallCosts,
        requests: &[&Request],
    ) -> Replayed<'w> {
        let repeats = if self.is_merge() { 1 } else { costs.repeats };
        let mut replayed = Replayed::default();
        let mut hidden: BTreeMap<u32, HiddenGain> = BTreeMap::new();
        let mut replays = Bounds::<Replay>::default();
        // At the bound with the larger gain, a call that has never been the last to end does not hide it.
        replays.upper.is_optimistic = self.is_merge();

        for request in requests {
            let steps = &workload.steps[request.steps.clone()];
            let baseline = steps[0].duration;
            let operation = Operation {
                name: workload.names.text(request.label),
                service: workload.names.text(request.service),
            };
            let durations = replayed
                .outcome
                .operations
                .entry(operation)
                .or_insert_with(|| Durations::needing(workload.requests_min));
            durations.copies += usize::from(request.is_copy);

            let calls = Vec::from_iter(
                workload
                    .calls_of(request)
                    .iter()
                    .filter(|call| self.concerns(call.boundary as usize)),
            );
            if calls.is_empty() {
                durations.add(
                    baseline,
                    None,
                    std::iter::repeat_n(Bounds::exact(baseline), repeats),
                );
                continue;
            }
            replayed.calls += calls.iter().map(|call| u64::from(call.count)).sum::<u64>();

            let run = |repeat| self.run(steps, &calls, &mut replays, costs.draw(request, repeat));
            let Some(runs) = (0..repeats).map(run).collect::<Option<Vec<_>>>() else {
                durations.unknown.push(baseline);
                continue;
            };
            durations.tally.merge(&runs[0].tally);
            durations.add(
                baseline,
                Some(request.trace),
                runs.iter().map(|run| run.duration_ns),
            );

            if self.is_merge()
                && let Some(Hiding { label, ns }) = replays.lower.hiding(steps)
            {
                let gain = hidden.entry(label).or_insert(HiddenGain {
                    label,
                    ns: 0.0,
                    example: request.trace,
                });
                gain.ns += ns / requests.len() as f64;
            }
        }

        replayed.hidden = hidden.into_values().max_by(|a, b| a.ns.total_cmp(&b.ns));
        replayed
    }

    /// Replays one request at both bounds.
    fn run(
        &self,
        steps: &[Step],
        calls: &[&Call],
        replays: &mut Bounds<Replay>,
        mut cost: impl FnMut(&Call) -> Option<NewCost>,
    ) -> Option<Run> {
        replays.lower.begin(steps);
        replays.upper.begin(steps);

        let mut tally = Tally::default();
        for call in calls {
            let Difference {
                count,
                own_ns,
                contention_ns,
            } = self.difference(call, &mut cost)?;
            let wait = call
                .step
                .map_or(Wait::Background, |step| steps[step.index()].links.wait);
            tally.add(wait, count, own_ns);
            if let Some(step) = call.step {
                replays.lower.lengthen(step, own_ns.lower + contention_ns.lower);
                replays.upper.lengthen(step, own_ns.upper + contention_ns.upper);
            }
        }

        let duration_ns = Bounds {
            lower: replays.lower.run(steps, 1.0),
            upper: replays.upper.run(steps, 1.0),
        };
        Some(Run { duration_ns, tally })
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
