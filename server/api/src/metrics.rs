//! `/metrics`: all metrics in OpenMetrics 1.0, or in the text format of Prometheus if the client prefers that.
//!
//! All calls are counted, including unsampled ones. Latency histograms range from 1 µs to 100 s, because calls within a
//! process take microseconds. Their sums are computed from buckets and can be off by 1.6 %. Each latency bucket has the
//! newest matching trace in the trace store as its exemplar.

mod canaries;
mod machines;
mod openmetrics;
mod policies;
mod queues;

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use cleave_router::edges::Latencies;
use cleave_traces::Exemplar;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use protocol::api::attention::Concern;
use protocol::api::nodes::NodeState;

use super::api::attention::concerns;
use super::state::AppState;
use openmetrics::{Format, MetricKind, MetricsWriter};

/// Upper bounds of the latency buckets, in nanoseconds and as text in seconds: 1, 2.5 and 5 of each power of ten.
const BUCKET_BOUNDS_NS: [(u64, &str); 25] = [
    (1_000, "1e-06"),
    (2_500, "2.5e-06"),
    (5_000, "5e-06"),
    (10_000, "1e-05"),
    (25_000, "2.5e-05"),
    (50_000, "5e-05"),
    (100_000, "0.0001"),
    (250_000, "0.00025"),
    (500_000, "0.0005"),
    (1_000_000, "0.001"),
    (2_500_000, "0.0025"),
    (5_000_000, "0.005"),
    (10_000_000, "0.01"),
    (25_000_000, "0.025"),
    (50_000_000, "0.05"),
    (100_000_000, "0.1"),
    (250_000_000, "0.25"),
    (500_000_000, "0.5"),
    (1_000_000_000, "1.0"),
    (2_500_000_000, "2.5"),
    (5_000_000_000, "5.0"),
    (10_000_000_000, "10.0"),
    (25_000_000_000, "25.0"),
    (50_000_000_000, "50.0"),
    (100_000_000_000, "100.0"),
];

pub(super) async fn show(State(shared): State<AppState>, headers: HeaderMap) -> Response {
    let format = Format::negotiate(&headers);
    let mut text = MetricsWriter::new(format);
    node(&mut text, &shared);
    nodes(&mut text, &shared);
    machines::write(&mut text, &shared);
    rejections(&mut text, &shared);
    edges(&mut text, &shared);
    policies::write(&mut text, &shared);
    // Both wait for servers that do not answer.
    let (concerns, ()) = tokio::join!(concerns(&shared.context), queues::write(&mut text, &shared));
    attention(&mut text, concerns);
    handlers(&mut text, &shared);
    canaries::write(&mut text, &shared);
    websockets(&mut text, &shared);
    let mut response = text.finish().into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.media_type()));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn node(text: &mut MetricsWriter, shared: &AppState) {
    let status = shared.context.home.status();
    text.family("cleave_build", MetricKind::Info, "", "Version of Cleave.");
    text.sample("_info", &[("version", &status.version)], 1.0);
    let spans = status.spans;
    let (stored_lines, failed_lines) = shared.context.logs.counts();
    let dropped_lines = failed_lines + shared.context.recorder.dropped_log_lines();
    for (name, help, value) in [
        (
            "cleave_spans_finished",
            "Finished spans on all nodes.",
            spans.finished,
        ),
        ("cleave_spans_recorded", "Stored spans.", spans.recorded),
        (
            "cleave_spans_dropped",
            "Spans dropped because a buffer was full or a limit was reached.",
            spans.dropped,
        ),
        (
            "cleave_log_lines_stored",
            "Stored log lines of handlers.",
            stored_lines,
        ),
        (
            "cleave_log_lines_dropped",
            "Log lines of handlers that could not be written to disk, or that came too fast for the home node.",
            dropped_lines,
        ),
    ] {
        text.family(name, MetricKind::Counter, "", help);
        text.sample("_total", &[], value as f64);
    }
    text.family(
        "cleave_trace_store_bytes",
        MetricKind::Gauge,
        "bytes",
        "Size of the trace store.",
    );
    text.sample("", &[], spans.stored_bytes as f64);
    if let Some(otlp) = status.otlp {
        text.family(
            "cleave_otlp_spans",
            MetricKind::Counter,
            "",
            "Spans received and exported with OTLP.",
        );
        let export = otlp.export.clone().unwrap_or_default();
        for (direction, outcome, value) in [
            ("in", "taken", otlp.received),
            ("in", "refused", otlp.refused),
            ("out", "taken", export.sent),
            ("out", "dropped", export.dropped),
        ] {
            text.sample(
                "_total",
                &[("way", direction), ("outcome", outcome)],
                value as f64,
            );
        }
    }
}

