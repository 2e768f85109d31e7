//! `Edges`: counts all calls along each edge (caller handler → callee interface), sampled or not: calls, bytes and
//! latency.
//!
//! Recording is part of every call. A caller that holds its [`EdgeCounters`] takes no lock, allocates nothing and reads
//! no clock. Counters only grow. A child sends [`Edges::export_counters`], totals since its start, and the home node
//! merges them. They remain when the child restarts or ends. An edge is dropped with its caller or callee. Rates cover
//! the last ten seconds.
//!
//! `history` keeps the last hour. Not here: queues of edges, which the API adds.

mod active_routes;
mod aggregate;
mod counters;
mod history;
mod latencies;
mod rate;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::history::{History as PastHour, PlacementSnapshot};
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::builtin::{program, settings};
use cleave_protocol::control::{EdgeMetrics, Routes};
use cleave_protocol::{
    ErrorCounts, HandlerName, InterfaceName, NodeName, Outcome, Transport, edge_name, http_call,
};
use parking_lot::{Mutex, MutexGuard, RwLock};
use rustc_hash::FxHashMap;

use active_routes::ActiveRoutes;
use aggregate::Aggregate;
pub use counters::EdgeCounters;
use counters::Reading;
use history::History;
use latencies::Period;
use rate::EdgeRate;
pub use rate::Rates;

/// Maximum number of edges: fifty handlers that each call eighty interfaces. Calls along further edges are not counted,
/// and a warning is logged once.
pub const EDGES_MAX: usize = 4_096;

/// Interval at which the counters are sampled for the rates.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies an edge.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EdgeKey {
    pub caller: HandlerName,
    pub callee: HandlerName,
    pub interface: InterfaceName,
}

impl EdgeKey {
    pub fn new(caller: &HandlerName, callee: &HandlerName, interface: &InterfaceName) -> Self {
        Self {
            caller: caller.clone(),
            callee: callee.clone(),
            interface: interface.clone(),
        }
    }

    /// Returns the name that spans use: `checkout -> shop:email/email`.
    pub fn name(&self) -> String {
        edge_name(&self.caller, &self.interface)
    }
}

impl From<&Edge> for EdgeKey {
    fn from(edge: &Edge) -> Self {
        Self::new(&edge.caller, &edge.callee, &edge.interface)
    }
}

/// Returns true if calls to this interface make an edge. Nodes load the settings of a handler and pass on its output, so
/// these calls are not its own.
pub fn is_counted(interface: &InterfaceName) -> bool {
    [settings::INTERFACE, program::OUTPUT_INTERFACE]
        .iter()
        .all(|of_node| of_node.split('@').next() != Some(interface.unversioned()))
}

/// Latencies in ns with their counts, ascending. Each value is within 1.6 % of the latencies that it represents.
pub type Latencies = Vec<(u64, u64)>;

/// A completed call to record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompletedCall {
    pub transport: Transport,
    pub outcome: Outcome,
    /// Latency as measured by the caller.
    pub latency_ns: u64,
    /// Size of the encoded arguments.
    pub bytes_in: u64,
    /// Size of the encoded result.
    pub bytes_out: u64,
}

/// Counters of the edges of this node. On the home node they include those of all nodes.
#[derive(Debug)]
pub struct Edges {
    clock: Clock,
    created_steady_ns: u64,
    counters: RwLock<FxHashMap<EdgeKey, Arc<EdgeCounters>>>,
    aggregate: Mutex<Aggregate>,
    routes: Mutex<ActiveRoutes>,
    history: Mutex<History>,
    /// The requests of the ingress. No edge has their number: one request can be no call, or several.
    requests: EdgeCounters,
    request_rate: Mutex<EdgeRate>,
    /// Requests that got a status from 400 to 499.
    refusals: AtomicU64,
    refusal_rate: Mutex<EdgeRate>,
    limit_warning: Once,
}

impl Edges {
    /// Creates empty counters.
    pub fn new(clock: Clock) -> Self {
        Self {
            created_steady_ns: clock.steady_ns(),
            clock,
            counters: RwLock::default(),
            aggregate: Mutex::default(),
            routes: Mutex::default(),
            history: Mutex::default(),
            requests: EdgeCounters::new(),
            request_rate: Mutex::default(),
            refusals: AtomicU64::new(0),
            refusal_rate: Mutex::default(),
            limit_warning: Once::new(),
        }
    }

