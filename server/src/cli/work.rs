//! `cleave queue work`: processes the messages of a queue in the foreground, with one line per attempt.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use cleave_client::ResponseStream;
use cleave_common::clock::Clock;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_common::text::escape;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{WorkEvent, WorkOutcome, WorkRequest};
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::TIMEOUT_MAX;

use super::client::Client;
use super::error::{ApiError, Error, exit_at_signal, failed};
use super::output::{duration, eprint_line, prefixed, print, print_json_line, stdout_closed, time};
use super::{Remote, to_ms};

/// Text below the options of `cleave queue work`.
pub(super) const NOTES: &str = "\
The node calls the handler, so this command can run anywhere and needs no component. Ctrl-C finishes the running
messages. The queue's own consumer works at the same time, unless `[queue.NAME]` in cleave.toml has `consume = false`.

EXAMPLES:
  cleave queue work emails
  cleave queue work emails --tries 3 --backoff 10s --timeout 60s
  cleave queue work emails --handler email-test --concurrency 4
  cleave queue work emails --stop-when-empty          for cron jobs and tests";

/// Arguments of the hidden command `work`, which names the queue by an option.
#[derive(Debug, Args)]
pub(super) struct WorkArgs {
    /// Queue whose messages to process
    #[arg(long, value_name = "QUEUE")]
    queue: QueueName,

    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
pub(super) struct Options {
    /// Handler for the messages; overrides the queue's handler
    #[arg(long, value_name = "HANDLER")]
    handler: Option<HandlerName>,

    /// Number of attempts before a message is dead; overrides the message's setting
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    tries: Option<u32>,

    /// Delay after a failed attempt; overrides the message's setting
    #[arg(long, value_name = "D", value_parser = humantime::parse_duration)]
    backoff: Option<Duration>,

    /// Timeout of an attempt; overrides the message's setting; at most 1h
    #[arg(long, value_name = "D", value_parser = attempt_timeout)]
    timeout: Option<Duration>,

    /// Number of messages to process at the same time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=128))]
    concurrency: u32,

    /// Stop when no message is ready
    #[arg(long)]
    stop_when_empty: bool,

