//! `/metrics`: all metrics in OpenMetrics 1.0, or in the text format of Prometheus if the client prefers that.
//!
//! All calls are counted, including unsampled ones. Latency histograms range from 1 µs to 100 s, because calls within a
//! process take microseconds. Their sums are computed from buckets and can be off by 1.6 %. Each latency bucket has the
//! newest matching trace in the trace store as its exemplar.

mod canaries;
mod openmetrics;
mod policies;
mod queues;

use std::collections::BTreeMap;

use axum::response::{IntoResponse, Response};
use cleave_protocol::api::attention::Concern;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::machines::MachineState;
use cleave_protocol::api::nodes::NodeState;
use cleave_router::edges::{EdgeKey, Latencies};
use cleave_traces::{BUCKET_BOUNDS_NS, Exemplar};
use http::HeaderMap;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};

use super::Context;
use super::api::attention::concerns;
use super::state::AppState;
use openmetrics::MetricKind::{Counter, Gauge, Histogram, Info};
use openmetrics::{Format, Labels, MetricsWriter};

pub(super) async fn show(app: AppState, headers: HeaderMap) -> Response {
    let format = Format::negotiate(&headers);
    // All three wait for servers that do not answer.
    let (of_home, listing, outbox) = tokio::join!(
        app.home.concerns(),
        app.queues.sample(),
        app.queues.sample_outbox()
    );
    app.home.measure_memory().await;
    let mut text = MetricsWriter::new(format);
    node(&mut text, &app);
    nodes(&mut text, &app);
    machines(&mut text, &app);
    rejections(&mut text, &app);
    edges(&mut text, &app);
    policies::write(&mut text, &app);
    queues::write(&mut text, &app.queues, &listing, outbox);
    attention(&mut text, concerns(&app, of_home, &listing));
    handlers(&mut text, &app);
    canaries::write(&mut text, &app);
    websockets(&mut text, &app);
    let headers = [(CONTENT_TYPE, format.media_type()), (CACHE_CONTROL, "no-store")];
    (headers, text.finish()).into_response()
}

fn node(text: &mut MetricsWriter, context: &Context) {
    let status = context.home.status();
    text.family("cleave_build", Info, "Version of Cleave.");
    text.sample(&[("version", &status.version)], 1.0);
    let spans = status.spans;
    let (stored_lines, failed_lines) = context.logs.counts();
    let dropped_lines = failed_lines + context.recorder.dropped_log_lines();
    text.single(
        "cleave_spans_finished",
        Counter,
        "Finished spans on all nodes.",
        spans.finished,
    );
    text.single("cleave_spans_recorded", Counter, "Stored spans.", spans.recorded);
    text.single(
        "cleave_spans_dropped",
        Counter,
        "Spans dropped because a buffer was full or a limit was reached.",
        spans.dropped,
    );
    text.single(
        "cleave_log_lines_stored",
        Counter,
        "Stored log lines of handlers.",
        stored_lines,
    );
    text.single(
        "cleave_log_lines_dropped",
        Counter,
        "Log lines of handlers that could not be written to disk, or that came too fast for the home node.",
        dropped_lines,
    );
    text.single(
        "cleave_trace_store_bytes",
        Gauge,
        "Size of the trace store.",
        spans.stored_bytes,
    );
    text.single(
        "cleave_trace_blocks_read",
        Counter,
        "Blocks of spans that were read from the trace store. Most traces have one.",
        cleave_traces::blocks_read(),
    );
    if let Some(otlp) = status.otlp {
        text.family(
            "cleave_otlp_spans",
            Counter,
            "Spans received and exported with OTLP.",
        );
        let export = otlp.export.unwrap_or_default();
        for (direction, outcome, value) in [
            ("in", "taken", otlp.received),
            ("in", "refused", otlp.refused),
            ("out", "taken", export.sent),
            ("out", "dropped", export.dropped),
        ] {
            text.sample(&[("way", direction), ("outcome", outcome)], value);
        }
    }
}

