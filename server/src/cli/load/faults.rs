//! `cleave load --faults`: shows which operations fail when a handler does, together and apart.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use cleave_load::experiments::faults::{FAULT_TIME_MAX, FaultKind, FaultPlan, RATE_MAX};
use cleave_load_model::scenario::Scenario;
use cleave_protocol::HandlerName;

use super::write_document::write_document;
use super::{LoadArgs, interruptible, options};
use crate::cli::error::{Error, usage};
use crate::cli::one_of;

/// Default time for which a handler is slow or overloaded.
const FAULT_TIME: Duration = Duration::from_secs(2);
/// Time after which a visitor gives up.
const VISITOR_TIMEOUT: Duration = Duration::from_secs(1);

/// Arguments of `cleave load --faults`.
#[derive(Debug, Args)]
pub(super) struct FaultArgs {
    /// Show which operations fail when a handler does.
    ///
    /// Kills, slows down and overloads one handler after the other, together and apart. `--faults=killed` selects one
    /// kind. --duration is the time for which a handler is slow or overloaded [default: 2s]
    #[arg(
        long,
        value_name = "KIND,…",
        num_args = 0..=1,
        require_equals = true,
        value_delimiter = ',',
        default_missing_value = "killed,slow,overloaded",
        value_parser = one_of(FaultKind::ALL, FaultKind::as_str),
        conflicts_with_all = [
            "compare", "threshold", "arrivals", "users", "warmup", "baseline", "junit", "markdown", "name", "runs_dir",
            "scale", "verify",
        ]
    )]
    faults: Vec<FaultKind>,

    /// Handlers that --faults affects [default: all that the scenario calls]
    #[arg(long, value_name = "HANDLER,…", value_delimiter = ',', requires = "faults")]
    fault_handlers: Vec<HandlerName>,
}

impl FaultArgs {
    /// Returns true if handlers shall fail.
    pub(super) fn is_requested(&self) -> bool {
        !self.faults.is_empty()
    }
}

/// Injects the faults and writes the report.
pub(super) async fn run(args: &LoadArgs, scenario: Scenario) -> Result<ExitCode, Error> {
    if args.rate.iter().any(|rate| *rate > RATE_MAX) {
        return Err(usage!("--faults needs a --rate of at most {RATE_MAX}"));
    }
    let fault_time = args.duration.unwrap_or(FAULT_TIME);
    if fault_time > FAULT_TIME_MAX {
        let longest = humantime::format_duration(FAULT_TIME_MAX);
        return Err(usage!("--faults needs a --duration of at most {longest}"));
    }
    let mut kinds = args.faults.faults.clone();
    kinds.sort_unstable();
    kinds.dedup();

    let options = options(args, scenario)?;
    let report = interruptible(async |stop| {
        let plan = FaultPlan {
            rate_per_s: args.single_rate(&options, stop).await?,
            options,
            handlers: args.faults.fault_handlers.clone(),
            kinds,
            fault_time,
            visitor_timeout: VISITOR_TIMEOUT,
            compares_policies: args.compare_policies,
        };
        cleave_load::experiments::faults::run(&plan, stop, &args.sink()).await
    })
    .await?;
    write_document(args, &report.to_document(), &report.to_json())?;
    Ok(ExitCode::SUCCESS)
}
