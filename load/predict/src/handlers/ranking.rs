//! `Advice`: estimates each boundary between the handlers of a node, and proposes a placement for a number of processes.
//!
//! It judges no split: that needs the CPU times which `cleave compare --rank` measures.
//!
//! Each candidate gets the same estimate as a single prediction. Handlers that cannot be separated form one unit.
//! Handlers without a stored call stay at home, because nothing is known about their cost.

mod partition;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use cleave_load::node::api::Api;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::Stop;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::api::predictions::{Prediction, RankedBoundary};
use cleave_protocol::{HandlerName, NodeName, Transport};
use cleave_report::format::{plural, ratio, sentences};

use super::estimate::{self, Estimate, Input};
use super::queueing::Usage;
use super::report::common_table;
use super::source::Source;
use super::traces::Stored;
use super::{OVERLOADED, Places, Predict, assumptions, check_complete, facts, left_out, notes};
use crate::document::time_share;
use crate::engine::outcome;
use crate::headline;
use crate::systems::ties;

/// The command that says which split is worth making.
const RANK: &str = "cleave compare --rank";

/// What to advise on.
#[derive(Debug, Clone)]
pub struct Advice {
    /// The node and its current placement. The target is the current placement too.
    pub predict: Predict,
    /// Maximum age of the stored requests.
    pub age_max: Duration,
    /// Pairs of handlers whose calls cannot leave the process.
    pub bound: Vec<[HandlerName; 2]>,
    /// Number of processes of the proposal, including home.
    pub processes: Option<usize>,
}

/// The stored requests, and the handlers that they call.
struct Advisor<'a> {
    input: Input<'a>,
    /// Handlers that must share a process, if a stored request calls one of them.
    units: Vec<BTreeSet<&'a HandlerName>>,
}

/// Ranks the boundaries from stored requests. Changes and sends nothing.
pub async fn advise(advice: &Advice, stop: &Stop, sink: &Sink) -> anyhow::Result<Prediction> {
    let predict = &advice.predict;
    let mut source = Source::new(predict, Api::new(&predict.options.server), stop, sink);
    let (mut stored, usage) = source.stored(advice.age_max).await?;
    check_complete(
        &stored,
        stop,
        "send some requests, for example with `cleave load`",
    )?;
    let costs = source.costs(&stored).await?;
    stored.move_earlier(&predict.current, &costs, predict.options.seed);
    sink(&Event::Phase("replaying the requests".to_owned()));
    let input = Input {
        requests: &stored.requests,
        operations: &estimate::operations(&stored.requests),
        current: &predict.current,
        target: &predict.current,
        costs: &costs,
        usage,
        seed: predict.options.seed,
    };
    let advisor = Advisor::new(input, &advice.bound);

    let mut prediction = facts::of_spans(&stored.spans, predict.options.seed)?;
    let mut transports = BTreeSet::new();
    prediction.merges = advisor.rank(advisor.merges(), &mut transports);
    prediction.splits = advisor.rank(advisor.splits(), &mut transports);
    let time = |split: &RankedBoundary| time_share(&prediction.modules, split);
    prediction.splits.sort_by(|a, b| time(b).total_cmp(&time(a)));
    let has_choice = !prediction.splits.is_empty() || advice.processes.is_some();
    prediction.measure_with = has_choice.then(|| RANK.to_owned());

    let proposal = advice.processes.map(|processes| advisor.propose(processes));
    let (proposal, is_best) = proposal.transpose()?.unzip();
    let target = proposal.as_ref().unwrap_or(&predict.current);
    let mut estimate = advisor.estimate(target);
    estimate.transports.extend(transports);
    prediction.assumptions = assumptions(&estimate, &costs);
    prediction.notes = notes(&stored, &estimate, &costs, target);
    prediction.notes.extend(advisor.notes(is_best != Some(false)));
    (prediction.total, prediction.operations) = estimate.outcome.rows(proposal.is_some());
    prediction.mean_ns = Some(estimate.outcome.mean_ns());
    // `cleave place` keeps the replicas and the settings of edges if a file has none.
    prediction.placement = proposal.as_ref().map(|target| Placement {
        replicas: BTreeMap::new(),
        edges: BTreeMap::new(),
        ..target.placement.clone()
    });
    prediction.headline = conclusion(&prediction, target, advisor.remote_calls(target));
    warn(&mut prediction, &stored, estimate.usage);
    let apart = advisor.with_groups(advisor.units.clone());
    let sides = proposal.as_ref().unwrap_or(&apart);
    stored.statements.move_handlers(&sides.nodes);
    let tables = stored.statements.shared_tables();
    prediction.shared_tables = tables.iter().map(common_table).collect();
    prediction.findings = ties(&prediction);
    Ok(prediction)
}

