//! The tables of handlers, nodes, edges and queues, and the hidden `cleave ls`, which prints any of them.

mod external_edges;

use clap::{Args, ValueEnum};
use cleave_common::text::escape;
use cleave_protocol::Grants;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::external_edges::ExternalEdgesQuery;
use cleave_protocol::api::handlers::{Handler, HandlerState, describe_unsupported};
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::queues::Queue;
use cleave_protocol::control::{InstancePolicy, Limits};
use cleave_protocol::format::age;
use cleave_protocol::{
    ErrorCounts, NodeName, Transport, TransportChoice, TransportOptions, TransportSetting,
};

use super::Remote;
use super::error::{Error, usage};
use super::moment::parse_time;
use super::output::{Table, duration, enum_name, eprint_line, list, or_dash, prefixed, size};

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
    /// Only the edges of external services, which run outside Cleave. --json lists them only with this option
    #[arg(long = "foreign")]
    external: bool,

    /// Only external edges in traces that started after this: an age such as `10m`, or a time such as
    /// `2026-11-22T09:30:00Z`
    #[arg(long, value_name = "WHEN", value_parser = parse_time, requires = "external")]
    since: Option<u64>,

    /// Only external edges in traces that started before this
    #[arg(long, value_name = "WHEN", value_parser = parse_time, requires = "external")]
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
        _ if args.edges.external => Err(usage!(
            "--foreign applies only to edges; write `cleave edge ls --foreign`"
        )),
        Resource::Handlers => remote.print_list(&endpoints::HANDLERS, handlers).await,
        Resource::Nodes => remote.print_list(&endpoints::NODES, nodes).await,
        Resource::Queues => remote.print_list(&endpoints::QUEUES, queues).await,
    }
}

pub(super) async fn list_edges(args: &EdgesArgs) -> Result<(), Error> {
    let remote = &args.remote;
    let query = ExternalEdgesQuery {
        since: args.since,
        until: args.until,
    };
    let external = remote
        .client()
        .fetch(&endpoints::FOREIGN_EDGES.query(&query))
        .await?;
    if args.external {
        return remote.print(&external, &external_edges::render(&external));
    }

    let external = Some(external).filter(|external| !external.services.is_empty());
    if remote.json && external.is_some() {
        eprint_line("there are also external services; add --foreign to get their edges");
    }
    let own = remote.client().fetch(&endpoints::EDGES).await?.items;
    let mut parts = Vec::new();
    if external.is_none() || !own.is_empty() {
        parts.push(edges(&own).render_list() + &policy_decisions(&own));
    }
    parts.extend(external.as_ref().map(external_edges::render));
    remote.print(&own, &parts.join("\n"))
}

pub(super) fn handlers(handlers: &[Handler]) -> Table<'_, Handler> {
    let mut nodes = handlers.iter().flat_map(|handler| &handler.nodes);
    let is_apart = nodes.any(|node| *node != NodeName::home());

    Table::new(handlers)
        .if_empty("no handlers yet; add one with `cleave deploy FILE`\n")
        .left("HANDLER", Handler::display_name)
        .left("STATE", Handler::state_text)
        .left("NODE", |handler| list(&handler.nodes))
        .left("VERSION", |handler| &handler.version)
        .right("SIZE", |handler| {
            or_dash((!handler.version.is_empty()).then(|| size(handler.size_bytes)))
        })
        .left("REUSE", |handler| {
            handler.policy.map_or("-", InstancePolicy::as_str)
        })
        .right("CALLS/S", |handler| format!("{:.1}", handler.stats.rate_per_s))
        .right("CALLS", |handler| handler.stats.calls)
        .left("ERRORS", |handler| errors(handler.stats.errors_by_outcome))
        .right("COLD", |handler| handler.stats.instances_cold)
        .right("START", |handler| match handler.stats.instance_start_p50_us {
            0 => "-".to_owned(),
            us => duration(us.saturating_mul(1_000)),
        })
        .left("EXPORTS", |handler| {
            let exports = handler.exports.iter().map(|export| export.interface.as_str());
            list(handler.http.then_some("HTTP").into_iter().chain(exports))
        })
        .notes(handler_notes)
        .footer(
            warnings(handlers)
                .iter()
                .map(|warning| escape(warning).to_string())
                .chain(counts_lag(is_apart)),
        )
        .optional(&["START", "COLD", "SIZE", "REUSE", "EXPORTS", "VERSION", "CALLS/S"])
}

/// Explains why the counts of two processes can disagree.
fn counts_lag(is_apart: bool) -> Option<String> {
    is_apart.then(|| "Other processes report their counts once a second.".to_owned())
}

