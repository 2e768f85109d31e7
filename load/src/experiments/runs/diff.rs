//! Compares a run with one or several earlier ones.
//!
//! A slowdown is a regression if it is above the tolerance, and clearly larger than the variation within the runs. With
//! several earlier runs, it must also be larger than the variation between them. Calls between handlers are exact, so one
//! additional call is a regression. `operations` judges each operation by itself.

mod benefits;
mod method;
mod operations;

use std::cmp::Reverse;

use cleave_common::statistics::exact::Failures;
use cleave_common::statistics::{
    Difference, Estimate, OBSERVATIONS_MIN, Series, Test, Verdict, mean, standard_deviation,
};
use cleave_load_analysis::latency::distribution::has_quantile;
use cleave_load_analysis::latency::timeline::TimeSlice;
use cleave_load_generator::open_loop::PARTS;
use cleave_load_model::secrets::is_original;
use cleave_protocol::api::load_tests::LoadWarningKind;
use cleave_protocol::{HandlerName, InvalidInput, invalid};
use cleave_report::format;

use crate::reports::calls::OperationCalls;
use crate::reports::diff::{CallsDiff, Change, CostChange, Metric, MetricDiff, PlacementDiff, RunDiff};
use crate::reports::report::{PlacementResult, Report};

/// Default of [`Baseline::tolerance`].
pub const TOLERANCE: f64 = 0.1;
/// Smallest number of earlier runs whose variation counts. That of fewer runs is itself too uncertain.
const RUNS_MIN: usize = 5;
/// Largest increase of the share of failures that does not matter.
const ERRORS_MARGIN: f64 = 0.001;
/// Ratio of two rates that count as the same load.
const SAME_RATE: f64 = 1.05;

/// Earlier runs to compare with.
#[derive(Debug, Clone, PartialEq)]
pub struct Baseline {
    /// Name for people, such as "run 12".
    pub name: String,
    /// The runs, the newest first. Never empty.
    pub runs: Vec<Report>,
    /// Largest slowdown that is no regression, as a share.
    pub tolerance: f64,
}

impl Metric {
    pub(crate) const LATENCIES_AND_CPU: [Self; 3] = [Self::P50, Self::P99, Self::CpuPerRequest];

    /// Reads the metric of a whole run, and of its parts: those of a plain run, or the blocks of a comparison.
    fn read(self, of: &PlacementResult) -> Option<Series> {
        let value = match self {
            Self::P50 => of.latency_ns?.p50 as f64,
            Self::P99 => of.latency_ns?.p99 as f64,
            Self::CpuPerRequest => of.own_cpu_seconds()?,
            _ => return None,
        };
        let times = |times: &[u64]| times.iter().map(|ns| *ns as f64).collect();
        let blocks = of.blocks.iter();
        let mut parts: Vec<f64> = match (self, &of.parts) {
            (Self::P50, Some(parts)) => times(&parts.p50_ns),
            (Self::P99, Some(parts)) => times(&parts.p99_ns),
            (_, Some(parts)) => parts.cpu_seconds_per_request.clone(),
            (Self::P50 | Self::P99, None) if of.blocks.len() < OBSERVATIONS_MIN => {
                self.over_time(&of.timeline)
            }
            (Self::P50, None) => blocks.map(|block| block.p50_ns as f64).collect(),
            (Self::P99, None) => blocks.map(|block| block.p99_ns as f64).collect(),
            (_, None) => blocks.filter_map(|block| block.cpu_seconds_per_request).collect(),
        };
        if self == Self::P99 && !has_quantile(of.requests / parts.len().max(1) as u64, 0.99) {
            parts.clear();
        }
        Some(Series { value, parts })
    }

    /// Returns the latency in consecutive parts of a stored run that has only its timeline. Neighbouring slices resemble
    /// each other, so many short parts would show less variation than there is.
    fn over_time(self, timeline: &[TimeSlice]) -> Vec<f64> {
        let slices: Vec<f64> = timeline
            .iter()
            .filter_map(|slice| if self == Self::P50 { slice.p50_ns } else { slice.p99_ns })
            .map(|ns| ns as f64)
            .collect();
        slices
            .chunks((slices.len() / PARTS as usize).max(1))
            .map(mean)
            .collect()
    }
}

