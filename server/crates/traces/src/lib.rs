//! Trace storage: stores finished spans and answers queries about them. [`logs`] stores the log lines of handlers.
//!
//! One task writes the SQLite file in batches; readers use their own connections.
//!
//! Invariants:
//! - Accepting a span or a log line never waits. What does not fit is dropped and counted.
//! - Spans can arrive in any order, repeatedly, late and from any node. A trace keeps its place in the list.
//! - Lists omit a new trace until its root arrives, but only for a short time. Its id finds it at once.
//! - The oldest traces are deleted to keep the limits of size and age. A clock that is ahead deletes none for a day.
//! - Stored traces survive a restart. Blocks are validated when they are read, and an error names a damaged one.
//! - The size of an answer does not grow with the trace.
//! - Every log line is stored, whether its call is sampled or not. Only the size of all lines is limited, not their age.
//!
//! To see how:
//! - a search is counted and kept current: `query/scan.rs`, then `view/search_result.rs`.
//! - an open page reads only new traces: `view/analysis_cache.rs`.
//!
//! Not here: head sampling and the recording of spans (`cleave-call`), counters of all calls (`cleave-router`), and the
//! formats of other systems (`cleave-spans`).

mod ingest;
pub mod logs;
mod numbers;
mod query;
mod stage_percentiles;
mod store;
#[cfg(test)]
mod test_harness;
#[cfg(test)]
#[path = "../../spans/src/test_spans.rs"]
mod test_spans;
#[cfg(test)]
mod tests;
mod trace_file;
mod view;

use std::collections::HashMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_call::telemetry::Recorder;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::SpanCounts;
use cleave_protocol::api::traces::{LinkedTrace, StepsQuery, TraceSummary, TypicalSteps};
use cleave_protocol::{HandlerName, InterfaceName, NodeName, Span, SpanId, TraceId, edge_name};
use cleave_sqlite::{self as db, Db, run_on_own_thread};
use parking_lot::Mutex;
use sqlx::Sqlite;
use sqlx::pool::PoolConnection;
use tokio::sync::{broadcast, mpsc, oneshot};

use ingest::batch_queue::BatchQueue;
use ingest::exemplars::Exemplars;
pub use ingest::exemplars::{BUCKET_BOUNDS_NS, Exemplar};
pub use ingest::sides::SideTraces;
use ingest::tail_sampling::TailSampler;
pub use ingest::tail_sampling::policy::{SlowThreshold, TailSamplingPolicy};
use ingest::writer::{Flush, Inputs, TraceStats, TraceWriter};
use query::scan::Scans;
pub use query::{Column, Condition, Field, KINDS, Literal, Op, Query, SetOp};
use store::awaited_roots::AwaitedRoots;
pub use store::blocks::blocks_read;
use store::change_log::ChangeLog;
use store::column_cache::ColumnCache;
use store::confirmed_time::ConfirmedTime;
pub use store::span_columns::SpanColumns;
use store::{StringTable, links, sample};
pub use trace_file::TraceFile;
use view::detail::run_blocking;
pub use view::edge_costs::{cost_report, cost_report_for_period};
use view::external_edges::ExternalSumCache;
pub use view::external_traces::ExternalTraces;
pub use view::full_trace::{FULL_TRACE_SPANS_MAX, FullTrace};
use view::period_edges::ExampleCache;
pub use view::period_edges::TracedEdge;
pub use view::request_samples::RequestSample;
use view::request_samples::SampleCache;
use view::rows::LayoutCache;

/// Limits of stored traces. The oldest traces are deleted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Maximum size of the store in bytes.
    pub bytes: u64,
    /// Maximum age of a trace, from the end of its last span, or from its import.
    pub age: Duration,
    /// Tail-sampling policy, applied before traces are stored.
    pub tail_sampling: TailSamplingPolicy,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            // About fifteen million spans: weeks of manual work, or some hours at the default sampling rate.
            bytes: 1 << 30,
            // Long enough to investigate a problem. Names and arguments of calls should not be stored longer without
            // need.
            age: Duration::from_secs(7 * 24 * 60 * 60),
            tail_sampling: TailSamplingPolicy::default(),
        }
    }
}

/// Minimum size limit: some minutes of traffic of a busy shop.
pub const RETENTION_BYTES_MIN: u64 = 1 << 20;

/// Maximum number of summary batches that a subscriber can fall behind.
const LIVE_BATCHES_MAX: usize = 64;
/// Cached traces are evicted if they were not used during such an interval.
const EVICTION_INTERVAL: Duration = Duration::from_secs(45);
/// Maximum number of callers that wait for a flush.
const FLUSHES_MAX: usize = 16;

