//! `cleave run`: runs a program on the node, and prints what it prints while it runs.
//!
//! The exit code is that of the program. Its output is stored as log lines, so it is also available later.

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use cleave_call::telemetry::new_trace_id;
use cleave_protocol::HandlerName;
use cleave_protocol::api::calls::CallRequest;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::LogLine;
use serde_json::json;

use super::error::{ApiError, Error};
use super::logs::{POLL_INTERVAL, Tail};
use super::output::{eprint_line, print, print_json};
use super::{Remote, input, to_ms};

/// Maximum time until the last lines of another process are stored.
const LAST_LINES_DELAY: Duration = Duration::from_millis(250);
/// Maximum size of the standard input. A call can have a little more.
const STDIN_BYTES_MAX: usize = 15 << 20;

/// Arguments of `cleave run`.
#[derive(Debug, Args)]
#[command(after_help = "\
A program is a handler that exports `wasi:cli/run`, such as any module for WASI 0.1 with a `main` function. Each run
gets its own instance. A queue can run it too, with the message as standard input: set its `handler` in cleave.toml.

EXAMPLES:
  cleave run report                              the exit code is that of the program
  cleave run report --timeout 5m -- --month 11   with arguments
  cleave run import --stdin orders.csv           with a file as standard input; `-` forwards the input of this command")]
pub(super) struct RunArgs {
    /// Handler
    handler: HandlerName,

    /// Arguments of the program, after `--`
    #[arg(last = true, value_name = "ARG")]
    arguments: Vec<String>,

    /// Standard input of the program: a file, or `-`
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,

    /// Maximum duration, at most 5 minutes
    #[arg(long, value_name = "D", default_value = "1m", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &RunArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let trace_id = new_trace_id();
    let stdin = match &args.stdin {
        Some(file) => STANDARD.encode(input::read(
            file,
            STDIN_BYTES_MAX,
            "a program's input; let it load that from a service",
        )?),
        None => String::new(),
    };
    let request = CallRequest {
        args: json!({"arguments": args.arguments, "stdin": {"base64": stdin}}),
        timeout_ms: Some(to_ms(args.timeout)),
        sampled: None,
        trace_id: Some(trace_id),
    };
    let call = endpoints::call(&format!("{}@wasi:cli/run", args.handler), "run");
    let logs = endpoints::LOGS
        .with("trace", trace_id)
        .with("handler", &args.handler);
    let mut tail = Tail::start(&client, logs).await?;
    let mut lines = Vec::new();
    let mut take = |new: Vec<LogLine>| {
        if args.remote.json {
            lines.extend(new);
            return Ok(());
        }
        new.iter().try_for_each(print_line)
    };
    let patient = client.waiting(args.timeout);
    let mut call = pin!(patient.send(&call, &request));
    let reply = loop {
        tokio::select! {
            biased;
            reply = &mut call => break reply,
            () = tokio::time::sleep(POLL_INTERVAL) => tail.read(&mut take).await?,
        }
    };
    if !matches!(reply, Err(ApiError::NotRunning { .. })) {
        tokio::time::sleep(LAST_LINES_DELAY).await;
        tail.read(take).await?;
    }
    let reply = reply?;
    let code = reply.result.get("err").and_then(serde_json::Value::as_u64);
    let code = u8::try_from(code.unwrap_or_default()).unwrap_or(u8::MAX);
    if args.remote.json {
        print_json(&json!({
            "exit_code": code,
            "trace_id": reply.trace_id,
            "duration_ns": reply.duration_ns,
            "lines": lines,
        }))?;
    }
    match code {
        0 => Ok(()),
        _ => Err(Error::Exited(code)),
    }
}

/// Prints a line on the stream to which the program has written it. Log lines go to standard error.
fn print_line(line: &LogLine) -> Result<(), Error> {
    let record = &line.record;
    if &*record.level == "stdout" {
        return print(&format!("{}\n", record.message));
    }
    eprint_line(&record.message);
    Ok(())
}
