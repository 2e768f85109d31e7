//! `cleave queue publish`: sends one message, or one for each line of a file. `cleave topic publish` shares it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use cleave_protocol::QueueName;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{MessageCount, QueueDetail, SendRequest, Sent};
use cleave_protocol::format::plural;
use cleave_queue_engines::BODY_BYTES_MAX;

use super::lines::LineSender;
use crate::cli::client::Client;
use crate::cli::error::Error;
use crate::cli::output::eprint_line;
use crate::cli::{Remote, input, to_ms};

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue publish news 'Hello'
  cleave queue publish news --file photo.jpg --header content-type:image/jpeg
  date | cleave queue publish news -
  cleave queue publish news 'Hi' --delay 8h --priority 5 --dedupe-key morning
  cleave queue publish orders --lines orders.jsonl --key-field customer   one message per line, ordered per customer")]
pub(crate) struct PublishArgs {
    /// Queue name; the queue is created with its first message
    queue: QueueName,

    #[command(flatten)]
    message: MessageArgs,

    #[command(flatten)]
    remote: Remote,
}

/// Content and options of messages, for queues and topics.
#[derive(Debug, Args)]
pub(crate) struct MessageArgs {
    /// Content of the message; `-` reads standard input
    #[arg(value_name = "TEXT", required_unless_present_any = ["file", "lines"])]
    text: Option<String>,

    /// Read the content from a file, byte for byte
    #[arg(long, value_name = "FILE", conflicts_with = "text")]
    file: Option<PathBuf>,

    /// Send each line of a text file as a message; `-` reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["text", "file", "dedupe_key"])]
    lines: Option<PathBuf>,

    /// Order key; messages with the same key are processed one after the other
    #[arg(long, value_name = "KEY")]
    key: Option<String>,

    /// Take the order key of each line from this field of its JSON
    #[arg(long, value_name = "FIELD", requires = "lines", conflicts_with_all = ["key", "text", "file"])]
    key_field: Option<String>,

    /// Drop the message if another one with this key was sent recently
    #[arg(long, value_name = "KEY")]
    dedupe_key: Option<String>,

    /// Header; can be repeated. Names that begin with `cleave-` are ignored
    #[arg(long = "header", value_name = "NAME:VALUE", value_parser = header)]
    headers: Vec<(String, String)>,

    /// Time until the message is processed
    #[arg(long, value_name = "D", value_parser = humantime::parse_duration)]
    delay: Option<Duration>,

    /// Priority; higher ones are processed first
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
}

pub(super) async fn publish(args: &PublishArgs) -> Result<(), Error> {
    send(&endpoints::SEND_MESSAGE, &args.queue, &args.message, &args.remote).await?;
    if !args.remote.json {
        warn_if_unprocessed(&args.remote.client(), &args.queue).await;
    }
    Ok(())
}

/// Sends the messages to a queue or a topic, and prints the result.
pub(crate) async fn send(
    endpoint: &Endpoint<(), SendRequest, Sent, 1>,
    name: &QueueName,
    args: &MessageArgs,
    remote: &Remote,
) -> Result<(), Error> {
    let client = remote.client();
    let endpoint = endpoint.at(name);
    let template = SendRequest {
        headers: args.headers.clone(),
        delay_ms: args.delay.map_or(0, to_ms),
        priority: args.priority,
        dedupe_key: args.dedupe_key.clone(),
        order_key: args.key.clone(),
        ..SendRequest::default()
    };
    if let Some(file) = &args.lines {
        let sender = LineSender {
            client: client.waiting(super::selection::CHANGE_TIMEOUT),
            endpoint: endpoint.cast(),
            file,
            key_field: args.key_field.as_deref(),
            template: &template,
        };
        let messages = sender.run().await?;
        return remote.print(
            &MessageCount { messages },
            &format!("{} sent to {name}\n", plural(messages, "message", "messages")),
        );
    }
    let request = with_content(template, read_content(args)?);
    let sent = client.send(&endpoint, &request).await?;
    remote.print(&sent, &describe(name, &sent, args.dedupe_key.is_some()))
}

/// Tells what became of a message. Only a message with a deduplication key can be a duplicate.
fn describe(name: &QueueName, sent: &Sent, has_dedupe_key: bool) -> String {
    let id = sent.id;
    match sent.duplicate {
        Some(true) => format!("nothing sent to {name}: message {id} has the same deduplication key\n"),
        None if has_dedupe_key => {
            format!("message {id} sent to {name}, now or earlier with the same deduplication key\n")
        }
        _ => format!("message {id} sent to {name}\n"),
    }
}

fn read_content(args: &MessageArgs) -> Result<Vec<u8>, Error> {
    let file: &Path = match (args.text.as_deref(), &args.file) {
        (Some("-"), _) => Path::new("-"),
        (_, Some(file)) => file,
        (text, None) => return Ok(text.unwrap_or_default().into()),
    };
    input::read(file, BODY_BYTES_MAX, "a message")
}

/// Adds the content of a message, as Base64 if it is not text.
pub(super) fn with_content(request: SendRequest, content: Vec<u8>) -> SendRequest {
    match String::from_utf8(content) {
        Ok(text) => SendRequest {
            text: Some(text),
            ..request
        },
        Err(error) => SendRequest {
            base64: Some(STANDARD.encode(error.as_bytes())),
            ..request
        },
    }
}

/// Tells why the messages of a queue are not processed, so that a wrong name is noticed. Errors are ignored, because the
/// messages were sent.
async fn warn_if_unprocessed(client: &Client, queue: &QueueName) {
    let detail = client.fetch(&endpoints::QUEUE.at(queue)).await;
    let Ok(QueueDetail { queue: state, .. }) = detail else {
        return;
    };
    if state.paused {
        eprint_line(&format!(
            "{queue} is paused; continue with `cleave queue resume {queue}`"
        ));
    }
    let Some(problem) = state.consumer_problem else {
        return;
    };
    eprint_line(&format!("{queue} is not processed: {problem}"));
    let topics = client.fetch(&endpoints::TOPICS).await;
    if topics.is_ok_and(|topics| topics.items.iter().any(|topic| topic.name == *queue)) {
        eprint_line(&format!(
            "there is also a topic {queue}; `cleave topic publish {queue}` reaches its queues"
        ));
    }
}

fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once(':') {
        Some((name, value)) if !name.trim().is_empty() => {
            Ok((name.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err("write a name and a value, e.g. `content-type: text/plain`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_have_a_name() {
        assert_eq!(header("a: b:c"), Ok(("a".into(), "b:c".into())));
        assert!(header("a").is_err() && header(": b").is_err());
    }
}
