//! Samples of stored requests for the cost report of edges.
//!
//! Includes the newest requests of each edge, so that rare edges have calls too. Also includes the newest requests of
//! each placement, so that other transports remain known after a change. For a given period, it has the newest requests
//! without preferring any. The number of requests is limited, and an unused edge costs one index lookup.
//!
//! A trace that began outside Cleave can have several HTTP requests, and spans around them. Each is a sample of its own.
//!
//! Pages ask for samples every few seconds, so each trace is read only once (`analysis_cache`).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::{HandlerName, Span, SpanId, SpanKind};
use parking_lot::Mutex;

use super::analysis_cache::AnalysisCache;
use super::critical;
use super::tree::Tree;
use crate::numbers::ms_to_ns;
use crate::query::PLACEMENTS;
use crate::store::StringTable;
use crate::store::block::NameResolver;
use crate::store::blocks::StoredBlock;
use crate::store::span_columns::{SpanColumns, SpanColumnsBuilder};
use crate::store::summary::INGRESS;
use crate::store::versions::{self, TraceVersion};
use crate::{Error, Traces};

/// Maximum number of requests for each edge, the newest ones.
const REQUESTS_PER_EDGE_MAX: u32 = 10;
/// Maximum number of requests for each placement, the newest ones.
const REQUESTS_PER_PLACEMENT_MAX: u32 = 60;
/// Maximum number of requests.
const REQUESTS_MAX: usize = 300;
/// Maximum number of requests of a period, the newest ones. Rare calls need many requests.
const PERIOD_REQUESTS_MAX: u32 = 1_000;
/// Maximum number of spans: some hundred milliseconds of reading and five megabytes of memory.
const SPANS_MAX: usize = 20_000;
/// Number of traces that the next search for a placement checks again. A trace has its placement only after its root has
/// ended.
const SEARCH_OVERLAP: i64 = 1_000;

/// A stored request and its calls. Cloning is cheap.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestSample {
    pub start_unix_ns: u64,
    pub duration_ns: u64,
    /// True for the delivery of a message. The request that sent the message is another sample.
    pub is_continuation: bool,
    /// Client spans that have stages or an external callee. They have no logs, and their edge as the only attribute.
    pub calls: Arc<[Span]>,
    /// Spans on its critical path. The delivery of a message has none, because no request waits for it.
    pub awaited: Arc<BTreeSet<SpanId>>,
}

/// What earlier samples have read.
#[derive(Debug, Default)]
pub(crate) struct SampleCache {
    /// Has room for the newest requests and for those of a period.
    pub(crate) requests: AnalysisCache<Vec<RequestSample>, { 2 * SPANS_MAX }>,
    /// By the string id of the placement. Placements have no index, so a search for an earlier one passes all newer traces.
    searches: Mutex<HashMap<u32, PlacementSearch>>,
}

/// Result of the last search for the traces of a placement, in row ids.
#[derive(Debug, Clone, Default)]
struct PlacementSearch {
    complete_up_to: i64,
    found: Vec<i64>,
}

impl Traces {
    /// Returns some of the newest requests that used these edges. An edge has the form `checkout -> shop:email/email`,
    /// and a callee if another edge has the same name.
    pub async fn request_samples(
        &self,
        edges: Vec<(String, Option<HandlerName>)>,
    ) -> Result<Vec<RequestSample>, Error> {
        let strings = &self.0.strings;
        let parts = |(edge, callee): &(String, Option<HandlerName>)| {
            let second = callee.as_ref().map_or(edge.as_str(), HandlerName::as_str);
            Some([strings.id(edge)?, strings.id(second)?])
        };
        let pairs: Vec<_> = edges.iter().filter_map(parts).collect();
        let any_side = strings.any_side_id();
        let found = versions::newest_with_parts(
            &mut *self.0.reader().await?,
            &pairs,
            any_side,
            REQUESTS_PER_EDGE_MAX,
        )
        .await;

        let mut traces = found.map_err(|error| self.0.db.error(error))?;
        traces.extend(self.newest_of_placements().await?);
        self.read_samples(&limit_spans(traces), REQUESTS_MAX).await
    }

