//! `cleave run`: runs a program on the node, and prints what it prints while it runs.
//!
//! The exit code is that of the program. A file or a pipe gets its output byte for byte, a terminal gets it escaped.

use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use cleave_call::telemetry::new_trace_id;
use cleave_common::text::escape_lines;
use cleave_protocol::HandlerName;
use cleave_protocol::api::calls::{CallRequest, RunEvent};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::LogLine;
use cleave_protocol::readable::without_colours;
use serde_json::json;

use super::error::{ApiError, Error, failed};
use super::logs::{POLL_INTERVAL, Tail};
use super::output::{self, eprint_line, print_json};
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
    let logs = endpoints::LOGS
        .with("trace", trace_id)
        .with("handler", &args.handler);
    let mut tail = Tail::start(&client, logs).await?;
    let mut events = client
        .stream(&endpoints::RUN_PROGRAM.at(&args.handler), &request)
        .await?;

    let mut printer = Printer::new(args.remote.json);
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let outcome = loop {
        let event = tokio::select! {
            event = events.next_line() => event?,
            _ = polls.tick() => {
                tail.read(|lines| printer.log(lines)).await?;
                continue;
            }
        };
        match event {
            Some(RunEvent::Stdout { base64 }) => printer.stdout.add(&base64)?,
            Some(RunEvent::Stderr { base64 }) => printer.stderr.add(&base64)?,
            Some(RunEvent::Ended {
                exit_code,
                duration_ns,
                ..
            }) => break Ok((exit_code, duration_ns)),
            Some(RunEvent::Failed { problem }) => break Err(ApiError::Refused(problem)),
            None => return Err(failed!("the node stopped before `{}` had ended", args.handler)),
        }
    };

    tokio::time::sleep(LAST_LINES_DELAY).await;
    tail.read(|lines| printer.log(lines)).await?;
    let (code, duration_ns) = outcome?;
    let code = u8::try_from(code).unwrap_or(u8::MAX);
    if let Some(lines) = printer.lines {
        print_json(&json!({
            "exit_code": code,
            "trace_id": trace_id,
            "duration_ns": duration_ns,
            "stdout": { "base64": STANDARD.encode(printer.stdout.kept) },
            "stderr": { "base64": STANDARD.encode(printer.stderr.kept) },
            "lines": lines,
        }))?;
    }
    match code {
        0 => Ok(()),
        _ => Err(Error::Exited(code)),
    }
}

/// Prints what a program writes and logs, or keeps it for the JSON.
struct Printer {
    stdout: Stream,
    stderr: Stream,
    /// The log lines, if they are kept.
    lines: Option<Vec<LogLine>>,
}

impl Printer {
    fn new(is_json: bool) -> Self {
        let stream = |is_terminal, write| Stream {
            form: match (is_json, is_terminal) {
                (true, _) => Form::Kept,
                (false, true) => Form::Escaped,
                (false, false) => Form::Exact,
            },
            write,
            kept: Vec::new(),
        };
        Self {
            stdout: stream(std::io::stdout().is_terminal(), output::write as Write),
            stderr: stream(std::io::stderr().is_terminal(), write_stderr),
            lines: is_json.then(Vec::new),
        }
    }

    /// Prints the lines that are not from the two streams to standard error.
    #[expect(clippy::unnecessary_wraps, reason = "`Tail` takes functions that can fail")]
    fn log(&mut self, lines: Vec<LogLine>) -> Result<(), Error> {
        match &mut self.lines {
            Some(kept) => kept.extend(lines),
            None => lines
                .iter()
                .filter(|line| !matches!(&*line.record.level, "stdout" | "stderr"))
                .for_each(|line| eprint_line(&line.record.message)),
        }
        Ok(())
    }
}

type Write = fn(&[u8]) -> Result<(), Error>;

/// One output stream of the program.
struct Stream {
    form: Form,
    write: Write,
    /// The bytes that were not written.
    kept: Vec<u8>,
}

/// What becomes of the bytes of a stream.
enum Form {
    Exact,
    /// Text that cannot control a terminal.
    Escaped,
    Kept,
}

impl Stream {
    fn add(&mut self, base64: &str) -> Result<(), Error> {
        STANDARD
            .decode_vec(base64, &mut self.kept)
            .map_err(|error| failed!("the node has sent malformed output: {error}"))?;
        match self.form {
            Form::Exact => (self.write)(&std::mem::take(&mut self.kept)),
            Form::Escaped => {
                // The rest of a character can follow.
                let unfinished = self
                    .kept
                    .utf8_chunks()
                    .last()
                    .map_or(0, |chunk| chunk.invalid().len());
                let finished = self.kept.drain(..self.kept.len() - unfinished);
                let text = String::from_utf8_lossy(finished.as_slice());
                (self.write)(escape_lines(&without_colours(&text)).as_bytes())
            }
            Form::Kept => Ok(()),
        }
    }
}

fn write_stderr(bytes: &[u8]) -> Result<(), Error> {
    std::io::stderr()
        .write_all(bytes)
        .or_else(|error| match error.kind() {
            std::io::ErrorKind::BrokenPipe => Ok(()),
            _ => Err(failed!("cannot write to standard error: {error}")),
        })
}
