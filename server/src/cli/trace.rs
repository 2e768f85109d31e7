//! `cleave trace`: lists the newest traces, shows one as a tree with its log lines, or prints traces as they end.

mod export;
mod import;
mod log_lines;
mod pagination;
mod tree;

use std::path::{Path, PathBuf};

use clap::Args;
use cleave_core::text::escape;
use cleave_traces::otlp::service_slug;
use protocol::api::endpoints;
use protocol::api::events::Event;
use protocol::api::logs::LINES_MAX;
use protocol::api::traces::{TraceQuery, TraceSort, TraceSummary};
use protocol::format::{noun, plural};
use protocol::{HandlerName, TraceId};

pub(super) use pagination::parse_time;

use super::Remote;
use super::error::Error;
use super::output::{Table, duration, eprint_line, list, print, print_json, print_json_text, stdout_closed};

/// Arguments of `cleave trace`.
#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave trace                                    the newest 20
  cleave trace --status error --handler checkout  failed traces that involve checkout
  cleave trace --edge 'checkout -> shop:email/email' --min-ms 50
  cleave trace --query '{ handler = cart && duration > 5ms }'   query language: docs/measure/traces.md
  cleave trace 4bf92f3577b34da6a3ce929d0e0e4736   its spans as a tree, the nine steps of its slowest call, its log lines
  cleave trace --sort duration --since 10m         the slowest of the last ten minutes
  cleave trace --follow                           print each trace as it ends
  cleave trace 4bf92f3577b34da6a3ce929d0e0e4736 --export trace.json   as OTLP JSON
  cleave trace --since 10m --export run.jsonl --limit 20000   the last ten minutes, one trace per line
  cleave trace --import run.jsonl                 store them on this node
  cleave trace --import downloads/ old.json.gz    files of Jaeger, Zipkin or OpenTelemetry; prints the link to their map")]
pub(super) struct TraceArgs {
    /// Trace ID to show; every HTTP response carries it in the `x-trace-id` header
    #[arg(conflicts_with_all = ["follow", "handler", "edge", "min_ms", "status", "query"])]
    id: Option<TraceId>,

    /// Print traces as they end, until Ctrl-C
    #[arg(long, conflicts_with_all = ["edge", "limit", "query"])]
    follow: bool,

    /// Only traces that involve this handler or foreign service
    #[arg(long, value_parser = HandlerName::parse_traced)]
    handler: Option<HandlerName>,

    /// Only traces with a call on this edge, e.g. `checkout -> shop:email/email`
    #[arg(long)]
    edge: Option<String>,

    /// Minimum duration in milliseconds
    #[arg(long, value_name = "MS")]
    min_ms: Option<u64>,

    /// Only traces with this outcome
    #[arg(long, value_parser = ["ok", "error"])]
    status: Option<String>,

    /// Only traces with spans that match this query
    #[arg(long, value_name = "QUERY")]
    query: Option<String>,

    /// Only traces that started after this: an age such as `10m`, or a time such as `2026-11-22T09:30:00Z`
    #[arg(long, value_name = "WHEN", value_parser = pagination::parse_time, conflicts_with_all = ["id", "follow"])]
    since: Option<u64>,

    /// Only traces that started before this
    #[arg(long, value_name = "WHEN", value_parser = pagination::parse_time, conflicts_with_all = ["id", "follow"])]
    until: Option<u64>,

    /// Order of the list, highest first: `newest`, `duration`, `errors` or `spans`
    #[arg(long, value_name = "ORDER", default_value = "newest", conflicts_with_all = ["id", "follow"])]
    sort: TraceSort,

    /// Maximum number of traces
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,

    /// Write the result to a file as OTLP JSON, one trace per line
    #[arg(long, value_name = "FILE", conflicts_with = "follow")]
    export: Option<PathBuf>,

    /// Import files and folders with JSON of OTLP, Jaeger or Zipkin, also as gzip. A damaged file is skipped; the exit code is then 1
    #[arg(long, value_name = "PATH", num_args = 1.., conflicts_with_all = ["id", "follow", "export", "handler", "edge", "min_ms", "status", "query", "since", "until"])]
    import: Vec<PathBuf>,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &TraceArgs) -> Result<(), Error> {
    if !args.import.is_empty() {
        return import::run(&args.remote, &args.import).await;
    }
    if let Some(file) = &args.export {
        return export(args, file).await;
    }
    match args.id {
        Some(id) => show(args, id).await,
        None if args.follow => follow(args).await,
        None => recent(args).await,
    }
}

