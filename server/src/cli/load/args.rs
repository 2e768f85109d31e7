//! The options of `cleave load`, and the experiment that they describe.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Args};
use cleave_load::node::side::Side;
use cleave_load::reports::experiment::values::{factor, measured_time, rate, replicas, time};
use cleave_load::reports::experiment::{
    Experiment, FaultChoice, Kind, LoadChoice, RequestChoice, SideChoice, VISITS,
};
use cleave_load::reports::faults::FaultKind;
use cleave_load::statistics::knee::Slo;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::transport::Delay;
use cleave_protocol::{Cut, HandlerName};

use super::arg_values::side;
use super::checks::CheckArgs;
use super::choice::CallArg;
use super::execution::{Execution, NodeKind};
use super::output::OutputArgs;
use super::temporary_node::ShopArgs;
use super::{LoadCommand, TargetArg};
use crate::cli::help::short_help_has;
use crate::cli::{client, one_of};

/// The options that can be combined with `--once`. All others belong to a measurement.
const ONCE_OPTIONS: [&str; 9] = [
    "once", "call", "scenario", "target", "server", "demo", "seed", "json", "no-save",
];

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
    pub(super) command: Option<LoadCommand>,

    /// URL that receives the requests, or one path to request.
    ///
    /// With a path, such as `/cart` or `http://HOST/cart`, only that is requested [default: the ingress of the node]
    #[arg(long, value_name = "URL")]
    target: Option<TargetArg>,

    #[command(flatten)]
    shop: ShopArgs,

    /// The node's address, for placements, CPU time and network bytes [default: CLEAVE_SERVER, or this project's node]
    #[arg(long, value_name = "URL", default_value = client::default_server(), hide_default_value = true, value_parser = client::server)]
    pub(super) server: String,

    /// File with the requests to send.
    ///
    /// `cleave load scenario` creates one [default: the path in --target, the project's `scenario.toml`, or GET
    /// requests that the node has served]
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,

    #[command(flatten)]
    call: CallArg,

    /// Send the setup and each operation one time, and show requests, responses and captures with their values. Only
    /// recognized secrets are hidden. Nothing is measured or stored
    #[arg(long)]
    once: bool,

    /// Requests per second.
    ///
    /// Several only in a comparison [default: 100, or less for a slow target; with --split, up to 50; with
    /// --compare, up to 50, and then 25, 50 and 75 % of the smallest capacity]
    #[arg(long, value_name = "R,…", value_delimiter = ',', value_parser = rate)]
    rate: Vec<f64>,

    /// Time to measure.
    ///
    /// With --peak, length of the peak; in a comparison, time limit of the whole run, unless six rounds need longer
    /// [default: 30s; with --compare, 90s; with --split, 45s, or half before --faults; with --find-knee, 300s]
    #[arg(long, value_name = "D", value_parser = measured_time)]
    duration: Option<Duration>,

    /// Warm-up time, not measured [default: 3s]; in a comparison, the time at its rate after cold starts have ceased
    /// [default: 300ms]
    #[arg(long, value_name = "D", value_parser = time)]
    warmup: Option<Duration>,

    /// Distribution of arrival times [default: poisson; with --split and without --rate, constant]
    #[arg(long, value_enum)]
    arrivals: Option<Spacing>,

    /// Virtual users: maximum number of connections and of requests in flight [default: 64, and more if the rate needs
    /// them]
    #[arg(long, value_name = "N")]
    users: Option<u32>,

    /// Random seed for the schedule and the order of blocks; always part of the report [default: CLEAVE_LOAD_SEED, or
    /// random]
    #[arg(long, value_name = "N")]
    seed: Option<u32>,

    /// Measure what a process of its own costs a handler.
    ///
    /// Each of these handlers gets one, and each operation that uses one is measured. Handlers that are joined by `+`
    /// share theirs. With --compare, this adds its first placement with that change
    #[arg(long, value_name = "HANDLER,…", value_delimiter = ',')]
    split: Vec<Cut>,

    /// Find the best place to split.
    ///
    /// Traces choose up to eight cuts, and each is compared with the monolith. --split adds cuts of your own
    #[arg(long)]
    rank: bool,

    /// With --compare: spend the time on the operations that use a moved handler, as --split does
    #[arg(long, requires = "compare")]
    focus: bool,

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

    /// Calculate the cores and replicas of each service for so many requests per second.
    ///
    /// After a comparison, its last side is measured alone with the scenario's own mix, as near to this rate as the
    /// machine allows
    #[arg(long, value_name = "RATE", value_parser = rate)]
    size_for: Option<f64>,

    /// Find the highest rate at which each placement of --compare meets --slo
    #[arg(long, requires = "slo", requires = "compare", conflicts_with = "baseline")]
    find_knee: bool,

    /// Latency to hold with --find-knee, e.g. `p99<50ms`
    #[arg(long, value_name = "EXPR", requires = "find_knee")]
    slo: Option<Slo>,

    /// Measure what replicas of a handler bring.
    ///
    /// Alone, it measures requests per core and memory with N replicas of the handler, of every handler and of the
    /// monolith, and without replicas. With another experiment, the process of the handler has N replicas on each side
    #[arg(long, value_name = "HANDLER=N", value_parser = replicas)]
    scale: Option<(HandlerName, u32)>,

    /// Find code that behaves differently when it is split.
    ///
    /// Sends the same requests in each of these placements, and reports every difference to the first one: answers,
    /// order, errors, repeated calls, state in instances, and functions without an error type
    #[arg(
        long,
        value_name = "A,B,…",
        value_delimiter = ',',
        num_args = 1..,
        value_parser = side,
        conflicts_with_all = ["compare", "junit", "name", "runs_dir"]
    )]
    verify: Vec<Side>,

    /// Number of visits with --verify. In each of them, a new visitor performs every operation once
    #[arg(long, value_name = "N", requires = "verify", default_value_t = VISITS)]
    visits: u32,

    /// Show which requests still succeed while a handler fails.
    ///
    /// With --split or --compare, handlers are killed and slowed down after the costs are measured. Those of --split are
    /// also made busy, which shows the latency of the other operations. Otherwise each is killed, slowed down and
    /// overloaded, together and apart, and --duration is the length of a fault [default: 2s, or more at a low rate].
    /// `--faults=busy` selects one kind
    #[arg(
        long,
        value_name = "KIND,…",
        num_args = 0..=1,
        require_equals = true,
        value_delimiter = ',',
        value_parser = one_of(FaultKind::ALL, FaultKind::as_str)
    )]
    faults: Option<Vec<FaultKind>>,

    /// Handlers that --faults affects [default: those of --split, or all that the scenario calls]
    #[arg(long, value_name = "HANDLER,…", value_delimiter = ',', requires = "faults")]
    fault_handlers: Vec<HandlerName>,

    /// Send N times the load for a while.
    ///
    /// The usual load comes before and after it. The report shows the latency over time and the depth of the queues,
    /// until they are empty. With --split or --compare, each side gets the same peak
    #[arg(long, value_name = "N", value_parser = factor, conflicts_with_all = ["verify", "find_knee"])]
    peak: Option<f64>,

    /// Operations of the scenario that --peak measures one after the other, to compare them [default: their mix]
    #[arg(long, value_name = "A,B,…", value_delimiter = ',', requires = "peak")]
    operations: Vec<String>,

    /// With --split, --compare, --faults or --peak: measure each side with the policies of Cleave turned off and on
    #[arg(long)]
    compare_policies: bool,

    #[command(flatten)]
    checks: CheckArgs,

    #[command(flatten)]
    output: OutputArgs,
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
        "split" | "rank" | "compare" | "scale" | "verify" | "faults" | "peak" => {
            arg.help_heading("Experiments")
        }
        "delay" | "focus" | "find-knee" | "slo" | "visits" | "fault-handlers" | "operations"
        | "compare-policies" | "size-for" => arg.help_heading("Settings of experiments"),
        "threshold" | "baseline" | "tolerance" | "details" | "json" | "html" | "junit" | "markdown"
        | "progress" | "name" | "no-save" | "runs-dir" => arg.help_heading("Results"),
        _ => arg,
    }
}

