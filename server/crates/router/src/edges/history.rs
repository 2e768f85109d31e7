//! `History`: the last hour of each edge in buckets of ten seconds, with node events and placements.
//!
//! It is kept in memory and lost with the process. Its size is bounded: further edges are left out and counted, and the
//! oldest events are dropped. The percentiles of a bucket cover the calls that ended in it. Calls of children are
//! counted when the home node receives them, at most some seconds later.

use std::collections::{BTreeMap, VecDeque};

use cleave_common::histogram::{Histogram, middle};
use cleave_protocol::api::history::{
    BucketErrors, EdgeHistory, History as HistoryResponse, NodeChange, NodeEvent, PlacementSnapshot,
};
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::{ErrorCounts, HandlerName, NodeName, Transport};

use super::EdgeKey;
use super::counters::CounterTotals;

/// Length of a bucket.
const BUCKET_MS: u64 = 10_000;
/// Number of buckets: one hour.
const BUCKETS_MAX: u64 = 360;
/// Maximum number of edges. Each takes about 42 KB, so 22 MB in total.
const EDGES_MAX: usize = 512;
/// Maximum number of events. It is enough for one hour of a node that dies every few seconds.
const EVENTS_MAX: usize = 1_000;
/// Maximum number of placement changes.
const PLACEMENTS_MAX: usize = 200;
/// Maximum number of list entries in a response. Beyond that, buckets are combined.
const RESPONSE_ENTRIES_MAX: u64 = 40_000;

/// History of edges, nodes and placements.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Number of the open bucket, counted from the Unix epoch. 0 before the first sample.
    open: u64,
    /// First bucket that was recorded completely.
    first: u64,
    pub(super) edges: BTreeMap<EdgeKey, EdgeSeries>,
    omitted_edges: u32,
    nodes: BTreeMap<NodeName, (u64, NodeState)>,
    events: VecDeque<NodeEvent>,
    placements: VecDeque<PlacementSnapshot>,
    /// Clock adjustment that has been applied to the stored times.
    clock_adjustment_ms: i64,
}

/// History of one edge.
#[derive(Debug, Default)]
pub(super) struct EdgeSeries {
    /// Latencies at the beginning of the open bucket.
    latency_before: Histogram,
    errors_before: ErrorCounts,
    points: VecDeque<Point>,
}

/// One bucket with calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Point {
    bucket: u64,
    calls: u32,
    errors: ErrorCounts,
    p50_ns: u64,
    p99_ns: u64,
    transport: Transport,
}

impl History {
    /// Shifts stored times after the machine's clock was set back, because they came from a clock that was ahead.
    pub(super) fn apply_clock_adjustment(&mut self, adjustment_ms: i64) {
        let buckets = (adjustment_ms - self.clock_adjustment_ms) / BUCKET_MS.cast_signed();
        let by_ms = buckets * BUCKET_MS.cast_signed();
        self.clock_adjustment_ms += by_ms;
        if buckets >= 0 {
            return;
        }
        self.open = self.open.saturating_add_signed(buckets);
        self.first = self.first.saturating_add_signed(buckets);
        let points = self.edges.values_mut().flat_map(|series| &mut series.points);
        points.for_each(|point| point.bucket = point.bucket.saturating_add_signed(buckets));
        let events = self.events.iter_mut().map(|event| &mut event.unix_ms);
        let placements = self.placements.iter_mut().map(|snapshot| &mut snapshot.unix_ms);
        events
            .chain(placements)
            .for_each(|unix_ms| *unix_ms = unix_ms.saturating_add_signed(by_ms));
    }

    /// Returns true if the open bucket has ended, so that [`History::close`] must be called.
    pub(super) fn is_due(&self, unix_ms: u64) -> bool {
        unix_ms / BUCKET_MS > self.open
    }

    /// Closes the open bucket with the current totals.
    pub(super) fn close(&mut self, unix_ms: u64, totals: Vec<(EdgeKey, CounterTotals, Transport)>) {
        let is_first = self.open == 0;
        let bucket = self.open;
        self.open = unix_ms / BUCKET_MS;
        if is_first {
            self.first = self.open;
        }
        self.omitted_edges = 0;
        for (key, counts, transport) in totals {
            if self.edges.len() >= EDGES_MAX && !self.edges.contains_key(&key) {
                self.omitted_edges += 1;
                continue;
            }
            let series = self.edges.entry(key).or_default();
            // Calls from before the first sample belong to no bucket.
            let point = series.close_bucket(bucket, counts, transport);
            series.points.extend(point.filter(|_| !is_first));
            let oldest = self.open.saturating_sub(BUCKETS_MAX);
            while series.points.front().is_some_and(|point| point.bucket < oldest) {
                series.points.pop_front();
            }
        }
    }

