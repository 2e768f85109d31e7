//! `cleave queue show` and `peek`: lists messages, and shows one with its content, headers and failed attempts.

use clap::Args;
use cleave_core::clock::Clock;
use cleave_core::text::escape;
use protocol::QueueName;
use protocol::api::queues::{Body, Message, MessageDetail, MessageState};
use protocol::api::{Page, endpoints};
use serde_json::Value;

use super::selection::MessageFilter;
use crate::cli::Remote;
use crate::cli::error::Error;
use crate::cli::output::{Table, print, print_json, size, time};

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue show checkout.email
  cleave queue show checkout.email --state dead --error timeout --since 1h
  cleave queue show checkout.email --since 2026-11-22T09:30:00Z --key order-12
  cleave queue show checkout.email 17      its content, headers and attempts")]
pub(super) struct ShowArgs {
    /// Queue name
    queue: QueueName,

    /// Message ID, to show only this message with its content
    #[arg(conflicts_with_all = ["state", "limit", "before", "key", "error", "since", "until"])]
    id: Option<i64>,

    #[command(flatten)]
    filter: MessageFilter,

    /// Maximum number of messages
    #[arg(long, short = 'n', value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=200))]
    limit: u32,

    /// Only messages older than this one
    #[arg(long, value_name = "ID")]
    before: Option<i64>,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue peek news
  cleave queue peek checkout.email --state dead     the newest dead message")]
pub(super) struct PeekArgs {
    /// Queue name
    queue: QueueName,

    /// Message ID; without it, the newest message
    #[arg(conflicts_with_all = ["state", "key", "error", "since", "until"])]
    id: Option<i64>,

