//! Reasons to distrust a run, and missed thresholds. Every format has them directly below the headline.
//!
//! They follow from the numbers of a report, so stored runs of earlier versions have them too.

use cleave_load_generator::client::Failure;
use cleave_protocol::api::experiments::OutsideChange;
use cleave_protocol::api::load_tests::{LoadWarning, LoadWarningKind as Kind};
use cleave_report::format;

use super::{PlacementResult, Report, cores};
use crate::node::lease;
use crate::node::machine::Machine;
use crate::reports::changed_answers;

/// Share of the machine's CPU time from which on other processes disturb a run.
pub(crate) const OTHERS_MAX: f64 = 0.4;
/// Largest share of failed requests without a warning.
pub(crate) const ERRORS_MAX: f64 = 0.01;
/// Largest number of cold starts per call without a warning.
const COLD_STARTS_MAX: f64 = 0.01;
/// Most changes of the node that a warning names.
const CHANGES_MAX: usize = 5;
/// Most sides that a warning names if it holds for all.
const NAMED_SIDES_MAX: usize = 3;

impl Report {
    /// Returns the warnings about the load that the report describes in detail.
    pub fn warnings(&self) -> Vec<LoadWarning> {
        // In a run of one placement, overload and errors are results. In a comparison, they hide the difference.
        self.warnings_for(!self.comparisons.is_empty() || self.scale.is_some())
    }

    /// Returns the warnings. `needs_headroom` is true if the times are of use only while the target keeps up.
    pub fn warnings_for(&self, needs_headroom: bool) -> Vec<LoadWarning> {
        let shares = self
            .placements
            .iter()
            .filter_map(|placement| placement.cores.other_processes_share);
        let mut warnings = Vec::from_iter(busy_machine(&self.machine, shares.reduce(f64::max)));
        let mut warn = |kind, spoils, text| warnings.push(LoadWarning { kind, spoils, text });
        if let Some(text) = changed_answers::describe(&self.changed_answers) {
            warn(Kind::ChangedAnswers, false, text);
        }
        if let Some(text) = self.changes_text() {
            // A lost lease is the last thing that a run learns about its node.
            let decisive = self.ended_by().or_else(|| self.changes.last());
            warn(decisive.map_or(Kind::Changed, lease::cause_of), false, text);
        }
        if let Some(text) = other_traffic(&self.placements) {
            // The result of a measurement of replicas is CPU time.
            warn(Kind::OtherTraffic, self.scale.is_some(), text);
        }
        if !self.faults.is_empty() {
            warn(
                Kind::Fault,
                false,
                format!("Injected faults were active: {}.", self.faults.join("; ")),
            );
        }
        for missed in self.thresholds.iter().filter(|threshold| !threshold.held) {
            warn(Kind::ThresholdMissed, false, missed.miss_text());
        }
        if self.generator.limited {
            let reason = self.generator.reason.as_deref().unwrap_or("reason unknown");
            let text = format!(
                "The load generator was the bottleneck ({reason}). The times say little about the target."
            );
            warn(Kind::GeneratorLimited, true, text);
        }
        // A load peak and a closed loop are meant to overload the target.
        let is_meant = self.peak.is_some() || self.scale.is_some();
        let lacks_users = self.generator.limited && self.generator.ran_out_of_users;
        if !is_meant && !lacks_users {
            for text in [overload(self), saturation(self)].into_iter().flatten() {
                warn(Kind::Overloaded, needs_headroom, text);
            }
        }
        if let Some(text) = errors_of_sides(&self.placements) {
            warn(Kind::Errors, needs_headroom, text);
        }
        // No warm-up avoids the cold starts of such a module, and each side pays for them.
        let are_avoidable = !self.used_modules().any(|module| module.instance_per_call);
        if let Some(text) = cold_starts(self).filter(|_| are_avoidable && !self.comparisons.is_empty()) {
            warn(Kind::ColdStarts, false, text);
        }
        if let Some(text) = self.unreached_text() {
            warn(Kind::Unreached, false, text);
        }
        warnings
    }