impl Baseline {
    /// Fails if a run of this scenario and load cannot be compared.
    pub fn check(&self, scenario: &str, rate_per_s: f64) -> Result<(), InvalidInput> {
        let newest = self.newest();
        if newest.scenario != scenario {
            return Err(invalid!(
                "{} has the scenario `{}`, not `{scenario}`",
                self.name,
                newest.scenario
            ));
        }
        let ratio = rate_per_s / newest.rate_per_s;
        // Closed loops have no rate, and so no ratio.
        if !ratio.is_nan() && !(1.0 / SAME_RATE..=SAME_RATE).contains(&ratio) {
            return Err(invalid!(
                "{} has a planned rate of {} requests/s, not {}",
                self.name,
                format::significant(newest.rate_per_s),
                format::significant(rate_per_s)
            ));
        }
        Ok(())
    }

    /// Fails if one of the runs is a ranking, or has no measurements.
    pub fn check_comparable(&self) -> Result<(), InvalidInput> {
        self.runs
            .iter()
            .try_for_each(|run| check_comparable(run, &self.name))
    }

    /// Returns the newest run.
    pub fn newest(&self) -> &Report {
        self.runs.first().expect("a baseline has at least one run")
    }
}

fn check_comparable(run: &Report, name: &str) -> Result<(), InvalidInput> {
    if let Some(state) = run.without_result() {
        return Err(invalid!("{name} {state}"));
    }

    match run.ranking {
        Some(_) => Err(invalid!(
            "{name} is a ranking, which chooses its own cuts and load; to follow one cut, measure it with --split alone"
        )),
        None => Ok(()),
    }
}

impl RunDiff {
    /// Compares a run with a baseline. Fails if they have no placement in common.
    pub fn new(baseline: &Baseline, run: &Report) -> Result<Self, InvalidInput> {
        baseline.check_comparable()?;
        check_comparable(run, "this run")?;

        let pairs = pairs(baseline, run);
        if pairs.is_empty() {
            let names = |run: &Report| {
                let names = run.placements.iter().map(|placement| placement.name.as_str());
                names.collect::<Vec<_>>().join(", ")
            };
            return Err(invalid!(
                "{} measured {}, and this run {}",
                baseline.name,
                names(baseline.newest()),
                names(run)
            ));
        }
        let test = Test {
            margin: baseline.tolerance,
            ..Test::new(pairs.len() * (Metric::LATENCIES_AND_CPU.len() + 1))
        };
        let test_of_operations = Test {
            questions: pairs
                .iter()
                .map(|(placement, _)| placement.operations.len())
                .sum(),
            ..test
        };
        let other_method = method::difference(baseline, run);
        let cut_short = run.is_cut_short() || baseline.newest().is_cut_short();
        let judges_times = other_method.is_none() && !cut_short;
        let placements = pairs.iter().map(|(placement, earlier)| {
            let of_all = metrics(placement, earlier, test);
            let mut diff = PlacementDiff {
                name: placement.name.clone(),
                operations: operations::compare(placement, earlier, &of_all, test_of_operations),
                metrics: [benefits::metrics(baseline.newest(), run, &placement.name), of_all].concat(),
            };
            if !judges_times {
                method::leave_times_open(&mut diff);
            }
            if cut_short {
                let of_operations = diff.operations.iter_mut().flat_map(|one| &mut one.metrics);
                of_operations
                    .chain(&mut diff.metrics)
                    .for_each(MetricDiff::withdraw_verdict);
            }
            diff
        });
        let (calls, compared_operations) = calls(&baseline.newest().operation_calls, &run.operation_calls);
        let mixed_builds = mixed_builds(baseline, run);
        let other_build = mixed_builds.is_some().then_some("another kind of build");
        let flaws = [
            (
                baseline.name.as_str(),
                other_build.or_else(|| flaw(baseline.newest())),
            ),
            ("this run", flaw(run)),
        ];

        Ok(Self {
            baseline: baseline.name.clone(),
            runs: baseline.runs.len(),
            tolerance: Some(baseline.tolerance),
            split_costs: if judges_times {
                CostChange::of_runs(baseline.newest(), run)
            } else {
                Vec::new()
            },
            changed_modules: changed_modules(baseline.newest(), run),
            other_load: baseline
                .check(&run.scenario, run.rate_per_s)
                .err()
                .map(String::from)
                .or_else(|| other_method.clone())
                .or_else(|| other_delay(baseline, run))
                .or_else(|| other_requests(baseline, run)),
            placements: placements.collect(),
            calls,
            compared_operations,
            notes: notes(baseline, run),
            unreliable: flaws
                .into_iter()
                .filter_map(|(name, flaw)| Some(format!("{name} ({})", flaw?)))
                .collect(),
            mixed_builds,
            cut_short,
            build: run.build,
        })
    }
}