    /// Returns the newest requests that started in a period, given in ms since the Unix epoch. No kind of request is
    /// preferred, so their calls are representative.
    pub async fn requests_of_period(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> Result<Vec<RequestSample>, Error> {
        let traces = self.newest_of_period(since_ms, until_ms).await?;
        self.read_samples(&traces, PERIOD_REQUESTS_MAX as usize).await
    }

    /// Returns the traces of [`Self::requests_of_period`], the newest first.
    pub(super) async fn newest_of_period(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> Result<Vec<TraceVersion>, Error> {
        let from_ns = since_ms.map_or(0, ms_to_ns);
        let to_ns = until_ms.map_or(i64::MAX, ms_to_ns);
        let any_side = self.0.strings.any_side_id();
        let found = versions::newest_of_period(
            &mut *self.0.reader().await?,
            from_ns,
            to_ns,
            any_side,
            PERIOD_REQUESTS_MAX,
        )
        .await;

        let traces = found.map_err(|error| self.0.db.error(error))?;
        Ok(limit_spans(traces))
    }

    async fn newest_of_placements(&self) -> Result<Vec<TraceVersion>, Error> {
        let fault = |error| self.0.db.error(error);
        let searches = &self.0.sample_cache.searches;
        let mut connection = self.0.reader().await?;
        let newest = versions::newest_id(&mut connection).await.map_err(fault)?;

        let mut traces = Vec::new();
        for name in PLACEMENTS {
            let Some(placement) = self.0.strings.id(name) else {
                continue;
            };
            let last = searches.lock().get(&placement).cloned().unwrap_or_default();
            let found = versions::newest_of_placement(
                &mut connection,
                placement,
                last.complete_up_to,
                &last.found,
                self.0.strings.any_side_id(),
                REQUESTS_PER_PLACEMENT_MAX,
            );
            let found = found.await.map_err(fault)?;

            let search = PlacementSearch {
                complete_up_to: newest - SEARCH_OVERLAP,
                found: found.iter().map(|trace| trace.id).collect(),
            };
            searches.lock().insert(placement, search);
            traces.extend(found);
        }
        Ok(traces)
    }

    /// Returns the requests of the first of these traces, until there are `requests_max`.
    async fn read_samples(
        &self,
        traces: &[TraceVersion],
        requests_max: usize,
    ) -> Result<Vec<RequestSample>, Error> {
        let mut requests = Vec::new();
        for of_trace in self.0.sample_cache.requests.get(&self.0, traces, samples).await? {
            if requests.len() >= requests_max {
                break;
            }
            requests.extend_from_slice(&of_trace);
        }
        Ok(requests)
    }
}

/// Returns the first traces that fit into a sample, each once.
fn limit_spans(mut traces: Vec<TraceVersion>) -> Vec<TraceVersion> {
    let mut seen = BTreeSet::new();
    let mut spans = 0;
    traces.retain(|trace| {
        let is_taken = spans + trace.spans <= SPANS_MAX && seen.insert(trace.id);
        if is_taken {
            spans += trace.spans;
        }
        is_taken
    });
    traces
}

/// A sample whose spans are being collected.
#[derive(Default)]
struct OpenSample {
    start_unix_ns: u64,
    duration_ns: u64,
    is_continuation: bool,
    calls: Vec<Span>,
    awaited: BTreeSet<SpanId>,
}

impl OpenSample {
    fn finish(self) -> RequestSample {
        RequestSample {
            start_unix_ns: self.start_unix_ns,
            duration_ns: self.duration_ns,
            is_continuation: self.is_continuation,
            calls: self.calls.into(),
            awaited: self.awaited.into(),
        }
    }
}

/// The columns of a trace, and its complete spans of requests, calls and attempts by their index in the columns.
struct DecodedTrace {
    columns: SpanColumns,
    spans: HashMap<usize, Span>,
}

fn decode(
    trace: &TraceVersion,
    blocks: &[StoredBlock],
    strings: &StringTable,
) -> Result<DecodedTrace, sqlx::Error> {
    let resolve = |number| strings.get(number);
    let mut resolver = NameResolver::new(trace.trace_id, &resolve);
    let mut columns = SpanColumnsBuilder::extend(SpanColumns::new(trace.trace_id), &resolve);
    let mut spans = HashMap::with_capacity(trace.spans / 2);
    let mut first = 0;
    let ingress = strings.id(INGRESS);

    for block in blocks {
        let head = block.head()?;
        let details = block.details(head.len())?;
        columns.add_block(block.number(), &head, 0);
        let is_needed = |at: &usize| match head.kind(*at) {
            SpanKind::Client | SpanKind::Consumer => true,
            SpanKind::Server => Some(head.handler[*at]) == ingress,
            _ => false,
        };
        for at in (0..head.len()).filter(is_needed) {
            let span = details.read_span(&head, at, &mut resolver);
            spans.insert(first + at, span.map_err(|damage| block.corrupt_error(&damage))?);
        }
        first += head.len();
    }
    Ok(DecodedTrace {
        columns: columns.finish(),
        spans,
    })
}

/// Returns a sample for each HTTP request in a trace, and one for the calls outside of them, if there are any.
fn samples(
    trace: &TraceVersion,
    blocks: &[StoredBlock],
    strings: &StringTable,
) -> Result<Vec<RequestSample>, sqlx::Error> {
    let DecodedTrace { columns, mut spans } = decode(trace, blocks, strings)?;
    let tree = Tree::build(&columns, Some(trace.root.0));
    let is_request =
        |at| columns.kind(at) == SpanKind::Server && columns.text(columns.handler[at]) == INGRESS;
    let awaited_by = |at| {
        let path = critical::path_below(&tree, at).into_iter();
        path.map(|part| SpanId(columns.id[part.span as usize]))
    };

    let mut others = OpenSample {
        start_unix_ns: tree.start_unix_ns.unsigned_abs(),
        duration_ns: tree.length_ns,
        ..OpenSample::default()
    };
    let mut samples = Vec::new();
    // Depth of the request that the current span belongs to. Spans follow their parents.
    let mut request_depth = None;
    for at in tree.order.iter().map(|at| *at as usize) {
        let depth = tree.depth[at];
        request_depth = request_depth.filter(|of_request| depth > *of_request);
        // Such a request was kept for being slow or failed. Its calls have no stages.
        if spans.get(&at).is_some_and(Span::is_unsampled) {
            continue;
        }
        if request_depth.is_none() && is_request(at) {
            request_depth = Some(depth);
            samples.push(OpenSample {
                start_unix_ns: columns.start_ns[at],
                duration_ns: columns.duration_ns[at],
                awaited: awaited_by(at).collect(),
                ..OpenSample::default()
            });
        } else if depth == 0 && columns.kind(at) != SpanKind::Consumer {
            others.awaited.extend(awaited_by(at));
        }

        let Some(mut span) = spans.remove(&at) else {
            continue;
        };
        others.is_continuation |= span.kind == SpanKind::Consumer && span.link.is_some();
        if span.kind == SpanKind::Client && (span.stages.is_some() || span.is_external_call()) {
            // Arguments and statements can be large, and the sample stays in memory.
            span.attributes.retain(|(key, _)| &**key == fields::EDGE);
            span.logs = Vec::new();
            let request = samples.last_mut().filter(|_| request_depth.is_some());
            request.unwrap_or(&mut others).calls.push(span);
        }
    }

    if !others.calls.is_empty() {
        samples.push(others);
    }
    Ok(samples.into_iter().map(OpenSample::finish).collect())
}