fn attention(text: &mut MetricsWriter, concerns: Vec<Concern>) {
    let help = "Number of entries about an object in the list of `cleave status`.";
    text.family("cleave_attention", Gauge, help);
    let mut counts = BTreeMap::new();
    for concern in concerns {
        *counts.entry((concern.kind, concern.name)).or_insert(0.0) += 1.0;
    }
    for ((kind, name), count) in counts {
        text.sample(&[("kind", &kind), ("name", &name)], count);
    }
}

fn nodes(text: &mut MetricsWriter, context: &Context) {
    text.each(context.home.nodes(), |node| vec![("node", node.name.to_string())])
        .metric(
            "cleave_node_up",
            Gauge,
            "1 if the node accepts calls, otherwise 0.",
            |node| node.state == NodeState::Ready,
        )
        .metric(
            "cleave_node_cpu_seconds",
            Counter,
            "CPU time of a node's process.",
            |node| node.cpu_seconds,
        )
        .metric(
            "cleave_node_api_cpu_seconds",
            Counter,
            "Part of a node's CPU time that was used for the web UI and the API.",
            |node| node.api_cpu_seconds,
        )
        .metric(
            "cleave_node_memory_bytes",
            Gauge,
            "Memory of a node's process, with its share of shared pages (PSS).",
            |node| node.memory_bytes,
        )
        .metric(
            "cleave_node_resident_bytes",
            Gauge,
            "Resident memory of a node's process, with all shared pages (RSS).",
            |node| node.resident_bytes,
        )
        .metric_by(
            "cleave_node_quic_bytes",
            Counter,
            "Bytes that a node sent to and received from other nodes.",
            "way",
            |node| {
                [
                    ("sent", node.network_bytes_sent),
                    ("received", node.network_bytes_received),
                ]
            },
        );
}

/// A node without a cluster has none of these metrics.
fn machines(text: &mut MetricsWriter, context: &Context) {
    let Some(machines) = &context.machines else {
        return;
    };
    text.each(machines.list(), |machine| {
        vec![("machine", machine.name.to_string())]
    })
    .metric(
        "cleave_machine_up",
        Gauge,
        "1 if the home node reaches the machine, otherwise 0.",
        |machine| !matches!(machine.state, MachineState::Joining | MachineState::Lost),
    )
    .metric(
        "cleave_machine_clock_offset_seconds",
        Gauge,
        "Time by which the clock of the machine is ahead of the home node's.",
        |machine| machine.clock_offset_ns as f64 / 1e9,
    );
}

fn rejections(text: &mut MetricsWriter, context: &Context) {
    text.each(context.home.rejections(), |(node, _)| {
        vec![("node", node.to_string())]
    })
    .metric_by(
        "cleave_node_rejections",
        Counter,
        "Connections and calls of other nodes that a node rejected, by reason.",
        "reason",
        |(_, counts)| {
            [
                ("unauthenticated", counts.unauthenticated),
                ("malformed", counts.malformed),
                ("unauthorized", counts.unauthorized),
            ]
        },
    );
}

fn edge_labels(edge: &EdgeKey) -> Labels {
    vec![
        ("caller", edge.caller.to_string()),
        ("callee", edge.callee.to_string()),
        ("interface", edge.interface.to_string()),
    ]
}

