//! `PodBaselines`: removes from the metrics of pods what they have counted for an earlier home process. Pure.
//!
//! Pods outlive home and report totals since their own start. So the first report of an adopted pod is only its baseline.
//! Figures that are shown for each node, such as its bytes and rejections, stay totals of the pod. Canaries need no
//! baseline, because their ids end with the home process.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cleave_common::histogram::bucket;
use cleave_protocol::control::{EdgeMetrics, InstanceMetrics, NodeMetrics};
use cleave_protocol::pod::PodReport;
use cleave_protocol::policy::{Decisions, EdgeDecisions};
use cleave_protocol::{HandlerName, NodeName};
use cleave_router::edges::EdgeKey;

/// Silence after which a process is forgotten. Pods report every few seconds.
const SILENCE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Subtracts these counters of one value from those of another.
macro_rules! subtract {
    ($now:expr, $base:expr, $($counter:ident),+) => {
        $($now.$counter = $now.$counter.saturating_sub($base.$counter);)+
    };
}

/// The baseline of each node and incarnation, with the time of its last report.
#[derive(Default)]
pub(super) struct PodBaselines(HashMap<(NodeName, u64), (Baseline, Instant)>);

#[derive(Default)]
struct Baseline {
    spans_finished: u64,
    spans_dropped: u64,
    edges: HashMap<EdgeKey, EdgeMetrics>,
    decisions: HashMap<EdgeKey, Decisions>,
    instances: HashMap<HandlerName, InstanceMetrics>,
}

impl PodBaselines {
    /// A process without routes has served no earlier home, so all that it counts is new.
    pub(super) fn note_status(&mut self, node: &NodeName, report: &PodReport) {
        if report.generation == 0 {
            self.get_or_insert(node, report.incarnation, Baseline::default);
        }
    }

    /// Leaves in the metrics what the pod has counted since its baseline.
    pub(super) fn subtract(&mut self, node: &NodeName, metrics: &mut NodeMetrics) {
        let baseline = self.get_or_insert(node, metrics.incarnation, || Baseline::of(metrics));
        subtract!(metrics, baseline, spans_finished, spans_dropped);
        baseline.subtract_edges(&mut metrics.edges);
        baseline.subtract_decisions(&mut metrics.policies.0.edges);
        baseline.subtract_instances(&mut metrics.instances);
    }

    fn get_or_insert(
        &mut self,
        node: &NodeName,
        incarnation: u64,
        first: impl FnOnce() -> Baseline,
    ) -> &mut Baseline {
        let (process, now) = ((node.clone(), incarnation), Instant::now());
        if !self.0.contains_key(&process) {
            self.0.retain(|_, (_, heard)| heard.elapsed() < SILENCE_MAX);
        }

        let (baseline, heard) = self.0.entry(process).or_insert_with(|| (first(), now));
        *heard = now;
        baseline
    }
}

/// An entry that a report lacks, or that has shrunk, counts from 0 again on the pod. So it leaves the baseline.
impl Baseline {
    fn of(metrics: &NodeMetrics) -> Self {
        let edges = metrics.edges.iter();
        let decisions = metrics.policies.0.edges.iter();
        Self {
            spans_finished: metrics.spans_finished,
            spans_dropped: metrics.spans_dropped,
            edges: edges.map(|edge| (edge_key(edge), edge.clone())).collect(),
            decisions: decisions
                .map(|edge| (decisions_key(edge), edge.status.decisions))
                .collect(),
            instances: metrics.instances.iter().cloned().collect(),
        }
    }

    fn subtract_edges(&mut self, edges: &mut Vec<EdgeMetrics>) {
        let mut known = std::mem::take(&mut self.edges);
        for now in edges.iter_mut() {
            let key = edge_key(now);
            let Some(base) = known.remove(&key).filter(|base| base.calls <= now.calls) else {
                continue;
            };
            subtract!(now, base, calls, returned_errors, bytes_in, bytes_out);
            now.errors = now.errors.since(base.errors);
            subtract_latencies(&mut now.latency_ns, &base.latency_ns);
            self.edges.insert(key, base);
        }
        edges.retain(|edge| edge.calls > 0);
    }

    fn subtract_decisions(&mut self, edges: &mut [EdgeDecisions]) {
        let mut known = std::mem::take(&mut self.decisions);
        for edge in edges {
            let Some((key, base)) = known.remove_entry(&decisions_key(edge)) else {
                continue;
            };
            let now = &mut edge.status.decisions;
            subtract!(now, base, shed, rate_limited, breaker_refused, breaker_opened);
            subtract!(now, base, retried, retry_denied, fallback, ejected);
            self.decisions.insert(key, base);
        }
    }

