//! `cleave trace`: lists the newest traces, shows one as a tree with its log lines, or prints traces as they end.

mod arrival;
pub(super) mod causes;
mod export;
mod folding;
mod import;
mod log_lines;
mod pagination;
mod search;
mod selector;
mod tree;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use cleave_common::text::escape;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::events::Event;
use cleave_protocol::api::logs::LINES_MAX;
use cleave_protocol::api::traces::{TracePage, TraceQuery, TraceSort, TraceSummary};
use cleave_protocol::format::noun;
use cleave_protocol::{EdgePattern, HandlerName, TraceId};
use cleave_spans::otlp::service_slug;

use export::export;
use folding::Folding;
pub(super) use import::import_for_map;
pub(super) use selector::Selector;

use super::error::{ApiError, Error, failed};
use super::moment::parse_time;
use super::output::{
    Table, duration, eprint_footer, eprint_line, list, or_dash, print, print_json, print_json_line,
    stdout_closed, time,
};
use super::report_path;
use super::{Remote, edge, handler, help};

/// Default number of traces in a list.
const LIMIT: u32 = 20;

/// Arguments of `cleave trace`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    mut_args(help::short_help_has("import")),
    after_help = "\
`ls` and `show` can be left out.

EXAMPLES:
  cleave trace ls                                 the newest 20
  cleave trace ls --status error --handler checkout
  cleave trace ls --edge 'checkout -> email' --min-duration 50ms
  cleave trace ls --query '{ handler = cart && duration > 5ms }'   see docs/measure/traces.md
  cleave trace ls --sort duration --since 10m     the slowest of the last ten minutes
  cleave trace ls -f                              print each trace as it ends
  cleave trace show ID                            its spans as a tree, the nine steps of its slowest call, its log lines
  cleave trace show ID --export one.json          as OTLP JSON
  cleave trace ls --since 10m -n 20000 --export run.jsonl   one trace per line
  cleave trace --import run.jsonl old/            store traces of Cleave, Jaeger, Zipkin or OpenTelemetry on this node"
)]
pub(super) struct TraceArgs {
    #[command(subcommand)]
    command: Option<TraceCommand>,

    /// Trace to show; every HTTP response has its ID in the `x-trace-id` header
    #[arg(conflicts_with_all = FILTERS, conflicts_with = "sort", value_parser = Selector::parse)]
    id: Option<Selector>,

    /// With a trace: list repeated calls one by one
    #[arg(long, requires = "id")]
    details: bool,

    /// Import files and folders with JSON of OTLP, Jaeger or Zipkin, also as gzip. A damaged file is skipped; the exit code is then 1
    #[arg(long, value_name = "PATH", num_args = 1.., conflicts_with_all = FILTERS, conflicts_with_all = ["id", "export"])]
    import: Vec<PathBuf>,

    #[command(flatten)]
    list: ListArgs,
}

/// Arguments that only a list has.
const FILTERS: [&str; 8] = [
    "follow",
    "handler",
    "edge",
    "min_duration",
    "status",
    "query",
    "since",
    "until",
];

#[derive(Debug, Subcommand)]
enum TraceCommand {
    /// List the newest traces, or follow them
    Ls(Box<ListArgs>),
    /// Show a trace with its spans and log lines
    Show {
        /// ID of the trace, its first digits, or `last`; every HTTP response has the ID in the `x-trace-id` header
        #[arg(value_parser = Selector::parse)]
        id: Selector,

        /// List repeated calls one by one
        #[arg(long)]
        details: bool,

        /// Write it to a file as OTLP JSON
        #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
        export: Option<PathBuf>,

        #[command(flatten)]
        remote: Remote,
    },
}

#[derive(Debug, Args)]
struct ListArgs {
    /// Print traces as they end, until Ctrl-C
    #[arg(long, short, conflicts_with_all = ["edge", "query"])]
    follow: bool,

    /// Only traces that involve this handler or external service
    #[arg(long, value_parser = HandlerName::parse_traced)]
    handler: Option<HandlerName>,

    /// Only traces with a call on this edge, e.g. 'checkout -> email'
    #[arg(long, value_parser = EdgePattern::parse_traced)]
    edge: Option<EdgePattern>,

    /// Only traces that took at least this long, e.g. 50ms
    #[arg(long, value_name = "D", value_parser = humantime::parse_duration)]
    min_duration: Option<Duration>,

    /// Only traces with a failed span (error), or without one (ok)
    #[arg(long, value_parser = ["ok", "error"])]
    status: Option<String>,

