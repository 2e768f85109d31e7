//! Runs the experiment that the arguments of `cleave load` describe, or that of an earlier run, with a lease of the node.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use cleave_common::clock::Clock;
use cleave_load::experiments::compare::{self, Compare};
use cleave_load::experiments::focus::NotReached;
use cleave_load::experiments::run::{self, Options, active_faults};
use cleave_load::experiments::runs::calls;
use cleave_load::experiments::{faults, peak, preflight, scale};
use cleave_load::node::api::Api;
use cleave_load::node::lease::Lease;
use cleave_load::reports::plan::Measurement;
use cleave_load::reports::report::{ModuleVersion, Report};
use cleave_load::statistics::rounds::ComparisonTiming;
use cleave_load_generator::open_loop::USERS_MAX;
use cleave_load_generator::progress::Event;
use cleave_load_generator::stop::Stop;
use cleave_load_model::scenario::{Operation, Scenario};
use cleave_protocol::api::experiments::{ExperimentKind, NewExperiment};
use cleave_protocol::api::handlers::Handler;
use cleave_report::format::list;

use super::check_answers::{self, Findings};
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
    async fn single_rate(&self, options: &Options, stop: &Stop) -> anyhow::Result<f64> {
        match self.rate.first() {
            Some(rate) => Ok(*rate),
            None => preflight::suitable_rate(options, stop, &self.sink()).await,
        }
    }

    /// Describes the experiment to the node.
    fn experiment(&self, scenario: &Scenario) -> NewExperiment {
        let (sides, has_overlay) = match &self.repeated {
            Some(plan) => (plan.measurement.sides(), plan.measurement.has_overlay()),
            None => (
                &self.sides[..],
                self.has_sides() || self.compare_policies || self.scale_alone().is_some(),
            ),
        };
        let names = Vec::from_iter(sides.iter().map(|side| &side.name));
        let (kind, title) = match (has_overlay, names.is_empty()) {
            (false, _) => (
                ExperimentKind::LoadTest,
                format!("load test \"{}\"", scenario.name),
            ),
            (true, true) => (
                ExperimentKind::Comparison,
                format!("comparison with \"{}\"", scenario.name),
            ),
            (true, false) => (
                ExperimentKind::Comparison,
                format!("comparison of {}", list(&names)),
            ),
        };
        NewExperiment { kind, title }
    }

    /// Removes the pauses for an experiment of short blocks. A block would end before its later steps are sent.
    pub(super) fn with_usable_pauses(&self, scenario: Scenario) -> Scenario {
        let repeated = self.repeated.as_ref().map(|plan| &plan.measurement);
        let has_blocks = self.is_comparison()
            || matches!(
                repeated,
                Some(Measurement::Comparison(_) | Measurement::Faults(_) | Measurement::Scale(_))
            )
            || self.scale_alone().is_some()
            || self.verify.is_requested()
            || self.faults.is_requested();
        if has_blocks && scenario.steps().any(|step| step.pause.is_some()) {
            eprint_line("not in effect: `pause` of the scenario, because this experiment has short blocks");
            return scenario.without_pauses();
        }
        scenario
    }
}

/// Runs the experiment and returns its report.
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
    let sink = args.sink();
    if args.traffic {
        let (options, load) = single_load(args, options, stop).await?;
        return Ok(run::run(&options, load.rate_per_s, load.warmup, load.duration, stop, &sink).await?);
    }

    let findings = if args.has_own_node {
        check_answers::run(args, &options, stop).await?
    } else {
        Findings::default()
    };
    let new = args.experiment(&options.scenario);
    let measuring = async |lease: &Lease| {
        let mut report = measure_with(args, &options, lease).await?;
        findings.add_to(&mut report, &lease.sink);
        add_benefits(args, &options, &mut report, lease).await;
        Ok(report)
    };
    let measured = Lease::hold(&options.server, &options.target, &new, stop, &sink, measuring).await;
    measured.map_err(|error| findings.explain(error.into()))
}

/// Runs the load, then counts the calls of each operation.
async fn measure_with(args: &LoadArgs, options: &Options, lease: &Lease) -> anyhow::Result<Report> {
    if args.faults.is_requested() {
        // A wrong name must not show only after the costs.
        Api::new(&options.server)
            .serving_handlers(&args.faults.fault_handlers)
            .await?;
    }
    preflight::warn_of_busy_machine(options, &lease.sink).await;

    let started_unix_ms = Clock::system().now_ms();
    let handlers = served_handlers(options).await.unwrap_or_default();
    let mut faults = active_faults(options).await;
    let mut report = Box::pin(send_load(args, options.clone(), lease)).await?;
    // A later fault is not part of a comparison, because it ends that.
    if args.experiment(&options.scenario).kind == ExperimentKind::LoadTest {
        faults.extend(active_faults(options).await);
    }
    report.started_unix_ms = Some(started_unix_ms);
    report.modules = handlers.iter().cloned().map(ModuleVersion::from).collect();
    if !report.comparisons.is_empty() {
        report.notes.extend(unseen_parts(&handlers, &report));
    }
    report.faults = BTreeSet::from_iter(faults).into_iter().collect();
    if let Some(plan) = &mut report.plan {
        plan.demo = args.shop.demo;
    }

    if !report.interrupted && report.has_traces() {
        report.operation_calls = calls::count(options, &lease.stop).await;
    }
    report.changes = lease.changes().await;
    if report.ended_by().is_some() {
        report.operation_calls.clear();
    }
    Ok(report)
}

