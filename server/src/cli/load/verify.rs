//! `cleave load --verify`: finds code that behaves differently in another placement.

use std::process::ExitCode;

use clap::Args;
use cleave_load::experiments::verify::Verify;
use cleave_load::node::side::Side;
use cleave_load_model::scenario::Scenario;

use super::write_document::write_document;
use super::{LoadArgs, interruptible, options, side};
use crate::cli::error::Error;

/// Default number of visits. It is enough to find state in instances.
const VISITS: u32 = 20;

/// Arguments of `cleave load --verify`.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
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
        conflicts_with_all = [
            "compare", "scale", "rate", "duration", "warmup", "arrivals", "users", "threshold", "baseline", "junit",
            "name", "runs_dir",
        ]
    )]
    pub(super) verify: Vec<Side>,

    /// Number of visits with --verify. In each of them, a new visitor performs every operation once
    #[arg(
        long,
        value_name = "N",
        requires = "verify",
        default_value_t = VISITS,
        value_parser = clap::value_parser!(u32).range(1..=1_000)
    )]
    visits: u32,
}

impl VerifyArgs {
    /// Returns true if the command verifies placements instead of measuring them.
    pub(super) fn is_requested(&self) -> bool {
        !self.verify.is_empty()
    }
}

/// Runs the verification and writes its report.
pub(super) async fn run(args: &LoadArgs, scenario: Scenario) -> Result<ExitCode, Error> {
    let verify = Verify {
        options: options(args, scenario)?,
        sides: args.verify.verify.clone(),
        visits: args.verify.visits as usize,
    };
    let sink = args.sink();
    let report =
        interruptible(async |stop| cleave_load::experiments::verify::run(&verify, stop, &sink).await).await?;
    write_document(args, &report.to_document(), &report.to_json())?;
    Ok(report.exit_code().into())
}