async fn show(args: &TraceArgs, id: TraceId) -> Result<(), Error> {
    let client = args.remote.client();
    let detail = client.fetch(&endpoints::TRACE.at(id)).await?;
    if args.remote.json {
        return print_json(&detail);
    }
    let first_lines = endpoints::LOGS.with("trace", id).with("after", 0);
    let lines = client.fetch(&first_lines.with("limit", LINES_MAX)).await?;
    let lines = log_lines::render(&detail.summary, lines);
    print(&format!("{}{lines}", tree::render(&detail)))
}

async fn export(args: &TraceArgs, file: &Path) -> Result<(), Error> {
    let client = args.remote.client();
    let traces = match args.id {
        Some(id) => vec![id],
        None => {
            let page = pagination::list(&client, args.filters(), args.limit).await?;
            // Oldest first, so that an import stores them in the original order.
            page.items.iter().rev().map(|summary| summary.trace_id).collect()
        }
    };
    let bytes = export::export(&client, &traces, file).await?;
    eprint_line(&format!(
        "wrote {}, {bytes} bytes, to `{}`",
        plural(traces.len() as u64, "trace", "traces"),
        file.display()
    ));
    Ok(())
}

async fn recent(args: &TraceArgs) -> Result<(), Error> {
    let page = pagination::list(&args.remote.client(), args.filters(), args.limit).await?;
    if args.remote.json {
        return print_json(&page);
    }
    if page.items.is_empty() && page.searched_to_unix_ns.is_none() {
        return print("no traces found: none yet, none that match, or sampling is off\n");
    }
    print(&table(&page.items).render())?;
    if page.searched_to_unix_ns.is_some() {
        eprint_line(&format!(
            "older traces are not searched yet; narrow the query, or continue with `{}?before=`",
            endpoints::TRACES.url()
        ));
    }
    Ok(())
}

async fn follow(args: &TraceArgs) -> Result<(), Error> {
    eprint_line("waiting for traces; press Ctrl-C to stop");
    let client = args.remote.client();
    let printing = async {
        let mut events = client.events().await?;
        while let Some((name, data)) = events.next_event().await? {
            if name == Event::Lagged.name() {
                eprint_line("too many traces at once; some were skipped");
            }
            let traces = new_traces(&name, &data)?;
            let mut wanted = traces.iter().filter(|trace| args.matches(trace));
            wanted.try_for_each(|trace| {
                if args.remote.json {
                    print_json_text(&json_line(trace))
                } else {
                    print(&line(trace))
                }
            })?;
        }
        Err(Error::Failed(
            "the node closed the stream; is it shutting down?".to_owned(),
        ))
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
    serde_json::from_str(data)
        .map_err(|error| Error::Failed(format!("cannot parse an event with traces: {error}")))
}

impl TraceArgs {
    fn filters(&self) -> TraceQuery {
        TraceQuery {
            handler: self.handler.clone(),
            edge: self.edge.clone(),
            min_ms: self.min_ms,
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
            let mut names = trace.handlers.iter();
            names.any(|name| name == wanted || service_slug(name.as_str()) == wanted.as_str())
        };
        self.handler.as_ref().is_none_or(is_in_trace)
            && self
                .min_ms
                .is_none_or(|ms| trace.duration_ns >= ms.saturating_mul(1_000_000))
            && self
                .status
                .as_deref()
                .is_none_or(|status| (status == "error") == (trace.errors > 0))
    }
}

fn table(traces: &[TraceSummary]) -> Table {
    let mut table = Table::new(
        &[
            "TRACE",
            "NAME",
            "DURATION",
            "SPANS",
            "FAILED",
            "NODES",
            "PLACEMENT",
            "HANDLERS",
        ],
        &[2, 3, 4, 5],
    );
    for trace in traces {
        table.row([
            trace.trace_id.to_string(),
            trace.name.clone(),
            duration(trace.duration_ns),
            trace.spans.to_string(),
            trace.errors.to_string(),
            trace.nodes.to_string(),
            trace.placement.clone(),
            list(&trace.handlers),
        ]);
    }
    table
}

fn json_line(trace: &TraceSummary) -> String {
    let json = serde_json::to_string(trace).expect("a summary is text and numbers");
    format!("{json}\n")
}

fn line(trace: &TraceSummary) -> String {
    let failed = match (&trace.error, trace.errors) {
        (Some(error), _) => format!("  failed: {}", escape(error)),
        (None, 0) => String::new(),
        (None, errors) => format!("  {errors} failed"),
    };
    let duration_text = duration(trace.duration_ns);
    let (spans, nodes) = (trace.spans, trace.nodes);
    format!(
        "{}  {duration_text:>8}  {spans:>4} {:<5}  {nodes:>2} {:<5}  {}{failed}\n",
        trace.trace_id,
        noun(spans.into(), "span", "spans"),
        noun(nodes.into(), "node", "nodes"),
        escape(&trace.name)
    )
}
