//! `Aggregate`: edge counters of all nodes, kept by the home node.
//!
//! Counters of a node are totals since its start. What they have grown by since its last report is added to the edge and
//! to its callee. So the sums outlast the node, and the calls of a handler outlast the edges of its removed callers. A
//! node that ended keeps its last report, so that late counters are still counted once.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::control::EdgeMetrics;
use cleave_protocol::{ErrorCounts, HandlerName, NodeName, Transport};

use super::counters::{CounterTotals, EdgeCounters};
use super::latencies::{EdgeLatencies, Growth, Period};
use super::rate::{EdgeRate, Rates};
use super::{EDGES_MAX, EdgeKey, Latencies};

/// Number of earlier placements for which a late report still counts in the percentiles.
const EARLIER_PERIODS_MAX: usize = 16;

/// Merged counters, including the home node's own.
#[derive(Debug, Default)]
pub(super) struct Aggregate {
    /// Incarnation and last report of each node.
    reports: HashMap<NodeName, (u64, HashMap<EdgeKey, EdgeMetrics>)>,
    pub(super) edges: BTreeMap<EdgeKey, AggregateEdge>,
    /// The calls of each callee. A queued call counts on the edge of its delivery.
    pub(super) callees: HashMap<HandlerName, Tally>,
    active: Period,
    /// The periods before it, the newest first.
    earlier: VecDeque<Period>,
    /// The routes that each node has confirmed. It reports its calls before it confirms the next ones.
    pub(super) node_generations: HashMap<NodeName, u64>,
}

/// Numbers of calls and of their errors.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) calls: u64,
    pub(super) errors: ErrorCounts,
    /// At the last sample.
    pub(super) rates: Rates,
    rate: EdgeRate,
}

/// Data of one edge that any node has called.
#[derive(Debug, Default)]
pub(super) struct AggregateEdge {
    local: Option<Arc<EdgeCounters>>,
    /// The calls and errors of `local` that are part of `tally`.
    local_counts: (u64, ErrorCounts),
    /// Totals of the other nodes.
    remote: Option<CounterTotals>,
    tally: Tally,
    latencies: EdgeLatencies,
    /// The calls of `local` that are part of `latencies`.
    local_latencies: Latencies,
    /// Transport of the last call.
    transport: Option<Transport>,
}

impl Aggregate {
    pub(super) fn merge_node(&mut self, node: &NodeName, incarnation: u64, metrics: Vec<EdgeMetrics>) {
        let (known, mut report) = self.reports.remove(node).unwrap_or_default();
        if incarnation > known {
            report.clear();
            self.node_generations.remove(node);
        }
        let period = self.period_of(node).cloned();

        for now in metrics.into_iter().filter(|_| incarnation >= known) {
            let key = EdgeKey::new(&now.caller, &now.callee, &now.interface);
            let before = report.get(&key);
            let is_known = before.is_some_and(|before| *before == now || before.calls > now.calls);
            if is_known || (self.edges.len() >= EDGES_MAX && !self.edges.contains_key(&key)) {
                continue;
            }
            let edge = self.edges.entry(key.clone()).or_default();
            if let Some(period) = &period
                && before.is_none_or(|before| before.calls < now.calls)
            {
                let growth = Growth {
                    before: before.map_or(&[], |before| &before.latency_ns),
                    now: &now.latency_ns,
                    transport: now.transport,
                };
                edge.latencies.add(period, growth);
            }

            let remote = edge.remote.get_or_insert_default();
            remote.combine(&now, u64::saturating_add);
            let before = before.map_or_default(|before| {
                remote.combine(before, u64::saturating_sub);
                (before.calls, before.errors)
            });
            self.count(&key, now.transport, before, (now.calls, now.errors));
            report.insert(key, now);
        }
        self.reports
            .insert(node.clone(), (incarnation.max(known), report));
    }

    pub(super) fn forget_node(&mut self, node: &NodeName) {
        self.reports.remove(node);
        self.node_generations.remove(node);
    }

