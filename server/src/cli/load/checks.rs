//! The checks for CI: thresholds and a baseline.

use clap::Args;
use cleave_load::experiments::runs::Store;
use cleave_load::experiments::runs::diff::{Baseline, TOLERANCE};
use cleave_load::reports::experiment::{Checks, values};
use cleave_load::reports::plan::Measurement;
use cleave_load::reports::report::Report;
use cleave_load::reports::threshold::Threshold;
use cleave_load_model::scenario::Scenario;

use super::execution::Execution;
use super::saving::{FolderArgs, is_file};
use crate::cli::error::{Error, usage};

/// Largest number of runs with the same name that form a baseline.
const BASELINE_RUNS_MAX: usize = 10;

/// The checks of a run, also of a repeated one.
#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Fail unless this holds, such as `p95<50ms`.
    ///
    /// `NAME.errors<1%` is about one placement or operation; can be repeated
    #[arg(long, value_name = "EXPR")]
    threshold: Vec<Threshold>,

    /// Exit with 5 if the run is worse than this one: a report of --json, or the number or name of a stored run. A name
    /// selects the last 10 runs that have it. Options that are not given are those of the baseline
    #[arg(long, value_name = "RUN")]
    baseline: Option<String>,

    #[command(flatten)]
    tolerance: ToleranceArgs,
}

/// How much slower than a baseline a run may be.
#[derive(Debug, Args)]
pub(super) struct ToleranceArgs {
    /// Slowdown against the baseline that is no regression, such as `5%` [default: 10%]
    #[arg(long, value_name = "PERCENT", requires = "baseline", value_parser = values::tolerance)]
    pub(super) tolerance: Option<f64>,
}

impl From<CheckArgs> for Checks {
    fn from(args: CheckArgs) -> Self {
        Self {
            thresholds: args.threshold,
            baseline: args.baseline,
            tolerance: args.tolerance.tolerance,
        }
    }
}

/// Returns the runs that a user means. All of them have the scenario and load of the newest.
pub(super) fn find_baseline(
    selector: &str,
    tolerance: Option<f64>,
    folder: &FolderArgs,
) -> Result<Baseline, Error> {
    let mut newest = folder.find(selector)?;
    let is_name = !is_file(selector) && Store::check_name(selector).is_ok();
    let mut named = if is_name { folder.store()?.list()? } else { Vec::new() };
    // A run that is running, or was killed early, must not hide the earlier ones with its name.
    named.retain(|run| run.name.as_deref() == Some(selector) && !run.placements.is_empty());
    if let Some(measured) = named.first().filter(|_| newest.without_result().is_some()) {
        newest = folder.store()?.read(measured.id)?;
    }

    let id = newest.run.as_ref().map_or(0, |run| run.id);
    let mut baseline = Baseline {
        name: if is_file(selector) { format!("`{selector}`") } else { format!("run {id}") },
        runs: vec![newest],
        tolerance: tolerance.unwrap_or(TOLERANCE),
    };
    if !is_name {
        return Ok(baseline);
    }

    let store = folder.store()?;
    let similar = named
        .iter()
        .filter(|run| run.id != id && baseline.check(&run.scenario, run.rate_per_s).is_ok())
        .take(BASELINE_RUNS_MAX - 1);
    let earlier: Vec<Report> = similar.filter_map(|run| store.read(run.id).ok()).collect();
    baseline.runs.extend(earlier);
    baseline.name = match baseline.runs.len() {
        1 => format!("run {id} `{selector}`"),
        many => format!("the last {many} runs `{selector}`"),
    };
    Ok(baseline)
}

impl Execution {
    /// Reads the baseline, if there is one, and takes from it what the experiment leaves open.
    pub(super) fn adopt_baseline(&mut self) -> Result<(), Error> {
        // The options that a baseline adds must not be blamed for its refusal.
        self.experiment.check_ranking()?;
        let checks = &self.experiment.checks;
        let Some(selector) = checks.baseline.as_ref().filter(|_| self.baseline.is_none()) else {
            return Ok(());
        };

        let found = find_baseline(selector, checks.tolerance, &self.output.saving.folder);
        let baseline = found.map_err(Error::usage)?;
        baseline.check_comparable()?;
        if self.repeated.is_none() {
            self.experiment.complete_from(baseline.newest());
        }
        self.baseline = Some(baseline);
        Ok(())
    }

    /// Fails if the run could not be compared with its baseline.
    pub(super) fn check_baseline(&self, scenario: &Scenario) -> Result<(), Error> {
        let Some(baseline) = &self.baseline else {
            return Ok(());
        };

        let repeated = self.repeated.as_ref().map(|(plan, _)| &plan.measurement);
        let rate_per_s = match (repeated, self.experiment.load.rates_per_s.as_slice()) {
            (Some(Measurement::Single(single)), _) => single.rate_per_s,
            (Some(Measurement::Peak(plan)), _) => plan.rate_per_s,
            (None, [rate]) => *rate,
            // The report of a comparison describes one of its loads, which is known only after the run.
            _ => baseline.newest().rate_per_s,
        };
        baseline.check(&scenario.name, rate_per_s).map_err(|reason| {
            usage!("this run cannot be compared with --baseline: {reason}; send the same, or leave out --baseline")
        })
    }

    /// Returns what selects the baseline for a later repetition. `last` is another run by then, and a file is not stored.
    pub(super) fn lasting_baseline(&self) -> Option<String> {
        let selector = self.experiment.checks.baseline.as_ref()?;
        if is_file(selector) {
            None
        } else if Store::check_name(selector).is_ok() {
            Some(selector.clone())
        } else {
            Some(self.baseline.as_ref()?.newest().run.as_ref()?.id.to_string())
        }
    }
}