    /// Only traces with spans that match this query
    #[arg(long, value_name = "QUERY")]
    query: Option<String>,

    /// Only traces that started after this: an age such as `10m`, or a time such as `2026-11-22T09:30:00Z`
    #[arg(long, value_name = "WHEN", value_parser = parse_time, conflicts_with = "follow")]
    since: Option<u64>,

    /// Only traces that started before this
    #[arg(long, value_name = "WHEN", value_parser = parse_time, conflicts_with = "follow")]
    until: Option<u64>,

    /// Order of the list, highest first: `newest`, `duration`, `errors` or `spans`
    #[arg(
        long,
        value_name = "ORDER",
        default_value = "newest",
        conflicts_with = "follow"
    )]
    sort: TraceSort,

    /// Maximum number of traces [default: 20]; with --follow, the number of earlier traces to print first [default:
    /// none]
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: Option<u32>,

    /// Write the result to a file as OTLP JSON, one trace per line
    #[arg(long, value_name = "FILE", value_parser = report_path::parser(), conflicts_with = "follow")]
    export: Option<PathBuf>,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &TraceArgs) -> Result<(), Error> {
    let list = match (&args.command, &args.id) {
        (
            Some(TraceCommand::Show {
                id,
                details,
                export,
                remote,
            }),
            _,
        ) => {
            return show(remote, id, *details, export.as_deref()).await;
        }
        (Some(TraceCommand::Ls(list)), _) => list.as_ref(),
        (None, Some(id)) => {
            return show(&args.list.remote, id, args.details, args.list.export.as_deref()).await;
        }
        (None, None) if !args.import.is_empty() => return import::run(&args.list.remote, &args.import).await,
        (None, None) => &args.list,
    };
    if list.follow {
        return follow(list).await;
    }

    arrival::wait().await;
    match &list.export {
        Some(file) => {
            // Oldest first, so that an import stores them in the original order.
            let traces = list.page().await?.items;
            let ids: Vec<TraceId> = traces.iter().rev().map(|trace| trace.trace_id).collect();
            export(&list.remote, &ids, file).await
        }
        None => recent(list).await,
    }
}

async fn show(remote: &Remote, selector: &Selector, details: bool, file: Option<&Path>) -> Result<(), Error> {
    let client = remote.client();
    let id = selector.find(&client).await?;
    let detail = arrival::fetch(&client, id).await?;
    if let Some(file) = file {
        return export(remote, &[id], file).await;
    }

    if remote.json {
        return print_json(&detail);
    }
    let first_lines = endpoints::LOGS.with("trace", id).with("after", 0);
    let lines = client.fetch(&first_lines.with("limit", LINES_MAX)).await?;
    let lines = log_lines::render(&detail.summary, lines, &detail.spans);
    let folding = if details { Folding::default() } else { Folding::fetch(&client, id).await? };
    print(&format!("{}{lines}", tree::render(&detail, &folding)))
}

async fn recent(args: &ListArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let found = search::run(&client, args.filters(), args.limit.unwrap_or(LIMIT)).await?;
    if found.page.items.is_empty() {
        args.check_names().await?;
    }

    if args.remote.json {
        return print_json(&found);
    }
    if found.is_nothing() {
        return print("no traces found: none match, or their requests were not sampled\n");
    }

    print(&table(&found.page.items))?;
    eprint_footer(&found.footer());
    Ok(())
}

async fn follow(args: &ListArgs) -> Result<(), Error> {
    eprint_line("waiting for traces; press Ctrl-C to stop");
    let client = args.remote.client();
    let print_trace = |trace: &TraceSummary| {
        if args.remote.json { print_json_line(trace) } else { print(&line(trace)) }
    };
    let printing = async {
        let mut events = client.events().await?;
        let mut earlier = match args.page().await {
            // An external service is unknown until its first trace arrives.
            Err(Error::Api(error @ ApiError::Refused(_))) => {
                eprint_line(&format!("warning: {error}"));
                Vec::new()
            }
            page => page?.items,
        };
        earlier.truncate(args.limit.unwrap_or(0) as usize);
        earlier.iter().rev().try_for_each(print_trace)?;
        while let Some((name, data)) = events.next_event().await? {
            if name == Event::Lagged.name() {
                eprint_line("too many traces at once; some were skipped");
            }
            let traces = new_traces(&name, &data)?;
            let is_new = |trace: &&TraceSummary| earlier.iter().all(|old| old.trace_id != trace.trace_id);
            traces
                .iter()
                .filter(|trace| args.matches(trace))
                .filter(is_new)
                .try_for_each(print_trace)?;
        }
        Err(failed!("the node closed the stream; is it shutting down?"))
    };
    tokio::select! {
        ended = printing => ended,
        () = stdout_closed() => Ok(()),
    }
}