/// Puts the main reasons for distrust on the first screen, which has no notes.
fn warn(prediction: &mut Prediction, stored: &Stored, usage: Option<Usage>) {
    if usage.is_some_and(|usage| usage.is_overloaded()) {
        prediction.headline.push_str(" This prediction is not reliable.");
        prediction.warnings.push(OVERLOADED.to_owned());
    }
    prediction.warnings.extend(sentences(&left_out(stored)));
}

impl<'a> Advisor<'a> {
    fn new(input: Input<'a>, bound: &'a [[HandlerName; 2]]) -> Self {
        let mut units = Vec::from_iter(
            input
                .current
                .nodes
                .keys()
                .map(|handler| BTreeSet::from([handler])),
        );
        for pair in bound {
            let joined = units
                .extract_if(.., |unit| pair.iter().any(|handler| unit.contains(handler)))
                .flatten()
                .collect();
            units.push(joined);
        }
        let calls = input.calls();
        let called: BTreeSet<&HandlerName> =
            calls.flat_map(|call| [&call.edge.caller, &call.callee]).collect();
        units.retain(|unit| !unit.is_disjoint(&called));
        units.sort_unstable();
        Self { input, units }
    }

    fn estimate<'e>(&'e self, target: &'e Places) -> Estimate<'e> {
        Input { target, ..self.input }.estimate()
    }

    /// Returns the current placement with some handlers on another node.
    fn moved(&self, handlers: &BTreeSet<&HandlerName>, node: &NodeName) -> Places {
        let mut places = self.input.current.clone();
        places
            .nodes
            .extend(handlers.iter().map(|handler| ((*handler).clone(), node.clone())));
        places
    }

    /// Returns the placement with a process for each group, and all other handlers at home.
    fn with_groups(&self, groups: Vec<BTreeSet<&HandlerName>>) -> Places {
        let mut places = self.moved(&self.input.current.nodes.keys().collect(), &NodeName::home());
        for (index, group) in groups.iter().enumerate() {
            places
                .nodes
                .extend(group.iter().map(|handler| ((*handler).clone(), new_node(index))));
        }
        places.placement.mode = if groups.is_empty() { Mode::Together } else { Mode::Groups };
        places.placement.groups = groups
            .into_iter()
            .map(|group| group.into_iter().cloned().collect())
            .collect();
        places
    }