    /// Records changes of nodes and of the placement since the last call.
    pub(super) fn record_topology(&mut self, unix_ms: u64, nodes: &[Node], status: &PlacementStatus) {
        for node in nodes {
            let current = (node.incarnation, node.state);
            let previous = self.nodes.insert(node.name.clone(), current);
            if previous == Some(current) {
                continue;
            }
            // The process ended and another one started between two calls.
            let has_restarted = previous.is_some_and(|(incarnation, state)| {
                incarnation < node.incarnation && state != NodeState::Down && node.state != NodeState::Down
            });
            if has_restarted {
                // Only a crash leaves an error. A comparison of placements replaces processes on purpose.
                let end = if node.last_error.is_some() { NodeChange::Down } else { NodeChange::Gone };
                self.record_node_change(unix_ms, node, end);
            }
            self.record_node_change(unix_ms, node, node_change(node.state));
        }
        let removed = self
            .nodes
            .extract_if(.., |name, _| !nodes.iter().any(|node| node.name == *name));
        for (name, (incarnation, _)) in Vec::from_iter(removed) {
            self.push_event(NodeEvent {
                unix_ms,
                node: name,
                incarnation,
                change: NodeChange::Gone,
                reason: None,
            });
        }
        let handlers: BTreeMap<HandlerName, NodeName> = status
            .handlers
            .iter()
            .filter_map(|(name, place)| Some((name.clone(), place.node.clone()?)))
            .collect();
        if self
            .placements
            .back()
            .is_none_or(|last| last.handlers != handlers)
        {
            self.placements.push_back(PlacementSnapshot {
                unix_ms,
                placement: status.actual.mode.as_str().to_owned(),
                handlers,
            });
            let excess = self.placements.len().saturating_sub(PLACEMENTS_MAX);
            self.placements.drain(..excess);
        }
    }

    fn record_node_change(&mut self, unix_ms: u64, node: &Node, change: NodeChange) {
        let reason = node.last_error.clone().filter(|_| change == NodeChange::Down);
        self.push_event(NodeEvent {
            unix_ms,
            node: node.name.clone(),
            incarnation: node.incarnation,
            change,
            reason,
        });
    }

    fn push_event(&mut self, event: NodeEvent) {
        self.events.push_back(event);
        let excess = self.events.len().saturating_sub(EVENTS_MAX);
        self.events.drain(..excess);
    }

    /// Returns the placement at a time, or the oldest known one if the time is earlier.
    pub(super) fn placement_at(&self, unix_ms: u64) -> Option<PlacementSnapshot> {
        let before = self
            .placements
            .iter()
            .rev()
            .find(|snapshot| snapshot.unix_ms <= unix_ms);
        before.or_else(|| self.placements.front()).cloned()
    }

