//! `cleave predict`: estimates the latency after a split or a merge, for handlers and for the traces of other systems.
//!
//! This module has the arguments, chooses the source of the requests, and prints the prediction of a placement.
//! `boundaries` has the other reports. `cleave-load-predict` replays the requests.

mod boundaries;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use cleave_common::clock::Clock;
use cleave_load::experiments::job::Prediction;
use cleave_load::experiments::run::Options;
use cleave_load::node::side::requested_placement;
use cleave_load_generator::progress::Event;
use cleave_load_generator::progress::Sink;
use cleave_load_generator::stop::{self, Stop};
use cleave_load_model::scenario::Scenario;
use cleave_load_predict::handlers::{Load, Places, Predict, Traffic};
use cleave_protocol::api::load_requests::RequestLine;
use cleave_protocol::api::placement::Placement;
use cleave_protocol::{Cut, HandlerName, edge_ends};
use cleave_report::document::Document;

use self::boundaries::from_files;
pub(super) use self::boundaries::usage_or_failure;
use super::Remote;
use super::client;
use super::error::{Error, failed, usage};
use super::help::short_help_has;
use super::load::{
    Requests, TargetArg, default_target, document_text, interruptible, measured_time, progress_sink, rate,
    time,
};
use super::moment::parse_time;
use super::output::{print, print_json_text, write_file};
use super::report_path;
use super::split::{Deployment, is_alone};

/// Default age of the stored requests of handlers.
const AGE_DEFAULT: Duration = Duration::from_secs(10 * 60);
/// Arguments that are only for the handlers of a node.
const FOR_HANDLERS: [&str; 8] = [
    "placement",
    "processes",
    "run",
    "rate",
    "duration",
    "warmup",
    "target",
    "scenario",
];

/// Arguments of `cleave predict`.
#[derive(Debug, Default, Args)]
#[command(
    mut_args(short_help_has("split merge traces placement processes details html run json")),
    after_help = "\
The prediction replays traced requests, and adjusts the cost of each call that would become remote or local. Without
--split, --merge, --batch and --placement, it ranks the possible splits and merges. Without --run, nothing is changed
and nothing is sent.

By default, the traces come from the node's handlers. If a name is not a handler, Cleave looks for an external service
or module of that name in the node's stored traces. --traces reads such traces from files, and needs no node.

--run sends the same requests to the current and to the predicted placement, and reports the error of the prediction.

EXAMPLES:
  cleave predict                                   what the split of each handler would cost
  cleave predict --split checkout                  checkout in a process of its own, the rest as it is
  cleave predict --split checkout,cart --run       two more processes; also measure them
  cleave predict --split checkout+cart             one more process, for both
  cleave predict --batch 'frontend->catalog'       an N+1 as one call
  cleave predict --placement apart+uds             one process per handler, connected by Unix sockets
  cleave predict --placement groups.toml --json    a file with a [placement] section
  cleave predict --processes 3 --output best.toml  three processes with the fewest calls, for `cleave place`
  cleave predict --traces traces/                  which merge saves most, and which module is worth splitting off
  cleave predict --traces traces/ --merge search,geo
  cleave predict --traces traces/ --split billing,tax --merge billing,tax
  cleave predict --traces http://localhost:16686   from Jaeger or Tempo
  cleave predict --traces traces/ --filter 'operation=GET /cart*'

EXIT CODES: 0 ok, even if the traces are not enough for an estimate · 1 failed · 2 usage"
)]
pub struct PredictArgs {
    /// Handlers or modules that get a process of their own; handlers joined by `+` share one
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    split: Vec<String>,

    /// Handlers, services or modules of --split that become one process; repeat it for several groups
    #[arg(long, value_name = "NAME,NAME,…")]
    merge: Vec<String>,

    /// N+1 calls to batch into one call, such as 'store->pricing'; can be repeated
    #[arg(long, value_name = "EDGE", conflicts_with_all = ["processes", "output", "run"])]
    batch: Vec<String>,

