//! `cleave load --scale`: measures what replicas of one handler bring.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use cleave_load::experiments::scale::{Scale, ScaleTiming};
use cleave_load_model::scenario::Scenario;
use cleave_placement::plan::CHILDREN_MAX;
use cleave_protocol::HandlerName;

use super::write_document::write_document;
use super::{LoadArgs, interruptible, options};
use crate::cli::error::Error;
use crate::cli::scale::parse_replicas;

/// Default time limit. It is enough for an interval with ten handlers on two cores.
const DURATION: Duration = Duration::from_secs(180);

/// Arguments of `cleave load --scale`.
#[derive(Debug, Args)]
pub(super) struct ScaleArgs {
    /// Measure what replicas of a handler bring.
    ///
    /// Measures requests per core and memory with N replicas of one handler, with N replicas of everything, with one of
    /// each, and in one process
    #[arg(
        long,
        value_name = "HANDLER=N",
        value_parser = parse_replicas,
        conflicts_with_all = ["compare", "rate", "arrivals", "threshold", "baseline", "junit", "name", "runs_dir"]
    )]
    scale: Option<(HandlerName, u32)>,
}

impl ScaleArgs {
    /// Returns the handler to scale and its number of replicas.
    pub(super) fn replicas(&self) -> Option<(HandlerName, u32)> {
        self.scale.clone()
    }
}

/// Runs the measurement and writes its report.
pub(super) async fn run(
    args: &LoadArgs,
    scenario: Scenario,
    (handler, replicas): (HandlerName, u32),
) -> Result<ExitCode, Error> {
    let timing = ScaleTiming::default();
    let scale = Scale {
        options: options(args, scenario)?,
        handler,
        replicas,
        children_max: CHILDREN_MAX,
        budget: args.duration.unwrap_or(DURATION),
        timing: ScaleTiming {
            warmup: args.warmup.unwrap_or(timing.warmup),
            ..timing
        },
    };
    let sink = args.sink();
    let report =
        interruptible(async |stop| cleave_load::experiments::scale::run(&scale, stop, &sink).await).await?;
    write_document(args, &report.to_document(), &report.to_json())?;
    Ok(ExitCode::SUCCESS)
}
