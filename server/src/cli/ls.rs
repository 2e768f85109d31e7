//! The tables of handlers, nodes, edges and queues, and the hidden `cleave ls`, which prints any of them.

mod foreign_edges;

use clap::{Args, ValueEnum};
use cleave_core::text::escape;
use protocol::Grants;
use protocol::api::edges::Edge;
use protocol::api::endpoints;
use protocol::api::foreign_edges::ForeignEdgesQuery;
use protocol::api::handlers::{Handler, HandlerState, describe_unsupported};
use protocol::api::nodes::Node;
use protocol::api::queues::Queue;
use protocol::control::{InstancePolicy, Limits};
use protocol::format::age;
use protocol::{Transport, TransportChoice, TransportOptions, TransportSetting};

use super::Remote;
use super::error::{ApiError, Error};
use super::output::{Table, duration, enum_name, eprint_line, list, print, print_json, size};
use super::trace::parse_time;

/// Arguments of `cleave handler ls`.
#[derive(Debug, Args)]
pub(super) struct LsArgs {
    /// Resource to list
    #[arg(value_enum, default_value_t = Resource::Handlers)]
    what: Resource,

    #[command(flatten)]
    edges: EdgesArgs,
}

/// Arguments of `cleave edge ls`.
#[derive(Debug, Args)]
pub(super) struct EdgesArgs {
    /// Only the edges of services outside Cleave. With --json, they need this option
    #[arg(long)]
    foreign: bool,

    /// Only foreign edges in traces that started after this: an age such as `10m`, or a time such as `2026-11-22T09:30:00Z`
    #[arg(long, value_name = "WHEN", value_parser = parse_time, requires = "foreign")]
    since: Option<u64>,

