//! `cleave load job`: runs what the API of a node has written to standard input, and reports its progress as JSON.

use std::process::ExitCode;

use cleave_load::experiments::job::{Job, Task};

use super::execution::Execution;
use super::output::OutputArgs;
use super::progress::ProgressFormat;
use super::repeat;
use super::saving::{FolderArgs, SavingArgs};
use crate::cli::error::{Error, usage};
use crate::cli::predict;

pub(super) async fn run() -> Result<ExitCode, Error> {
    let outcome = Box::pin(read_and_run()).await;
    outcome.inspect_err(|error| ProgressFormat::Json.report_failure(error))
}

async fn read_and_run() -> Result<ExitCode, Error> {
    // A restarted node would get the requests of a test that it can neither show nor stop.
    cleave_os::system().end_with_parent().map_err(Error::failed)?;

    let job: Job = serde_json::from_reader(std::io::stdin().lock())
        .map_err(|error| usage!("standard input is no job of this version ({error}); restart the node"))?;
    let output = OutputArgs {
        html: job.page,
        progress: ProgressFormat::Json,
        saving: SavingArgs {
            name: job.name,
            no_save: !job.is_stored,
            folder: FolderArgs {
                runs_dir: Some(job.runs),
            },
        },
        ..OutputArgs::default()
    };

    let mut execution = match job.task {
        Task::Experiment(experiment) => Execution::new(*experiment, job.server, output),
        Task::Repetition(repetition) => repeat::execution(*repetition, job.server, output)?,
        Task::Prediction(prediction) => {
            Box::pin(predict::run_job(prediction, job.server, output.html)).await?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    execution.origin = Some(job.target);

    Box::pin(execution.run()).await
}
