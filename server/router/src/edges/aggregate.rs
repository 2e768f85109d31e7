//! `Aggregate`: edge counters of all nodes, kept by the home node.
//!
//! Counters of a node are totals since its start, so new ones replace the previous ones. When a node restarts, the
//! totals of its earlier incarnation are added to the past totals. A node that ended keeps its entry, so that late
//! counters are still counted once.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use protocol::api::edges::Edge;
use protocol::control::EdgeMetrics;
use protocol::{NodeName, Transport};

use super::counters::{CounterTotals, EdgeCounters};
use super::rate::EdgeRate;
use super::{EDGES_MAX, EdgeKey, Latencies};

/// Merged counters, in addition to the home node's own.
#[derive(Debug, Default)]
pub(super) struct Aggregate {
    nodes: HashMap<NodeName, NodeCounters>,
    edges: HashMap<EdgeKey, AggregateEdge>,
}

#[derive(Debug, Default)]
struct NodeCounters {
    incarnation: u64,
    edges: HashMap<EdgeKey, EdgeMetrics>,
}

/// Data of one edge that any node has called.
#[derive(Debug, Default)]
struct AggregateEdge {
    /// Totals of ended incarnations.
    past: Option<Box<CounterTotals>>,
    /// Transport of the last call, if known.
    transport: Option<Transport>,
    /// Number of the home node's own calls when `transport` was last updated.
    local_calls: u64,
    rate: EdgeRate,
}

impl Aggregate {
    pub(super) fn merge_node(&mut self, node: &NodeName, incarnation: u64, metrics: Vec<EdgeMetrics>) {
        let counters = self.nodes.entry(node.clone()).or_default();
        if incarnation < counters.incarnation {
            return;
        }
        if incarnation > counters.incarnation {
            let previous = std::mem::take(&mut counters.edges);
            counters.incarnation = incarnation;
            for (key, metrics) in previous {
                let edge = self.edges.entry(key).or_default();
                add_counters(edge.past.get_or_insert_default(), &metrics);
            }
        }
        for metrics in metrics {
            let key = EdgeKey {
                caller: metrics.caller.clone(),
                callee: metrics.callee.clone(),
                interface: metrics.interface.clone(),
            };
            let calls_before = counters.edges.get(&key).map_or(0, |before| before.calls);
            let is_new = !self.edges.contains_key(&key);
            if metrics.calls <= calls_before || (is_new && self.edges.len() >= EDGES_MAX) {
                continue;
            }
            self.edges.entry(key.clone()).or_default().transport = Some(metrics.transport);
            counters.edges.insert(key, metrics);
        }
    }

    /// Samples all counters for the rates.
    pub(super) fn sample(&mut self, local: &BTreeMap<EdgeKey, Arc<EdgeCounters>>, unix_ns: u64) {
        for (key, counters) in local {
            let (calls, _) = counters.calls_and_errors();
            let edge = self.edges.entry(key.clone()).or_default();
            if calls > edge.local_calls {
                edge.local_calls = calls;
                edge.transport = Some(counters.transport());
            }
        }
        let sums: Vec<(EdgeKey, (u64, u64))> = self
            .edges
            .keys()
            .map(|key| (key.clone(), self.calls_and_errors(local, key)))
            .collect();
        for (key, (calls, errors)) in sums {
            if let Some(edge) = self.edges.get_mut(&key) {
                edge.rate.sample(unix_ns, calls, errors);
            }
        }
    }

    pub(super) fn snapshot(
        &mut self,
        local: &BTreeMap<EdgeKey, Arc<EdgeCounters>>,
        unix_ns: u64,
    ) -> Vec<Edge> {
        self.sample(local, unix_ns);
        let keys: BTreeSet<&EdgeKey> = self.edges.keys().collect();
        keys.into_iter()
            .map(|key| self.edge(local, key, unix_ns))
            .filter(|edge| edge.calls > 0)
            .collect()
    }