    /// Starts sampling for the rates and the history. Only the home node needs it, which calls [`Edges::snapshot`].
    pub fn start(self: &Arc<Self>, tasks: &Tasks) {
        let edges = Arc::clone(self);
        let sampling = tasks.token().run_until_cancelled_owned(async move {
            loop {
                edges.sample();
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        });
        tasks.spawn("edges", sampling);
    }

    /// Returns the counters of an edge, which callers can keep. Beyond [`EDGES_MAX`] edges the result is not part of
    /// any total.
    pub fn counters(&self, key: &EdgeKey) -> Arc<EdgeCounters> {
        if let Some(counters) = self.counters.read().get(key) {
            return Arc::clone(counters);
        }
        if !is_counted(&key.interface) {
            return Arc::new(EdgeCounters::new());
        }
        let mut all = self.counters.write();
        if all.len() >= EDGES_MAX && !all.contains_key(key) {
            self.limit_warning.call_once(|| {
                tracing::warn!(
                    edges.max = EDGES_MAX,
                    "too many edges; calls along further ones are not counted"
                );
            });
            return Arc::new(EdgeCounters::new());
        }
        Arc::clone(
            all.entry(key.clone())
                .or_insert_with(|| Arc::new(EdgeCounters::new())),
        )
    }

    /// Returns this node's counters, as totals since its start, to be sent to the home node.
    pub fn export_counters(&self) -> Vec<EdgeMetrics> {
        self.local_counters()
            .into_iter()
            .map(|(key, counters)| {
                let Reading { totals, latencies } = counters.take_reading();
                EdgeMetrics {
                    caller: key.caller,
                    callee: key.callee,
                    interface: key.interface,
                    transport: counters.transport(),
                    calls: totals.calls(),
                    errors: totals.errors,
                    returned_errors: totals.errs,
                    bytes_in: totals.bytes_in,
                    bytes_out: totals.bytes_out,
                    latency_ns: latencies,
                }
            })
            .filter(|metrics| metrics.calls > 0)
            .collect()
    }

    /// Merges the counters of another node. A new incarnation adds to the totals of the earlier ones; late counters of
    /// an earlier incarnation are ignored.
    pub fn merge(&self, node: &NodeName, incarnation: u64, metrics: Vec<EdgeMetrics>) {
        self.aggregate.lock().merge_node(node, incarnation, metrics);
    }

    /// Returns all edges that were called since the start, sorted by caller, callee and interface. Includes merged
    /// nodes. An edge has the transport of its next call.
    pub fn snapshot(&self) -> Vec<Edge> {
        let mut edges = self.updated().snapshot();
        let routes = self.routes.lock();
        for edge in &mut edges {
            edge.transport = routes.transport(&EdgeKey::from(&*edge)).unwrap_or(edge.transport);
        }
        edges
    }

    /// Sets the calls of each handler.
    pub fn add_calls(&self, handlers: &mut [Handler]) {
        let aggregate = self.updated();
        for Handler { name, stats, .. } in handlers {
            if let Some(tally) = aggregate.callees.get(name) {
                stats.calls = tally.calls;
                stats.errors = tally.errors.total();
                stats.errors_by_outcome = tally.errors;
                stats.rate_per_s = tally.rates.calls_per_s;
            }
        }
    }

    /// Returns the number of requests that the ingress has answered.
    pub fn request_count(&self) -> u64 {
        self.requests.calls_and_errors().0
    }

    /// Counts a request that the ingress has answered.
    pub fn count_request(&self, latency: Duration, outcome: Outcome) {
        self.requests.record_empty(Transport::Direct, outcome, latency);
    }

    /// Returns true if a request gets a span although its trace is not sampled: it has failed, or was slow.
    pub fn keeps_request_span(&self, has_failed: bool, latency: Duration) -> bool {
        self.requests.keeps_span(has_failed, latency)
    }

    /// Notes that a counted request got a status from 400 to 499.
    pub fn count_refusal(&self) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of such requests per second.
    pub fn refusal_rate(&self) -> f64 {
        let refusals = self.refusals.load(Ordering::Relaxed);
        let mut rate = self.refusal_rate.lock();
        rate.sample(self.clock.steady_ns(), refusals, ErrorCounts::default())
            .calls_per_s
    }

    /// Returns the rates of the requests and of their errors.
    pub fn request_rates(&self) -> Rates {
        let (calls, errors) = self.requests.calls_and_errors();
        self.request_rate
            .lock()
            .sample(self.clock.steady_ns(), calls, errors)
    }

    /// Records the routes that this node has applied.
    pub fn set_routes(&self, routes: &Arc<Routes>) {
        let is_new_placement = self.routes.lock().replace(routes, self.clock.steady_ns());
        // The calls so far are not of the new routes, which may queue them or no longer do so.
        let mut aggregate = self.updated();
        aggregate.merge_local_latencies();
        if is_new_placement {
            aggregate.begin(Period {
                generation: routes.generation,
                placement: routes.placement.clone(),
            });
        }
    }

    /// Forgets the last report of a node that never returns. Its calls stay in the totals.
    pub(crate) fn forget_node(&self, node: &NodeName) {
        self.aggregate.lock().forget_node(node);
    }

    /// Records the routes that another node has applied. Its next reports belong to their placement.
    pub fn set_node_generation(&self, node: &NodeName, generation: u64) {
        self.aggregate
            .lock()
            .node_generations
            .insert(node.clone(), generation);
    }

    /// Records the handlers that have a file. The edges of others are dropped when they have left the routes.
    pub fn set_installed(&self, handlers: Vec<HandlerName>) {
        self.routes.lock().installed = Some(handlers.into_iter().collect());
    }

    /// Drops the counters of removed handlers now, instead of with the next sample.
    pub fn drop_ended(&self) {
        drop(self.updated());
        self.counters.write().shrink_to_fit();
    }

    pub(crate) fn has_ended(&self, key: &EdgeKey) -> bool {
        self.routes.lock().has_ended(key)
    }

    /// Returns the time since which calls are counted, in ms since the Unix epoch.
    pub fn counted_since_unix_ms(&self) -> u64 {
        let age_ns = self.clock.steady_ns().saturating_sub(self.created_steady_ns);
        self.clock.now_ms().saturating_sub(age_ns.div_ceil(1_000_000))
    }

    /// Returns the time of the last change of the placement, in ns since the Unix epoch.
    pub fn placed_since_unix_ns(&self) -> u64 {
        let Some(since_ns) = self.routes.lock().since_ns else {
            return 0;
        };
        // The wall clock may have been set since then.
        let age_ns = self.clock.steady_ns().saturating_sub(since_ns);
        self.clock.unix_ns().saturating_sub(age_ns)
    }

    /// Returns the latencies of all edges since the start. Includes merged nodes.
    pub fn latencies(&self) -> Vec<(EdgeKey, Latencies)> {
        let aggregate = self.updated();
        let totals = aggregate.totals();
        totals
            .map(|(key, totals, _)| (key, totals.latency.middles()))
            .collect()
    }

    /// Returns the aggregate with the newest calls of this node, and without removed handlers.
    fn updated(&self) -> MutexGuard<'_, Aggregate> {
        let mut aggregate = self.aggregate.lock();
        for (key, counters) in self.counters.read().iter() {
            aggregate.merge_local(key, counters);
        }
        let routes = self.routes.lock();
        aggregate.callees.retain(|name, _| !routes.is_removed(name));
        for (key, _) in aggregate.edges.extract_if(.., |key, _| routes.has_ended(key)) {
            self.counters.write().remove(&key);
            self.history().edges.remove(&key);
        }
        aggregate.sample(self.clock.steady_ns());
        aggregate
    }

