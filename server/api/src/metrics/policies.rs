//! Metrics of the policies: their decisions on each edge, the breakers, and the ejected replicas.

use std::collections::BTreeSet;

use cleave_router::edges::EdgeKey;
use protocol::policy::BreakerState;

use super::openmetrics::{MetricKind, MetricsWriter};
use crate::state::AppState;

pub(super) fn write(text: &mut MetricsWriter, shared: &AppState) {
    let edges = shared.context.router.decisions();
    let labels = |edge: &EdgeKey| {
        [
            ("caller", edge.caller.to_string()),
            ("callee", edge.callee.to_string()),
            ("interface", edge.interface.to_string()),
        ]
    };
    let help = "Decisions of the policies about the calls of an edge, on all nodes.";
    text.family("cleave_policy_decisions", MetricKind::Counter, "", help);
    for (edge, status) in &edges {
        let own = labels(edge);
        for (decision, count) in status.decisions.by_name() {
            text.sample_with_labels("_total", &own, &[("decision", decision)], count as f64);
        }
    }
    let help =
        "1 if the breaker of the edge lets only probes through on some node, 0 if it is closed on all.";
    text.family("cleave_breaker_open", MetricKind::Gauge, "", help);
    for (edge, status) in &edges {
        if let Some(state) = status.breaker {
            let is_open = state != BreakerState::Closed;
            text.sample_with_labels("", &labels(edge), &[], f64::from(u8::from(is_open)));
        }
    }
    let help = "1 for each replica that some node has ejected.";
    text.family("cleave_replica_ejected", MetricKind::Gauge, "", help);
    let ejected = edges
        .iter()
        .flat_map(|(edge, status)| status.ejected.iter().map(|node| (&edge.callee, node)));
    for (handler, node) in ejected.collect::<BTreeSet<_>>() {
        text.sample("", &[("handler", handler.as_str()), ("node", node.as_str())], 1.0);
    }
}