    fn subtract_instances(&mut self, instances: &mut [(HandlerName, InstanceMetrics)]) {
        let mut known = std::mem::take(&mut self.instances);
        for (handler, now) in instances {
            let Some(base) = known.remove(&*handler).filter(|base| base.created <= now.created) else {
                continue;
            };
            subtract!(now, base, created, cold_starts, run_ns, run_calls);
            subtract!(
                now.ended, base.ended, start, uses, fresh, idle, surplus, memory, trap
            );
            subtract!(now.ended, base.ended, callee, type_mismatch, result, deadline);
            subtract!(now.ended, base.ended, cancelled, withdrawn);
            self.instances.insert(handler.clone(), base);
        }
    }
}

/// Both histograms are ascending. They are compared by bucket, because the value of the last one follows the maximum.
fn subtract_latencies(now: &mut Vec<(u64, u64)>, base: &[(u64, u64)]) {
    let mut base = base.iter().peekable();
    now.retain_mut(|(ns, count)| {
        let known = base.next_if(|(known_ns, _)| bucket(*known_ns) == bucket(*ns));
        *count = count.saturating_sub(known.map_or(0, |(_, count)| *count));
        *count > 0
    });
}

fn edge_key(edge: &EdgeMetrics) -> EdgeKey {
    EdgeKey::new(&edge.caller, &edge.callee, &edge.interface)
}

fn decisions_key(edge: &EdgeDecisions) -> EdgeKey {
    EdgeKey::new(&edge.caller, &edge.callee, &edge.interface)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::policy::PolicyStatus;
    use cleave_protocol::{ErrorCounts, InterfaceName, Transport};

    use super::*;

    fn pod() -> NodeName {
        NodeName::parse("cart-x@a").unwrap()
    }

    /// Returns a report in which the counters have this value.
    fn totals(incarnation: u64, count: u64) -> NodeMetrics {
        let cart = HandlerName::parse("cart").unwrap();
        let interface = InterfaceName::parse("shop:cart/cart@0.1.0").unwrap();
        let edge = EdgeMetrics {
            caller: HandlerName::ingress(),
            callee: cart.clone(),
            interface: interface.clone(),
            transport: Transport::Direct,
            calls: count,
            errors: ErrorCounts {
                failed: count,
                ..ErrorCounts::default()
            },
            returned_errors: count,
            bytes_in: count,
            bytes_out: count,
            latency_ns: vec![(1_000, count)],
        };
        let mut status = PolicyStatus::default();
        status.decisions.retried = count;
        let mut instances = InstanceMetrics {
            idle: 3,
            created: count,
            cold_starts: count,
            ..InstanceMetrics::default()
        };
        instances.ended.trap = count;

        let mut metrics = NodeMetrics {
            incarnation,
            spans_finished: count,
            spans_dropped: count,
            edges: Vec::from_iter((count > 0).then_some(edge)),
            instances: vec![(cart.clone(), instances)],
            ..NodeMetrics::default()
        };
        metrics.policies.0.edges.push(EdgeDecisions {
            caller: HandlerName::ingress(),
            callee: cart,
            interface,
            status,
        });
        metrics
    }

    fn counted(baselines: &mut PodBaselines, mut metrics: NodeMetrics) -> NodeMetrics {
        baselines.subtract(&pod(), &mut metrics);
        metrics
    }

    fn status(incarnation: u64, generation: u64) -> PodReport {
        PodReport {
            incarnation,
            generation,
            ..PodReport::default()
        }
    }

    #[test]
    fn first_report_of_an_adopted_pod_is_only_the_baseline() {
        let mut baselines = PodBaselines::default();
        baselines.note_status(&pod(), &status(1, 7));

        assert_eq!(counted(&mut baselines, totals(1, 1_000)), totals(1, 0));
        assert_eq!(counted(&mut baselines, totals(1, 1_020)), totals(1, 20));
    }

    #[test]
    fn new_process_counts_from_its_start() {
        let mut baselines = PodBaselines::default();
        counted(&mut baselines, totals(1, 1_000));
        baselines.note_status(&pod(), &status(2, 0));

        assert_eq!(counted(&mut baselines, totals(2, 5)), totals(2, 5));
    }

    #[test]
    fn handler_that_returns_to_a_pod_counts_from_zero() {
        let mut baselines = PodBaselines::default();
        counted(&mut baselines, totals(1, 10));
        counted(
            &mut baselines,
            NodeMetrics {
                incarnation: 1,
                ..NodeMetrics::default()
            },
        );

        let (found, expected) = (counted(&mut baselines, totals(1, 30)), totals(1, 30));
        assert_eq!(
            (found.edges, found.instances),
            (expected.edges, expected.instances)
        );
    }
}