/// Error of opening, querying or flushing the trace store.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Db(#[from] db::Error),
    /// The thread that computed a trace layout failed.
    #[error("compute the layout of a trace: {0}; try again")]
    BlockingTask(String),
    /// A query parameter is invalid.
    #[error("query parameter `{field}`: `{value}` is not a {expected}")]
    Query {
        field: &'static str,
        value: String,
        expected: String,
    },
    /// The query text has a syntax error.
    #[error("the query is not valid: {0}")]
    QuerySyntax(String),
    /// The same, with its place.
    #[error("the query is not valid: {0}")]
    QueryAt(query::ParseError),
    /// The trace was deleted while it was read.
    #[error("trace {0} no longer exists: it was deleted as one of the oldest while it was read")]
    Deleted(TraceId),
    /// The trace has too many spans to be returned at once.
    #[error(
        "trace {trace_id} has {spans} spans, but at most {FULL_TRACE_SPANS_MAX} can be returned at once; open it in the web UI"
    )]
    TooLarge { trace_id: TraceId, spans: u32 },
}

impl Error {
    /// Returns the error for an invalid query parameter.
    pub fn query(field: &'static str, value: impl Display, expected: &str) -> Self {
        Self::Query {
            field,
            value: value.to_string(),
            expected: expected.to_owned(),
        }
    }
}

/// Returns the value of a query parameter if it is in its range.
fn check_range(field: &'static str, value: u32, range: RangeInclusive<u32>) -> Result<u32, Error> {
    if range.contains(&value) {
        return Ok(value);
    }
    let expected = format!("number from {} to {}", range.start(), range.end());
    Err(Error::query(field, value, &expected))
}

/// The store's end of the stream of stored spans for an exporter.
pub type ExportSubscription = BatchQueue;

/// Traces of all nodes. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Traces(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    db: Db,
    strings: Arc<StringTable>,
    column_cache: ColumnCache,
    retention: Retention,
    recorder: Arc<Recorder>,
    flushes: mpsc::Sender<Flush>,
    stats: Arc<TraceStats>,
    /// Span counts that other nodes reported.
    nodes: Mutex<HashMap<NodeName, NodeSpans>>,
    /// Layouts of traces that were viewed recently.
    layout_cache: LayoutCache,
    sample_cache: SampleCache,
    example_cache: ExampleCache,
    external_sums: ExternalSumCache,
    external_version: Arc<AtomicU64>,
    change_log: Arc<ChangeLog>,
    awaited_roots: Arc<AwaitedRoots>,
    /// Results of recent searches.
    scans: Scans,
}

impl Inner {
    /// Returns a connection for reading.
    async fn reader(&self) -> Result<PoolConnection<Sqlite>, db::Error> {
        self.db
            .readers()
            .acquire()
            .await
            .map_err(|error| self.db.error(error))
    }
}

/// Span counts of a node: of its current incarnation and of earlier ones.
#[derive(Debug, Default)]
struct NodeSpans {
    incarnation: u64,
    finished: u64,
    dropped: u64,
    past_finished: u64,
    past_dropped: u64,
}