    /// Trace files and folders of any system, or the URL of Jaeger or Tempo.
    ///
    /// Files have OTLP, or the JSON of Jaeger or Zipkin, also with gzip. For a URL, CLEAVE_TRACES_TOKEN has the token, or the
    /// password of CLEAVE_TRACES_USER. CLEAVE_TRACES_HEADERS has further headers, as in `X-Scope-OrgID=shop`
    #[arg(long, value_name = "PATH|URL", num_args = 1.., conflicts_with_all = FOR_HANDLERS, conflicts_with = "stored")]
    traces: Vec<PathBuf>,

    /// Use the node's stored traces of external services, even if handlers have the same names
    #[arg(long, conflicts_with_all = FOR_HANDLERS)]
    stored: bool,

    /// Attribute that names the module of a span: any key, `module` (Spring Modulith), `namespace` (of the code), `scope` (of the instrumentation) or `service` [default: the first of these that fits]
    #[arg(long, value_name = "ATTRIBUTE", conflicts_with_all = FOR_HANDLERS)]
    by: Option<String>,

    /// Modules that every side of a split gets a copy of [default: those that most others call, if they use no database]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', conflicts_with_all = FOR_HANDLERS)]
    shared: Vec<String>,

    /// Services that only forward calls [default: those with the attribute component=proxy]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', conflicts_with_all = FOR_HANDLERS)]
    proxy: Vec<String>,

    /// Only traces that match `KEY=VALUE` or `KEY!=VALUE`. KEY is an attribute or `operation`, and `*` matches any
    /// string; can be repeated
    #[arg(long, value_name = "CONDITION", conflicts_with_all = FOR_HANDLERS)]
    filter: Vec<String>,

    /// Cost of a call to a module that is split off, such as `500us` [default: that of the remote calls in the traces]
    #[arg(long, value_name = "D", conflicts_with_all = FOR_HANDLERS, value_parser = humantime::parse_duration)]
    call_cost: Option<Duration>,

    /// Placement to predict; --merge and --split change it further [default: the current one]
    #[arg(long, value_name = "together|apart|FILE")]
    placement: Option<String>,

    /// Propose the placement with the fewest remote calls for this number of processes, including the home node
    #[arg(long, value_name = "N", conflicts_with_all = ["split", "merge", "placement", "run", "rate", "duration", "warmup", "target", "scenario"], value_parser = clap::value_parser!(u16).range(1..))]
    processes: Option<u16>,

    /// With --processes: write the proposal as a placement file
    #[arg(long, short, value_name = "FILE", requires = "processes", conflicts_with_all = ["split", "merge", "placement", "run", "traces", "stored", "by", "call_cost"])]
    output: Option<PathBuf>,

    /// Print the whole report, instead of one screen
    #[arg(long)]
    details: bool,

    /// Also write the report as one HTML page
    #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
    html: Option<PathBuf>,

    /// Run the placement beside the current one, and measure the error
    #[arg(long)]
    run: bool,

    /// Only requests after this: an age or a time [default: 10m for handlers, 1h for a URL, otherwise any]
    #[arg(long, value_name = "WHEN", conflicts_with = "run", value_parser = age)]
    since: Option<Duration>,

    /// Only requests before this: an age or a time
    #[arg(long, value_name = "WHEN", conflicts_with_all = FOR_HANDLERS, value_parser = age)]
    until: Option<Duration>,

    /// With --run: requests per second
    #[arg(long, value_name = "R", default_value = "50", requires = "run", value_parser = rate)]
    rate: f64,

    /// With --run: time to measure each placement
    #[arg(long, value_name = "D", default_value = "20s", requires = "run", value_parser = measured_time)]
    duration: Duration,

    /// With --run: time before each measurement in which requests are sent but not measured
    #[arg(long, value_name = "D", default_value = "4s", requires = "run", value_parser = time)]
    warmup: Duration,

    /// With --run: URL that receives the requests, or one path to request [default: the ingress of the node]
    #[arg(long, value_name = "URL", requires = "run")]
    target: Option<TargetArg>,

    /// With --run: scenario file [default: as in `cleave load`]
    #[arg(long, value_name = "FILE", requires = "run")]
    scenario: Option<PathBuf>,

    /// Random seed of the requests and of the replay; always part of the report [default: CLEAVE_LOAD_SEED or random for
    /// handlers, 0 for external services]
    #[arg(long, value_name = "N")]
    seed: Option<u32>,

