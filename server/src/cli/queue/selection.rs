//! `cleave queue retry|delete|purge`: changes of selected messages, and the question before them.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::{Args, ValueEnum};
use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{CountedMessages, MessageQuery, MessageSelector, MessageState};
use cleave_protocol::format::{noun, plural};

use crate::cli::Remote;
use crate::cli::client::Client;
use crate::cli::error::{Error, failed, usage};
use crate::cli::moment::parse_time;

/// Additional time for changes. Those of a full queue with millions of messages take minutes.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Conditions for messages in any state. All given ones must match.
#[derive(Debug, Args)]
struct Conditions {
    /// Only messages with this order key
    #[arg(long, value_name = "KEY", value_parser = non_empty)]
    key: Option<String>,

    /// Only messages whose error has this string, ignoring case
    #[arg(long, value_name = "TEXT", value_parser = non_empty)]
    error: Option<String>,

    /// Only messages sent at or after this: an age (`10m`) or a time
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    since: Option<u64>,

    /// Only messages sent before this
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    until: Option<u64>,
}

/// Refuses an empty condition, which usually is a variable without a value.
fn non_empty(text: &str) -> anyhow::Result<String> {
    anyhow::ensure!(!text.is_empty(), "a condition cannot be empty; give it a value");
    Ok(text.to_owned())
}

impl Conditions {
    /// Returns the selection for a request body.
    fn select(&self, ids: &[i64], state: Option<MessageState>) -> MessageSelector {
        MessageSelector {
            all: false,
            counted: None,
            ids: (!ids.is_empty()).then(|| ids.to_vec()),
            state,
            delayed: None,
            key: self.key.clone(),
            error: self.error.clone(),
            since_unix_ms: self.since.map(u64::cast_signed),
            until_unix_ms: self.until.map(u64::cast_signed),
        }
    }
}

/// A state as lists show it. In the API, a delayed message is a ready one with the mark `delayed`.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum ListedState {
    Ready,
    Delayed,
    Leased,
    Done,
    Dead,
}

/// Conditions for messages, including their state.
#[derive(Debug, Args)]
pub(super) struct MessageFilter {
    /// Only messages in this state: ready, delayed, leased, done or dead
    #[arg(long, hide_possible_values = true)]
    state: Option<ListedState>,

    #[command(flatten)]
    conditions: Conditions,
}

impl MessageFilter {
    fn select(&self, ids: &[i64]) -> MessageSelector {
        let (state, delayed) = match self.state {
            None => (None, None),
            Some(ListedState::Ready) => (Some(MessageState::Ready), Some(false)),
            Some(ListedState::Delayed) => (Some(MessageState::Ready), Some(true)),
            Some(ListedState::Leased) => (Some(MessageState::Leased), None),
            Some(ListedState::Done) => (Some(MessageState::Done), None),
            Some(ListedState::Dead) => (Some(MessageState::Dead), None),
        };
        MessageSelector {
            delayed,
            ..self.conditions.select(ids, state)
        }
    }