/// Divides calls by their outcome. `err` is an error value that the callee returned. `failed` calls returned nothing,
/// or an HTTP status of 500 or more.
fn outcomes(calls: u64, returned_errors: u64, failed: u64) -> [(&'static str, u64); 3] {
    let succeeded = calls.saturating_sub(returned_errors + failed);
    [("ok", succeeded), ("err", returned_errors), ("failed", failed)]
}

fn edges(text: &mut MetricsWriter, context: &Context) {
    let edges = context.edges.snapshot();
    edge_percentiles(text, &edges);
    text.each(edges, |edge| edge_labels(&edge.into()))
        .metric_by(
            "cleave_edge_calls",
            Counter,
            "Calls of an interface by a handler, by outcome.",
            "outcome",
            |edge| outcomes(edge.calls, edge.returned_errors, edge.errors),
        )
        .metric_by(
            "cleave_edge_bytes",
            Counter,
            "Size of the arguments and results of calls.",
            "what",
            |edge| [("arguments", edge.bytes_in), ("results", edge.bytes_out)],
        )
        .metric_by(
            "cleave_edge_transport",
            Gauge,
            "Transport of an edge's newest call. The value is always 1.",
            "transport",
            |edge| [(edge.transport.as_str(), 1.0)],
        );
    let help = "Latency of calls, measured by the caller.";
    text.family("cleave_edge_latency_seconds", Histogram, help);
    for (key, latencies) in context.edges.latencies() {
        let exemplars = context.traces.exemplars(&key.name(), &key.callee);
        histogram(text, &edge_labels(&key), &latencies, &exemplars);
    }
}

fn edge_percentiles(text: &mut MetricsWriter, edges: &[Edge]) {
    let placed = edges
        .iter()
        .flat_map(|edge| edge.placements.iter().map(move |placed| (edge, placed)));
    text.each(Vec::from_iter(placed), |(edge, placed)| {
        let mut labels = edge_labels(&EdgeKey::from(*edge));
        labels.push(("placement", placed.placement.clone()));
        labels
    })
    .metric_by(
        "cleave_edge_placement_latency_seconds",
        Gauge,
        "Percentiles of the latency of calls in the last placement of each kind.",
        "percentile",
        |(_, placed)| {
            [
                ("50", placed.latency_ns.p50 as f64 / 1e9),
                ("99", placed.latency_ns.p99 as f64 / 1e9),
            ]
        },
    );
}

fn histogram(text: &mut MetricsWriter, labels: &Labels, latencies: &Latencies, exemplars: &[Exemplar]) {
    let mut count = 0u64;
    let mut sum_ns = 0.0;
    let mut pairs = latencies.iter().peekable();
    let mut exemplars = exemplars.iter().peekable();
    for (bound, bound_text) in BUCKET_BOUNDS_NS {
        while let Some((ns, calls)) = pairs.next_if(|(ns, _)| *ns <= bound) {
            count += calls;
            sum_ns += *ns as f64 * *calls as f64;
        }
        text.bucket(labels, bound_text, count, bucket_exemplar(&mut exemplars, bound));
    }
    for (ns, calls) in pairs {
        count += calls;
        sum_ns += *ns as f64 * *calls as f64;
    }
    text.bucket(labels, "+Inf", count, bucket_exemplar(&mut exemplars, u64::MAX));
    text.count_and_sum(labels, count, sum_ns / 1e9);
}

/// Returns the exemplar with the highest latency in a bucket. Exemplars of lower buckets must be consumed already.
fn bucket_exemplar<'e>(
    exemplars: &mut std::iter::Peekable<impl Iterator<Item = &'e Exemplar>>,
    bound_ns: u64,
) -> Option<&'e Exemplar> {
    std::iter::from_fn(|| exemplars.next_if(|one| one.latency_ns <= bound_ns)).last()
}

fn handlers(text: &mut MetricsWriter, context: &Context) {
    text.each(context.home.handlers(), |handler| {
        vec![("handler", handler.name.to_string())]
    })
    .metric_by(
        "cleave_handler_instances",
        Gauge,
        "Instances of a handler, on all nodes.",
        "state",
        |handler| {
            [
                ("idle", handler.stats.instances_idle),
                ("busy", handler.stats.instances_busy),
            ]
        },
    )
    .metric(
        "cleave_handler_instances_made",
        Counter,
        "Instances created.",
        |handler| handler.stats.instances_created,
    )
    .metric(
        "cleave_handler_instances_cold",
        Counter,
        "Cold starts: instances that a call had to wait for.",
        |handler| handler.stats.instances_cold,
    );
}

fn websockets(text: &mut MetricsWriter, context: &Context) {
    let help = "Open WebSocket connections of a handler.";
    text.family("cleave_websocket_connections", Gauge, help);
    for (handler, count) in context.websockets.counts() {
        text.sample(&[("handler", handler.as_str())], count as f64);
    }
}

#[cfg(test)]
mod tests;