fn attention(text: &mut MetricsWriter, concerns: Vec<Concern>) {
    let help = "Number of entries about an object in the list of `cleave status`.";
    text.family("cleave_attention", MetricKind::Gauge, "", help);
    let mut counts = BTreeMap::new();
    for concern in concerns {
        *counts.entry((concern.kind, concern.name)).or_default() += 1.0;
    }
    for ((kind, name), count) in counts {
        text.sample("", &[("kind", &kind), ("name", &name)], count);
    }
}

fn nodes(text: &mut MetricsWriter, shared: &AppState) {
    let nodes = shared.context.home.nodes();
    text.family(
        "cleave_node_up",
        MetricKind::Gauge,
        "",
        "1 if the node accepts calls, otherwise 0.",
    );
    for node in &nodes {
        text.sample(
            "",
            &[("node", node.name.as_str())],
            f64::from(u8::from(node.state == NodeState::Ready)),
        );
    }
    text.family(
        "cleave_node_cpu_seconds",
        MetricKind::Counter,
        "seconds",
        "CPU time of a node's process.",
    );
    for node in &nodes {
        text.sample("_total", &[("node", node.name.as_str())], node.cpu_seconds);
    }
    text.family(
        "cleave_node_resident_bytes",
        MetricKind::Gauge,
        "bytes",
        "Resident memory of a node's process.",
    );
    for node in &nodes {
        text.sample("", &[("node", node.name.as_str())], node.resident_bytes as f64);
    }
    text.family(
        "cleave_node_quic_bytes",
        MetricKind::Counter,
        "bytes",
        "Bytes that a node sent to and received from other nodes.",
    );
    for node in &nodes {
        for (direction, bytes) in [
            ("sent", node.network_bytes_sent),
            ("received", node.network_bytes_received),
        ] {
            text.sample(
                "_total",
                &[("node", node.name.as_str()), ("way", direction)],
                bytes as f64,
            );
        }
    }
}

fn rejections(text: &mut MetricsWriter, shared: &AppState) {
    text.family(
        "cleave_node_rejections",
        MetricKind::Counter,
        "",
        "Connections and calls of other nodes that a node rejected, by reason.",
    );
    for (node, rejections) in shared.context.home.rejections() {
        for (reason, count) in [
            ("unauthenticated", rejections.unauthenticated),
            ("malformed", rejections.malformed),
            ("unauthorized", rejections.unauthorized),
        ] {
            text.sample(
                "_total",
                &[("node", node.as_str()), ("reason", reason)],
                count as f64,
            );
        }
    }
}