    pub(super) fn latencies(
        &mut self,
        local: &BTreeMap<EdgeKey, Arc<EdgeCounters>>,
        unix_ns: u64,
    ) -> Vec<(EdgeKey, Latencies)> {
        self.sample(local, unix_ns);
        let keys: BTreeSet<&EdgeKey> = self.edges.keys().collect();
        keys.into_iter()
            .map(|key| (key.clone(), self.edge_totals(local, key).latency.middles()))
            .filter(|(_, latencies)| !latencies.is_empty())
            .collect()
    }

    /// Returns the totals of each edge, with the transport of its last call.
    pub(super) fn totals_by_edge(
        &self,
        local: &BTreeMap<EdgeKey, Arc<EdgeCounters>>,
    ) -> Vec<(EdgeKey, CounterTotals, Transport)> {
        let keys: BTreeSet<&EdgeKey> = self.edges.keys().collect();
        keys.into_iter()
            .map(|key| (key.clone(), self.edge_totals(local, key), self.transport(key)))
            .collect()
    }

    fn transport(&self, key: &EdgeKey) -> Transport {
        let transport = self.edges.get(key).and_then(|edge| edge.transport);
        transport.unwrap_or(Transport::Direct)
    }

    /// Sums the counters of an edge over all nodes and incarnations.
    fn edge_totals(&self, local: &BTreeMap<EdgeKey, Arc<EdgeCounters>>, key: &EdgeKey) -> CounterTotals {
        let mut totals = local
            .get(key)
            .map(|counters| counters.totals())
            .unwrap_or_default();
        if let Some(past) = self.edges.get(key).and_then(|edge| edge.past.as_deref()) {
            totals.errors += past.errors;
            totals.errs += past.errs;
            totals.bytes_in += past.bytes_in;
            totals.bytes_out += past.bytes_out;
            totals.latency.merge(&past.latency);
        }
        for node in self.nodes.values() {
            if let Some(metrics) = node.edges.get(key) {
                add_counters(&mut totals, metrics);
            }
        }
        totals
    }

    fn edge(&self, local: &BTreeMap<EdgeKey, Arc<EdgeCounters>>, key: &EdgeKey, unix_ns: u64) -> Edge {
        let totals = self.edge_totals(local, key);
        let aggregate_edge = self.edges.get(key);
        let (calls, errors) = self.calls_and_errors(local, key);
        let (rate_per_s, error_rate_per_s) =
            aggregate_edge.map_or((0.0, 0.0), |edge| edge.rate.per_second(unix_ns, calls, errors));
        Edge {
            caller: key.caller.clone(),
            callee: key.callee.clone(),
            interface: key.interface.clone(),
            transport: self.transport(key),
            calls: totals.calls(),
            errors: totals.errors,
            returned_errors: totals.errs,
            rate_per_s,
            error_rate_per_s,
            bytes_in: totals.bytes_in,
            bytes_out: totals.bytes_out,
            latency_ns: totals.latency.to_latency(),
            queue: None,
            policy: None,
            policy_status: None,
            policy_actions: Vec::new(),
            configured_transport: None,
        }
    }

    fn calls_and_errors(&self, local: &BTreeMap<EdgeKey, Arc<EdgeCounters>>, key: &EdgeKey) -> (u64, u64) {
        let own_counts = local
            .get(key)
            .map_or((0, 0), |counters| counters.calls_and_errors());
        let past_counts = self
            .edges
            .get(key)
            .and_then(|edge| edge.past.as_deref())
            .map_or((0, 0), |past| (past.calls(), past.errors));
        let node_counts = self
            .nodes
            .values()
            .filter_map(|node| node.edges.get(key))
            .fold((0, 0), |(calls, errors), metrics| {
                (calls + metrics.calls, errors + metrics.errors)
            });
        (
            own_counts.0 + past_counts.0 + node_counts.0,
            own_counts.1 + past_counts.1 + node_counts.1,
        )
    }
}

fn add_counters(totals: &mut CounterTotals, metrics: &EdgeMetrics) {
    totals.errors += metrics.errors;
    totals.errs += metrics.returned_errors;
    totals.bytes_in += metrics.bytes_in;
    totals.bytes_out += metrics.bytes_out;
    for (ns, count) in &metrics.latency_ns {
        totals.latency.add(*ns, *count);
    }
}