    #[command(flatten)]
    remote: Remote,
}

/// Runs the command.
pub(super) async fn run(args: &PredictArgs) -> Result<(), Error> {
    boundaries::check(args)?;
    if !args.traces.is_empty() {
        return boundaries::report(args, &from_files(args).await?);
    }
    let has_names = [&args.shared, &args.proxy, &args.filter]
        .iter()
        .any(|names| !names.is_empty());
    if args.stored || has_names || args.by.is_some() || args.call_cost.is_some() || args.until.is_some() {
        return boundaries::report(args, &boundaries::from_stored(args).await?);
    }
    let changes = [&args.split, &args.merge, &args.batch];
    let is_ranking = changes.iter().all(|names| names.is_empty()) && args.placement.is_none();
    if is_ranking && args.run {
        return Err(usage!(
            "`--run` needs a change: add `--split`, `--merge` or `--placement`"
        ));
    }
    let deployment = Deployment::read(&args.remote.client()).await?;
    let has_other_names = named(args).any(|name| !deployment.has(name));
    let error = if is_ranking {
        match boundaries::of_handlers(args, &deployment).await {
            Ok(ranking) => return boundaries::report(args, &ranking),
            Err(error) => error,
        }
    } else {
        match other_placement(args, &deployment) {
            Ok(predict) => return predict_placement(args, predict).await,
            Err(error) => error,
        }
    };
    if !(is_ranking || has_other_names) || args.run || args.placement.is_some() || args.processes.is_some() {
        return Err(error);
    }
    // The handlers do not answer the question, so it may be about another system.
    match boundaries::from_stored(args).await {
        Ok(prediction) => boundaries::report(args, &prediction),
        Err(Error::Usage(other)) => Err(usage!("{other}\n  and among the handlers: {error}")),
        Err(_) => Err(error),
    }
}

/// Returns the handlers, services or modules that the change names. A database can be the callee of any of them.
fn named(args: &PredictArgs) -> impl Iterator<Item = &str> {
    let merged = args.merge.iter().flat_map(|group| group.split(','));
    let split = args.split.iter().flat_map(|cut| cut.split('+'));
    merged.chain(split).chain(batch_callers(args))
}

fn batch_callers(args: &PredictArgs) -> impl Iterator<Item = &str> {
    let edges = args.batch.iter().filter_map(|edge| edge_ends(edge));
    edges.map(|[caller, _]| caller)
}

/// Runs the prediction that the API of a node has asked for.
pub(super) async fn run_job(job: Prediction, server: String, html: Option<PathBuf>) -> Result<(), Error> {
    let args = PredictArgs {
        split: job.split,
        merge: job.merge.into_iter().collect(),
        processes: job.processes,
        seed: job.seed,
        html,
        remote: Remote { server, json: false },
        ..PredictArgs::default()
    };
    Box::pin(run(&args)).await
}

async fn predict_placement(args: &PredictArgs, mut predict: Predict) -> Result<(), Error> {
    let sink = progress_sink(args.remote.json);
    if args.run {
        let server = args.remote.server.as_str();
        let target = args.target.clone().unwrap_or_default();
        let requests = match Requests::named(args.scenario.as_deref(), &target)? {
            Some(named) => named,
            None => Requests::of_application(&target, server, &[], super::load::Reach::RealData).await?,
        };
        sink(&Event::Notice(requests.describe()));
        predict.options.scenario = requests.scenario;
        predict.options.target = match target.origin {
            Some(origin) => origin,
            None => default_target(server).await?,
        };
    }

    let predicting = async |stop: &Stop| {
        let report = cleave_load_predict::handlers::run(&predict, stop, &sink).await;
        report.map_err(usage_or_failure)
    };
    let report = interruptible(predicting).await?;
    show(args, &report.to_document(), || print_json_text(&report.to_json()))
}

/// Writes the report as the arguments ask.
fn show(
    args: &PredictArgs,
    document: &Document,
    print_json: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    if let Some(path) = &args.html {
        write_file(path, document.to_html())?;
    }
    if args.remote.json {
        print_json()
    } else {
        print(&document_text(document, args.details))
    }
}

