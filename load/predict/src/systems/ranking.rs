//! Ranks the boundaries: each pair of services that call each other, and each module. Each is replayed on its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_protocol::TraceId;
use cleave_protocol::api::predictions::{PricedEdgeKind, RankedBoundary};
use cleave_traces::service_calls::Name;

use super::call_costs::CallCosts;
use super::change::Change;
use super::findings;
use super::modules::Modules;
use super::workload::{Ends, Workload};
use crate::engine::outcome;
use crate::headline;

/// Maximum number of merges, and of splits. Those with the most calls are ranked.
pub(super) const RANKED_MAX: usize = 200;
/// Numbers of replayed steps, and of replays in all, from which on the ranking uses only some of the requests.
const STEPS_MAX: usize = 100_000_000;
const REPLAYS_MAX: usize = 10_000_000;

/// Minimum number of the calls of a ranked merge whose overhead is known.
const MEASURED_MIN: usize = 10;

pub(super) struct Ranking {
    /// The largest gain first.
    pub merges: Vec<RankedBoundary>,
    /// The lowest cost first.
    pub splits: Vec<RankedBoundary>,
    /// The merge whose gain is hidden most, with the step that hides it.
    pub hidden: Option<(String, (u32, u64, TraceId))>,
}

pub(super) fn rank(workload: &Workload, modules: &Modules, costs: &CallCosts) -> Ranking {
    let merges = merges(workload);
    let splits = splits(workload, modules);
    let replays = merges.len() + splits.len() * costs.repeats;
    let stride = (workload.steps.len() * replays)
        .div_ceil(STEPS_MAX)
        .max((workload.requests.len() * replays).div_ceil(REPLAYS_MAX));
    let requests = Vec::from_iter(workload.requests.iter().step_by(stride.max(1)));
    let mut hidden = Vec::new();
    let mut rank = |candidates: Vec<(Vec<&str>, Change)>| {
        let mut rows = Vec::new();
        for (names, change) in candidates {
            let boundaries = workload.boundaries.iter().enumerate();
            let changed: HashMap<Ends, u64> = boundaries
                .filter(|(index, _)| change.concerns(*index))
                .map(|(_, boundary)| (boundary.ends, workload.edges[&boundary.ends].calls))
                .collect();
            if changed.is_empty() {
                continue;
            }
            let names = Vec::from_iter(names.into_iter().map(str::to_owned));
            let replayed = change.replay(workload, costs, &requests);
            hidden.extend(
                replayed
                    .hidden
                    .map(|step| (format!("merging {}", headline::names(&names)), step)),
            );
            let is_measured = |ends: &Ends| workload.edges[ends].overheads.len() >= MEASURED_MIN;
            // A module that few requests have used is not known to be cheap.
            let has_calls = if change.is_merge() {
                changed.values().sum::<u64>() >= workload.requests_min as u64
                    && changed.keys().any(is_measured)
            } else {
                replayed.requests * stride.max(1) >= workload.requests_min
            };
            let calls = replayed.calls as f64 / requests.len().max(1) as f64;
            rows.push(replayed.outcome.ranked(names, calls, has_calls));
        }
        outcome::sort(&mut rows);
        rows
    };
    Ranking {
        merges: rank(merges),
        splits: rank(splits),
        hidden: hidden.into_iter().max_by_key(|(_, (_, ns, _))| *ns),
    }
}

/// Returns the pairs of services in different processes, those with the most calls first.
fn merges(workload: &Workload) -> Vec<(Vec<&str>, Change)> {
    let mut pairs: BTreeMap<[(&str, Name); 2], u64> = BTreeMap::new();
    for boundary in workload
        .boundaries
        .iter()
        .filter(|boundary| boundary.is_remote != Some(false))
    {
        let Ends { kind, caller, callee } = boundary.ends;
        if kind == PricedEdgeKind::Service && caller != callee {
            let mut pair = [caller, callee].map(|name| (workload.names.text(name), name));
            pair.sort_unstable();
            let calls = pairs.entry(pair).or_default();
            *calls = workload.edges[&boundary.ends].calls.max(*calls);
        }
    }
    let mut pairs = Vec::from_iter(pairs);
    pairs.sort_by_key(|(_, calls)| Reverse(*calls));
    let candidates = pairs.into_iter().take(RANKED_MAX).map(|(pair, _)| {
        let group = HashMap::from(pair.map(|(_, name)| (name, 0)));
        (
            pair.map(|(text, _)| text).to_vec(),
            Change::new(workload, &group, HashMap::new(), false),
        )
    });
    candidates.collect()
}

/// Returns the modules and their cycles, those with the fewest calls first.
fn splits<'r>(workload: &'r Workload, modules: &Modules) -> Vec<(Vec<&'r str>, Change)> {
    let is_by_service = modules.is_by_service();
    let kind = if is_by_service { PricedEdgeKind::Service } else { PricedEdgeKind::Module };
    let mut calls: BTreeMap<(&str, Name), u64> = BTreeMap::new();
    for (ends, edge) in workload.edges.iter().filter(|(ends, _)| ends.kind == kind) {
        // The rest of a service is no module, and neither is a service that only receives the requests.
        let caller = Some(ends.caller).filter(|caller| !is_by_service && !modules.is_rest(*caller));
        for name in caller.into_iter().chain([ends.callee]) {
            *calls.entry((workload.names.text(name), name)).or_default() += edge.calls;
        }
    }
    let mut calls = Vec::from_iter(calls);
    calls.sort_by_key(|(_, calls)| Reverse(*calls));
    let names: BTreeSet<&str> = calls
        .iter()
        .take(RANKED_MAX)
        .map(|((text, _), _)| *text)
        .filter(|text| !modules.is_whole_service(text))
        .collect();
    let mut candidates = Vec::from_iter(modules.with_parents(&names).into_iter().map(|name| {
        let selected = Vec::from_iter(calls.iter().filter(|((text, _), _)| modules.selects(name, text)));
        let sides = selected.iter().map(|((_, module), _)| (*module, 0)).collect();
        let count: u64 = selected.iter().map(|(_, calls)| *calls).sum();
        (
            count,
            vec![name],
            Change::new(workload, &HashMap::new(), sides, is_by_service),
        )
    }));
    // Modules that call each other can be cheaper to split off together, unless they are all there is.
    for cycle in findings::cycles(workload).into_iter().take(RANKED_MAX) {
        let members = Vec::from_iter(
            calls
                .iter()
                .filter(|((text, _), _)| cycle.binary_search_by(|name| name.as_str().cmp(text)).is_ok()),
        );
        if members.len() == cycle.len() && members.len() < calls.len() && !is_by_service {
            let sides = members.iter().map(|((_, module), _)| (*module, 0)).collect();
            let names = BTreeSet::from_iter(members.iter().map(|((text, _), _)| *text));
            candidates.push((
                u64::MAX,
                Vec::from_iter(names),
                Change::new(workload, &HashMap::new(), sides, false),
            ));
        }
    }
    candidates.sort_by_key(|(count, ..)| *count);
    candidates
        .into_iter()
        .map(|(_, names, change)| (names, change))
        .collect()
}