/// Names the emulated delays if they differ, so that no module gets the credit for the network.
fn other_delay(baseline: &Baseline, run: &Report) -> Option<String> {
    run.sides().iter().find_map(|now| {
        let before = baseline
            .newest()
            .sides()
            .iter()
            .find(|before| before.name == now.name)?;
        let [before, now] = [before, now].map(|side| match side.placement.delay {
            Some(delay) => format!("a network delay of {delay}"),
            None => "no network delay".to_owned(),
        });
        (before != now).then(|| format!("{} had {before}, and this run {now}", baseline.name))
    })
}

/// Says if a scenario of the same name has other steps or values, so that no module gets the credit for a smaller request.
fn other_requests(baseline: &Baseline, run: &Report) -> Option<String> {
    let (before, now) = (
        &baseline.newest().plan.as_ref()?.scenario,
        &run.plan.as_ref()?.scenario,
    );

    // Either report can lack values, which says nothing about them.
    let is_same = is_original(before, now) || is_original(now, before);
    (!is_same).then(|| {
        format!(
            "{} had other requests of the same name, so a difference need not come from the modules",
            baseline.name
        )
    })
}

fn changed_modules(earlier: &Report, run: &Report) -> Vec<String> {
    let changed = run.used_modules().filter_map(|now| {
        let before = earlier.modules.iter().find(|before| before.name == now.name)?;
        (before.version != now.version)
            .then(|| format!("{} ({} instead of {})", now.name, now.version, before.version))
    });
    changed.collect()
}

/// Returns the reason if the times of a run are not reliable.
fn flaw(run: &Report) -> Option<&'static str> {
    if run.interrupted {
        return Some("stopped early");
    }
    // Such a run has no verdict of its own, which matters more than a busy machine.
    if run.generator.limited {
        return Some(LoadWarningKind::GeneratorLimited.label());
    }
    let warning = run.warnings().into_iter().find(|warning| warning.spoils)?;
    Some(warning.kind.label())
}

/// Names the kinds of build if they are known to differ.
fn mixed_builds(baseline: &Baseline, run: &Report) -> Option<String> {
    let now = run.build?;
    let differing = Vec::from_iter(
        baseline
            .runs
            .iter()
            .filter(|earlier| earlier.build.is_some_and(|build| build != now)),
    );
    let before = differing.first()?.build?;

    let name = |report: &Report, unstored: &str| {
        report
            .run
            .as_ref()
            .map_or_else(|| unstored.to_owned(), |info| format!("run {}", info.id))
    };
    let names = Vec::from_iter(differing.iter().map(|earlier| name(earlier, "the baseline")));
    Some(format!(
        "{} measured a {}, and {} a {}. Use the same kind for all.",
        format::capitalized(&name(run, "this run")),
        now.label(),
        format::list(&names),
        before.label()
    ))
}

/// Returns each placement of a run with its earlier results. Two plain runs are compared whatever their placement.
fn pairs<'r>(
    baseline: &'r Baseline,
    run: &'r Report,
) -> Vec<(&'r PlacementResult, Vec<&'r PlacementResult>)> {
    let find = |earlier: &'r Report, name: &str| match earlier.placements.as_slice() {
        [only] if run.placements.len() == 1 => Some(only),
        several => several.iter().find(|placement| placement.name == name),
    };
    let pair = |placement: &'r PlacementResult| {
        let earlier: Vec<_> = baseline
            .runs
            .iter()
            .filter(|earlier| {
                earlier.has_switched_placements() == baseline.newest().has_switched_placements()
            })
            .filter_map(|earlier| find(earlier, &placement.name))
            .collect();
        (!earlier.is_empty()).then_some((placement, earlier))
    };
    run.placements.iter().filter_map(pair).collect()
}

