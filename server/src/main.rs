//! The binary `cleave`: sets process limits, starts logging to standard error and runs the command line.
//!
//! To see how:
//! - a command finds its node: `cli/client/node_choice.rs`, from the list in `node/src/running_nodes.rs`.
//! - a load test chooses its requests: `cli/load/requests.rs`.
//! - a split is rehearsed: `cli/record/rehearsal.rs`, then `server/tracers/node/rehearsal.cjs` and
//!   `load/src/reports/rehearsal.rs`.

mod cli;

use std::io::{IsTerminal, stderr};
use std::process::ExitCode;

use cleave_common::{console, open_files};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::format::debug_fn;

/// Environment variable with the log filter, in the syntax of `tracing-subscriber`: `CLEAVE_LOG=debug cleave up`.
const LOG_VARIABLE: &str = "CLEAVE_LOG";
/// The client of ZooKeeper warns of each try to connect. The engine logs each reason once.
const LOG_DEFAULT: &str = "warn,cleave=info,zookeeper_client=error";
/// Default filter of `cleave demo`, `dev` and `record`. It hides progress messages, so that their own output is easy to
/// read.
const LOG_DEFAULT_QUIET: &str = "warn,zookeeper_client=error";

fn main() -> ExitCode {
    if let Some(code) = cleave_node::serve_job_if_asked() {
        return code;
    }

    let command = std::env::args_os().nth(1).unwrap_or_default();
    let is_quiet = command == "demo" || command == "dev" || command == "record";
    let default = if is_quiet { LOG_DEFAULT_QUIET } else { LOG_DEFAULT };
    let wanted = std::env::var(LOG_VARIABLE).unwrap_or_default();
    let (filter, problem) = match EnvFilter::try_new(&wanted) {
        _ if wanted.is_empty() => (EnvFilter::new(default), None),
        Ok(filter) => (filter, None),
        Err(error) => (EnvFilter::new(default), Some(error)),
    };
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .fmt_fields(debug_fn(console::write_field).delimited(" "))
        .with_writer(|| console::LogRecordWriter)
        // Internal errors are reported with `eprintln!`, which panics if standard error is closed.
        .log_internal_errors(false)
        .with_ansi(stderr().is_terminal())
        .init();
    if let Some(error) = problem {
        tracing::warn!("`{LOG_VARIABLE}={wanted}` is not a valid log filter: {error}; using `{default}`");
    }
    // A recorded program would inherit the limit.
    if command != "record" {
        open_files::raise_limit();
    }
    let code = cli::run();
    console::flush();
    code
}