impl Traces {
    /// Starts the writer task. `spans` receives the spans of `recorder`. Cancel `tasks` after the last call: the writer
    /// then stores the accepted spans and closes the file.
    pub fn start(
        file: TraceFile,
        retention: Retention,
        recorder: Arc<Recorder>,
        spans: mpsc::Receiver<Box<Span>>,
        tasks: &Tasks,
    ) -> Self {
        let TraceFile { db, store } = file;
        let path = db.path().to_owned();
        let retention = Retention {
            bytes: retention.bytes.max(RETENTION_BYTES_MIN),
            ..retention
        };
        let (batches, batches_out) = BatchQueue::new();
        let (flushes, flushes_out) = mpsc::channel(FLUSHES_MAX);
        let stats = Arc::new(TraceStats {
            recorded: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            sampled_out_spans: AtomicU64::new(0),
            sampled_out_traces: AtomicU64::new(0),
            stored: Mutex::default(),
            batches,
            summaries: broadcast::Sender::new(LIVE_BATCHES_MAX),
            export: OnceLock::new(),
            exemplars: Exemplars::default(),
        });
        let clock = recorder.clock().clone();
        let now_ns = clock.unix_ns();
        let steady_ns = clock.steady_ns();
        let confirmed = store.load_confirmed_time(now_ns, steady_ns);
        // If it cannot be read, no trace expires for a day.
        let confirmed = confirmed.unwrap_or_else(|_| ConfirmedTime::new(0, steady_ns));
        let traces = Self(Arc::new(Inner {
            db: db.clone(),
            strings: store.strings(),
            column_cache: ColumnCache::default(),
            retention,
            recorder,
            flushes,
            stats: Arc::clone(&stats),
            nodes: Mutex::default(),
            layout_cache: LayoutCache::default(),
            sample_cache: SampleCache::default(),
            example_cache: ExampleCache::default(),
            external_sums: ExternalSumCache::default(),
            external_version: Arc::clone(&store.external_version),
            change_log: Arc::clone(&store.change_log),
            awaited_roots: Arc::clone(&store.awaited_roots),
            scans: Scans::default(),
        }));
        traces.spawn_eviction(tasks);
        tasks.spawn("traces-check", db.clone().check_integrity(tasks.token()));
        let writer = TraceWriter {
            db,
            store,
            inputs: Inputs {
                spans,
                batches: batches_out,
                flushes: flushes_out,
            },
            stats,
            retention,
            tail_sampler: TailSampler::new(retention.tail_sampling),
            confirmed,
            clock,
            next_age_check_ns: 0,
            batches_since_measure: 0,
            last_batch_spans: 0,
        };
        let token = tasks.token();
        tasks.spawn("traces", run_on_own_thread(path, || writer.run(token)));
        traces
    }

    /// Starts the task that evicts unused cache entries.
    fn spawn_eviction(&self, tasks: &Tasks) {
        let traces = self.clone();
        let token = tasks.token();
        tasks.for_api().spawn("trace caches", async move {
            while token
                .run_until_cancelled(tokio::time::sleep(EVICTION_INTERVAL))
                .await
                .is_some()
            {
                traces.0.layout_cache.evict_unused();
                traces.0.column_cache.evict_unused();
                traces.0.sample_cache.requests.evict_unused();
                traces.0.example_cache.evict_unused();
                traces.0.external_sums.evict_unused();
                traces.0.scans.evict_unused();
            }
        });
    }

    /// Accepts spans from another node. Never waits: if the queue is full, the spans are dropped and counted.
    pub fn ingest(&self, spans: Vec<Span>) {
        self.0.stats.batches.send(spans);
    }

    /// Accepts the spans if there is room for all of them. Otherwise returns them, so that the sender can retry.
    pub fn try_ingest(&self, mut spans: Vec<Span>) -> Result<(), Vec<Span>> {
        spans
            .iter_mut()
            .for_each(|span| self.0.recorder.redact_span(span));
        self.0.stats.batches.try_send(spans)
    }

    /// Subscribes to all spans that are stored from now on. Returns `None` if a subscription already exists.
    pub fn subscribe_export(&self) -> Option<(Arc<ExportSubscription>, mpsc::Receiver<Vec<Span>>)> {
        let (queue, receiver) = BatchQueue::new();
        let subscription = Arc::new(queue);
        self.0.stats.export.set(Arc::clone(&subscription)).ok()?;
        Some((subscription, receiver))
    }

    /// Records how many spans another node has finished and dropped since its start.
    pub fn record_node_counts(&self, node: &NodeName, incarnation: u64, finished: u64, dropped: u64) {
        let mut nodes = self.0.nodes.lock();
        let known = nodes.entry(node.clone()).or_default();
        if incarnation < known.incarnation {
            return;
        }
        if incarnation > known.incarnation {
            known.past_finished += std::mem::take(&mut known.finished);
            known.past_dropped += std::mem::take(&mut known.dropped);
            known.incarnation = incarnation;
        }
        known.finished = known.finished.max(finished);
        known.dropped = known.dropped.max(dropped);
    }

    /// Returns the newest stored trace of each latency bucket for calls along an edge to a callee, in ascending order.
    pub fn exemplars(&self, edge: &str, callee: &HandlerName) -> Vec<Exemplar> {
        self.0.stats.exemplars.for_edge(edge, callee)
    }

    /// Drops the exemplars of the edges from and to removed handlers. Their traces stay.
    pub fn forget_exemplars(&self, is_removed: impl Fn(&str) -> bool) {
        self.0.stats.exemplars.forget(is_removed);
    }

    /// Returns the write health of the store.
    pub fn health(&self) -> &db::Health {
        self.0.db.health()
    }

