//! `LineSender`: sends the lines of a file as messages, many in each request.
//!
//! Lines that have arrived are sent at once, so that they can come from a program that is still running.

use std::io::IsTerminal;
use std::path::Path;
use std::time::{Duration, Instant};

use cleave_common::text::{self, Lines};
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::queues::{SEND_MAX, SendRequest, SendResult};
use cleave_protocol::format::{noun, plural};
use cleave_queue_engines::BODY_BYTES_MAX;
use serde_json::Value;

use super::publish::with_content;
use crate::cli::client::Client;
use crate::cli::error::{ApiError, Error, failed};
use crate::cli::input::open;
use crate::cli::output::{eprint_line, list};

/// Size of the lines from which on they are sent.
const BATCH_BYTES: usize = 1 << 20;
/// Minimum time between two lines about the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// What all lines of a file have in common.
pub(super) struct LineSender<'a> {
    pub client: Client,
    pub endpoint: Endpoint<(), Vec<SendRequest>, Vec<SendResult>>,
    pub file: &'a Path,
    /// Field of each line that has its order key.
    pub key_field: Option<&'a str>,
    /// The messages without their content.
    pub template: &'a SendRequest,
}

/// Lines that are sent together.
#[derive(Default)]
struct Batch {
    /// Numbers of the lines, from 1.
    numbers: Vec<u64>,
    messages: Vec<SendRequest>,
    /// Size of the lines.
    bytes: usize,
}

impl LineSender<'_> {
    /// Sends all lines except empty ones. Returns their number.
    pub(super) async fn run(&self) -> Result<u64, Error> {
        let mut lines = Lines::new(open(self.file)?, BODY_BYTES_MAX);
        let mut batch = Batch::default();
        let mut sent = 0;
        let mut reported_at = Instant::now();
        for number in 1_u64.. {
            let line = lines.read().map_err(describe);
            let is_end = matches!(line, Ok(None));
            let added = line.and_then(|line| self.add(&mut batch, number, line.unwrap_or_default()));
            // Without another complete line, the next one can take long.
            let must_send = is_end || added.is_err() || !lines.has_line();
            if must_send || batch.messages.len() >= SEND_MAX || batch.bytes >= BATCH_BYTES {
                sent += self.send(std::mem::take(&mut batch), sent).await?;
            }
            if let Err(reason) = added {
                return Err(self.failed(&format!("line {number}"), &reason, sent, number));
            }
            if is_end {
                break;
            }
            if reported_at.elapsed() >= REPORT_INTERVAL && std::io::stderr().is_terminal() {
                eprint_line(&format!("{} sent so far", plural(sent, "message", "messages")));
                reported_at = Instant::now();
            }
        }
        Ok(sent)
    }

    /// Adds the message of a line, unless it is empty.
    fn add(&self, batch: &mut Batch, number: u64, line: String) -> Result<(), String> {
        if line.is_empty() {
            return Ok(());
        }
        let mut message = self.template.clone();
        if let Some(field) = self.key_field {
            message.order_key = Some(order_key(&line, field)?);
        }
        batch.bytes += line.len();
        batch.numbers.push(number);
        batch.messages.push(with_content(message, line.into_bytes()));
        Ok(())
    }

    /// Sends a batch after `sent` other messages. Returns the number of its messages.
    async fn send(&self, batch: Batch, sent: u64) -> Result<u64, Error> {
        let Batch {
            numbers, messages, ..
        } = batch;
        let Some(&last) = numbers.last() else {
            return Ok(0);
        };
        let answer = self.client.send(&self.endpoint, &messages).await;
        let results = answer.map_err(|error| {
            let is_rejected = matches!(
                error,
                ApiError::NotRunning { .. } | ApiError::NoNode(_) | ApiError::Refused(_)
            );
            let reason = if is_rejected {
                error.to_string()
            } else {
                format!("{error}; it is not known which of them were sent")
            };
            self.failed(&name_lines(&numbers), &reason, sent, last)
        })?;
        let mut failed = Vec::new();
        let mut reason = None;
        for (number, result) in numbers.iter().zip(results) {
            if let SendResult::Failed { error } = result {
                failed.push(*number);
                reason.get_or_insert(error.detail);
            }
        }
        let accepted = (numbers.len() - failed.len()) as u64;
        match reason {
            Some(reason) => Err(self.failed(&name_lines(&failed), &reason, sent + accepted, last)),
            None => Ok(accepted),
        }
    }

    /// Returns the error for lines that were not sent. `sent` messages were, up to the line `last`.
    fn failed(&self, lines: &str, reason: &str, sent: u64, last: u64) -> Error {
        failed!(
            "{lines} of `{}`: {reason}; {} sent, and none after line {last}",
            self.file.display(),
            plural(sent, "message was", "messages were")
        )
    }
}

/// Names lines by their numbers: `line 7`, or `lines 7, 9-12`.
fn name_lines(numbers: &[u64]) -> String {
    let ranges = numbers
        .chunk_by(|line, next| line + 1 == *next)
        .map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        });
    let noun = noun(numbers.len() as u64, "line", "lines");
    format!("{noun} {}", list(ranges))
}

/// Returns the reason why a line cannot be read, without its number.
fn describe(error: text::Error) -> String {
    match error {
        text::Error::Read(error) => error.to_string(),
        text::Error::TooLong { bytes_max } => format!("it has more than {bytes_max} bytes, the maximum"),
        text::Error::Encoding { reason, .. } => reason,
    }
}

/// Returns a field of a JSON object as an order key.
fn order_key(line: &str, field: &str) -> Result<String, String> {
    let json: Value = serde_json::from_str(line).map_err(|error| format!("not JSON: {error}"))?;
    match json.get(field) {
        Some(Value::String(key)) => Ok(key.clone()),
        Some(Value::Number(key)) => Ok(key.to_string()),
        _ => Err(format!("it has no field `{field}` with a string or a number")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_ranges_of_lines() {
        assert_eq!(name_lines(&[7]), "line 7");
        assert_eq!(name_lines(&[7, 9, 10, 11, 20]), "lines 7, 9-11, 20");
    }

    #[test]
    fn order_key_is_a_text_or_number() {
        let line = r#"{"customer": "ann", "id": 7, "items": []}"#;
        assert_eq!(order_key(line, "customer").as_deref(), Ok("ann"));
        assert_eq!(order_key(line, "id").as_deref(), Ok("7"));
        for field in ["items", "none"] {
            assert!(order_key(line, field).is_err(), "{field}");
        }
        assert!(order_key("ann", "customer").is_err());
    }
}