    /// Names the moved handlers that neither the trial nor the traces of the run have.
    fn unreached_text(&self) -> Option<String> {
        let mut unreached = self.focus()?.unreached.clone();
        unreached.retain(|name| self.used_modules().all(|module| module.name != name.as_str()));
        let pronoun = format::noun(unreached.len() as u64, "its", "their");
        (!unreached.is_empty()).then(|| {
            format!(
                "No request reached {}, so only the memory shows {pronoun} split. Choose other requests, or split off fewer handlers.",
                format::list(&unreached)
            )
        })
    }

    /// Says what others did to the node during the run.
    fn changes_text(&self) -> Option<String> {
        if let Some(OutsideChange { after_ms, text }) = self.ended_by() {
            return Some(format!(
                "The experiment ended after {} s, because {text}. The report has only what was measured before.",
                after_ms / 1_000
            ));
        }

        let named = self.changes.iter().take(CHANGES_MAX);
        let mut texts = Vec::from_iter(
            named.map(|change| format!("after {} s, {}", change.after_ms / 1_000, change.text)),
        );
        if self.changes.len() > CHANGES_MAX {
            texts.push(format!(
                "and {} more, which the JSON lists",
                self.changes.len() - CHANGES_MAX
            ));
        }
        (!texts.is_empty()).then(|| format!("During the run, {}.", texts.join("; ")))
    }

    /// Returns true if the times of the run are not reliable.
    pub fn is_spoiled(&self) -> bool {
        self.warnings().iter().any(|warning| warning.spoils)
    }
}

/// Warns if other processes disturbed a run. `others_share` is their share of the machine's CPU time, if it is known.
pub(crate) fn busy_machine(machine: &Machine, others_share: Option<f64>) -> Option<LoadWarning> {
    let finding = match (others_share, machine.load_average_before) {
        _ if !machine.same_host => return None,
        (Some(share), _) if share >= OTHERS_MAX => {
            format!(
                "Other processes used {} of the machine's CPU time",
                format::percent(share)
            )
        }
        (None, Some(load)) if load > machine.cores as f64 => {
            format!(
                "The load average was {load:.1} on {} before the run",
                machine.cores_text()
            )
        }
        _ => return None,
    };
    Some(LoadWarning {
        kind: Kind::BusyMachine,
        spoils: true,
        text: format!("{finding}. Repeat the run on a quiet machine."),
    })
}

/// Returns the headline of a report, which says so if the answers differ, or if a warning spoils the run.
pub fn headline(mut result: String, warnings: &[LoadWarning]) -> String {
    if warnings
        .iter()
        .any(|warning| warning.kind == Kind::ChangedAnswers)
    {
        result = format!("{} {result}", changed_answers::HEADLINE);
    }
    if warnings.iter().any(|warning| warning.spoils) {
        format!("{}. This run is not reliable.", result.trim_end_matches('.'))
    } else {
        result
    }
}

/// Returns the sentences that stand below a headline.
pub fn texts(warnings: &[LoadWarning]) -> Vec<String> {
    warnings.iter().map(|warning| warning.text.clone()).collect()
}

/// Counts the requests of other clients, if they distort the CPU time of a placement.
fn other_traffic(placements: &[PlacementResult]) -> Option<String> {
    let others = placements
        .iter()
        .filter_map(|placement| Some(placement.traffic?.other));
    placements
        .iter()
        .any(PlacementResult::has_other_traffic)
        .then(|| {
            format!(
                "The node also served {} of other clients while it was measured. Stop that traffic to measure the CPU time.",
                format::plural(others.sum(), "request", "requests")
            )
        })
}

/// Names the sides for which a warning holds.
fn names(sides: &[&PlacementResult], all: usize) -> String {
    if sides.len() == all && all > NAMED_SIDES_MAX {
        return format!("all {all} sides");
    }
    format::list(&Vec::from_iter(sides.iter().map(|side| &side.name)))
}