/// Returns the handlers that the target serves. Fails if it is another server than the node.
async fn served_handlers(options: &Options) -> anyhow::Result<Vec<Handler>> {
    let api = Api::new(&options.server);
    api.check_target(&options.target).await?;
    api.handlers().await
}

/// Names the composed files that have run whole. Their inner calls are missing from the cost of a split.
fn unseen_parts(handlers: &[Handler], report: &Report) -> Vec<String> {
    let is_used = |handler: &&Handler| {
        report
            .used_modules()
            .any(|module| module.name == handler.name.as_str())
    };
    let note = |handler: &Handler| {
        let whole = handler
            .composition
            .as_ref()
            .filter(|file| file.can_come_apart())?;
        Some(format!(
            "the {} parts of `{}` have stayed together; to split them too, deploy its file with --parts",
            whole.parts, handler.name
        ))
    };
    handlers.iter().filter(is_used).filter_map(note).collect()
}

/// Injects the faults that follow a comparison. Its costs are shown and stored first, so nobody waits for them.
async fn add_benefits(args: &LoadArgs, options: &Options, report: &mut Report, lease: &Lease) {
    let plan = match args.repeated.as_ref().map(|plan| &plan.measurement) {
        Some(Measurement::Comparison(plan)) => plan.faults.as_deref().cloned(),
        _ => (args.faults.is_requested() && args.is_comparison())
            .then(|| args.faults_after(&options.scenario, report)),
    };
    let Some(plan) = plan.filter(|_| !lease.stop.is_stopped()) else {
        return;
    };

    for answer in report.latency_answers() {
        (lease.sink)(&Event::Notice(answer));
    }
    // If this fails, so does the attempt at the end, which names the reason.
    if let Ok(Some(run)) = args.results.saving.save(report) {
        args.results.progress.report_stored(run);
    }

    Box::pin(faults::add_to(report, options, plan, lease)).await;
    report.changes = lease.changes().await;
}

async fn send_load(args: &LoadArgs, options: Options, lease: &Lease) -> anyhow::Result<Report> {
    if let Some(plan) = &args.repeated {
        return plan.repeat(options, lease).await;
    }
    if args.is_comparison() {
        return compare_costs(args, options, lease).await;
    }
    if let Some(plan) = args.scale_alone() {
        return scale::run(&options, &plan, lease).await;
    }

    let (
        options,
        SingleLoad {
            rate_per_s,
            warmup,
            duration,
        },
    ) = single_load(args, options, &lease.stop).await?;
    if args.faults.is_requested() {
        return faults::run(&options, &args.faults_alone(&options.scenario, rate_per_s), lease).await;
    }
    match args.peak_plan(rate_per_s, warmup, duration) {
        Some(plan) => peak::run(&options, &plan, lease).await,
        None => run::run(&options, rate_per_s, warmup, duration, &lease.stop, &lease.sink).await,
    }
}

/// The load of a run without rounds.
struct SingleLoad {
    rate_per_s: f64,
    warmup: Duration,
    duration: Duration,
}

/// Chooses the load, and adds the users that the pauses of the scenario occupy.
async fn single_load(
    args: &LoadArgs,
    mut options: Options,
    stop: &Stop,
) -> anyhow::Result<(Options, SingleLoad)> {
    let rate_per_s = args.single_rate(&options, stop).await?;
    if options.adds_users {
        options.users = USERS_MAX.min(options.users + options.scenario.pausing_users(rate_per_s));
    }

    // The last step of an operation gets its rate only after all pauses.
    let pauses = options.scenario.operations.iter().map(Operation::pauses_max);
    let load = SingleLoad {
        rate_per_s,
        warmup: args
            .warmup
            .unwrap_or_else(|| WARMUP + pauses.max().unwrap_or_default()),
        duration: args.duration.unwrap_or(DURATION),
    };
    Ok((options, load))
}

async fn compare_costs(args: &LoadArgs, options: Options, lease: &Lease) -> anyhow::Result<Report> {
    let budget = args
        .duration
        .unwrap_or_else(|| match (args.find_knee, args.split.has_focus()) {
            (true, _) => KNEE_DURATION,
            (false, true) => FOCUS_DURATION,
            (false, false) => COMPARE_DURATION,
        });
    let mut timing = ComparisonTiming::within(budget, args.sides.len());
    if args.split.has_focus() && !args.find_knee {
        timing = timing.with_short_rounds();
    }
    timing.switch_warmup = args.warmup.unwrap_or(timing.switch_warmup);
    let mut compare = Compare {
        options,
        sides: args.sides.clone(),
        rates_per_s: args.rate.clone(),
        slo: args.slo.clone(),
        budget,
        timing,
        focus: None,
        baseline_focus: args.baseline_focus.clone(),
        repeated: None,
    };
    if args.split.has_focus() {
        // Replicas of a monolith move all handlers, but the question is still about the split ones.
        let named = if args.compare.is_empty() { &args.split.split[..] } else { &[] };
        compare
            .focus_on_moved_handlers(named, &lease.stop, &lease.sink)
            .await?;
    }
    // A start page often calls nobody, and then shows only the way from the ingress.
    if let Some(focus) = compare.focus.as_ref().filter(|focus| !focus.unreached.is_empty())
        && args.has_proposed_requests
        && focus.has_no_inner_call
        && !args.split.is_requested()
    {
        bail!(NotReached {
            scenario: compare.options.scenario.name.clone(),
            handlers: focus.unreached.clone()
        });
    }
    compare::run(&compare, lease).await
}