fn edges(text: &mut MetricsWriter, shared: &AppState) {
    let edges = shared.context.edges.snapshot();
    let labels = |edge: &protocol::api::edges::Edge| {
        [
            ("caller", edge.caller.to_string()),
            ("callee", edge.callee.to_string()),
            ("interface", edge.interface.to_string()),
        ]
    };
    text.family(
        "cleave_edge_calls",
        MetricKind::Counter,
        "",
        "Calls of an interface by a handler, by outcome.",
    );
    for edge in &edges {
        let own = labels(edge);
        let succeeded = edge
            .calls
            .saturating_sub(edge.errors)
            .saturating_sub(edge.returned_errors);
        // `err` is an error value that the callee returned. `failed` calls returned nothing.
        for (outcome, count) in [
            ("ok", succeeded),
            ("err", edge.returned_errors),
            ("failed", edge.errors),
        ] {
            text.sample_with_labels("_total", &own, &[("outcome", outcome)], count as f64);
        }
    }
    text.family(
        "cleave_edge_bytes",
        MetricKind::Counter,
        "bytes",
        "Size of the arguments and results of calls.",
    );
    for edge in &edges {
        let own = labels(edge);
        for (what, bytes) in [("arguments", edge.bytes_in), ("results", edge.bytes_out)] {
            text.sample_with_labels("_total", &own, &[("what", what)], bytes as f64);
        }
    }
    text.family(
        "cleave_edge_transport",
        MetricKind::Gauge,
        "",
        "Transport of an edge's newest call. The value is always 1.",
    );
    for edge in &edges {
        text.sample_with_labels("", &labels(edge), &[("transport", edge.transport.as_str())], 1.0);
    }
    let help = "Latency of calls, measured by the caller.";
    text.family(
        "cleave_edge_latency_seconds",
        MetricKind::Histogram,
        "seconds",
        help,
    );
    for (key, latencies) in shared.context.edges.latencies() {
        let own = [
            ("caller", key.caller.to_string()),
            ("callee", key.callee.to_string()),
            ("interface", key.interface.to_string()),
        ];
        let exemplars = shared.context.traces.exemplars(&key.name(), &key.callee);
        histogram(text, &own, &latencies, &exemplars);
    }
}

fn histogram(
    text: &mut MetricsWriter,
    labels: &[(&str, String)],
    latencies: &Latencies,
    exemplars: &[Exemplar],
) {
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
    text.sample_with_labels("_count", labels, &[], count as f64);
    text.sample_with_labels("_sum", labels, &[], sum_ns / 1e9);
}

/// Returns the exemplar with the highest latency in a bucket. Exemplars of lower buckets must be consumed already.
fn bucket_exemplar<'e>(
    exemplars: &mut std::iter::Peekable<impl Iterator<Item = &'e Exemplar>>,
    bound_ns: u64,
) -> Option<&'e Exemplar> {
    std::iter::from_fn(|| exemplars.next_if(|one| one.latency_ns <= bound_ns)).last()
}

fn websockets(text: &mut MetricsWriter, shared: &AppState) {
    let help = "Open WebSocket connections of a handler.";
    text.family("cleave_websocket_connections", MetricKind::Gauge, "", help);
    for (handler, count) in shared.context.websockets.counts() {
        text.sample("", &[("handler", handler.as_str())], count as f64);
    }
}

fn handlers(text: &mut MetricsWriter, shared: &AppState) {
    let handlers = shared.context.home.handlers();
    text.family(
        "cleave_handler_instances",
        MetricKind::Gauge,
        "",
        "Instances of a handler, on all nodes.",
    );
    for handler in &handlers {
        let metrics = &handler.stats;
        for (state, count) in [("idle", metrics.instances_idle), ("busy", metrics.instances_busy)] {
            text.sample(
                "",
                &[("handler", handler.name.as_str()), ("state", state)],
                count as f64,
            );
        }
    }
    text.family(
        "cleave_handler_instances_made",
        MetricKind::Counter,
        "",
        "Instances created.",
    );
    for handler in &handlers {
        let created = handler.stats.instances_created as f64;
        text.sample("_total", &[("handler", handler.name.as_str())], created);
    }
    text.family(
        "cleave_handler_instances_cold",
        MetricKind::Counter,
        "",
        "Cold starts: instances that a call had to wait for.",
    );
    for handler in &handlers {
        let cold = handler.stats.instances_cold as f64;
        text.sample("_total", &[("handler", handler.name.as_str())], cold);
    }
}

#[cfg(test)]
mod tests;
