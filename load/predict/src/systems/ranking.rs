//! Ranks the boundaries: each pair of services that call each other, and each module. Each is replayed on its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cleave_protocol::api::predictions::{PricedEdgeKind, RankedBoundary};
use cleave_spans::service_calls::Name;

use super::Analysis;
use super::change::{Change, HiddenGain};
use super::cycles::cycles;
use super::workload::{Ends, Request, Workload};
use crate::advice::{self, Side};
use crate::engine::outcome;
use crate::headline;

/// Maximum number of merges, and of splits. Those with the most calls or requests are ranked.
pub(super) const RANKED_MAX: usize = 200;
/// Numbers of replayed steps, and of replays in all, from which on the ranking uses only some of the requests.
const STEPS_MAX: usize = 100_000_000;
const REPLAYS_MAX: usize = 10_000_000;

/// Minimum number of the calls of a ranked merge whose overhead is known.
const MEASURED_MIN: usize = 10;

#[derive(Default)]
pub(super) struct Ranking {
    /// The largest gain first.
    pub merges: Vec<RankedBoundary>,
    /// By their verdicts.
    pub splits: Vec<RankedBoundary>,
    /// The merge whose gain is hidden most.
    pub hidden: Option<(String, HiddenGain)>,
}

pub(super) fn rank(analysis: &Analysis) -> Ranking {
    let Analysis { workload, costs, .. } = analysis;
    let (merges, splits) = (merges(workload), splits(analysis));
    let replays = merges.len() + splits.len() * costs.repeats;
    let stride = (workload.steps.len() * replays)
        .div_ceil(STEPS_MAX)
        .max((workload.requests.len() * replays).div_ceil(REPLAYS_MAX));
    // By their hash, because operations can take turns.
    let requests = Vec::from_iter(
        workload
            .requests
            .iter()
            .filter(|request| (request.key >> 32).is_multiple_of(stride.max(1) as u64)),
    );

    let mut ranking = Ranking::default();
    for (names, change) in merges {
        let boundaries = workload.boundaries.iter().enumerate();
        let changed: HashSet<Ends> = boundaries
            .filter(|(index, _)| change.concerns(*index))
            .map(|(_, boundary)| boundary.ends)
            .collect();
        let edges = || changed.iter().map(|ends| &workload.edges[ends]);
        let has_calls = edges().map(|edge| edge.calls).sum::<u64>() >= workload.requests_min as u64
            && edges().any(|edge| edge.overheads.len() >= MEASURED_MIN);

        let names = Vec::from_iter(names.into_iter().map(str::to_owned));
        let replayed = change.replay(workload, costs, &requests);
        if let Some(gain) = replayed.hidden
            && ranking
                .hidden
                .as_ref()
                .is_none_or(|(_, largest)| gain.ns > largest.ns)
        {
            ranking.hidden = Some((format!("merging {}", headline::names(&names)), gain));
        }

        let calls = replayed.calls as f64 / requests.len().max(1) as f64;
        ranking
            .merges
            .push(replayed.outcome.ranked(names, calls, has_calls));
    }
    outcome::sort(&mut ranking.merges);

    ranking.splits = splits
        .into_iter()
        .map(|names| split_row(analysis, names, &requests))
        .collect();
    advice::rank(&mut ranking.splits, |names| analysis.side(names));
    ranking
}

fn split_row(analysis: &Analysis, names: Vec<String>, requests: &[&Request]) -> RankedBoundary {
    let Analysis {
        workload,
        modules,
        costs,
        profile,
        ..
    } = analysis;
    let side = analysis.side(&names);
    let members = side
        .members
        .iter()
        .filter_map(|member| workload.names.find(member));
    let sides: HashMap<Name, usize> = members
        .filter(|module| !modules.is_copied(*module))
        .map(|module| (module, 0))
        .collect();

    let mut row = RankedBoundary {
        names,
        ..RankedBoundary::default()
    };
    if !sides.is_empty() {
        let mut change = Change::new(workload, &HashMap::new(), sides, modules.is_by_service());
        change.copy(&analysis.libraries, workload);
        let replayed = change.replay(workload, costs, requests);

        // A module that few requests have used is not known to be cheap.
        let calls = replayed.calls as f64 / requests.len().max(1) as f64;
        row = replayed.outcome.ranked(
            row.names,
            calls,
            side.requests_with_statements() >= profile.requests_min,
        );
    }
    row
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

/// Returns what could be split off: each module, each package of several, and groups that are tied to each other.
fn splits(analysis: &Analysis) -> BTreeSet<Vec<String>> {
    let Analysis {
        workload,
        modules,
        profile,
        ..
    } = analysis;
    let mut parts = Vec::from_iter(
        profile
            .parts
            .iter()
            .filter(|(name, part)| part.is_module && !modules.is_whole_service(name)),
    );
    parts.sort_by_key(|(_, part)| Reverse(part.requests));
    let names: BTreeSet<&str> = parts
        .iter()
        .take(RANKED_MAX)
        .map(|(name, _)| name.as_str())
        .collect();

    let is_possible = |group: &Vec<String>| {
        let is_movable = |name: &String| names.contains(name.as_str()) && !profile.parts[name].is_copied;
        !modules.is_by_service() && group.iter().all(is_movable)
    };
    let groups = cycles(workload)
        .into_iter()
        .chain(profile.joint_writers())
        .filter(is_possible);
    let single = modules
        .with_parents(&names)
        .into_iter()
        .map(|name| vec![name.to_owned()]);
    single.chain(groups.take(RANKED_MAX)).collect()
}

impl Analysis {
    /// Returns the modules that the names of a row or of a request select.
    pub(super) fn side(&self, names: &[String]) -> Side<'_> {
        self.profile
            .side(|part| names.iter().any(|name| self.modules.selects(name, part)))
    }
}