    fn handlers_on(&self, node: &NodeName) -> BTreeSet<&'a HandlerName> {
        let handlers = self.input.current.nodes.iter();
        handlers
            .filter(|(_, other)| *other == node)
            .map(|(handler, _)| handler)
            .collect()
    }

    /// Returns each unit that shares its process, in a process of its own.
    fn splits(&self) -> Vec<(Vec<String>, Places)> {
        let is_alone = |unit: &BTreeSet<&HandlerName>| {
            let mut nodes = unit.iter().map(|handler| &self.input.current.nodes[*handler]);
            nodes.any(|node| *node != NodeName::home() && self.handlers_on(node) == *unit)
        };
        let units = self.units.iter().filter(|unit| !is_alone(unit));
        units
            .map(|unit| {
                (
                    unit.iter().map(ToString::to_string).collect(),
                    self.moved(unit, &new_node(0)),
                )
            })
            .collect()
    }

    /// Returns each pair of processes that call each other, as one process.
    fn merges(&self) -> Vec<(Vec<String>, Places)> {
        let pairs = self
            .input
            .calls()
            .map(|call| self.input.current.nodes_of(call))
            .filter(|[caller, callee]| caller != callee);
        let home_first = |mut pair: [NodeName; 2]| {
            pair.sort_by_key(|node| (*node != NodeName::home(), node.clone()));
            pair
        };
        let merge = |pair: [NodeName; 2]| {
            let target = self.moved(&self.handlers_on(&pair[1]), &pair[0]);
            (pair.iter().map(ToString::to_string).collect(), target)
        };
        BTreeSet::from_iter(pairs.map(home_first))
            .into_iter()
            .map(merge)
            .collect()
    }

    /// Estimates each candidate. Adds the transports whose costs are used.
    fn rank(
        &self,
        candidates: Vec<(Vec<String>, Places)>,
        transports: &mut BTreeSet<Transport>,
    ) -> Vec<RankedBoundary> {
        let mut rows = Vec::new();
        for (names, target) in candidates {
            let estimate = self.estimate(&target);
            rows.push(self.row(names, &target, &estimate));
            transports.extend(estimate.transports);
        }
        outcome::sort(&mut rows);
        rows
    }

    fn row(&self, names: Vec<String>, target: &Places, estimate: &Estimate<'_>) -> RankedBoundary {
        let calls = self.input.calls();
        let changed =
            calls.filter(|call| self.input.current.route(call).is_remote() != target.route(call).is_remote());
        estimate.outcome.ranked(
            names,
            changed.count() as f64 / self.input.requests.len() as f64,
            true,
        )
    }

    /// Returns the number of calls between processes in an average request.
    fn remote_calls(&self, target: &Places) -> f64 {
        let ends = self.input.calls().map(|call| target.nodes_of(call));
        let remote = ends.filter(|[caller, callee]| caller != callee);
        remote.count() as f64 / self.input.requests.len() as f64
    }

    /// Returns the placement with the fewest calls between its processes, and true if the search was complete.
    fn propose(&self, processes: usize) -> anyhow::Result<(Places, bool)> {
        // Unit 0 is home itself, with the ingress, the queues and the state.
        let count = self.units.len() + 1;
        if !(1..=count).contains(&processes) {
            bail!(
                "{processes} processes are impossible: the stored requests call {} that can be separated, so choose 1 to {count}",
                plural(self.units.len() as u64, "handler or group", "handlers or groups")
            );
        }
        let apart = self.with_groups(self.units.clone());
        let units: BTreeMap<NodeName, usize> = (1..count).map(|unit| (new_node(unit - 1), unit)).collect();
        let mut calls = vec![vec![0; count]; count];
        for call in self.input.calls() {
            let [caller, callee] = apart
                .nodes_of(call)
                .map(|node| units.get(&node).copied().unwrap_or(0));
            calls[caller][callee] += 1;
            calls[callee][caller] += 1;
        }
        let (division, is_best) = partition::best(&calls, processes);
        let mut groups = vec![BTreeSet::new(); processes];
        for (unit, process) in self.units.iter().zip(&division[1..]) {
            groups[*process].extend(unit.iter().copied());
        }
        groups.remove(0);
        groups.sort_unstable();
        Ok((self.with_groups(groups), is_best))
    }

    fn notes(&self, is_best: bool) -> Vec<String> {
        let handlers = self.input.current.nodes.keys();
        let unknown = handlers.filter(|handler| !self.units.iter().any(|unit| unit.contains(handler)));
        let unknown = Vec::from_iter(unknown.map(HandlerName::as_str)).join(", ");
        let unknown = (!unknown.is_empty())
            .then(|| format!("no stored request calls {unknown}, so their cost is unknown"));
        let partial = (!is_best)
            .then(|| "there are too many placements to try all, so a better one may exist".to_owned());
        unknown.into_iter().chain(partial).collect()
    }
}

/// Returns a name for a node that does not exist yet.
fn new_node(index: usize) -> NodeName {
    NodeName::parse(&format!("proposed-{index}")).expect("a word and a number are a name")
}

fn conclusion(prediction: &Prediction, target: &Places, remote_calls: f64) -> String {
    if let Some(placement) = &prediction.placement {
        let processes = plural(target.processes() as u64, "process", "processes");
        let effect = headline::of_change(prediction, " It").unwrap_or_default();
        return format!(
            "With {processes}, {placement} has the fewest remote calls: {} per request.{effect}",
            ratio(remote_calls)
        );
    }

    let of_splits = (!prediction.splits.is_empty())
        .then(|| "Traces show what a split would cost, but not whether it is worth making.".to_owned());
    let sentences: Vec<String> = headline::of_ranking(prediction)
        .into_iter()
        .chain(of_splits)
        .collect();
    if sentences.is_empty() {
        "The stored requests call no handler.".to_owned()
    } else {
        sentences.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::super::request::Unusable;
    use super::*;
    use crate::document::describe;

    #[test]
    fn first_screen_names_overload_and_left_out_requests() {
        let screen = |stored: &Stored, busy_cores: f64| {
            let usage = Usage {
                cores: 2,
                busy_cores,
                requests_per_s: 100.0,
            };
            let mut prediction = Prediction::default();
            warn(&mut prediction, stored, Some(usage));
            describe(&prediction).to_screen()
        };
        let mut stored = Stored::default();
        let quiet = screen(&stored, 0.5);
        stored.unusable.insert(Unusable::Fault, 30);
        let busy = screen(&stored, 2.0);
        for part in ["not reliable", "CPU cores", "30 requests (had an injected fault)"] {
            assert!(busy.contains(part) && !quiet.contains(part), "{busy}\n{quiet}");
        }
    }
}