    /// Returns the query for a page of the selected messages.
    pub(super) fn query(&self, limit: u32, before: Option<i64>) -> MessageQuery {
        let all = self.select(&[]);
        MessageQuery {
            state: all.state,
            delayed: all.delayed,
            key: all.key,
            error: all.error,
            since_unix_ms: all.since_unix_ms,
            until_unix_ms: all.until_unix_ms,
            limit: Some(limit),
            before,
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue retry checkout.email                      all dead messages
  cleave queue retry checkout.email 17 18                only these
  cleave queue retry checkout.email --error 'no route'   only with this error")]
pub(crate) struct RetryArgs {
    /// Queue name
    queue: QueueName,

    /// Message IDs; without any, all dead messages
    ids: Vec<i64>,

    #[command(flatten)]
    conditions: Conditions,

    /// Do not ask
    #[arg(long, short)]
    yes: bool,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue rm news 17 18                         these messages
  cleave queue rm news --state dead --until 7d       those older than a week")]
pub(crate) struct DeleteArgs {
    /// Queue name
    queue: QueueName,

    /// Message IDs; without any, all messages that match the conditions
    ids: Vec<i64>,

    #[command(flatten)]
    filter: MessageFilter,

    /// Do not ask for confirmation. Scripts need this unless they name message IDs
    #[arg(long, short)]
    yes: bool,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
#[command(after_help = "\
To remove a queue, purge it, and delete its section in cleave.toml if it has
one. An empty queue without settings is not listed, and does not count towards
the maximum number of queues.

EXAMPLES:
  cleave queue purge checkout.email                      all messages
  cleave queue purge checkout.email --state done --yes   processed ones")]
pub(crate) struct PurgeArgs {
    /// Queue name
    queue: QueueName,

    #[command(flatten)]
    filter: MessageFilter,

    /// Do not ask; required without a terminal
    #[arg(long, short)]
    yes: bool,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn retry(args: &RetryArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let mut request = args.conditions.select(&args.ids, Some(MessageState::Dead));
    let mut named = args.ids.len() as u64;
    if args.ids.is_empty() && !args.yes && is_interactive() {
        let counted = select(&client, &args.queue, &request).await?;
        ask(counted.messages, &format!("of {} will be retried", args.queue))?;
        (request, named) = (counted.selector(), counted.messages);
    }

    let retry = endpoints::RETRY_MESSAGES.at(&args.queue);
    let result = client.waiting(CHANGE_TIMEOUT).send(&retry, &request).await?;
    let text = match result.retried {
        0 => format!("no dead message of {} matches; nothing was changed\n", args.queue),
        retried => format!(
            "{} of {} {} ready again{}\n",
            plural(retried, "message", "messages"),
            args.queue,
            noun(retried, "is", "are"),
            others(named, retried)
        ),
    };
    args.remote.print(&result, &text)
}

pub(super) async fn delete(args: &DeleteArgs) -> Result<(), Error> {
    let request = args.filter.select(&args.ids);
    if !request.has_conditions() {
        return Err(usage!(
            "name the messages by their IDs or by conditions; `cleave queue purge {}` deletes all",
            args.queue
        ));
    }
    delete_selected(&args.queue, request, args.yes, &args.remote).await
}

pub(super) async fn purge(args: &PurgeArgs) -> Result<(), Error> {
    let request = args.filter.select(&[]).or_all();
    delete_selected(&args.queue, request, args.yes, &args.remote).await
}

async fn delete_selected(
    queue: &QueueName,
    mut request: MessageSelector,
    has_consent: bool,
    remote: &Remote,
) -> Result<(), Error> {
    let client = remote.client();
    let mut named = request.ids.as_ref().map_or(0, Vec::len) as u64;
    if request.ids.is_none() && !has_consent {
        let counted = select(&client, queue, &request).await?;
        let count = counted.messages;
        if count > 0 && !is_interactive() {
            return Err(usage!(
                "this deletes {} of {queue}; confirm it with `--yes`",
                plural(count, "message", "messages")
            ));
        }
        ask(count, &format!("of {queue} will be deleted"))?;
        (request, named) = (counted.selector(), count);
    }

    let delete = endpoints::DELETE_MESSAGES.at(queue);
    let deleted = client.waiting(CHANGE_TIMEOUT).send(&delete, &request).await?;
    let text = match deleted.messages {
        0 => format!("no message of {queue} matches; nothing was deleted\n"),
        count => format!(
            "{} of {queue} deleted{}\n",
            plural(count, "message", "messages"),
            others(named, count)
        ),
    };
    remote.print(&deleted, &text)
}

/// Returns a remark if fewer messages were changed than named.
fn others(named: u64, changed: u64) -> &'static str {
    if changed < named { "; the others do not match" } else { "" }
}

/// Counts the messages for a question. Its answer applies only to them, also if there are none.
async fn select(
    client: &Client,
    queue: &QueueName,
    request: &MessageSelector,
) -> Result<CountedMessages, Error> {
    let select = endpoints::SELECT_MESSAGES.at(queue);
    Ok(client.waiting(CHANGE_TIMEOUT).send(&select, request).await?)
}

/// Returns true if a person can read a question and answer it.
fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks for consent to a change of `count` messages. Asks nothing if there are none.
fn ask(count: u64, change: &str) -> Result<(), Error> {
    if count == 0 {
        return Ok(());
    }
    let messages = plural(count, "message", "messages");
    let failed = |error: std::io::Error| failed!("cannot ask for consent: {error}");
    write!(std::io::stderr(), "{messages} {change}. Continue? [y/N] ").map_err(failed)?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(failed)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(failed!("cancelled; nothing was changed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_has_only_given_conditions() {
        let conditions = Conditions {
            key: Some("a b".into()),
            error: None,
            since: None,
            until: Some(5),
        };
        let query = MessageFilter {
            state: None,
            conditions,
        }
        .query(1, None);
        let messages = endpoints::MESSAGES.at("mail").query(&query);
        assert_eq!(
            messages.url(),
            "/api/v1/queues/mail/messages?key=a%20b&limit=1&until_unix_ms=5"
        );
    }
}
