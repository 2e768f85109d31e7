//! Metrics of both versions of each handler with a running canary. They count from the start of that canary.

use cleave_protocol::api::canaries::CanaryState;

use super::openmetrics::MetricKind::{Counter, Gauge};
use super::openmetrics::MetricsWriter;
use super::outcomes;
use crate::Context;

pub(super) fn write(text: &mut MetricsWriter, context: &Context) {
    let mut canaries = context.home.canaries();
    canaries.retain(|canary| canary.state == CanaryState::Running);
    if canaries.is_empty() {
        return;
    }
    let help = "Share of the calls or keys that the canary of a handler gets.";
    text.family("cleave_canary_share", Gauge, help);
    let mut versions = Vec::new();
    for canary in &canaries {
        text.sample(&[("handler", canary.handler.as_str())], canary.share);
        versions.push((&canary.handler, "stable", &canary.stable));
        versions.push((&canary.handler, "canary", &canary.canary));
    }
    let seconds = |ns: Option<u64>| ns.map(|ns| ns as f64 / 1e9);
    text.each(versions, |(handler, role, stats)| {
        vec![
            ("handler", handler.to_string()),
            ("role", role.to_string()),
            ("version", stats.version.clone()),
        ]
    })
    .metric_by(
        "cleave_canary_calls",
        Counter,
        "Calls of each version of a handler with a canary, by outcome.",
        "outcome",
        |(.., stats)| outcomes(stats.calls, stats.returned_errors, stats.failed),
    )
    .metric_by(
        "cleave_canary_latency_seconds",
        Gauge,
        "Percentiles of the latency of each version since the start of the canary.",
        "percentile",
        |(.., stats)| [("50", seconds(stats.p50_ns)), ("99", seconds(stats.p99_ns))],
    );
}