fn metrics(run: &PlacementResult, earlier: &[&PlacementResult], test: Test) -> Vec<MetricDiff> {
    let compared = Metric::LATENCIES_AND_CPU.iter().filter_map(|metric| {
        let earlier = Vec::from_iter(earlier.iter().filter_map(|earlier| metric.read(earlier)));
        let diff = MetricDiff::of_series(*metric, &metric.read(run)?, &earlier, test)?;
        Some(diff.allowing_for_shed_requests(run))
    });
    compared
        .chain([MetricDiff::of_errors(run, earlier, test)])
        .collect()
}

impl MetricDiff {
    /// Returns `None` without earlier runs.
    fn of_series(metric: Metric, run: &Series, earlier: &[Series], test: Test) -> Option<Self> {
        let values = Vec::from_iter(earlier.iter().map(|earlier| earlier.value));
        let newest = earlier.first()?;
        let value = mean(&values);
        // The newest run shows the variation within a run. If it was stored with too few parts, this run must do.
        let pattern = if newest.parts.len() < OBSERVATIONS_MIN { run } else { newest };
        let parts = pattern
            .parts
            .iter()
            .map(|part| part - pattern.value + value)
            .collect();
        let Difference {
            interval,
            verdict,
            resolution,
            ..
        } = Difference::of_series(&Series { value, parts }, run, test);
        let is_tolerated = (run.value - value).abs() <= test.margin * value;
        let diff = Self {
            metric,
            baseline: value,
            run: run.value,
            interval,
            between_runs: None,
            verdict,
            resolution,
            change: if is_tolerated { Change::None } else { verdict.into() },
        };
        Some(diff.allowing_for_variation_between(&values, test))
    }

    /// Withdraws a verdict if the earlier runs, which have these values, differ as much among themselves.
    fn allowing_for_variation_between(mut self, values: &[f64], test: Test) -> Self {
        let Some(next) =
            Estimate::of_next(values).filter(|_| values.len() >= RUNS_MIN && self.baseline > 0.0)
        else {
            return self;
        };
        self.between_runs = standard_deviation(values).map(|deviation| deviation / self.baseline);

        let usual = next.half_width(test.verdict_risk()) / self.baseline;
        if self.verdict.has_winner() && (self.run / self.baseline - 1.0).abs() <= usual {
            self.withdraw_verdict();
            self.resolution = Some(usual);
        }
        self
    }

    /// Withdraws an improvement if the times of the run are those of a selection of its requests.
    fn allowing_for_shed_requests(mut self, run: &PlacementResult) -> Self {
        if run.is_shedding() && self.verdict == Verdict::Shorter {
            self.withdraw_verdict();
        }
        self
    }

    fn withdraw_verdict(&mut self) {
        self.verdict = Verdict::Undecided;
        self.change = Change::None;
        self.interval = self.interval.map(including_0);
    }

    fn of_errors(run: &PlacementResult, earlier: &[&PlacementResult], test: Test) -> Self {
        let [now, before] = [&[run], earlier].map(|runs| Failures {
            failed: runs.iter().map(|run| run.errors).sum(),
            requests: runs.iter().map(|run| run.requests).sum(),
        });
        Self::of_failures(now, before, test)
    }

    fn of_failures(now: Failures, before: Failures, test: Test) -> Self {
        let [now, before] = [now, before].map(|of| Estimate::share(of.failed, of.requests));
        let more = now.minus(before);
        let verdict = match more.half_width(test.verdict_risk()).max(ERRORS_MARGIN) {
            chance if more.value > chance => Verdict::Longer,
            chance if more.value < -chance => Verdict::Shorter,
            _ => Verdict::Undecided,
        };
        let (low, high) = more.interval(test.risk());
        let interval = (low.max(-before.value), high.min(1.0 - before.value));
        Self {
            metric: Metric::Errors,
            baseline: before.value,
            run: now.value,
            interval: Some(if verdict.has_winner() { interval } else { including_0(interval) }),
            verdict,
            change: verdict.into(),
            ..Self::default()
        }
    }
}