/// Names the sides that did not keep up, with the figures of the worst.
fn overload(report: &Report) -> Option<String> {
    let sides = Vec::from_iter(report.placements.iter().filter(|side| side.overloaded));
    let worst = sides
        .iter()
        .min_by(|a, b| a.answered_per_s.total_cmp(&b.answered_per_s))?;

    let qualifier = if sides.len() > 1 { "as few as " } else { "" };
    let reason = format!("{qualifier}{}", worst.overload_note(&report.generator)?);
    Some(too_much_load(report, &sides, &reason))
}

/// Names the sides that kept up, but had hardly a free core.
fn saturation(report: &Report) -> Option<String> {
    let is_saturated = |side: &&PlacementResult| !side.overloaded && cores::is_saturated(report, side.cores);
    let sides = Vec::from_iter(report.placements.iter().filter(is_saturated));

    let reason = "the server and the load generator left hardly a CPU core free";
    (!sides.is_empty()).then(|| too_much_load(report, &sides, reason))
}

fn too_much_load(report: &Report, sides: &[&PlacementResult], reason: &str) -> String {
    let names = names(sides, report.placements.len());
    let users = report
        .generator
        .ran_out_of_users
        .then_some(report.generator.users)
        .map_or_else(String::new, |users| format!(", and all {users} users were busy"));

    // A ranking chooses its own pace.
    let remedy = if report.ranking.is_some() { "" } else { " Use a lower rate." };
    format!("In {names}, {reason}{users}.{remedy}")
}

/// Names the placements in which more than a few calls waited for a new instance.
fn cold_starts(report: &Report) -> Option<String> {
    let counts = Vec::from_iter(report.placements.iter().filter_map(|placement| {
        let edges = placement.calls.iter().flat_map(|calls| &calls.edges);
        let calls_per_request = edges.map(|edge| edge.calls_per_request).sum::<f64>().max(1.0);
        let most = COLD_STARTS_MAX * calls_per_request * placement.requests as f64;
        let starts = placement.cold_starts.filter(|starts| *starts as f64 > most)?;
        let [starts, requests] = [starts, placement.requests].map(format::count);
        Some(format!("{starts} in {requests} requests to {}", placement.name))
    }));

    // A ranking chooses its own warm-up.
    let remedy = if report.ranking.is_some() { "" } else { " A longer warm-up helps." };
    (!counts.is_empty()).then(|| {
        format!(
            "The times include cold starts: {}.{remedy}",
            format::list(&counts)
        )
    })
}

/// Describes the failed requests of a placement, if there are more than a few.
pub(crate) fn errors(placement: &PlacementResult) -> Option<String> {
    errors_of_sides(std::slice::from_ref(placement))
}

/// Names the sides on which more than a few requests failed, with the failures of the worst.
fn errors_of_sides(placements: &[PlacementResult]) -> Option<String> {
    let share = |side: &PlacementResult| side.errors as f64 / side.requests.max(1) as f64;
    let sides = Vec::from_iter(placements.iter().filter(|side| share(side) > ERRORS_MAX));
    let worst = *sides.iter().max_by(|a, b| share(a).total_cmp(&share(b)))?;

    let percent = format::percent(share(worst));
    let kinds = worst.errors_text();
    let finding = if sides.len() == 1 {
        format!("{percent} of the requests failed: {kinds}")
    } else {
        format!(
            "up to {percent} of the requests failed: {kinds} in {}",
            worst.name
        )
    };

    let is_always = |failure: Failure| worst.errors_by_kind.get(failure.kind()) == Some(&worst.requests);
    let remedy = if is_always(Failure::Connect) {
        " Check that the target runs, and its port."
    } else if is_always(Failure::Broken) {
        " No response was complete HTTP; a port with TLS needs `https://`."
    } else {
        ""
    };
    let traces = worst
        .error_traces_text()
        .map(|text| format!(" {text}"))
        .unwrap_or_default();
    Some(format!(
        "In {}, {finding}.{remedy}{traces}",
        names(&sides, placements.len())
    ))
}

#[cfg(test)]
mod tests;