/// Returns the traces of an event, or none for another kind of event.
pub(super) fn new_traces(name: &str, data: &str) -> Result<Vec<TraceSummary>, Error> {
    if name != "traces" {
        return Ok(Vec::new());
    }
    serde_json::from_str(data).map_err(|error| failed!("cannot parse an event with traces: {error}"))
}

impl ListArgs {
    async fn page(&self) -> Result<TracePage, Error> {
        let page =
            pagination::list(&self.remote.client(), self.filters(), self.limit.unwrap_or(LIMIT)).await?;
        if page.items.is_empty() {
            self.check_names().await?;
        }
        Ok(page)
    }

    /// Fails if the handler or the edge does not exist.
    async fn check_names(&self) -> Result<(), Error> {
        let client = self.remote.client();
        let TraceQuery { handler, edge, .. } = self.filters();
        let names = TraceQuery {
            handler,
            edge,
            ..TraceQuery::default()
        };

        // An external service and a removed handler are known as long as they have traces.
        if pagination::list(&client, names, 1).await?.items.is_empty() {
            handler::check_name(&client, self.handler.as_ref()).await?;
            if let Some(pattern) = &self.edge {
                edge::find(&client, pattern).await?;
            }
        }
        Ok(())
    }

    fn min_us(&self) -> Option<u64> {
        let min = self.min_duration?;
        Some(u64::try_from(min.as_micros()).unwrap_or(u64::MAX))
    }

    fn filters(&self) -> TraceQuery {
        TraceQuery {
            handler: self.handler.clone(),
            edge: self.edge.as_ref().map(EdgePattern::to_string),
            min_us: self.min_us(),
            status: self.status.clone(),
            q: self.query.clone(),
            from: self.since,
            to: self.until,
            sort: Some(self.sort).filter(|sort| *sort != TraceSort::Newest),
            ..TraceQuery::default()
        }
    }

    fn matches(&self, trace: &TraceSummary) -> bool {
        let is_in_trace = |wanted: &HandlerName| {
            trace
                .handlers
                .iter()
                .any(|name| name == wanted || service_slug(name.as_str()) == wanted.as_str())
        };
        self.handler.as_ref().is_none_or(is_in_trace)
            && self
                .min_us()
                .is_none_or(|us| trace.duration_ns >= us.saturating_mul(1_000))
            && self
                .status
                .as_deref()
                .is_none_or(|status| (status == "error") == (trace.errors > 0))
    }
}

fn table(traces: &[TraceSummary]) -> String {
    Table::new(traces)
        .left("TRACE", |trace| trace.trace_id)
        .left("TIME", start)
        .left("NAME", name_cell)
        .right("HTTP", |trace| or_dash(trace.http_status))
        .right("DURATION", |trace| duration(trace.duration_ns))
        .right("SPANS", |trace| trace.spans)
        .left("OUTCOME", |trace| or_dash(trace.describe_outcome()))
        .right("FAILED", |trace| trace.errors)
        .right("NODES", |trace| trace.nodes)
        .left("PLACEMENT", |trace| &trace.placement)
        .left("HANDLERS", |trace| list(&trace.handlers))
        .optional(&["HANDLERS", "PLACEMENT", "NODES", "SPANS", "FAILED", "TIME"])
        .render_list()
}

/// Marks a trace that lacks spans. While its request runs, it has the name and the duration of an inner call.
fn name_cell(trace: &TraceSummary) -> String {
    let mark = if trace.missing > 0 { "(incomplete) " } else { "" };
    format!("{mark}{}", trace.name)
}

fn start(trace: &TraceSummary) -> String {
    time((trace.start_unix_ns / 1_000_000).cast_signed())
}

fn line(trace: &TraceSummary) -> String {
    let outcome = super::output::prefixed("  ", trace.describe_outcome());
    let reason = super::output::prefixed(": ", trace.error.as_deref().map(super::output::log_text));
    let duration_text = duration(trace.duration_ns);
    let spans = trace.spans;
    let nodes = trace.nodes;
    format!(
        "{}  {}  {:>3}  {duration_text:>8}  {spans:>4} {:<5}  {nodes:>2} {:<5}  {}{outcome}{reason}\n",
        trace.trace_id,
        start(trace),
        or_dash(trace.http_status),
        noun(spans.into(), "span", "spans"),
        noun(nodes.into(), "node", "nodes"),
        escape(&trace.name)
    )
}