/// Extends the interval of a difference that could also be none, for a reason that the runs themselves do not show.
fn including_0((low, high): (f64, f64)) -> (f64, f64) {
    (low.min(0.0), high.max(0.0))
}

impl From<Verdict> for Change {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Longer => Self::Regression,
            Verdict::Shorter => Self::Improvement,
            Verdict::Same | Verdict::Undecided => Self::None,
        }
    }
}

/// Returns the edges with another number of calls, and the number of operations that both runs have.
fn calls(earlier: &[OperationCalls], run: &[OperationCalls]) -> (Vec<CallsDiff>, usize) {
    let mut changed = Vec::new();
    let mut compared = 0;
    for now in run {
        let Some(before) = earlier.iter().find(|before| before.operation == now.operation) else {
            continue;
        };
        compared += 1;
        let mut edges: Vec<(&str, &str)> = before
            .edges
            .iter()
            .chain(&now.edges)
            .map(|edge| (edge.caller.as_str(), edge.callee.as_str()))
            // Some stored runs count each message once more, as a call from `queue` to its sender.
            .filter(|(caller, _)| *caller != HandlerName::queue().as_str())
            .collect();
        edges.sort_unstable();
        edges.dedup();
        let differences = edges.into_iter().map(|(caller, callee)| CallsDiff {
            operation: now.operation.clone(),
            caller: caller.to_owned(),
            callee: callee.to_owned(),
            baseline: before.calls(caller, callee),
            run: now.calls(caller, callee),
        });
        changed.extend(differences.filter(|edge| edge.baseline != edge.run));
    }

    // A chatty boundary also multiplies the statements behind it, and is their cause.
    let is_external = |name: &str| HandlerName::parse_traced(name).is_ok_and(|name| name.is_external());
    changed.sort_by_key(|edge: &CallsDiff| {
        (
            is_external(&edge.callee),
            Reverse(edge.run.abs_diff(edge.baseline)),
        )
    });
    (changed, compared)
}

/// Returns the reasons to distrust a comparison.
fn notes(baseline: &Baseline, run: &Report) -> Vec<String> {
    let earlier = baseline.newest();
    let mut notes: Vec<String> = baseline
        .check(&run.scenario, run.rate_per_s)
        .err()
        .map(String::from)
        .into_iter()
        .collect();
    if earlier.run.is_some() && earlier.run == run.run {
        notes.push("the run is compared with itself".to_owned());
    }
    let machine = |run: &Report| format!("{}, {}", run.machine.cores_text(), run.machine.model);
    if machine(earlier) != machine(run) {
        notes.push(format!(
            "{} ran on another machine ({}), so its times can differ",
            baseline.name,
            machine(earlier)
        ));
    }
    if let ([before], [now]) = (earlier.placements.as_slice(), run.placements.as_slice())
        && before.name != now.name
    {
        notes.push(format!(
            "{} ran {}, this run {}",
            baseline.name, before.name, now.name
        ));
    }
    if let (Some(before), Some(now)) = (&earlier.plan, &run.plan)
        && before.schedule_hash != now.schedule_hash
        // With one seed, two comparisons differ only in the number and length of their rounds.
        && (run.comparisons.is_empty() || before.seed != now.seed)
    {
        notes.push("the runs have different schedules; a repetition sends the identical one".to_owned());
    }
    for side in run.sides() {
        if earlier
            .sides()
            .iter()
            .any(|before| before.name == side.name && before != side)
        {
            notes.push(format!("{} had other settings in {}", side.name, baseline.name));
        }
    }
    if earlier.resilience.is_some() != run.resilience.is_some() {
        notes.push("only one of the runs has measured faults, so these are not compared".to_owned());
    }
    if earlier.focus().map(|focus| &focus.weights) != run.focus().map(|focus| &focus.weights) {
        notes.push("the runs weight the operations differently".to_owned());
    }
    if earlier.faults != run.faults {
        notes.push("the runs had different injected faults".to_owned());
    }
    notes
}

#[cfg(test)]
mod tests;