    /// Returns the span counts since the start of this node.
    pub fn counts(&self) -> SpanCounts {
        let inner = &self.0;
        let stored = *inner.stats.stored.lock();
        let (_, refused) = inner.stats.batches.counts();
        let mut counts = SpanCounts {
            finished: inner.recorder.finished(),
            recorded: inner.stats.recorded.load(Ordering::Relaxed),
            dropped: inner.recorder.dropped() + refused + inner.stats.dropped.load(Ordering::Relaxed),
            stored_bytes: stored.bytes,
            stored_traces: stored.traces,
            stored_spans: stored.spans,
            oldest_unix_ns: stored.oldest_unix_ns,
            retention_bytes: inner.retention.bytes,
            retention_age_s: inner.retention.age.as_secs(),
            sampled_out_spans: inner.stats.sampled_out_spans.load(Ordering::Relaxed),
            sampled_out_traces: inner.stats.sampled_out_traces.load(Ordering::Relaxed),
        };
        let nodes = inner.nodes.lock();
        for node in nodes.values() {
            counts.finished += node.past_finished + node.finished;
            counts.dropped += node.past_dropped + node.dropped;
        }
        counts
    }

    /// Waits until all accepted spans are stored.
    pub async fn flush(&self) -> Result<(), Error> {
        self.request_flush(true).await
    }

    /// Waits until the accepted spans are stored, except those that tail sampling still holds.
    pub async fn wait_for_writer(&self) -> Result<(), Error> {
        self.request_flush(false).await
    }

    async fn request_flush(&self, decides_early: bool) -> Result<(), Error> {
        let (reply, flushed) = oneshot::channel();
        let sent = self.0.flushes.send(Flush { decides_early, reply }).await;
        sent.map_err(|_| db::Error::Closed)?;
        Ok(flushed.await.map_err(|_| db::Error::Closed)?)
    }

    /// Subscribes to the summaries of changed traces whose root has ended, oldest first. A trace that still grows is
    /// sent again. A trace without a root is sent once, when lists stop waiting for the root. A slow subscriber loses the
    /// oldest summaries.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<[TraceSummary]>> {
        self.0.stats.summaries.subscribe()
    }

    /// Returns the span columns of a trace, or `None` if the trace does not exist.
    pub async fn span_columns(&self, trace_id: TraceId) -> Result<Option<Arc<SpanColumns>>, Error> {
        let inner = &self.0;
        let fault = |error| inner.db.error(error);
        let mut connection = inner.reader().await?;
        let columns = inner.column_cache.get(&mut connection, &inner.strings, trace_id);
        Ok(columns.await.map_err(fault)?)
    }

    /// Returns complete spans by their indices in the span columns, in the order of the indices.
    pub async fn spans_at(&self, columns: &SpanColumns, indices: &[usize]) -> Result<Vec<Span>, Error> {
        let inner = &self.0;
        let fault = |error| inner.db.error(error);
        let mut connection = inner.reader().await?;
        let spans = store::column_cache::spans_at(&mut connection, &inner.strings, columns, indices)
            .await
            .map_err(fault)?;
        spans.ok_or(Error::Deleted(columns.trace_id))
    }

    /// Returns the traces that this trace continues and those that continue it. With a span, only links of that span
    /// count. Returns `None` if the trace does not exist.
    pub async fn linked_traces(
        &self,
        trace_id: TraceId,
        span: Option<SpanId>,
    ) -> Result<Option<Vec<LinkedTrace>>, Error> {
        let inner = &self.0;
        let fault = |error| inner.db.error(error);
        let mut connection = inner.reader().await?;
        let row = store::blocks::trace_row_id(&mut connection, trace_id)
            .await
            .map_err(fault)?;
        let Some(row) = row else { return Ok(None) };
        let linked = links::linked_traces(&mut connection, &inner.strings, row, trace_id, span).await;
        Ok(Some(linked.map_err(fault)?))
    }

    /// Returns the typical stages of calls from a handler to a function, by transport. Transports without a stored call
    /// are omitted.
    pub async fn typical_stages(&self, query: &StepsQuery) -> Result<Vec<TypicalSteps>, Error> {
        let expected = "full function name such as `shop:cart/cart.get-cart`";
        let fault = || Error::query("function", &query.function, expected);
        let (interface, _) = query.function.rsplit_once('.').ok_or_else(fault)?;
        let interface = InterfaceName::parse(interface).map_err(|_| fault())?;
        let edge = edge_name(&query.caller, &interface);
        let inner = &self.0;
        let fault = |error| inner.db.error(error);
        let mut connection = inner.reader().await?;
        let samples = sample::call_samples(&mut connection, &inner.strings, query, &edge)
            .await
            .map_err(fault)?;
        Ok(store::typical_stages::median_by_transport(samples))
    }
}