    #[command(flatten)]
    filter: MessageFilter,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn show(args: &ShowArgs) -> Result<(), Error> {
    if let Some(id) = args.id {
        return show_message(&args.queue, id, &args.remote).await;
    }
    let query = args.filter.query(args.limit, args.before);
    let list = endpoints::MESSAGES.at(&args.queue).query(&query);
    let page = args.remote.client().fetch(&list).await?;
    if args.remote.json {
        return print_json(&page);
    }
    print(&messages(&page))
}

pub(super) async fn peek(args: &PeekArgs) -> Result<(), Error> {
    if let Some(id) = args.id {
        return show_message(&args.queue, id, &args.remote).await;
    }
    let list = endpoints::MESSAGES
        .at(&args.queue)
        .query(&args.filter.query(1, None));
    let page = args.remote.client().fetch(&list).await?;
    match page.items.first() {
        Some(newest) => show_message(&args.queue, newest.id, &args.remote).await,
        None => Err(Error::Failed(format!("no message of {} matches", args.queue))),
    }
}

async fn show_message(queue: &QueueName, id: i64, remote: &Remote) -> Result<(), Error> {
    let endpoint = endpoints::MESSAGE.at(queue).at(id);
    let detail = remote.client().fetch(&endpoint).await?;
    if remote.json { print_json(&detail) } else { print(&message(&detail)) }
}

fn messages(page: &Page<Message>) -> String {
    if page.items.is_empty() {
        return "no messages\n".to_owned();
    }
    let has_calls = page.items.iter().any(|message| !message.function.is_empty());
    let mut heading = vec!["ID", "STATE", "ATTEMPTS", "SIZE"];
    heading.extend(has_calls.then_some("FUNCTION"));
    heading.push("CONTENT OR LAST ERROR");
    let mut table = Table::new(&heading, &[0, 2, 3]);
    let now_ms = Clock::system().unix_ms();
    for message in &page.items {
        let content = message.arguments.as_ref().map(|arguments| match arguments {
            Value::String(text) => shortened(text),
            arguments => shortened(&arguments.to_string()),
        });
        let error = message
            .last_error
            .as_ref()
            .map(|error| format!("{}: {}", error.code, error.message));
        let mut cells = vec![
            message.id.to_string(),
            state(message, now_ms),
            format!("{}/{}", message.attempt, message.tries),
            size(message.body_bytes),
        ];
        cells.extend(has_calls.then(|| message.function.clone()));
        cells.push(error.or(content).unwrap_or_default());
        table.row(cells);
    }
    let mut text = table.render();
    if let Some(next) = &page.next {
        text.push_str(&format!("\nolder messages: --before {next}\n"));
    }
    text
}

/// Returns the state of a message. One that waits for a delay or its next attempt is `delayed`, as in lists of queues.
fn state(message: &Message, now_ms: i64) -> String {
    match message.state {
        MessageState::Ready if message.due_unix_ms > now_ms => "delayed".to_owned(),
        state => state.as_str().to_owned(),
    }
}

/// Truncates a text to the width of a table cell.
fn shortened(text: &str) -> String {
    crate::cli::output::shortened(text, 80)
}

/// Formats a message. Its content is last, because it can have any number of lines.
fn message(detail: &MessageDetail) -> String {
    let message = &detail.message;
    let mut text = format!(
        "message {} of {}: {}, {} of {} attempts\n\n",
        message.id,
        message.queue,
        state(message, Clock::system().unix_ms()),
        message.attempt,
        message.tries
    );
    let due = match message.state {
        MessageState::Ready => "due",
        MessageState::Leased => "lease ends",
        MessageState::Done | MessageState::Dead => "ended",
    };
    let trace = |link: &Option<protocol::span::Link>| link.as_ref().map(|link| link.trace_id.to_string());
    for (name, value) in [
        (
            "function",
            Some(message.function.clone()).filter(|function| !function.is_empty()),
        ),
        ("sender", Some(detail.caller.to_string())),
        ("sent", Some(time(message.enqueued_unix_ms))),
        (due, Some(time(message.due_unix_ms))),
        ("size", Some(size(message.body_bytes))),
        ("priority", Some(message.priority.to_string())),
        ("order key", message.order_key.clone()),
        ("trace", trace(&message.trace)),
        ("last attempt", trace(&message.attempt_trace)),
    ] {
        if let Some(value) = value {
            text.push_str(&format!("{name:<12}  {}\n", escape(&value)));
        }
    }
    text.push_str(&headers(detail));
    text.push_str(&attempts(detail));
    let (title, content) = match (&message.arguments, &detail.body) {
        (Some(arguments), _) => ("ARGUMENTS", format!("{arguments:#}")),
        (None, Some(Body::Text(text))) => ("CONTENT", text.clone()),
        (None, Some(Body::Base64(base64))) => ("CONTENT (Base64)", base64.clone()),
        (None, None) => return text,
    };
    text.push_str(&format!("\n{title}\n{content}"));
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

fn headers(detail: &MessageDetail) -> String {
    if detail.headers.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["HEADER", "VALUE"], &[]);
    for (name, value) in &detail.headers {
        table.row([name.clone(), value.clone()]);
    }
    format!("\n{}", table.render())
}

fn attempts(detail: &MessageDetail) -> String {
    if detail.attempts.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["FAILED AT", "TRACE", "ERROR"], &[]);
    for attempt in &detail.attempts {
        let trace = attempt.trace.as_ref();
        table.row([
            time(attempt.ended_unix_ms),
            trace.map_or_else(|| "-".to_owned(), |link| link.trace_id.to_string()),
            format!("{}: {}", attempt.error.code, attempt.error.message),
        ]);
    }
    format!("\n{}", table.render())
}

#[cfg(test)]
mod tests {
    use protocol::HandlerName;
    use protocol::api::queues::{Attempt, LastError};

    use super::*;

    #[test]
    fn message_shows_failed_attempts_and_escapes_foreign_text() {
        let detail = MessageDetail {
            message: Message {
                id: 17,
                queue: QueueName::parse("news").unwrap(),
                state: MessageState::Dead,
                function: String::new(),
                attempt: 1,
                tries: 1,
                enqueued_unix_ms: 0,
                due_unix_ms: 1_000,
                body_bytes: 3,
                arguments: None,
                last_error: None,
                trace: None,
                attempt_trace: None,
                priority: 0,
                order_key: Some("a\nb".into()),
            },
            caller: HandlerName::cli(),
            headers: vec![("x\u{1b}".into(), "1\r".into())],
            body: Some(Body::Text("one\ntwo".into())),
            attempts: vec![Attempt {
                ended_unix_ms: 1_000,
                error: LastError {
                    code: "err".into(),
                    message: "no route".into(),
                },
                trace: None,
            }],
        };
        let text = message(&detail);
        for part in [
            "message 17 of news: dead, 1 of 1 attempts\n",
            "order key     a\\nb\n",
            "x\\u{1b}  1\\r\n",
            "1970-01-01T00:00:01.000Z  -      err: no route\n",
        ] {
            assert!(text.contains(part), "{part:?} is not in:\n{text}");
        }
        assert!(text.ends_with("\nCONTENT\none\ntwo\n"), "{text}");
    }
}
