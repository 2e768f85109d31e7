//! Samples of stored requests for the cost report of edges.
//!
//! Includes the newest requests of each edge, so that rare edges have calls too. Also includes the newest requests of
//! each placement, so that other transports remain known after a change. For a given period, it has the newest requests
//! without preferring any. The number of requests is limited, and an unused edge costs one index lookup.
//!
//! A trace that began outside Cleave can have several HTTP requests, and spans around them. Each is a sample of its own.

use std::collections::BTreeSet;

use protocol::api::traces::TraceDetail;
use protocol::{HandlerName, Span, SpanId, SpanKind};

use super::critical;
use super::rows::TraceLayout;
use crate::numbers::ms_to_ns;
use crate::query::PLACEMENTS;
use crate::store::read;
use crate::store::read::Filter;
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

/// A stored request and its calls.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestSample {
    pub start_unix_ns: u64,
    pub duration_ns: u64,
    /// True for the delivery of a message. The request that sent the message is another sample.
    pub is_continuation: bool,
    /// Client spans that have stages or an external callee.
    pub calls: Vec<Span>,
    /// Spans on its critical path. The delivery of a message has none, because no request waits for it.
    pub awaited: BTreeSet<SpanId>,
}

impl Traces {
    /// Returns some of the newest requests that used these edges. An edge has the form `checkout -> shop:email/email`,
    /// and a callee if another edge has the same name.
    pub async fn request_samples(
        &self,
        edges: Vec<(String, Option<HandlerName>)>,
    ) -> Result<Vec<RequestSample>, Error> {
        let mut filters: Vec<Filter> = Vec::new();
        for (edge, callee) in edges {
            filters.push(Filter {
                strings: [edge].into_iter().chain(callee.map(String::from)).collect(),
                limit: REQUESTS_PER_EDGE_MAX,
                ..Filter::default()
            });
        }
        for placement in PLACEMENTS {
            filters.push(Filter {
                placement: Some(placement.to_owned()),
                limit: REQUESTS_PER_PLACEMENT_MAX,
                ..Filter::default()
            });
        }
        self.read_samples(filters, REQUESTS_MAX).await
    }

    /// Returns the newest requests that started in a period, given in ms since the Unix epoch. No kind of request is
    /// preferred, so their calls are representative.
    pub async fn requests_of_period(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> Result<Vec<RequestSample>, Error> {
        let filter = Filter {
            from_ns: since_ms.map(ms_to_ns),
            to_ns: until_ms.map(ms_to_ns),
            limit: PERIOD_REQUESTS_MAX,
            ..Filter::default()
        };
        self.read_samples(vec![filter], PERIOD_REQUESTS_MAX as usize)
            .await
    }

    /// Reads the requests that match any of the filters, up to the limits of a sample.
    async fn read_samples(
        &self,
        filters: Vec<Filter>,
        requests_max: usize,
    ) -> Result<Vec<RequestSample>, Error> {
        let inner = &self.0;
        let fault = |error| inner.db.error(error);
        let mut seen = BTreeSet::new();
        let mut requests = Vec::new();
        let mut spans_read = 0;
        for filter in filters {
            let found = {
                let mut connection = inner.reader().await?;
                let rows = read::list(&mut connection, &inner.strings, &filter).await;
                rows.map_err(fault)?
            };
            for stored in found {
                let spans = stored.summary.spans as usize;
                let is_full = requests.len() >= requests_max || spans_read + spans > SPANS_MAX;
                if is_full || !seen.insert(stored.id) {
                    continue;
                }
                spans_read += spans;
                // The trace was deleted in the meantime.
                let id = stored.summary.trace_id;
                let Some((detail, (_, layout))) = self.get(id).await?.zip(self.layout(id).await?) else {
                    continue;
                };
                requests.extend(samples(detail, &layout));
            }
        }
        Ok(requests)
    }
}

/// Returns a sample for each HTTP request in a trace, and one for the calls outside of them, if there are any.
fn samples(trace: TraceDetail, layout: &TraceLayout) -> Vec<RequestSample> {
    let awaited_by = |span: &Span| -> BTreeSet<SpanId> {
        let index = layout
            .span_index(span.span_id.0)
            .filter(|_| span.kind != SpanKind::Consumer);
        let path = index
            .into_iter()
            .flat_map(|index| critical::path_below(&layout.tree, index));
        path.map(|part| SpanId(layout.columns.id[part.span as usize]))
            .collect()
    };
    let mut others = RequestSample {
        start_unix_ns: trace.summary.start_unix_ns,
        duration_ns: trace.summary.duration_ns,
        is_continuation: false,
        calls: Vec::new(),
        awaited: BTreeSet::new(),
    };
    let mut samples = Vec::new();
    // Depth of the request that the current row belongs to. Rows follow their parents.
    let mut request_depth = None;
    for row in trace.spans {
        let span = row.span;
        request_depth = request_depth.filter(|depth| row.depth > *depth);
        if request_depth.is_none() && span.is_request() {
            request_depth = Some(row.depth);
            samples.push(RequestSample {
                start_unix_ns: span.start_unix_ns,
                duration_ns: span.duration_ns,
                is_continuation: false,
                calls: Vec::new(),
                awaited: awaited_by(&span),
            });
        } else if row.depth == 0 {
            others.awaited.extend(awaited_by(&span));
        }
        others.is_continuation |= span.kind == SpanKind::Consumer && span.link.is_some();
        if span.kind == SpanKind::Client && (span.stages.is_some() || span.is_external()) {
            let request = samples.last_mut().filter(|_| request_depth.is_some());
            request.unwrap_or(&mut others).calls.push(span);
        }
    }
    if !others.calls.is_empty() {
        samples.push(others);
    }
    samples
}