    /// Only foreign edges in traces that started before this
    #[arg(long, value_name = "WHEN", value_parser = parse_time, requires = "foreign")]
    until: Option<u64>,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Resource {
    Handlers,
    Nodes,
    Edges,
    Queues,
}

pub(super) async fn run(args: &LsArgs) -> Result<(), Error> {
    let remote = &args.edges.remote;
    match args.what {
        Resource::Edges => list_edges(&args.edges).await,
        _ if args.edges.foreign => Err(Error::Usage(
            "--foreign applies only to edges; write `cleave edge ls --foreign`".to_owned(),
        )),
        Resource::Handlers => remote.print_list(&endpoints::HANDLERS, handlers).await,
        Resource::Nodes => remote.print_list(&endpoints::NODES, nodes).await,
        Resource::Queues => remote.print_list(&endpoints::QUEUES, queues).await,
    }
}

pub(super) async fn list_edges(args: &EdgesArgs) -> Result<(), Error> {
    let remote = &args.remote;
    let since = args.since;
    let until = args.until;
    let query = ForeignEdgesQuery { since, until };
    let foreign = remote
        .client()
        .fetch(&endpoints::FOREIGN_EDGES.query(&query))
        .await;
    let foreign = match foreign {
        Ok(foreign) if args.foreign && remote.json => return print_json(&foreign),
        Ok(foreign) if args.foreign => return print(&foreign_edges::render(&foreign)),
        Ok(foreign) => Some(foreign).filter(|foreign| !foreign.services.is_empty()),
        // A node of an earlier version.
        Err(ApiError::Refused(problem)) if problem.status == 404 && !args.foreign => None,
        Err(error) => return Err(error.into()),
    };
    if remote.json && foreign.is_some() {
        eprint_line("there are also foreign services; add --foreign to get their edges");
    }
    let both = |own: &[Edge]| match &foreign {
        None => edges(own),
        Some(foreign) if own.is_empty() => foreign_edges::render(foreign),
        Some(foreign) => format!("{}\n{}", edges(own), foreign_edges::render(foreign)),
    };
    remote.print_list(&endpoints::EDGES, both).await
}

pub(super) fn handlers(handlers: &[Handler]) -> String {
    if handlers.is_empty() {
        return "no handlers yet; add one with `cleave deploy FILE`\n".to_owned();
    }
    let mut table = Table::new(
        &[
            "HANDLER", "STATE", "NODE", "VERSION", "SIZE", "POLICY", "CALLS/S", "CALLS", "FAILED", "COLD",
            "START", "EXPORTS",
        ],
        &[4, 6, 7, 8, 9, 10],
    );
    let mut notes = String::new();
    for handler in handlers {
        let http = handler.http.then_some("HTTP");
        let exports = handler.exports.iter().map(|export| export.interface.as_str());
        let metrics = &handler.stats;
        table.row([
            handler.display_name().to_owned(),
            handler.state_text(),
            list(&handler.nodes),
            handler.version.clone(),
            size(handler.size_bytes),
            handler.policy.map_or("-", InstancePolicy::as_str).to_owned(),
            format!("{:.1}", metrics.rate_per_s),
            metrics.calls.to_string(),
            metrics.errors.to_string(),
            metrics.instances_cold.to_string(),
            match metrics.instance_start_p50_us {
                0 => "-".to_owned(),
                us => duration(us.saturating_mul(1_000)),
            },
            list(http.into_iter().chain(exports)),
        ]);
        if let HandlerState::Rejected { reason, remedy } = &handler.state {
            notes.push_str(&note(handler, &format!("{reason}; {remedy}")));
        }
        notes.push_str(&non_default_policy(handler));
        for text in handler
            .warnings
            .iter()
            .chain(&describe_unsupported(&handler.imports))
        {
            notes.push_str(&note(handler, text));
        }
    }
    table.render_with_notes(&notes)
}

/// Lists the limits and grants that differ from the defaults.
fn non_default_policy(handler: &Handler) -> String {
    let default = Limits::default().to_config_values().into_iter();
    let limits = handler
        .limits
        .to_config_values()
        .into_iter()
        .zip(default)
        .filter_map(|(own, default)| (own != default).then_some(own));
    let default = Grants::default().to_config_values().into_iter();
    let grants = handler
        .grants
        .to_config_values()
        .into_iter()
        .zip(default)
        .filter_map(|(own, default)| (own != default).then_some(own));
    let set: Vec<String> = limits
        .chain(grants)
        .map(|(key, value)| format!("{key} {value}"))
        .collect();
    if set.is_empty() { String::new() } else { note(handler, &set.join(", ")) }
}

/// Formats a note about a handler, printed below the table.
fn note(handler: &Handler, text: &str) -> String {
    format!("{}: {}\n", escape(handler.display_name()), escape(text))
}

pub(super) fn nodes(nodes: &[Node]) -> String {
    let mut table = Table::new(
        &[
            "NODE", "STATE", "PID", "STARTS", "CPU", "MEMORY", "SENT", "RECEIVED", "ADDRESS", "HANDLERS",
        ],
        &[2, 3, 4, 5, 6, 7],
    );
    for node in nodes {
        table.row([
            node.name.to_string(),
            enum_name(&node.state),
            if node.pid == 0 { "-".to_owned() } else { node.pid.to_string() },
            node.incarnation.to_string(),
            format!("{:.1} s", node.cpu_seconds),
            size(node.resident_bytes),
            size(node.network_bytes_sent),
            size(node.network_bytes_received),
            node.address.clone().unwrap_or_else(|| "-".to_owned()),
            list(&node.handlers),
        ]);
    }
    table.render()
}

fn edges(edges: &[Edge]) -> String {
    if edges.is_empty() {
        return "no calls yet; send a request to the ingress, or call a function with `cleave call`\n"
            .to_owned();
    }
    let heading = &[
        "EDGE", "VIA", "CALLS/S", "CALLS", "FAILED", "ERR", "P50", "P90", "P99", "P99.9", "MAX", "WAITING",
    ];
    let mut table = Table::new(heading, &[2, 3, 4, 5, 6, 7, 8, 9, 10, 11]);
    for edge in edges {
        let latency = &edge.latency_ns;
        table.row([
            format!("{} -> {} ({})", edge.caller, edge.callee, edge.interface),
            via(edge.transport, edge.configured_transport),
            format!("{:.1}", edge.rate_per_s),
            edge.calls.to_string(),
            edge.errors.to_string(),
            edge.returned_errors.to_string(),
            duration(latency.p50),
            duration(latency.p90),
            duration(latency.p99),
            duration(latency.p99_9),
            duration(latency.max),
            match &edge.queue {
                Some(queue) => queue.depth.to_string(),
                None if edge.transport == Transport::Queue => "?".to_owned(),
                None => "-".to_owned(),
            },
        ]);
    }
    table.render()
        + "VIA is that of the active placement. Counts and times cover all placements since the start.\n"
        + &policy_decisions(edges)
}

/// Renders the edges on which policies apply or have decided something.
fn policy_decisions(edges: &[Edge]) -> String {
    let concerned = |edge: &&Edge| edge.policy.is_some() || edge.policy_status.is_some();
    if !edges.iter().any(|edge| concerned(&edge)) {
        return String::new();
    }
    let mut table = Table::new(&["EDGE", "POLICIES NOW", "DECISIONS SINCE THE START"], &[]);
    let joined = |parts: Vec<String>| if parts.is_empty() { "-".to_owned() } else { parts.join(", ") };
    for edge in edges.iter().filter(concerned) {
        let status = edge.policy_status.clone().unwrap_or_default();
        let counts = status
            .decisions
            .by_name()
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(|(name, count)| format!("{} {count}", name.replace('_', " ")));
        let mut notes = edge.policy_notes();
        if status.breaker.is_some() && !edge.has_open_breaker() {
            notes.insert(0, "breaker closed".to_owned());
        }
        table.row([
            format!("{} -> {} ({})", edge.caller, edge.callee, edge.interface),
            joined(notes),
            joined(counts.collect()),
        ]);
    }
    format!("\n{}", table.render())
}

/// Returns the transport of an edge, with its network emulation. Marks configured options without effect.
fn via(transport: Transport, configured: Option<TransportOptions>) -> String {
    let name = transport.as_str();
    let Some(configured) = configured else {
        return name.to_owned();
    };
    let config = configured.resolve();
    let is_used = |choice: TransportChoice| choice.transport() == transport;
    // `fastest` selects one of several transports, so each of them is as configured.
    let is_fastest = configured.transport == Some(TransportSetting::Fastest);
    if transport.is_between_nodes() && (is_fastest || is_used(config.between_nodes)) {
        let emulation = TransportOptions {
            transport: None,
            ..configured
        };
        return if emulation.is_empty() {
            name.to_owned()
        } else {
            format!("{name}+{emulation}")
        };
    }
    let is_selected = configured
        .transport
        .is_none_or(|setting| setting.in_process().is_some_and(is_used));
    if is_selected && config.emulation.is_none() {
        return name.to_owned();
    }
    let unused = TransportOptions {
        transport: configured.transport.filter(|_| !is_selected),
        ..configured
    };
    format!("{name} ({unused} has no effect here)")
}

/// Renders the table of queues, also for `cleave queue ls`. It fits into 80 columns, so obstacles are listed below it.
pub(super) fn queues(queues: &[Queue]) -> String {
    if queues.is_empty() {
        return "no queues yet; a queue is created with its first message\n".to_owned();
    }
    let heading = [
        "QUEUE", "READY", "DELAYED", "LEASED", "DEAD", "DONE", "FAILED", "OLDEST", "IN/S", "OUT/S", "ENGINE",
    ];
    // Usually, all queues have the same engine. Then one line names it.
    let engines: Vec<String> = queues.iter().map(engine).collect();
    let is_same = engines.iter().all(|engine| *engine == engines[0]);
    let columns = heading.len() - usize::from(is_same);
    let mut table = Table::new(&heading[..columns], &[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    let mut notes = String::new();
    for (queue, engine) in queues.iter().zip(&engines) {
        let cells = [
            queue.name.to_string(),
            queue.figure(queue.ready.to_string()),
            queue.figure(queue.delayed.to_string()),
            queue.figure(queue.leased.to_string()),
            queue.figure(queue.dead.to_string()),
            queue.done.to_string(),
            queue.failed_attempts.to_string(),
            queue.figure(match queue.ready {
                0 => "-".to_owned(),
                _ => age(queue.oldest_ready_ms),
            }),
            format!("{:.1}", queue.enqueue_rate_per_s),
            format!("{:.1}", queue.done_rate_per_s),
            engine.clone(),
        ];
        table.row(cells.into_iter().take(columns));
        for obstacle in queue.obstacles() {
            notes.push_str(&format!("{}: {}\n", queue.name, escape(&obstacle)));
        }
    }
    if is_same {
        notes.push_str(&format!("engine: {}\n", escape(&engines[0])));
    }
    table.render_with_notes(&notes)
}

/// Formats the engine of a queue with its durability: `Redis 7.2.4, disk`.
fn engine(queue: &Queue) -> String {
    let Some(engine) = &queue.engine else {
        return "-".to_owned();
    };
    let problem = engine.problem.as_ref().map(|problem| format!("; {problem}"));
    format!(
        "{}, {}{}",
        engine.name,
        engine.durability,
        problem.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transport_shows_options_and_their_effect() {
        for (transport, options, expected) in [
            (Transport::Direct, "fastest", "direct"),
            (
                Transport::Direct,
                "fastest+1ms",
                "direct (1ms has no effect here)",
            ),
            (Transport::Uds, "fastest+1ms", "uds+1ms"),
            (Transport::Quic, "fastest", "quic"),
            (Transport::Quic, "uds", "quic (uds has no effect here)"),
            (Transport::Direct, "uds", "direct (uds has no effect here)"),
        ] {
            let configured = options
                .split('+')
                .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)
                .unwrap();
            assert_eq!(via(transport, Some(configured)), expected);
        }
    }

    #[test]
    fn queues_show_obstacles_and_engine() {
        let queue: Queue = serde_json::from_value(serde_json::json!({
            "name": "news", "ready": 2, "delayed": 0, "leased": 0, "dead": 1, "done": 0, "failed_attempts": 0,
            "oldest_ready_ms": 5, "enqueue_rate_per_s": 0.0, "done_rate_per_s": 0.0, "tries": 3, "paused": false,
            "without_consumer": true, "consumer_problem": "set `handler`", "messages_max": 3,
            "engine": {"name": "Redis 7.2.4", "address": "localhost", "durability": "disk", "settings": []},
        }))
        .unwrap();
        let same = queues(std::slice::from_ref(&queue));
        assert!(same.lines().all(|line| line.len() <= 80), "{same}");
        let notes = "news: no consumer: set `handler`\n\
                     news: full: new messages are refused; delete some, or raise `max_messages`\n";
        assert!(
            same.ends_with(&format!("\n\n{notes}engine: Redis 7.2.4, disk\n")),
            "{same}"
        );
        let mut other = queue.clone();
        other.engine.as_mut().unwrap().name = "SQLite 3.51.3".to_owned();
        let different = queues(&[queue, other]);
        assert!(different.contains("  SQLite 3.51.3, disk\n"), "{different}");
    }
}