    /// Returns the period in which a node has made the calls that it reports now.
    fn period_of(&self, node: &NodeName) -> Option<&Period> {
        let Some(confirmed) = self.node_generations.get(node) else {
            return Some(&self.active);
        };
        let mut periods = std::iter::once(&self.active).chain(&self.earlier);
        periods.find(|period| period.generation <= *confirmed)
    }

    /// Starts the period of a new placement.
    pub(super) fn begin(&mut self, period: Period) {
        self.earlier
            .push_front(std::mem::replace(&mut self.active, period));
        self.earlier.truncate(EARLIER_PERIODS_MAX);
    }

    /// Adds the new calls of the home node to the percentiles of the active placement.
    pub(super) fn merge_local_latencies(&mut self) {
        for edge in self.edges.values_mut() {
            let Some(local) = &edge.local else { continue };
            let (calls, _) = local.calls_and_errors();
            if calls <= edge.local_latencies.iter().map(|(_, count)| count).sum() {
                continue;
            }

            let now = local.take_reading().latencies;
            let growth = Growth {
                before: &edge.local_latencies,
                now: &now,
                transport: local.transport(),
            };
            edge.latencies.add(&self.active, growth);
            edge.local_latencies = now;
        }
    }

    /// Adds the new calls of the home node.
    pub(super) fn merge_local(&mut self, key: &EdgeKey, counters: &Arc<EdgeCounters>) {
        let edge = self.edges.entry(key.clone()).or_default();
        edge.local = Some(Arc::clone(counters));
        let now = counters.calls_and_errors();
        let before = std::mem::replace(&mut edge.local_counts, now);
        self.count(key, counters.transport(), before, now);
    }

    /// Adds the growth of a node's calls and errors.
    fn count(
        &mut self,
        key: &EdgeKey,
        transport: Transport,
        before: (u64, ErrorCounts),
        now: (u64, ErrorCounts),
    ) {
        let Some(edge) = self.edges.get_mut(key).filter(|_| now != before) else {
            return;
        };
        edge.transport = Some(transport);
        let callee =
            (transport != Transport::Queue).then(|| self.callees.entry(key.callee.clone()).or_default());
        for tally in callee.into_iter().chain([&mut edge.tally]) {
            tally.calls += now.0 - before.0;
            tally.errors += now.1.since(before.1);
        }
    }

    /// Updates all rates.
    pub(super) fn sample(&mut self, now_ns: u64) {
        let of_edges = self.edges.values_mut().map(|edge| &mut edge.tally);
        for tally in of_edges.chain(self.callees.values_mut()) {
            tally.rates = tally.rate.sample(now_ns, tally.calls, tally.errors);
        }
    }

    /// Returns the edges that were called, with their totals and the transport of their last call.
    pub(super) fn totals(&self) -> impl Iterator<Item = (EdgeKey, CounterTotals, Transport)> {
        self.edges.iter().filter_map(|(key, edge)| {
            let mut totals = edge.remote.clone().unwrap_or_default();
            if let Some(local) = &edge.local {
                local.add_to(&mut totals);
            }
            Some((key.clone(), totals, edge.transport?))
        })
    }

    pub(super) fn snapshot(&mut self) -> Vec<Edge> {
        self.merge_local_latencies();

        let edges = self.totals().map(|(key, totals, transport)| {
            let edge = &self.edges[&key];
            let rates = edge.tally.rates;
            Edge {
                caller: key.caller,
                callee: key.callee,
                interface: key.interface,
                transport,
                calls: totals.calls(),
                errors: totals.errors.total(),
                errors_by_outcome: totals.errors,
                returned_errors: totals.errs,
                rate_per_s: rates.calls_per_s,
                error_rate_per_s: rates.errors_per_s,
                recent_errors: rates.errors,
                bytes_in: totals.bytes_in,
                bytes_out: totals.bytes_out,
                latency_ns: edge.latencies.of(&self.active),
                placements: edge.latencies.by_placement(&self.active),
                queue: None,
                policy: None,
                policy_status: None,
                policy_actions: Vec::new(),
                configured_transport: None,
            }
        });
        edges.collect()
    }
}
