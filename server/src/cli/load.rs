//! `cleave load`: sends a scenario's requests and reports their latency, or compares placements.
//!
//! This module has the arguments and the output; `cleave-load` does the work. Progress goes to standard error
//! if that is a terminal. The report goes to standard output, as text or, with `--json`, as JSON alone. Each run is
//! stored; the subcommands show and repeat stored runs.

mod arg_values;
mod check_answers;
mod checks;
mod choice;
mod combinations;
pub(super) mod compare;
mod faults;
mod interrupt;
mod measure;
mod once;
mod peak;
mod progress;
mod proposals;
mod repeat;
mod repeatable;
mod requests;
mod runs;
mod saving;
mod scale;
mod scenario;
mod scenario_file;
mod sides;
mod split;
mod target;
mod temporary_node;
mod verify;
mod write_document;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, Args, Subcommand};
use cleave_common::clock::Clock;
use cleave_load::experiments::run::{Options, USERS};
use cleave_load::experiments::runs::diff::Baseline;
use cleave_load::experiments::verify::concurrent::ComposedFile;
use cleave_load::node::side::Side;
use cleave_load::reports::diff::RunDiff;
use cleave_load::reports::focus::Focus;
use cleave_load::reports::plan::RunPlan;
use cleave_load::reports::report::Report;
use cleave_load::reports::threshold::Threshold;
use cleave_load::statistics::knee::Slo;
use cleave_load_generator::open_loop::USERS_MAX;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::transport::Delay;

use self::arg_values::side;

pub(super) use self::arg_values::{measured_time, rate, time};
use self::checks::CheckArgs;
use self::choice::CallArg;
use self::faults::FaultArgs;
pub(super) use self::interrupt::interruptible;
use self::measure::measure;
use self::peak::PeakArgs;
use self::progress::ProgressFormat;
pub(super) use self::progress::{report_failure, report_wrong_arguments};
use self::repeat::RepeatArgs;
pub(crate) use self::repeatable::Reach;
pub(super) use self::requests::Requests;
use self::runs::RunsCommand;
use self::saving::SavingArgs;
use self::split::SplitArgs;
pub(super) use self::target::{TargetArg, default_target, is_whole_request};
use self::temporary_node::{ShopArgs, TemporaryNode};
pub(super) use self::write_document::document_text;
use self::write_document::write_document;
use super::client;
use super::error::{Error, failed};
use super::help::short_help_has;
use super::output::{self, eprint_line};

/// Largest number of loads in a comparison. More would leave too little time for each.
const RATES_MAX: usize = 8;

/// Arguments of `cleave load`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    mut_args(with_heading),
    mut_args(short_help_has(
        "target scenario rate duration split compare delay scale verify faults peak threshold details html"
    )),
    mut_args(apart_from_once),
    after_help = "\
EXAMPLES:
  cleave load --rate 200 --duration 1m --threshold 'p99<50ms'
  cleave load --split checkout                               measure what a process of its own costs checkout
  cleave load --split checkout --faults                      also measure what it brings when checkout fails
  cleave load --split checkout --delay 1ms                   measure it across an emulated network
  cleave load --compare together,apart                       measure the cost of splitting everything
  cleave load --compare together,apart --split checkout      compare all three
  cleave load --demo --compare together,apart                the same with a demo shop that runs only meanwhile
  cleave load --scale frontend=2                             measure what replicas of one handler bring
  cleave load --verify together,apart                        find code that breaks when it is split
  cleave load --faults                                       see which pages fail when a handler does
  cleave load --peak 3                                       see how the target stands three times the load
  cleave load --peak 3 --compare-policies                    see what shedding and the other policies change
  cleave load scenario --from session.har -o scenario.toml   write the requests of your own application
  cleave load --scenario scenario.toml --once                try it, and see requests and responses
  cleave load repeat last                                    send the identical requests again
  cleave load --baseline main.json --junit load.xml          fail if the target became slower
  cleave load --target http://HOST:8080/PATH                 measure any HTTP server

