//! Sends the load that the arguments of `cleave load` describe: of one placement, with a peak, of a comparison, or of an
//! earlier run.

use std::collections::BTreeSet;
use std::time::Duration;

use cleave_load::experiments::compare::Compare;
use cleave_load::experiments::preflight;
use cleave_load::experiments::run::{Options, active_faults};
use cleave_load::experiments::runs::calls;
use cleave_load::reports::plan::Measurement;
use cleave_load::reports::report::Report;
use cleave_load::statistics::rounds::ComparisonTiming;
use cleave_load_generator::open_loop::USERS_MAX;
use cleave_load_generator::stop::Stop;
use cleave_load_model::scenario::{Operation, Scenario};

use super::{LoadArgs, options};
use crate::cli::client;
use crate::cli::error::Error;
use crate::cli::output::eprint_line;

/// Default time to measure one placement.
const DURATION: Duration = Duration::from_secs(30);
/// Default warm-up of one placement.
const WARMUP: Duration = Duration::from_secs(3);
/// Default time limit of a comparison.
const COMPARE_DURATION: Duration = Duration::from_secs(90);
/// Default time limit of a comparison that answers one question, at one load.
const FOCUS_DURATION: Duration = Duration::from_secs(45);
/// Default time limit of a search for knees, which measures more loads.
const KNEE_DURATION: Duration = Duration::from_secs(300);

impl LoadArgs {
    /// Returns the rate of a run that has only one: that of `--rate`, or one that suits the target.
    pub(super) async fn single_rate(&self, options: &Options, stop: &Stop) -> anyhow::Result<f64> {
        match self.rate.first() {
            Some(rate) => Ok(*rate),
            None => preflight::suitable_rate(options, stop, &self.sink()).await,
        }
    }

    /// Removes the pauses for an experiment of short blocks. A block would end before its later steps are sent.
    pub(super) fn with_usable_pauses(&self, scenario: Scenario) -> Scenario {
        let repeated = self.repeated.as_ref().map(|plan| &plan.measurement);
        let has_blocks = self.is_comparison()
            || matches!(repeated, Some(Measurement::Comparison(_)))
            || self.scale.replicas().is_some()
            || self.verify.is_requested()
            || self.faults.is_requested();
        if has_blocks && scenario.steps().any(|step| step.pause.is_some()) {
            eprint_line("not in effect: `pause` of the scenario, because this experiment has short blocks");
            return scenario.without_pauses();
        }
        scenario
    }
}

/// Runs the load, then counts the calls of each operation.
pub(super) async fn measure(args: &LoadArgs, scenario: Scenario, stop: &Stop) -> Result<Report, Error> {
    let options = match &args.repeated {
        // The target can be another one, such as a new demo shop.
        Some(plan) => Options {
            target: args.target(),
            server: client::for_server(&args.server),
            ..plan.options(scenario, args.results.threshold.clone())
        },
        None => options(args, scenario)?,
    };
    let mut faults = active_faults(&options).await;
    let mut report = send_load(args, options.clone(), stop).await?;
    faults.extend(active_faults(&options).await);
    report.faults = BTreeSet::from_iter(faults).into_iter().collect();
    if let Some(plan) = &mut report.plan {
        plan.demo = args.shop.demo;
    }
    if !report.interrupted && report.has_traces() {
        report.operation_calls = calls::count(&options, stop).await;
    }
    Ok(report)
}

async fn send_load(args: &LoadArgs, mut options: Options, stop: &Stop) -> anyhow::Result<Report> {
    let sink = args.sink();
    preflight::warn_of_busy_machine(&options, &sink).await;

    if let Some(plan) = &args.repeated {
        return plan.repeat(options, stop, &sink).await;
    }
    if args.compare.is_empty() {
        let rate = args.single_rate(&options, stop).await?;
        // The last step of an operation gets its rate only after all pauses.
        let pauses = options.scenario.operations.iter().map(Operation::pauses_max);
        let warmup = args
            .warmup
            .unwrap_or_else(|| WARMUP + pauses.max().unwrap_or_default());
        if options.adds_users {
            options.users = USERS_MAX.min(options.users + options.scenario.pausing_users(rate));
        }
        let duration = args.duration.unwrap_or(DURATION);
        if let Some(plan) = args.peak.plan(rate, warmup, duration, args.compare_policies) {
            return cleave_load::experiments::peak::run(&options, &plan, stop, &sink).await;
        }
        return cleave_load::experiments::run::run(&options, rate, warmup, duration, stop, &sink).await;
    }
    let budget = args
        .duration
        .unwrap_or_else(|| match (args.find_knee, args.split.has_focus()) {
            (true, _) => KNEE_DURATION,
            (false, true) => FOCUS_DURATION,
            (false, false) => COMPARE_DURATION,
        });
    let mut timing = ComparisonTiming::within(budget, args.compare.len());
    timing.switch_warmup = args.warmup.unwrap_or(timing.switch_warmup);
    let mut compare = Compare {
        options,
        sides: args.compare.clone(),
        rates_per_s: args.rate.clone(),
        slo: args.slo.clone(),
        budget,
        timing,
        focus: None,
        baseline_focus: args.baseline_focus.clone(),
        repeated: None,
    };
    if args.split.has_focus() {
        compare.focus_on_moved_handlers(stop, &sink).await?;
    }
    cleave_load::experiments::compare::run(&compare, stop, &sink).await
}