    #[command(flatten)]
    remote: Remote,
}

impl Options {
    fn request(&self) -> WorkRequest {
        WorkRequest {
            handler: self.handler.clone(),
            tries: self.tries,
            backoff_ms: self.backoff.map(to_ms),
            timeout_ms: self.timeout.map(to_ms),
            concurrency: Some(self.concurrency),
            stop_when_empty: self.stop_when_empty,
        }
    }
}

pub(super) async fn run(args: &WorkArgs) -> Result<(), Error> {
    work(&args.queue, &args.options).await
}

pub(super) async fn work(queue: &QueueName, args: &Options) -> Result<(), Error> {
    let client = args.remote.client();
    // This is no error, because the first message can come later.
    if let Err(error @ ApiError::Refused(_)) = client.fetch(&endpoints::QUEUE.at(queue)).await {
        eprint_line(&format!("warning: {error}"));
    }
    let consumers = endpoints::START_CONSUMER.at(queue);
    let events = client.stream(&consumers, &args.request()).await?;
    if !args.remote.json {
        eprint_line(&format!(
            "processing the messages of {queue}; press Ctrl-C to stop"
        ));
    }
    tokio::select! {
        ended = process(queue, args, &client, events) => ended,
        () = stdout_closed() => Ok(()),
    }
}

fn attempt_timeout(text: &str) -> anyhow::Result<Duration> {
    let timeout = humantime::parse_duration(text)?;
    ensure!(
        (Duration::from_millis(1)..=TIMEOUT_MAX).contains(&timeout),
        "write 1ms to 1h"
    );
    Ok(timeout)
}

/// Prints the events until the consumer ends. The first signal stops it, the second one exits at once.
async fn process(
    queue: &QueueName,
    args: &Options,
    client: &Client,
    mut events: ResponseStream,
) -> Result<(), Error> {
    let mut signals = ShutdownSignals::listen()
        .and_then(ShutdownSignals::with_hangup)
        .map_err(|error| failed!("cannot wait for signals: {error}"))?;
    let mut printer = EventPrinter::default();
    let mut is_stopping = false;
    loop {
        tokio::select! {
            biased;
            () = signals.next() => {
                if is_stopping {
                    exit_at_signal();
                }
                is_stopping = true;
                eprint_line("finishing the running messages; press Ctrl-C again to exit immediately");
                stop(client, queue, &events).await?;
                signals.skip_duplicates().await;
            }
            event = events.next_line::<WorkEvent>() => match event {
                Ok(Some(WorkEvent::Idle)) => {}
                Ok(Some(event)) if args.remote.json => print_json_line(&event)?,
                Ok(Some(event)) => printer.print(&event)?,
                // The stream of a token that has ended breaks off. Only another request is told the reason.
                Err(error) => return Err(match client.fetch(&endpoints::STATUS).await {
                    Err(refused @ ApiError::Refused(_)) => refused.into(),
                    _ => error.into(),
                }),
                Ok(None) if is_stopping && args.stop_when_empty => return Err(Error::Interrupted),
                Ok(None) if is_stopping || args.stop_when_empty => return Ok(()),
                Ok(None) => return Err(failed!(
                    "the node stopped processing {queue}; start this command again when the node is back"
                )),
            },
        }
    }
}

/// Makes the consumer lease no more messages.
async fn stop(client: &Client, queue: &QueueName, events: &ResponseStream) -> Result<(), Error> {
    let Some(id) = events.created_id() else {
        return Ok(());
    };
    match client.fetch(&endpoints::STOP_CONSUMER.at(queue).at(id)).await {
        // The consumer has ended in the meantime.
        Err(ApiError::Refused(problem)) if problem.status == 404 => Ok(()),
        stopped => Ok(stopped?),
    }
}

/// Prints the results of attempts, and why there are none.
#[derive(Default)]
struct EventPrinter {
    /// Maximum number of attempts of each running message.
    tries: HashMap<i64, u32>,
    /// Reason that was printed last, until an attempt ends.
    reason: Option<String>,
}

impl EventPrinter {
    fn print(&mut self, event: &WorkEvent) -> Result<(), Error> {
        match event {
            WorkEvent::Started { id, tries, .. } => {
                self.tries.insert(*id, *tries);
            }
            WorkEvent::Ended { id, .. } => {
                self.reason = None;
                let tries = self.tries.remove(id);
                let now = time(Clock::system().unix_ms());
                return print(&format!("{now}  {}\n", result(event, tries)));
            }
            WorkEvent::Unavailable { reason } => {
                // It replaces the end of an attempt, without naming the message.
                self.tries.clear();
                if self.reason.as_ref() != Some(reason) {
                    eprint_line(&format!("waiting: {}", escape(reason)));
                    self.reason = Some(reason.clone());
                }
            }
            WorkEvent::Idle => {}
        }
        Ok(())
    }
}

/// Formats the result of an attempt: `message 17  attempt 2/3  failed  12.3 ms  trapped: …`.
fn result(event: &WorkEvent, tries: Option<u32>) -> String {
    let WorkEvent::Ended {
        id,
        attempt,
        outcome,
        run_ms,
        error,
        trace,
    } = event
    else {
        return String::new();
    };
    let of = prefixed("/", tries);
    let outcome = match outcome {
        WorkOutcome::Done => "done",
        WorkOutcome::Retry => "failed",
        WorkOutcome::Dead => "dead",
        WorkOutcome::Lost => "lost (deleted, or not settled in time)",
    };
    let run = match run_ms {
        0 => "<1 ms".to_owned(),
        ms => duration(ms.saturating_mul(1_000_000)),
    };
    let mut text = format!("message {id}  attempt {attempt}{of}  {outcome}  {run}");
    if let Some(error) = error {
        text.push_str(&format!("  {}: {}", escape(&error.code), escape(&error.message)));
        if let Some(trace) = trace {
            text.push_str(&format!("  (cleave trace {})", trace.trace_id));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::queues::LastError;

    use super::*;

    #[test]
    fn result_has_attempt_and_escaped_error() {
        let ended = |outcome, error| WorkEvent::Ended {
            id: 17,
            attempt: 2,
            outcome,
            run_ms: 12,
            error,
            trace: None,
        };
        let done = ended(WorkOutcome::Done, None);
        assert_eq!(result(&done, Some(3)), "message 17  attempt 2/3  done  12.0 ms");
        let error = LastError {
            code: "err".into(),
            message: "no\n\u{1b}[2Jaddress".into(),
        };
        let failed = ended(WorkOutcome::Retry, Some(error));
        assert_eq!(
            result(&failed, None),
            "message 17  attempt 2  failed  12.0 ms  err: no\\n\\u{1b}[2Jaddress"
        );
    }
}