EXIT CODES: 0 ok · 1 failed · 2 usage · 3 a threshold was missed · 4 the generator was the bottleneck ·
5 worse than the baseline · 6 the answers differ between placements · 128 + N signal N cut the run short"
)]
pub struct LoadArgs {
    #[command(subcommand)]
    command: Option<LoadCommand>,

    /// URL that receives the requests, or one path to request.
    ///
    /// With a path, such as `/cart` or `http://HOST/cart`, only that is requested [default: the ingress of the node]
    #[arg(long, value_name = "URL")]
    target: Option<TargetArg>,

    /// Scheme, host and port that receive the requests.
    #[arg(skip)]
    origin: Option<String>,

    #[command(flatten)]
    shop: ShopArgs,

    /// The node's address, for placements, CPU time and network bytes [default: CLEAVE_SERVER, or this project's node]
    #[arg(long, value_name = "URL", default_value = client::default_server(), hide_default_value = true, value_parser = client::server)]
    server: String,

    /// File with the requests to send.
    ///
    /// `cleave load scenario` creates one [default: the path in --target, the project's `scenario.toml`, or GET
    /// requests that the node has served]
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,

    #[command(flatten)]
    call: CallArg,

    /// The project's scenario, even if another user owns it; for the API of a node
    #[arg(long, hide = true, value_name = "FILE")]
    project_scenario: Option<PathBuf>,

    /// True if the node has proposed the requests.
    #[arg(skip)]
    has_proposed_requests: bool,

    /// True if the node runs only for this command, with the user's files.
    #[arg(skip)]
    has_own_node: bool,

    /// What that node may reach.
    #[arg(skip)]
    allow: Vec<cleave_config::Allowed>,

    /// Path of a GET request in the scenario that is sent only if it has no effect; for the API of a node
    #[arg(long, hide = true, value_name = "PATH")]
    unconfirmed: Vec<String>,

    /// Those of the user's files that run as their parts.
    #[arg(skip)]
    composed: Vec<ComposedFile>,

    /// Send the setup and each operation one time, and show requests, responses and captures, without secrets. Nothing
    /// is measured or stored
    #[arg(long)]
    once: bool,

    /// Read a scenario from standard input that may not read files or the environment; for the API of a node
    #[arg(long, hide = true, conflicts_with = "scenario")]
    untrusted_scenario: bool,

    /// Only keep the application busy, without the lease of an experiment; for the map of a node
    #[arg(long, hide = true)]
    traffic: bool,

    /// Requests per second.
    ///
    /// Several only in a comparison [default: 100, or less for a slow target; with --split, up to 50; with
    /// --compare, up to 50, and then 25, 50 and 75 % of the smallest capacity]
    #[arg(long, value_name = "R,…", value_delimiter = ',', value_parser = rate)]
    rate: Vec<f64>,

    /// Time to measure.
    ///
    /// With --peak, length of the peak; in a comparison, time limit of the whole run, unless six rounds need longer
    /// [default: 30s; with --compare, 90s; with --split, 45s; with --find-knee, 300s]
    #[arg(long, value_name = "D", value_parser = measured_time)]
    duration: Option<Duration>,

    /// Warm-up time, not measured [default: 3s]; in a comparison, the shortest one after a change of placement, which
    /// goes on until cold starts have ceased [default: 300ms; with --split, 100ms]
    #[arg(long, value_name = "D", value_parser = time)]
    warmup: Option<Duration>,

    /// Distribution of arrival times [default: poisson]
    #[arg(long, value_enum)]
    arrivals: Option<Spacing>,

    /// Virtual users: maximum number of connections and of requests in flight [default: 64, and more if the rate needs
    /// them]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=USERS_MAX as i64))]
    users: Option<u32>,

    /// Random seed for the schedule and the order of blocks; always part of the report [default: CLEAVE_LOAD_SEED, or
    /// random]
    #[arg(long, value_name = "N")]
    seed: Option<u32>,

    #[command(flatten)]
    split: SplitArgs,