    /// Returns the calls per second of an edge between two times, as far as they are recorded. Returns `None` if they are
    /// not.
    pub(super) fn rate_between(
        &self,
        key: &EdgeKey,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> Option<f64> {
        let oldest = self.open.saturating_sub(BUCKETS_MAX).max(self.first);
        let first = since_ms.map_or(oldest, |ms| (ms / BUCKET_MS).max(oldest));
        let end = until_ms.map_or(self.open, |ms| ms.div_ceil(BUCKET_MS).min(self.open));
        let buckets = end.checked_sub(first).filter(|buckets| *buckets > 0)?;
        let calls: u64 = match self.edges.get(key) {
            Some(series) => {
                let points = series
                    .points
                    .iter()
                    .filter(|point| (first..end).contains(&point.bucket));
                points.map(|point| u64::from(point.calls)).sum()
            }
            None if self.omitted_edges > 0 => return None,
            None => 0,
        };
        Some(calls as f64 * 1e3 / (buckets * BUCKET_MS) as f64)
    }

    /// Returns the history of the last minutes.
    pub(super) fn recent(&self, minutes: u64) -> HistoryResponse {
        let requested = (minutes * 60_000 / BUCKET_MS).min(BUCKETS_MAX);
        let first = self.open.saturating_sub(requested).max(self.first);
        let count = self.open.saturating_sub(first);
        let edges: Vec<(&EdgeKey, &EdgeSeries)> = self
            .edges
            .iter()
            .filter(|(_, series)| series.points.iter().any(|point| point.bucket >= first))
            .collect();
        // Combine as many buckets as necessary to limit the size of the response.
        let factor = (edges.len() as u64 * count).div_ceil(RESPONSE_ENTRIES_MAX).max(1);
        let buckets = count.div_ceil(factor);
        let first_unix_ms = first * BUCKET_MS;
        let edges = edges
            .into_iter()
            .map(|(key, series)| series.to_api(key, first, buckets, factor));
        let (mut requests, edges): (Vec<_>, _) =
            edges.partition(|edge| edge.callee == HandlerName::ingress());
        HistoryResponse {
            bucket_ms: BUCKET_MS * factor,
            first_unix_ms,
            buckets: u32::try_from(buckets).unwrap_or(u32::MAX),
            edges,
            requests: requests.pop(),
            left_out: self.omitted_edges,
            events: self
                .events
                .iter()
                .filter(|event| event.unix_ms >= first_unix_ms)
                .cloned()
                .collect(),
            places: self.placements.iter().cloned().collect(),
        }
    }
}

impl EdgeSeries {
    /// Returns the point of the bucket that ends now, or `None` if it had no calls.
    fn close_bucket(&mut self, bucket: u64, counts: CounterTotals, transport: Transport) -> Option<Point> {
        let errors = counts.errors.since(self.errors_before);
        self.errors_before = counts.errors;
        let mut since = counts.latency.clone();
        for (now, before) in since.buckets.iter_mut().zip(&self.latency_before.buckets) {
            *now = now.saturating_sub(*before);
        }
        self.latency_before = counts.latency;
        let calls = since.total();
        let at = |permille| since.bucket_at(permille).map_or(0, middle);
        (calls > 0).then(|| Point {
            bucket,
            calls: u32::try_from(calls).unwrap_or(u32::MAX),
            errors,
            p50_ns: at(500),
            p99_ns: at(990),
            transport,
        })
    }

    fn to_api(&self, key: &EdgeKey, first: u64, buckets: u64, factor: u64) -> EdgeHistory {
        let length = usize::try_from(buckets).unwrap_or_default();
        let last_transport = self
            .points
            .back()
            .map_or(Transport::Direct, |point| point.transport);
        let mut history = EdgeHistory {
            caller: key.caller.clone(),
            callee: key.callee.clone(),
            interface: key.interface.clone(),
            transports: vec![last_transport; length],
            transport: last_transport,
            calls: vec![0; length],
            errors: Vec::new(),
            errors_by_outcome: Vec::new(),
            p50_ns: vec![0; length],
            p99_ns: vec![0; length],
        };
        let mut errors = vec![ErrorCounts::default(); length];
        for point in self.points.iter().filter(|point| point.bucket >= first) {
            let Ok(at) = usize::try_from((point.bucket - first) / factor) else {
                continue;
            };
            if at >= length {
                continue;
            }
            // A combined bucket has the median of its busiest part and the highest p99.
            if point.calls >= history.calls[at] {
                history.p50_ns[at] = point.p50_ns;
            }
            history.p99_ns[at] = history.p99_ns[at].max(point.p99_ns);
            history.calls[at] = history.calls[at].saturating_add(point.calls);
            errors[at] += point.errors;
            history.transports[at] = point.transport;
        }
        if errors.iter().any(|counts| !counts.is_empty()) {
            let total = |counts: &ErrorCounts| u32::try_from(counts.total()).unwrap_or(u32::MAX);
            history.errors = errors.iter().map(total).collect();

            let present = (0..).zip(errors).filter(|(_, counts)| !counts.is_empty());
            history.errors_by_outcome = present
                .map(|(bucket, counts)| BucketErrors { bucket, counts })
                .collect();
        }
        if history
            .transports
            .iter()
            .all(|transport| *transport == last_transport)
        {
            history.transports.clear();
        }
        history
    }
}

fn node_change(state: NodeState) -> NodeChange {
    match state {
        NodeState::Starting => NodeChange::Starting,
        NodeState::Ready => NodeChange::Ready,
        NodeState::Draining => NodeChange::Draining,
        NodeState::Down => NodeChange::Down,
    }
}

#[cfg(test)]
mod tests;
