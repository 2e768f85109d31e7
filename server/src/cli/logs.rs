//! `cleave logs`: prints log lines of handlers, and follows them.

use std::time::Duration;

use clap::Args;
use cleave_common::text::escape;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::{LINES_MAX, LogLine, LogPage, LogQuery, Severity};
use cleave_protocol::{HandlerName, NodeName, TraceId};

use super::client::Client;
use super::error::Error;
use super::moment::parse_time;
use super::output::{eprint_line, print, print_json_line, stdout_closed, time};
use super::trace::Selector;
use super::{Remote, handler, one_of, show};

/// Time between two requests for new lines.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `cleave logs`.
#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave logs                               the newest lines of all handlers
  cleave logs cart -f                       print the lines of `cart` as they arrive
  cleave logs --level warn --since 10m      problems of the last ten minutes
  cleave logs --grep 'card declined'        lines with this text
  cleave logs --trace ID   the lines of one request

A handler's stdout is logged at level `info`, and its stderr at `warn`. `[logs] retention` in cleave.toml limits the
total size of the stored lines.")]
pub(super) struct LogsArgs {
    /// Only lines of this handler
    handler: Option<HandlerName>,

    /// Print new lines as they arrive, until Ctrl-C
    #[arg(long, short)]
    follow: bool,

    /// Minimum severity
    #[arg(long, value_parser = one_of(Severity::ALL, Severity::as_str))]
    level: Option<Severity>,

    /// Only lines that contain this string, ignoring ASCII case
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,

    /// Only lines of this node
    #[arg(long)]
    node: Option<NodeName>,

    /// Only lines of this trace: its id, the first digits of that, or `last`
    #[arg(long, value_name = "ID", value_parser = Selector::parse)]
    trace: Option<Selector>,

    /// Only lines after this: an age such as `10m`, or a time such as `2026-11-22T09:30:00Z`
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    since: Option<u64>,

    /// Only lines before this
    #[arg(long, value_name = "WHEN", value_parser = parse_time, conflicts_with = "follow")]
    until: Option<u64>,

    /// Maximum number of lines, the newest ones
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &LogsArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let trace = match &args.trace {
        Some(selector) => Some(selector.find(&client).await?),
        None => None,
    };
    let logs = args.endpoint(trace);
    let (lines, last) = newest(&client, &logs, args.limit).await?;
    let has_lines = !lines.is_empty();
    if !has_lines {
        args.check_names(&client).await?;
    }
    args.print_sorted(lines)?;
    if args.follow {
        let tail = Tail {
            client: &client,
            logs,
            after: last.to_string(),
        };
        return tokio::select! {
            ended = tail.follow(|lines| args.print_sorted(lines)) => ended,
            () = stdout_closed() => Ok(()),
        };
    }
    if !has_lines {
        eprint_line("no log lines found: none yet, or none that match");
    }
    Ok(())
}

/// Returns the newest lines in the order of arrival, and the number after which later lines follow.
async fn newest(
    client: &Client,
    filtered: &Endpoint<LogQuery, (), LogPage>,
    count: u32,
) -> Result<(Vec<LogLine>, u64), Error> {
    let mut lines: Vec<LogLine> = Vec::new();
    let mut last = None;
    let mut logs = filtered.clone();
    while lines.len() < count as usize {
        let limit = (count - lines.len() as u32).min(LINES_MAX);
        let page = client.fetch(&logs.with("limit", limit)).await?;
        // Lines that arrive after the first page are not on the others, so they follow later.
        last.get_or_insert(page.newest);
        lines.extend(page.items);
        let Some(next) = page.next else { break };
        logs = filtered.with("before", next);
    }
    lines.reverse();
    Ok((lines, last.unwrap_or_default()))
}

/// The log lines that arrive from some moment on.
pub(super) struct Tail<'c> {
    client: &'c Client,
    /// The list with its filters.
    logs: Endpoint<LogQuery, (), LogPage>,
    /// Number of the last known line.
    after: String,
}

impl<'c> Tail<'c> {
    /// Begins after the newest line of the node.
    pub(super) async fn start(
        client: &'c Client,
        logs: Endpoint<LogQuery, (), LogPage>,
    ) -> Result<Self, Error> {
        let after = client
            .fetch(&endpoints::LOGS.with("limit", 1))
            .await?
            .newest
            .to_string();
        Ok(Self { client, logs, after })
    }

    /// Passes the lines that have arrived to `take`.
    pub(super) async fn read(
        &mut self,
        mut take: impl FnMut(Vec<LogLine>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        loop {
            let logs = self.logs.with("limit", LINES_MAX).with("after", &self.after);
            let page = self.client.fetch(&logs).await?;
            take(page.items)?;
            let Some(next) = page.next else {
                self.after = page.newest.to_string();
                return Ok(());
            };
            self.after = next;
        }
    }

    /// Passes the lines to `take` as they arrive.
    pub(super) async fn follow(
        mut self,
        mut take: impl FnMut(Vec<LogLine>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        loop {
            self.read(&mut take).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl LogsArgs {
    /// Fails for an unknown handler or node. One that was removed is known as long as it has lines.
    async fn check_names(&self, client: &Client) -> Result<(), Error> {
        let query = LogQuery {
            handler: self.handler.clone(),
            node: self.node.clone(),
            ..LogQuery::default()
        };
        if client
            .fetch(&endpoints::LOGS.query(&query))
            .await?
            .items
            .is_empty()
        {
            handler::check_name(client, self.handler.as_ref()).await?;
            if let Some(name) = &self.node {
                show::find(
                    client,
                    "node",
                    &endpoints::NODES,
                    |node| node.name.as_str(),
                    name.as_str(),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Returns the list with its filters, but without a limit.
    fn endpoint(&self, trace: Option<TraceId>) -> Endpoint<LogQuery, (), LogPage> {
        endpoints::LOGS.query(&LogQuery {
            handler: self.handler.clone(),
            node: self.node.clone(),
            trace,
            level: self.level,
            q: self.grep.clone(),
            from: self.since,
            to: self.until,
            ..LogQuery::default()
        })
    }

    /// Prints lines by time, because those of different nodes arrive some tenths of a second out of order.
    fn print_sorted(&self, mut lines: Vec<LogLine>) -> Result<(), Error> {
        lines.sort_by_key(|line| line.record.unix_ns);
        lines
            .iter()
            .try_for_each(|line| if self.remote.json { print_json_line(line) } else { print(&text(line)) })
    }
}

/// Formats a line: time, level, handler and node, message.
fn text(line: &LogLine) -> String {
    let record = &line.record;
    let time = time((record.unix_ns / 1_000_000).cast_signed());
    let node = if record.node == NodeName::home() {
        String::new()
    } else {
        format!("@{}", record.node)
    };
    format!(
        "{time}  {:<8}  {}{node}  {}\n",
        escape(&record.level),
        record.handler,
        super::output::log_text(&record.message)
    )
}