    /// Compare placements, such as `together,apart`.
    ///
    /// Each is compared with the first. It is `together` (or `monolith`), `apart` (or `split`), or a file with a
    /// [placement] section. Transport options can follow: a transport (`+codec`, `+uds`, `+tcp`, `+quic`, `+fastest`),
    /// delay (`+2ms`), jitter (`+~500us`), packet loss (`+1%`) and bandwidth (`+100Mbit/s`)
    #[arg(long, value_name = "A,B,…", value_delimiter = ',', num_args = 1.., value_parser = side)]
    compare: Vec<Side>,

    /// Delay of each packet between handlers, such as 1ms.
    ///
    /// It applies in each direction, on all sides of --split, --compare or --faults
    #[arg(long, value_name = "D")]
    delay: Option<Delay>,

    /// The sides that all arguments together describe.
    #[arg(skip)]
    sides: Vec<Side>,

    /// Find the highest rate at which each placement of --compare meets --slo
    #[arg(long, requires = "slo", requires = "compare", conflicts_with_all = ["rate", "baseline"])]
    find_knee: bool,

    /// Latency to hold with --find-knee, e.g. `p99<50ms`
    #[arg(long, value_name = "EXPR", requires = "find_knee")]
    slo: Option<Slo>,

    #[command(flatten)]
    scale: scale::ScaleArgs,

    #[command(flatten)]
    verify: verify::VerifyArgs,

    #[command(flatten)]
    faults: FaultArgs,

    #[command(flatten)]
    peak: PeakArgs,

    /// With --split, --compare, --faults or --peak: measure each side with the policies of Cleave turned off and on
    #[arg(long)]
    compare_policies: bool,

    #[command(flatten)]
    results: ResultArgs,

    /// What the baseline has spent its time on.
    #[arg(skip)]
    baseline_focus: Option<Focus>,

    /// Run to repeat.
    #[arg(skip)]
    repeated: Option<RunPlan>,
}

/// What happens with the results of a run, also of a repeated one.
#[derive(Debug, Args)]
struct ResultArgs {
    /// Fail unless this holds, such as `p95<50ms`.
    ///
    /// `NAME.errors<1%` is about one placement or operation; can be repeated
    #[arg(long, value_name = "EXPR")]
    threshold: Vec<Threshold>,

    /// Print the whole report, instead of one screen
    #[arg(long)]
    details: bool,

    /// Print the report as JSON, or write it to a file
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    json: Option<PathBuf>,

    /// Write the report as one HTML file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,

    /// Progress on standard error: `auto` is text on a terminal and only notices elsewhere, `text` a line for each second anywhere, `json` one object per line, `none` nothing
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    progress: ProgressFormat,

    #[command(flatten)]
    checks: CheckArgs,

    #[command(flatten)]
    saving: SavingArgs,
}

