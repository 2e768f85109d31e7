//! `cleave queue show` and `peek`: lists messages, and shows one with its content, headers and failed attempts.

use clap::Args;
use cleave_common::text::escape;
use cleave_protocol::api::queues::{Body, Message, MessageDetail, MessageQuery, MessageState};
use cleave_protocol::api::{Page, endpoints};
use cleave_protocol::{Outcome, QueueName};
use serde_json::Value;

use super::selection::MessageFilter;
use crate::cli::Remote;
use crate::cli::error::{Error, failed};
use crate::cli::output::{Table, or_dash, size, time, truncated};

/// Width of the content in a list of messages.
const CONTENT_COLUMNS_MAX: usize = 80;

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue show checkout.email
  cleave queue show checkout.email --state dead --error timeout --since 1h
  cleave queue show checkout.email --since 2026-11-22T09:30:00Z --key order-12
  cleave queue show checkout.email 17      its content, headers and attempts")]
pub(crate) struct ShowArgs {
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
pub(crate) struct PeekArgs {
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
    let page = list(&args.queue, &query, &args.remote).await?;
    let mut text = messages(&page);
    if !args.remote.json {
        // A refused attempt leaves no error in its message, so only the queue knows why the messages wait.
        let detail = args
            .remote
            .client()
            .fetch(&endpoints::QUEUE.at(&args.queue))
            .await?;
        for obstacle in detail.queue.obstacles() {
            text.push_str(&format!("{}: {}\n", args.queue, escape(&obstacle)));
        }
    }
    args.remote.print(&page, &text)
}

pub(super) async fn peek(args: &PeekArgs) -> Result<(), Error> {
    if let Some(id) = args.id {
        return show_message(&args.queue, id, &args.remote).await;
    }
    let page = list(&args.queue, &args.filter.query(1, None), &args.remote).await?;
    match page.items.first() {
        Some(newest) => show_message(&args.queue, newest.id, &args.remote).await,
        None => Err(failed!("no message of {} matches", args.queue)),
    }
}

async fn list(queue: &QueueName, query: &MessageQuery, remote: &Remote) -> Result<Page<Message>, Error> {
    let client = remote.client().waiting(super::selection::CHANGE_TIMEOUT);
    Ok(client.fetch(&endpoints::MESSAGES.at(queue).query(query)).await?)
}

async fn show_message(queue: &QueueName, id: i64, remote: &Remote) -> Result<(), Error> {
    let endpoint = endpoints::MESSAGE.at(queue).at(id);
    let detail = remote.client().fetch(&endpoint).await?;
    remote.print(&detail, &message(&detail))
}

fn messages(page: &Page<Message>) -> String {
    let mut table = Table::new(&page.items)
        .if_empty("no messages\n")
        .right("ID", |message| message.id)
        .left("STATE", state)
        .right("ATTEMPTS", |message| {
            format!("{}/{}", message.attempt, message.tries)
        })
        .right("SIZE", |message| size(message.body_bytes));
    // The other outcomes follow from the state.
    if page
        .items
        .iter()
        .any(|message| message.outcome == Some(Outcome::Retried))
    {
        table = table.left("OUTCOME", |message| or_dash(message.outcome.map(Outcome::label)));
    }
    if page.items.iter().any(|message| !message.function.is_empty()) {
        table = table.left("FUNCTION", |message| &message.function);
    }
    let older = page
        .next
        .iter()
        .map(|next| format!("older messages: --before {next}"));
    table
        .left("CONTENT OR LAST ERROR", content_or_error)
        .optional(&["SIZE", "FUNCTION"])
        .footer(older)
        .render_list()
}

fn content_or_error(message: &Message) -> String {
    match (&message.last_error, &message.arguments) {
        (Some(error), _) => format!("{}: {}", error.code, error.message),
        (None, Some(Value::String(text))) => truncated(text, CONTENT_COLUMNS_MAX),
        (None, Some(arguments)) => truncated(&arguments.to_string(), CONTENT_COLUMNS_MAX),
        (None, None) => String::new(),
    }
}

/// Returns the state of a message. It is `delayed` if lists of queues count it so.
fn state(message: &Message) -> &'static str {
    if message.delayed { "delayed" } else { message.state.as_str() }
}

/// Formats a message. Its content is last, because it can have any number of lines.
fn message(detail: &MessageDetail) -> String {
    let message = &detail.message;
    let mut text = format!(
        "message {} of {}: {}, {} of {} attempts\n\n",
        message.id,
        message.queue,
        state(message),
        message.attempt,
        message.tries
    );
    let due = match message.state {
        MessageState::Ready => "due",
        MessageState::Leased => "lease ends",
        MessageState::Done | MessageState::Dead => "ended",
    };
    let trace =
        |link: &Option<cleave_protocol::span::Link>| link.as_ref().map(|link| link.trace_id.to_string());
    for (name, value) in [
        (
            "function",
            Some(message.function.clone()).filter(|function| !function.is_empty()),
        ),
        (
            "outcome",
            message.outcome.map(|outcome| outcome.label().to_owned()),
        ),
        ("sender", Some(detail.caller.to_string())),
        ("sent", Some(time(message.enqueued_unix_ms))),
        (due, Some(time(message.due_unix_ms))),
        ("size", Some(size(message.body_bytes))),
        ("priority", Some(message.priority.to_string())),
        ("order key", message.order_key.clone()),
        ("trace", trace(&message.trace)),
        ("last attempt", trace(&message.attempt_trace)),
        (
            "last refusal",
            detail.refusals.as_ref().map(|refusals| refusals.last.text()),
        ),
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
    Table::new(&detail.headers)
        .left("HEADER", |(name, _)| name)
        .left("VALUE", |(_, value)| value)
        .render_section()
}

fn attempts(detail: &MessageDetail) -> String {
    Table::new(&detail.attempts)
        .left("FAILED AT", |attempt| time(attempt.ended_unix_ms))
        .left("TRACE", |attempt| {
            or_dash(attempt.trace.as_ref().map(|link| link.trace_id))
        })
        .left("OUTCOME", |attempt| attempt.error.outcome().label())
        .left("ERROR", |attempt| {
            format!("{}: {}", attempt.error.code, attempt.error.message)
        })
        .render_section()
}

#[cfg(test)]
mod tests {
    use cleave_protocol::HandlerName;
    use cleave_protocol::api::queues::{Attempt, LastError};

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
                delayed: false,
                outcome: Some(Outcome::Dead),
                priority: 0,
                order_key: Some("a\nb".into()),
            },
            caller: HandlerName::cli(),
            headers: vec![("x\u{1b}".into(), "1\r".into())],
            body: Some(Body::Text("one\ntwo".into())),
            refusals: None,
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
            "outcome       dead\n",
            "order key     a\\nb\n",
            "x\\u{1b}  1\\r\n",
            "1970-01-01T00:00:01.000Z  -      returned an error  err: no route\n",
        ] {
            assert!(text.contains(part), "{part:?} is not in:\n{text}");
        }
        assert!(text.ends_with("\nCONTENT\none\ntwo\n"), "{text}");
    }
}