fn handler_notes(handler: &Handler) -> Vec<String> {
    let mut notes = Vec::new();
    if let HandlerState::Rejected { reason, remedy } = &handler.state {
        notes.push(format!("{reason}; {remedy}"));
    }
    match &handler.part_of {
        Some(whole) => notes.push(format!("a part of `{whole}`")),
        None => {
            notes.extend(
                handler
                    .source_file
                    .iter()
                    .map(|file| format!("its file is `{file}`")),
            );
            notes.extend(non_default_policy(handler));
        }
    }
    notes.extend(handler.composition.iter().map(|composition| {
        let step = composition.step(&handler.name, "FILE");
        step.code.map_or_else(
            || composition.describe(),
            |command| format!("{}: {command}", step.text),
        )
    }));
    notes.extend(describe_unsupported(&handler.imports));
    notes
}

/// Returns each warning once, after the names of the handlers that have it.
pub(super) fn warnings(handlers: &[Handler]) -> Vec<String> {
    let mut all: Vec<(&String, Vec<&str>)> = Vec::new();
    for handler in handlers {
        for warning in &handler.warnings {
            match all.iter_mut().find(|(text, _)| *text == warning) {
                Some((_, names)) => names.push(handler.display_name()),
                None => all.push((warning, vec![handler.display_name()])),
            }
        }
    }
    Vec::from_iter(
        all.into_iter()
            .map(|(text, names)| format!("{}: {text}", list(names))),
    )
}

/// Lists the limits and grants that differ from the defaults.
fn non_default_policy(handler: &Handler) -> Option<String> {
    let values = |limits: &Limits, grants: &Grants| {
        limits
            .to_config_values()
            .into_iter()
            .chain(grants.to_config_values())
    };
    let set: Vec<String> = values(&handler.limits, &handler.grants)
        .zip(values(&Limits::default(), &Grants::default()))
        .filter(|(own, default)| own != default)
        .map(|((key, value), _)| format!("{key} {value}"))
        .collect();
    (!set.is_empty()).then(|| set.join(", "))
}

pub(super) fn nodes(nodes: &[Node]) -> Table<'_, Node> {
    Table::new(nodes)
        .left("NODE", |node| &node.name)
        .left("STATE", |node| enum_name(&node.state))
        .right("PID", |node| or_dash((node.pid != 0).then_some(node.pid)))
        .right("STARTS", |node| node.incarnation)
        .right("CPU", |node| {
            or_dash(node.cpu_seconds.map(|seconds| format!("{seconds:.1} s")))
        })
        .right("MEMORY", |node| or_dash(node.memory_bytes.map(size)))
        .right("SENT", |node| size(node.network_bytes_sent))
        .right("RECEIVED", |node| size(node.network_bytes_received))
        .left("ADDRESS", |node| or_dash(node.address.as_ref()))
        .left("HANDLERS", |node| list(&node.handlers))
        .optional(&["RECEIVED", "SENT", "ADDRESS", "STARTS"])
}

/// Describes errors by their outcomes: `2 failed, 1 stopped`.
fn errors(counts: ErrorCounts) -> String {
    or_dash((!counts.is_empty()).then_some(counts))
}

pub(super) fn edges(edges: &[Edge]) -> Table<'_, Edge> {
    let latency = |ns: u64| or_dash((ns > 0).then(|| duration(ns)));
    let is_apart = edges.iter().any(|edge| edge.transport.is_between_nodes());

    Table::new(edges)
        .if_empty("no calls yet; send a request to the ingress, or call a function with `cleave call`\n")
        .left("EDGE", edge_name)
        .left("INTERFACE", |edge| &edge.interface)
        .left("VIA", |edge| via(edge.transport, edge.configured_transport))
        .right("CALLS/S", |edge| format!("{:.1}", edge.rate_per_s))
        .right("CALLS", |edge| edge.calls)
        .left("ERRORS", |edge| errors(edge.errors_by_outcome))
        .right("RETURNED ERR", |edge| edge.returned_errors)
        .right("P50", |edge| latency(edge.latency_ns.p50))
        .right("P90", |edge| latency(edge.latency_ns.p90))
        .right("P99", |edge| latency(edge.latency_ns.p99))
        .right("P99.9", |edge| latency(edge.latency_ns.p99_9))
        .right("MAX", |edge| latency(edge.latency_ns.max))
        .right("WAITING", |edge| match &edge.queue {
            Some(queue) => queue.depth.to_string(),
            None if edge.transport == Transport::Queue => "?".to_owned(),
            None => "-".to_owned(),
        })
        .optional(&[
            "P99.9",
            "P90",
            "MAX",
            "RETURNED ERR",
            "INTERFACE",
            "WAITING",
            "CALLS/S",
        ])
        .footer(
            [
                "VIA and times are those of the active placement. Counts are since the start.",
                "ERRORS leaves out the calls that their caller gave up before the deadline.",
            ]
            .map(str::to_owned)
            .into_iter()
            .chain(counts_lag(is_apart)),
        )
}