#[derive(Debug, Subcommand)]
enum LoadCommand {
    /// Send the identical requests of an earlier run again
    Repeat(Box<RepeatArgs>),
    /// Write a scenario from a HAR file, `curl` commands or a node
    Scenario(scenario::ScenarioArgs),
    #[command(flatten)]
    Runs(RunsCommand),
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Spacing {
    /// Random, like independent users
    Poisson,
    /// Evenly spaced
    Constant,
}

/// Puts an option below its heading in the help.
fn with_heading(arg: Arg) -> Arg {
    match arg.get_long().unwrap_or_default() {
        "split" | "compare" | "scale" | "verify" | "faults" | "peak" => arg.help_heading("Experiments"),
        "delay" | "focus" | "find-knee" | "slo" | "visits" | "fault-handlers" | "operations"
        | "compare-policies" => arg.help_heading("Settings of experiments"),
        "threshold" | "baseline" | "tolerance" | "details" | "json" | "html" | "junit" | "markdown"
        | "progress" | "name" | "no-save" | "runs-dir" => arg.help_heading("Results"),
        _ => arg,
    }
}

/// Refuses an option together with `--once` if it would have no effect.
fn apart_from_once(arg: Arg) -> Arg {
    let has_effect = once::OPTIONS.contains(&arg.get_long().unwrap_or_default());
    if has_effect { arg } else { arg.conflicts_with("once") }
}

/// Runs the command, with a demo shop of its own if requested.
pub async fn run(args: LoadArgs) -> ExitCode {
    execute(args).await.unwrap_or_else(fail)
}

async fn execute(mut args: LoadArgs) -> Result<ExitCode, Error> {
    if args.traffic {
        cleave_os::system().end_with_parent().map_err(Error::failed)?;
    }
    args.origin = args.target.as_ref().and_then(|target| target.origin.clone());
    let named = match args.command.take() {
        None => args.named_requests()?,
        Some(LoadCommand::Repeat(repeat)) => Some(Requests::new(repeat.apply(&mut args)?, "the earlier run")),
        Some(LoadCommand::Scenario(command)) => return command.run().await.map(|()| ExitCode::SUCCESS),
        Some(LoadCommand::Runs(command)) => return command.run().map(|()| ExitCode::SUCCESS),
    };
    args.results.check_files()?;

    let is_named = named.is_some();
    let mut shop = None;
    let outcome = match Box::pin(choose_and_send(&mut args, named, &mut shop)).await {
        Ok(code) => Ok(code),
        Err(error) => Err(args.with_remedy(error, is_named).await),
    };
    if let Some(shop) = shop {
        shop.stop().await;
    }
    outcome
}

/// Checks the arguments, and sends the named requests or else suitable ones. The caller must stop `shop`.
async fn choose_and_send(
    args: &mut LoadArgs,
    named: Option<Requests>,
    shop: &mut Option<TemporaryNode>,
) -> Result<ExitCode, Error> {
    let is_fixed = named.is_some() || args.results.checks.baseline.is_some();
    let mut requests = match named {
        Some(named) => named,
        None => args.default_requests().await?,
    };
    args.hide_secrets(&mut requests.scenario).await;
    args.peak.check(&requests.scenario)?;
    let baseline = args.adopt_baseline(&requests.scenario)?;
    args.check(&requests.scenario)?;
    args.adopt(&requests);

    if args.shop.demo {
        let addresses = shop.insert(TemporaryNode::start(&[], &[])?).addresses().await?;
        args.origin = Some(addresses.ingress);
        args.server = addresses.api;
    }

    let tried = requests.scenario.source.clone();
    match send(args, requests.scenario, baseline).await {
        Err(Error::NotReached(missed)) if !is_fixed => {
            let requests = proposals::usable(
                &client::for_server(&args.server),
                &args.target(),
                &missed.handlers,
                args.reach(),
            )
            .await?;
            if requests.scenario.source == tried {
                return Err(Error::NotReached(missed));
            }
            args.sink()(&Event::Notice(
                "Those reach none of the moved handlers.".to_owned(),
            ));
            args.adopt(&requests);
            send(args, requests.scenario, None).await
        }
        outcome => outcome,
    }
}

/// Sends the requests to a running target, and stores and writes the report.
async fn send(
    args: &mut LoadArgs,
    scenario: Scenario,
    baseline: Option<Baseline>,
) -> Result<ExitCode, Error> {
    args.resolve(&scenario).await?;
    args.check_unconfirmed().await?;
    let scenario = args.with_usable_pauses(scenario);
    if args.once {
        return once::run(args, scenario).await;
    }
    if args.verify.is_requested() {
        return verify::run(args, scenario).await;
    }

    let began = Clock::system().unix_ms();
    let mut report = interruptible(async |stop| Box::pin(measure(args, scenario, stop)).await).await?;
    // The traces of a temporary node end with it.
    let keeps_traces = !args.shop.demo && !args.has_own_node;
    if !keeps_traces {
        report
            .placements
            .iter_mut()
            .for_each(|placement| placement.error_traces.clear());
    }

    let compared = baseline
        .map(|baseline| RunDiff::new(&baseline, &report))
        .transpose()
        .map(|diff| report.baseline = diff);
    let saved = args.results.saving.save(&mut report);
    let junit = args.results.checks.write_junit(&report);
    write_document(args, &report.to_document(), &report.to_json()).and(junit)?;
    let is_saved = describe_saving(args, &report, saved);
    let has_traces = report.has_traces() && keeps_traces;
    if args.results.details && !args.is_json_shown() && !args.results.progress.is_json() && has_traces {
        let [from, to] = [began, Clock::system().unix_ms()].map(output::time);
        let server = client::option_for(&args.server);
        eprint_line(&format!(
            "sampled traces of this run: cleave trace ls --since {from} --until {to} -n 100000 --export \
             run.jsonl{server}"
        ));
    }
    compared.map_err(|reason| failed!("nothing to compare with --baseline: {reason}"))?;
    Ok(match report.exit_code() {
        0 if !is_saved => ExitCode::FAILURE,
        code => code.into(),
    })
}

/// Prints if the run was stored. Returns false if it was not although the user asked for it.
fn describe_saving(args: &LoadArgs, report: &Report, saved: Result<Option<u32>, Error>) -> bool {
    let needs_file = report.plan.as_ref().is_some_and(|plan| !plan.secrets.is_empty());
    let option = if needs_file { " --scenario FILE" } else { "" };
    match saved {
        Ok(Some(id)) if args.results.progress.report_stored(id) => {}
        Ok(Some(id)) if args.has_own_node && !args.is_json_shown() => {
            let name = args.results.saving.name.as_deref().unwrap_or_default();
            eprint_line(&format!(
                "stored as run {id}; after a change, compare with `--baseline {name}`"
            ));
        }
        Ok(Some(id)) if !args.is_json_shown() => eprint_line(&format!(
            "stored as run {id}; `cleave load repeat {id}{option}` repeats it"
        )),
        Ok(None) if !args.results.saving.is_off() => {
            let summary = report.summary();
            let warnings = summary.warnings.into_iter().map(|warning| warning.text);
            report_failure(&Error::Failed(
                Vec::from_iter([summary.title].into_iter().chain(warnings)).join(" "),
            ));
        }
        Ok(_) => {}
        Err(error) => {
            let error = failed!("the run is not stored: {error}");
            eprint_line(&format!("cleave load: {error}"));
            report_failure(&error);
            return !args.results.saving.is_requested();
        }
    }
    true
}

impl LoadArgs {
    fn is_json_shown(&self) -> bool {
        self.results.json.as_deref() == Some(Path::new("-"))
    }

