//! Checks and output for CI: thresholds, a baseline, JUnit and Markdown.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use cleave_load::experiments::runs::diff::{Baseline, TOLERANCE};
use cleave_load::experiments::runs::{Store, junit};
use cleave_load::reports::plan::Measurement;
use cleave_load::reports::report::Report;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::{InvalidInput, invalid};
use cleave_report::format::parse_percent;

use super::LoadArgs;
use super::saving::{FolderArgs, is_file};
use crate::cli::error::Error;
use crate::cli::output::write_file;

/// Largest number of runs with the same name that form a baseline.
const BASELINE_RUNS_MAX: usize = 10;

/// Checks and output for CI.
#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Exit with 5 if the run is worse than this one: a report of --json, or the number or name of a stored run. A name
    /// selects the last 10 runs that have it. Unless given, --rate and --seed are those of the baseline
    #[arg(long, value_name = "RUN")]
    pub(super) baseline: Option<String>,

    #[command(flatten)]
    tolerance: ToleranceArgs,

    /// Write the checks as JUnit XML, which CI systems show as test results
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<PathBuf>,

    /// Write the report as Markdown, for pull requests and job summaries
    #[arg(long, value_name = "FILE")]
    pub(super) markdown: Option<PathBuf>,
}

/// How much slower than a baseline a run may be.
#[derive(Debug, Args)]
pub(super) struct ToleranceArgs {
    /// Slowdown against the baseline that is no regression, such as `5%` [default: 10%]
    #[arg(long, value_name = "PERCENT", requires = "baseline", value_parser = tolerance)]
    tolerance: Option<f64>,
}

fn tolerance(text: &str) -> Result<f64, &'static str> {
    let share = parse_percent(text).filter(|share| (0.0..=10.0).contains(share));
    share.ok_or("must be a percentage from 0% to 1000%, such as `5%`")
}

impl CheckArgs {
    /// Writes the JUnit file, if it is requested.
    pub(super) fn write_junit(&self, report: &Report) -> Result<(), Error> {
        let Some(path) = &self.junit else {
            return Ok(());
        };
        Ok(write_file(path, junit::render(report))?)
    }
}

/// Returns the runs that a user means. All of them have the scenario and load of the newest.
pub(super) fn find_baseline(
    selector: &str,
    args: &ToleranceArgs,
    folder: &FolderArgs,
) -> Result<Baseline, Error> {
    let newest = folder.find(selector)?;
    let id = newest.run.as_ref().map_or(0, |run| run.id);
    let mut baseline = Baseline {
        name: if is_file(selector) { format!("`{selector}`") } else { format!("run {id}") },
        runs: vec![newest],
        tolerance: args.tolerance.unwrap_or(TOLERANCE),
    };
    if is_file(selector) || Store::check_name(selector).is_err() {
        return Ok(baseline);
    }
    let store = folder.store()?;
    let runs = store.list()?;
    let similar = runs
        .iter()
        .filter(|run| {
            run.id != id
                && run.name.as_deref() == Some(selector)
                && baseline.check(&run.scenario, run.rate_per_s).is_ok()
        })
        .take(BASELINE_RUNS_MAX - 1);
    let earlier: Vec<Report> = similar.filter_map(|run| store.read(run.id).ok()).collect();
    baseline.runs.extend(earlier);
    baseline.name = match baseline.runs.len() {
        1 => format!("run {id} `{selector}`"),
        many => format!("the last {many} runs `{selector}`"),
    };
    Ok(baseline)
}

impl LoadArgs {
    /// Rejects thresholds that no result could meet.
    pub(super) fn check_thresholds(&self, scenario: &Scenario) -> Result<(), InvalidInput> {
        let repeated = self.repeated.as_ref().map(|plan| &plan.measurement);
        let peak = match repeated {
            Some(Measurement::Peak(plan)) => Some(plan.clone()),
            // The names do not depend on the load.
            _ => self.peak_plan(0.0, Duration::ZERO, Duration::ZERO),
        };
        // The name of a single run is the mode of its node, or `target` for another server.
        let current = ["together", "apart", "groups", "target"].into_iter();
        let mut placements: Vec<String> = match (peak, repeated.map_or(&self.sides[..], Measurement::sides)) {
            (Some(peak), _) => current
                .flat_map(|name| peak.blocks(name))
                .map(|block| block.name)
                .collect(),
            (None, []) => current.map(str::to_owned).collect(),
            (None, sides) => sides.iter().map(|side| side.name.clone()).collect(),
        };
        let mut seen = HashSet::new();
        placements.retain(|name| seen.insert(name.clone()));

        let has_capacity = self.is_comparison() || matches!(repeated, Some(Measurement::Comparison(_)));
        for threshold in &self.results.threshold {
            if !has_capacity && threshold.is_of_capacity() {
                return Err(invalid!(
                    "only a comparison measures the capacity for --threshold '{threshold}'; add --compare, or use `rate`"
                ));
            }
            threshold.check_names(&placements, &scenario.operation_names())?;
        }
        Ok(())
    }

    /// Reads the baseline, if there is one, and takes its rate and seed unless they are given. Fails if the runs could
    /// not be compared.
    pub(super) fn adopt_baseline(&mut self, scenario: &Scenario) -> Result<Option<Baseline>, InvalidInput> {
        let Some(selector) = &self.results.checks.baseline else {
            return Ok(None);
        };
        let baseline = find_baseline(
            selector,
            &self.results.checks.tolerance,
            &self.results.saving.folder,
        )
        .map_err(|error| error.to_string())?;
        let newest = baseline.newest();
        if self.repeated.is_none() {
            self.baseline_focus = newest.focus().cloned();
            // The option has 32 bits, so a seed of a foreign file may not fit.
            self.seed = self.seed.or_else(|| u32::try_from(newest.seed).ok());
            if self.rate.is_empty() {
                let levels = newest.levels.iter().map(|level| level.rate_per_s);
                self.rate = levels.filter(|_| self.is_comparison()).collect();
            }
            if self.rate.is_empty() {
                self.rate.push(newest.rate_per_s);
            }
        }
        let repeated = self.repeated.as_ref().map(|plan| &plan.measurement);
        let rate_per_s = match (repeated, self.rate.as_slice()) {
            (Some(Measurement::Single(single)), _) => single.rate_per_s,
            (Some(Measurement::Peak(plan)), _) => plan.rate_per_s,
            (None, [rate]) => *rate,
            // The report of a comparison describes one of its loads, which is known only after the run.
            _ => newest.rate_per_s,
        };
        baseline
            .check(&scenario.name, rate_per_s)
            .map_err(|reason| format!("this run cannot be compared with --baseline: {reason}; send the same, or leave out --baseline"))?;
        Ok(Some(baseline))
    }
}