/// Parses an age, or a time as its age.
fn age(text: &str) -> Result<Duration, cleave_protocol::InvalidInput> {
    let age = |unix_ms| Duration::from_millis(Clock::system().now_ms().saturating_sub(unix_ms));
    humantime::parse_duration(text).or_else(|_| parse_time(text).map(age))
}

/// Predicts the latency of another placement from the requests that a node stored in the time `since`. Changes and
/// sends nothing. Returns the report as JSON.
pub(super) async fn predict_stored(
    server: String,
    split: Vec<HandlerName>,
    placement: Option<String>,
    since: Duration,
) -> Result<String, Error> {
    let args = PredictArgs {
        split: split.iter().map(ToString::to_string).collect(),
        placement,
        since: Some(since),
        remote: Remote { server, json: true },
        ..PredictArgs::default()
    };
    let predict = other_placement(&args, &Deployment::read(&args.remote.client()).await?)?;
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let report = Box::pin(cleave_load_predict::handlers::run(&predict, &stop, &sink)).await?;
    Ok(report.to_json())
}

/// Returns the prediction to make. Fails if it changes nothing.
fn other_placement(args: &PredictArgs, deployment: &Deployment) -> Result<Predict, Error> {
    let predict = prediction(args, deployment)?;
    if let Some(caller) = batch_callers(args).find(|caller| !deployment.has(caller)) {
        return Err(usage!(
            "no handler is called `{caller}`; `cleave edge ls` lists the calls"
        ));
    }
    if predict.current == predict.target && predict.batch.is_empty() {
        return Err(usage!("this is the current placement; name another one"));
    }
    Ok(predict)
}

fn prediction(args: &PredictArgs, deployment: &Deployment) -> Result<Predict, Error> {
    let (current, target) = places(args, deployment)?;
    Ok(Predict {
        options: Options {
            seed: super::seed::choose(args.seed)?,
            // Only `--run` sends requests, and it sets the target and the scenario.
            ..Options::new(
                "",
                &client::for_server(&args.remote.server),
                Scenario::of_lines(&[RequestLine::get("/")])?,
            )
        },
        current,
        target,
        batch: args.batch.clone(),
        traffic: if args.run {
            Traffic::Sent(Load {
                rate_per_s: args.rate,
                warmup: args.warmup,
                duration: args.duration,
            })
        } else {
            Traffic::Stored(args.since.unwrap_or(AGE_DEFAULT))
        },
        now_ms: || Clock::system().now_ms(),
    })
}

/// Returns the current and the predicted placement, with the node of each handler.
fn places(args: &PredictArgs, deployment: &Deployment) -> Result<(Places, Places), Error> {
    if !deployment.is_settled {
        return Err(failed!(
            "a change of the placement or an experiment is in progress; `cleave status` shows it"
        ));
    }
    let current = deployment.placement.clone();
    let requested = match &args.placement {
        None => current.clone(),
        Some(text) => {
            let wanted = cleave_config::placement_argument(text).map_err(Error::usage)?;
            requested_placement(&wanted, &current)
        }
    };
    let cuts: Vec<Cut> = args
        .split
        .iter()
        .map(|cut| cut.parse())
        .collect::<Result<_, _>>()?;
    let groups = args.merge.iter().map(|group| handler_names(group.split(',')));
    let groups: Vec<Vec<HandlerName>> = groups.collect::<Result<_, _>>()?;
    let alone = cuts.iter().find(|cut| match cut.handlers() {
        [only] => is_alone(&requested, only) && !groups.iter().any(|group| group.contains(only)),
        _ => false,
    });

    // The merges come last, because they can join handlers that are split off.
    let mut target = deployment.split(requested, &cuts)?;
    if let Some(alone) = alone {
        return Err(usage!("`{alone}` already has a process of its own"));
    }
    for group in &groups {
        target = deployment.join(target, group)?;
    }

    let places = |placement: Placement| {
        deployment
            .nodes(&placement)
            .map(|nodes| Places { placement, nodes })
    };
    Ok((places(current).map_err(Error::failed)?, places(target)?))
}

fn handler_names<'n>(names: impl Iterator<Item = &'n str>) -> Result<Vec<HandlerName>, Error> {
    names
        .map(|name| HandlerName::parse(name).map_err(Error::usage))
        .collect()
}