    fn sink(&self) -> Sink {
        if self.is_comparison() || self.faults.is_requested() {
            self.results.progress.compact_sink(self.is_json_shown())
        } else {
            self.results.progress.sink(self.is_json_shown())
        }
    }

    /// Returns true if the run measures costs in rounds.
    fn is_comparison(&self) -> bool {
        self.names_sides() && !self.peak.is_requested()
    }

    fn target(&self) -> String {
        self.origin.clone().expect("`resolve` has set the target")
    }

    /// Sets what depends on the running node: the target, and the sides.
    async fn resolve(&mut self, scenario: &Scenario) -> Result<(), Error> {
        if self.has_sides() {
            self.sides = self.resolve_sides().await?;
            self.check_thresholds(scenario)?;
        }
        if self.origin.is_none() {
            self.origin = Some(default_target(&self.server).await?);
        }
        Ok(())
    }
}

/// Returns the options that every kind of run has.
fn options(args: &LoadArgs, scenario: Scenario) -> Result<Options, Error> {
    Ok(Options {
        target: args.target(),
        server: client::for_server(&args.server),
        scenario,
        arrivals: match args.arrivals {
            None | Some(Spacing::Poisson) => Arrivals::Poisson,
            Some(Spacing::Constant) => Arrivals::Constant,
        },
        users: args.users.map_or(USERS, |users| users as usize),
        adds_users: args.users.is_none(),
        seed: super::seed::choose(args.seed)?,
        thresholds: args.results.threshold.clone(),
    })
}

/// Returns the receiver of progress events of a command without `--progress`. `is_quiet` is true if the output goes to a
/// script.
pub(super) fn progress_sink(is_quiet: bool) -> Sink {
    ProgressFormat::Auto.sink(is_quiet)
}

fn fail(error: Error) -> ExitCode {
    super::finish("load", Err(error))
}