fn edge_name(edge: &Edge) -> String {
    format!("{} -> {}", edge.caller, edge.callee)
}

/// Renders the edges on which policies apply or have decided something.
pub(super) fn policy_decisions(edges: &[Edge]) -> String {
    let concerned = edges
        .iter()
        .filter(|edge| edge.policy.is_some() || edge.policy_status.is_some());
    let status = |edge: &Edge| edge.policy_status.clone().unwrap_or_default();
    Table::new(concerned)
        .left("EDGE", edge_name)
        .left("POLICIES NOW", |edge| {
            let mut notes = edge.policy_notes();
            if status(edge).breaker.is_some() && !edge.has_open_breaker() {
                notes.insert(0, "breaker closed".to_owned());
            }
            list(notes)
        })
        .left("DECISIONS SINCE THE START", |edge| {
            let made = status(edge)
                .decisions
                .by_name()
                .into_iter()
                .filter(|(_, count)| *count > 0);
            list(made.map(|(name, count)| format!("{} {count}", name.replace('_', " "))))
        })
        .render_section()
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

/// Returns the table of queues, with their obstacles below it.
pub(super) fn queues(queues: &[Queue]) -> Table<'_, Queue> {
    let mut table = Table::new(queues)
        .if_empty("no queues yet; a queue is created with its first message\n")
        .left("QUEUE", |queue| &queue.name)
        .right("READY", |queue| queue.figure(queue.ready.to_string()))
        .right("DELAYED", |queue| queue.figure(queue.delayed.to_string()))
        .right("LEASED", |queue| queue.figure(queue.leased.to_string()))
        .right("DEAD", |queue| queue.figure(queue.dead.to_string()))
        .right("DONE", |queue| queue.done)
        .right("FAILED", |queue| queue.failed_attempts);
    if queues.iter().any(|queue| queue.refused_attempts > 0) {
        table = table.right("REFUSED", |queue| queue.refused_attempts);
    }
    if queues.iter().any(|queue| queue.stopped_attempts > 0) {
        table = table.right("STOPPED", |queue| queue.stopped_attempts);
    }

    let table = table
        .right("OLDEST", |queue| queue.figure(or_dash(queue.oldest_ms.map(age))))
        .right("IN/S", |queue| format!("{:.1}", queue.enqueue_rate_per_s))
        .right("OUT/S", |queue| format!("{:.1}", queue.done_rate_per_s))
        .optional(&["IN/S", "OUT/S", "DONE", "ENGINE"])
        .notes(Queue::obstacles);
    // Usually, all queues have the same engine. Then one line names it.
    let mut engines: Vec<String> = queues.iter().map(engine).collect();
    engines.dedup();
    match engines.as_slice() {
        [same] => table.footer([format!("engine: {}", escape(same))]),
        _ => table.left("ENGINE", engine),
    }
}

/// Formats the engine of a queue with its durability: `Redis 7.2.4, disk`.
fn engine(queue: &Queue) -> String {
    let Some(engine) = &queue.engine else {
        return "-".to_owned();
    };
    let problem = prefixed("; ", engine.problem.as_ref());
    format!("{}, {}{problem}", engine.name, engine.durability)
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
            "without_consumer": true, "consumer_problem": "set `handler`", "messages_max": 3, "lag": 0,
            "engine": {"name": "Redis 7.2.4", "address": "localhost", "durability": "disk", "settings": []},
        }))
        .unwrap();
        let same = queues(std::slice::from_ref(&queue)).render();
        assert!(same.lines().all(|line| line.len() <= 80), "{same}");
        let notes = "news: no consumer: set `handler`\n\
                     news: full: new messages are refused; delete some, or raise `max_messages`\n";
        assert!(
            same.ends_with(&format!("\n\n{notes}engine: Redis 7.2.4, disk\n")),
            "{same}"
        );
        let mut other = queue.clone();
        other.engine.as_mut().unwrap().name = "SQLite 3.51.3".to_owned();
        let different = queues(&[queue, other]).render();
        assert!(different.contains("  SQLite 3.51.3, disk\n"), "{different}");
    }
}