/// Refuses an option together with `--once` if it would have no effect.
fn apart_from_once(arg: Arg) -> Arg {
    let has_effect = ONCE_OPTIONS.contains(&arg.get_long().unwrap_or_default());
    if has_effect { arg } else { arg.conflicts_with("once") }
}

impl LoadArgs {
    pub(super) fn into_execution(self) -> Execution {
        let kind = self.kind();
        let target = self.target.unwrap_or_default();
        let experiment = Experiment {
            requests: RequestChoice {
                file: self.scenario,
                path: target.path,
                call: self.call.into_line(),
                ..RequestChoice::default()
            },
            load: LoadChoice {
                rates_per_s: self.rate,
                duration_ns: self.duration.map(nanos),
                warmup_ns: self.warmup.map(nanos),
                arrivals: self.arrivals.map(Arrivals::from),
                users: self.users,
                seed: self.seed,
            },
            sides: SideChoice {
                // They exclude each other.
                named: [self.compare, self.verify].concat(),
                split: self.split,
                rank: self.rank,
                focus: self.focus,
                delay: self.delay,
                replicas: self.scale,
                compares_policies: self.compare_policies,
            },
            kind,
            faults: self.faults.map(|kinds| FaultChoice {
                kinds,
                handlers: self.fault_handlers,
            }),
            size_for_per_s: self.size_for,
            checks: self.checks.into(),
        };

        Execution {
            origin: target.origin,
            node: if self.shop.demo { NodeKind::Demo } else { NodeKind::Running },
            ..Execution::new(experiment, self.server, self.output)
        }
    }

    fn kind(&self) -> Kind {
        if let Some(slo) = self.slo.clone().filter(|_| self.find_knee) {
            Kind::Knee(slo)
        } else if let Some(factor) = self.peak {
            let operations = self.operations.clone();
            Kind::Peak { factor, operations }
        } else if !self.verify.is_empty() {
            Kind::Verification { visits: self.visits }
        } else if self.once {
            Kind::Once
        } else {
            Kind::Steady
        }
    }
}

impl From<Spacing> for Arrivals {
    fn from(spacing: Spacing) -> Self {
        match spacing {
            Spacing::Poisson => Self::Poisson,
            Spacing::Constant => Self::Constant,
        }
    }
}
