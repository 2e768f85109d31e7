//! `cleave load`: sends a scenario's requests and reports their latency, or compares placements.
//!
//! The arguments, a stored run or a job of the API give an `Experiment`, and an `Execution` lets `cleave-load` run it.
//! Progress goes to standard error if that is a terminal. The report goes to standard output, as text or, with `--json`,
//! as JSON alone. Each run is stored; the subcommands show and repeat stored runs.

mod arg_values;
mod args;
mod check_answers;
mod checks;
mod choice;
pub(super) mod compare;
mod compiling;
mod execution;
mod interrupt;
mod job;
mod output;
mod progress;
mod proposals;
mod repeat;
mod repeatable;
mod requests;
mod runs;
mod saving;
mod scenario;
mod scenario_file;
mod sides;
mod target;
mod temporary_node;

use std::process::ExitCode;

use clap::Subcommand;
pub(super) use cleave_load::reports::experiment::values::{measured_time, rate, time};
use cleave_load_generator::progress::Sink;

pub use self::args::LoadArgs;
pub(super) use self::interrupt::interruptible;
pub(super) use self::output::document_text;
use self::progress::ProgressFormat;
pub(super) use self::progress::{report_failure, report_wrong_arguments};
use self::repeat::RepeatArgs;
pub(crate) use self::repeatable::Reach;
pub(super) use self::requests::Requests;
use self::runs::RunsCommand;
pub(super) use self::saving::FolderArgs;
pub(super) use self::target::{TargetArg, default_target, is_whole_request};
use super::error::Error;

#[derive(Debug, Subcommand)]
enum LoadCommand {
    /// Send the identical requests of an earlier run again
    Repeat(Box<RepeatArgs>),
    /// Write a scenario from a HAR file, `curl` commands or a node
    Scenario(scenario::ScenarioArgs),
    #[command(flatten)]
    Runs(RunsCommand),
    /// Run an experiment from standard input; only a node's API uses this
    Job,
}

/// Runs the command.
pub async fn run(args: LoadArgs) -> ExitCode {
    Box::pin(execute(args))
        .await
        .unwrap_or_else(|error| super::finish("load", Err(error)))
}

async fn execute(mut args: LoadArgs) -> Result<ExitCode, Error> {
    let execution = match args.command.take() {
        None => args.into_execution(),
        Some(LoadCommand::Repeat(repeat)) => repeat.into_execution(args.server).await?,
        Some(LoadCommand::Job) => return Box::pin(job::run()).await,
        Some(LoadCommand::Scenario(command)) => return command.run().await.map(|()| ExitCode::SUCCESS),
        Some(LoadCommand::Runs(command)) => return command.run().map(|()| ExitCode::SUCCESS),
    };
    Box::pin(execution.run()).await
}

/// Returns the receiver of progress events of a command without `--progress`. `is_quiet` is true if the output goes to a
/// script.
pub(super) fn progress_sink(is_quiet: bool) -> Sink {
    ProgressFormat::Auto.sink(is_quiet)
}
