//! Metrics of the policies: their decisions on each edge, the breakers, and the ejected replicas.

use std::collections::BTreeSet;

use cleave_protocol::policy::BreakerState;

use super::edge_labels;
use super::openmetrics::MetricKind::{Counter, Gauge};
use super::openmetrics::MetricsWriter;
use crate::Context;

pub(super) fn write(text: &mut MetricsWriter, context: &Context) {
    let edges = context.router.decisions();
    text.each(&edges, |(edge, _)| edge_labels(edge))
        .metric_by(
            "cleave_policy_decisions",
            Counter,
            "Decisions of the policies about the calls of an edge, on all nodes.",
            "decision",
            |(_, status)| status.decisions.by_name(),
        )
        .metric(
            "cleave_breaker_open",
            Gauge,
            "1 if the circuit breaker of the edge lets only probes through on some node, 0 if it is closed on all.",
            |(_, status)| status.breaker.map(|state| state != BreakerState::Closed),
        );
    let help = "1 for each replica that some node has ejected.";
    text.family("cleave_replica_ejected", Gauge, help);
    let ejected = edges
        .iter()
        .flat_map(|(edge, status)| status.ejected.iter().map(|node| (&edge.callee, node)));
    for (handler, node) in ejected.collect::<BTreeSet<_>>() {
        text.sample(&[("handler", handler.as_str()), ("node", node.as_str())], 1.0);
    }
}
