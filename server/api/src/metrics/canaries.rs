//! Metrics of both versions of each handler with a running canary. They count from the start of that canary.

use protocol::api::canaries::CanaryState;

use super::openmetrics::{MetricKind, MetricsWriter};
use crate::state::AppState;

pub(super) fn write(text: &mut MetricsWriter, shared: &AppState) {
    let mut canaries = shared.context.home.canaries();
    canaries.retain(|canary| canary.state == CanaryState::Running);
    if canaries.is_empty() {
        return;
    }
    let help = "Share of the calls or keys that the canary of a handler gets.";
    text.family("cleave_canary_share", MetricKind::Gauge, "", help);
    for canary in &canaries {
        text.sample("", &[("handler", canary.handler.as_str())], canary.share);
    }
    let versions = canaries.iter().flat_map(|canary| {
        [("stable", &canary.stable), ("canary", &canary.canary)].map(|(role, stats)| {
            let handler = canary.handler.to_string();
            let version = stats.version.clone();
            (
                [
                    ("handler", handler),
                    ("role", role.to_owned()),
                    ("version", version),
                ],
                stats,
            )
        })
    });
    let help = "Calls of each version of a handler with a canary, by outcome.";
    text.family("cleave_canary_calls", MetricKind::Counter, "", help);
    for (labels, stats) in versions.clone() {
        let ok = stats.calls.saturating_sub(stats.failed + stats.returned_errors);
        for (outcome, count) in [
            ("ok", ok),
            ("err", stats.returned_errors),
            ("failed", stats.failed),
        ] {
            text.sample_with_labels("_total", &labels, &[("outcome", outcome)], count as f64);
        }
    }
    let help = "Percentiles of the latency of each version since the start of the canary.";
    text.family(
        "cleave_canary_latency_seconds",
        MetricKind::Gauge,
        "seconds",
        help,
    );
    for (labels, stats) in versions {
        for (percentile, ns) in [("50", stats.p50_ns), ("99", stats.p99_ns)] {
            if let Some(ns) = ns {
                text.sample_with_labels("", &labels, &[("percentile", percentile)], ns as f64 / 1e9);
            }
        }
    }
}