    fn sample(&self) {
        self.request_rates();
        self.refusal_rate();
        let aggregate = self.updated();
        let now = self.clock.now_ms();
        let mut history = self.history();
        if history.is_due(now) {
            let ingress = HandlerName::ingress();
            let key = EdgeKey::new(&ingress, &ingress, http_call::interface());
            let mut totals = vec![(key, self.requests.totals(), Transport::Direct)];
            totals.extend(aggregate.totals());
            history.close(now, totals);
        }
    }

    /// Records changes of nodes and of the placement for the history. To be called about once a second.
    pub fn record_topology(&self, nodes: &[Node], status: &PlacementStatus) {
        self.history().record_topology(self.clock.now_ms(), nodes, status);
    }

    /// Returns the history of the last minutes, at most sixty.
    pub fn recent_history(&self, minutes: u32) -> PastHour {
        self.history().recent(minutes.into())
    }

    /// Returns the calls per second of an edge between two times, given in ms since the Unix epoch. They cover only the
    /// last hour. Returns `None` for an earlier period.
    pub fn rate_between(&self, key: &EdgeKey, since_ms: Option<u64>, until_ms: Option<u64>) -> Option<f64> {
        self.history().rate_between(key, since_ms, until_ms)
    }

    /// Returns the placement at a time within the last hour.
    pub fn placement_at(&self, unix_ms: u64) -> Option<PlacementSnapshot> {
        self.history().placement_at(unix_ms)
    }

    fn history(&self) -> MutexGuard<'_, History> {
        let mut history = self.history.lock();
        history.apply_clock_adjustment(self.clock.adjustment().total_ms);
        history
    }

    /// Returns the counters of the busiest edge of a caller to an interface.
    pub(crate) fn find(&self, caller: &HandlerName, interface: &InterfaceName) -> Option<Arc<EdgeCounters>> {
        let all = self.counters.read();
        let found = all
            .iter()
            .filter(|(key, _)| key.caller == *caller && key.interface == *interface);
        found
            .max_by_key(|(_, counters)| counters.calls_and_errors().0)
            .map(|(_, counters)| Arc::clone(counters))
    }

    pub(crate) fn local_counters(&self) -> BTreeMap<EdgeKey, Arc<EdgeCounters>> {
        self.counters
            .read()
            .iter()
            .map(|(key, edge)| (key.clone(), Arc::clone(edge)))
            .collect()
    }
}
