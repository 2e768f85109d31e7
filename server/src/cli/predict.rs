//! `cleave predict`: estimates the latency of another placement, and measures the error if asked.
//!
//! This module has the arguments and the output. The `load` crate replays the stored requests.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use cleave_core::clock::Clock;
use cleave_node::config;
use load::experiments::predict::{Load, Places, Predict, Traffic, document};
use load::experiments::run::{Options, USERS};
use load::generator::progress::Sink;
use load::model::schedule::Arrivals;
use load::stop;
use protocol::HandlerName;
use protocol::api::placement::Placement;

use super::Remote;
use super::client;
use super::error::Error;
use super::load::{measured_time, progress_sink, rate, read_scenario, stop_on_ctrl_c, time, url};
use super::output::{eprint_line, print, print_json_text};
use super::split::{Deployment, is_alone};

/// Arguments of `cleave predict`.
#[derive(Debug, Args)]
#[command(after_help = "\
The prediction replays stored requests of the current placement. Calls that would cross processes get the cost of such
calls in the past. Without --run, nothing is changed and nothing is sent.

--run sends the same requests to the current and to the predicted placement, reports the error of the prediction, and
restores the placement.

EXAMPLES:
  cleave predict --split checkout                  checkout in a process of its own, the rest as it is
  cleave predict --split checkout,cart --run       two processes more; also measure them
  cleave predict --placement apart+uds             one process per handler, connected by Unix sockets
  cleave predict --placement groups.toml --json    a file with a [placement] section

EXIT CODES: 0 ok · 1 failed · 2 usage")]
pub struct PredictArgs {
    /// Handlers that get a process of their own
    #[arg(
        long,
        value_name = "HANDLER,…",
        value_delimiter = ',',
        required_unless_present = "placement"
    )]
    split: Vec<HandlerName>,

    /// Placement to predict; --split changes it further [default: the current one]
    #[arg(long, value_name = "together|apart|FILE")]
    placement: Option<String>,

    /// Apply the placement, measure the error, and restore the current placement
    #[arg(long)]
    run: bool,

    /// Maximum age of the stored requests
    #[arg(long, value_name = "D", default_value = "10m", conflicts_with = "run", value_parser = humantime::parse_duration)]
    since: Duration,

    /// With --run: requests per second
    #[arg(long, value_name = "R", default_value = "50", requires = "run", value_parser = rate)]
    rate: f64,

    /// With --run: time to measure each placement
    #[arg(long, value_name = "D", default_value = "20s", requires = "run", value_parser = measured_time)]
    duration: Duration,

    /// With --run: time before each measurement in which requests are sent but not measured
    #[arg(long, value_name = "D", default_value = "4s", requires = "run", value_parser = time)]
    warmup: Duration,

    /// With --run: URL that receives the requests
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080", requires = "run", value_parser = url)]
    target: String,

    /// With --run: scenario file [default: the example shop's mix]
    #[arg(long, value_name = "FILE", requires = "run")]
    scenario: Option<PathBuf>,

    /// Random seed of the requests and of the replay; always part of the report [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u32>,

    #[command(flatten)]
    remote: Remote,
}

/// Runs the command.
pub async fn run(args: PredictArgs) -> ExitCode {
    // Boxed, because it contains the futures of a whole run.
    match Box::pin(predict(&args)).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = error.to_string();
            if !text.is_empty() {
                eprint_line(&format!("cleave predict: {text}"));
            }
            ExitCode::from(error.exit_code())
        }
    }
}

async fn predict(args: &PredictArgs) -> Result<(), Error> {
    let predict = prediction(args).await?;
    let (handle, stop) = stop::channel();
    let sink = progress_sink(args.remote.json);
    let report = tokio::select! {
        report = load::experiments::predict::run(&predict, &stop, &sink) => report,
        never = stop_on_ctrl_c(handle) => match never {},
    };
    let report = report.map_err(|error| Error::Failed(format!("{error:#}")))?;
    if args.remote.json {
        print_json_text(&report.to_json())
    } else {
        print(&document::describe(&report).to_text())
    }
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
        split,
        placement,
        run: false,
        since,
        rate: 0.0,
        duration: Duration::ZERO,
        warmup: Duration::ZERO,
        target: String::new(),
        scenario: None,
        seed: None,
        remote: Remote { server, json: true },
    };
    let predict = prediction(&args).await?;
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let report = Box::pin(load::experiments::predict::run(&predict, &stop, &sink)).await;
    let report = report.map_err(|error| Error::Failed(format!("{error:#}")))?;
    Ok(report.to_json())
}

async fn prediction(args: &PredictArgs) -> Result<Predict, Error> {
    let scenario = read_scenario(args.scenario.as_deref()).map_err(Error::Usage)?;
    let (current, target) = places(args).await?;
    if current == target {
        return Err(Error::Usage(
            "this is the current placement; name another one".to_owned(),
        ));
    }
    Ok(Predict {
        options: Options {
            target: args.target.clone(),
            server: client::for_server(&args.remote.server),
            scenario,
            arrivals: Arrivals::Poisson,
            users: USERS,
            seed: u64::from(args.seed.unwrap_or_else(rand::random)),
            thresholds: Vec::new(),
        },
        current,
        target,
        traffic: if args.run {
            Traffic::Sent(Load {
                rate_per_s: args.rate,
                warmup: args.warmup,
                duration: args.duration,
            })
        } else {
            Traffic::Stored(args.since)
        },
        now_ms: || Clock::system().now_ms(),
    })
}

/// Returns the current and the predicted placement, with the node of each handler.
async fn places(args: &PredictArgs) -> Result<(Places, Places), Error> {
    let deployment = Deployment::read(&args.remote.client()).await?;
    if !deployment.is_settled {
        return Err(Error::Failed(
            "a change of the placement is in progress; wait for it with `cleave place`".to_owned(),
        ));
    }
    let current = deployment.placement.clone();
    let requested = match &args.placement {
        None => current.clone(),
        Some(text) => {
            let requested =
                config::placement_argument(text).map_err(|error| Error::Usage(error.to_string()))?;
            with_current_settings(requested, &current)
        }
    };
    let places = |placement: Placement| -> Result<Places, String> {
        let nodes = deployment.nodes(&placement)?;
        Ok(Places { placement, nodes })
    };
    let alone = args.split.iter().find(|handler| is_alone(&requested, handler));
    let target = deployment
        .split(requested, &args.split)
        .and_then(|target| match alone {
            Some(alone) => Err(format!("`{alone}` already has a process of its own")),
            None => places(target),
        });
    let current = places(current).map_err(Error::Failed)?;
    Ok((current, target.map_err(Error::Usage)?))
}

/// Takes replicas and edges over from the current placement if the requested one has none, as `cleave place` does.
fn with_current_settings(mut requested: Placement, current: &Placement) -> Placement {
    if requested.replicas.is_empty() {
        requested.replicas.clone_from(&current.replicas);
    }
    if requested.edges.is_empty() {
        requested.edges.clone_from(&current.edges);
    }
    requested
}
