//! API views of a single trace, complete or in windows, based on its layout.
//!
//! Layouts are computed and encoded on blocking threads, one large trace at a time. Each response is consistent, but
//! the trace can grow between two windows.
//!
//! Not here: the layout itself, which is pure (`tree`, `rows`).

use std::collections::HashMap;
use std::sync::Arc;

use cleave_common::api_cpu;
use cleave_protocol::api::rows::{CallDetail, Overview, OverviewQuery, Rows, RowsQuery, TraceHead, TraceRow};
use cleave_protocol::api::traces::{LinkedTrace, SPANS_MAX, SpanRow, TraceDetail, TraceSummary};
use cleave_protocol::format::short_name;
use cleave_protocol::span::Stages;
use cleave_protocol::{Span, SpanId, SpanKind, SpanStatus, TraceId};

use super::overview::overview;
use super::rows::{TraceLayout, View, window};
use crate::store::read;
use crate::store::read::StoredTrace;
use crate::store::span_columns::NONE;
use crate::{Error, Traces};

/// Maximum number of ancestors in a response.
const ANCESTORS_MAX: usize = 64;
/// Maximum number of critical path segments in a row. A row that calls a hundred thousand others has as many segments.
const SEGMENTS_PER_ROW_MAX: usize = 500;

impl Traces {
    /// Returns a trace with its spans, its critical path and its linked traces.
    pub async fn get(&self, trace_id: TraceId) -> Result<Option<TraceDetail>, Error> {
        let Some((stored, layout)) = self.layout(trace_id).await? else {
            return Ok(None);
        };
        let linked = self.links(trace_id).await?;
        let order = layout
            .tree
            .first_spans(SPANS_MAX, |at| layout.columns.has_failed(at));
        let at: Vec<usize> = order.iter().map(|at| *at as usize).collect();
        let spans = self.spans_at(&layout.columns, &at).await?;
        let truncated = layout.columns.len() - order.len();
        Ok(Some(TraceDetail {
            summary: stored.summary,
            spans: span_rows(&layout, spans, &order),
            truncated: u32::try_from(truncated).unwrap_or(u32::MAX),
            orphans: layout.tree.orphans,
            linked,
        }))
    }

    /// Returns a window of the rows of a trace.
    pub async fn rows(&self, trace_id: TraceId, query: &RowsQuery) -> Result<Option<Rows>, Error> {
        let mut view = View::from_query(query)?;
        let Some((stored, layout)) = self.layout(trace_id).await? else {
            return Ok(None);
        };
        if let Some(matching) = &query.matching {
            view.folds.matches = Some(self.matching_rows(&layout, matching).await?);
        }
        let linked = self.links(trace_id).await?;
        let has_head = view.has_head;
        let for_window = Arc::clone(&layout);
        let links = linked.clone();
        let mut rows = run_blocking(move || window(&for_window, &view, &links)).await?;
        self.add_reasons(&layout, &mut rows.rows).await?;
        if has_head {
            let mut head = self.head(stored, &layout).await?;
            head.linked = linked;
            rows.head = Some(head);
        }
        Ok(Some(rows))
    }

    /// Adds its reason to each call that has not succeeded.
    async fn add_reasons(&self, layout: &TraceLayout, rows: &mut [TraceRow]) -> Result<(), Error> {
        let has_reason = |row: &TraceRow| !row.outcome.is_success() && !row.key.repeats;
        // Only the callee's span has the value of a returned error.
        let span_ids = |row: &TraceRow| std::iter::once(row.key.span).chain(row.server);
        let wanted = rows.iter().filter(|row| has_reason(row)).flat_map(span_ids);
        let at = Vec::from_iter(wanted.filter_map(|id| layout.span_index(id.0)));
        if at.is_empty() {
            return Ok(());
        }

        let spans = self.spans_at(&layout.columns, &at).await?;
        let reasons = spans
            .iter()
            .filter_map(|span| Some((span.span_id, span.reason()?)));
        let mut reasons: HashMap<SpanId, String> = reasons.collect();
        for row in rows.iter_mut().filter(|row| has_reason(row)) {
            row.reason = span_ids(row).find_map(|id| reasons.remove(&id)).map(shortened);
        }
        Ok(())
    }

    /// Returns the rows with a span that matches a query, ascending.
    async fn matching_rows(&self, layout: &Arc<TraceLayout>, query: &str) -> Result<Arc<[u32]>, Error> {
        let query = query.to_owned();
        if let Some(rows) = layout.matches_cache.lock().get(&query) {
            return Ok(Arc::clone(rows));
        }

        let trace_id = layout.columns.trace_id;
        let (columns, spans) = self
            .find(trace_id, &query)
            .await?
            .ok_or(Error::Deleted(trace_id))?;
        let layout = Arc::clone(layout);
        run_blocking(move || {
            let rows = spans
                .iter()
                .filter_map(|at| layout.row_of_span(columns.id[*at as usize]));
            let mut rows = Vec::from_iter(rows);
            rows.sort_unstable();
            let rows = Arc::<[u32]>::from(rows);
            layout.matches_cache.lock().insert(query, Arc::clone(&rows), 1);
            rows
        })
        .await
    }

    /// Returns an overview of a trace that fits on a screen.
    pub async fn overview(
        &self,
        trace_id: TraceId,
        query: &OverviewQuery,
    ) -> Result<Option<Overview>, Error> {
        let Some((_, layout)) = self.layout(trace_id).await? else {
            return Ok(None);
        };
        let query = query.clone();
        run_blocking(move || overview(&layout, &query)).await?.map(Some)
    }

    /// Returns a row with everything that was recorded about its call.
    pub async fn call(&self, trace_id: TraceId, span: SpanId) -> Result<Option<CallDetail>, Error> {
        let Some((_, layout)) = self.layout(trace_id).await? else {
            return Ok(None);
        };
        let Some(row) = layout.row_of_span(span.0) else {
            return Ok(None);
        };
        let own = layout.table.span[row as usize];
        let both: Vec<u32> = std::iter::once(own).chain(layout.table.server(row)).collect();
        let at: Vec<usize> = both.iter().map(|at| *at as usize).collect();
        let spans = self.spans_at(&layout.columns, &at).await?;
        let mut rows = span_rows(&layout, spans, &both).into_iter();
        let Some(own) = rows.next() else {
            return Ok(None);
        };
        let server = rows.next();
        let mut linked = self.links(trace_id).await?;
        linked.retain(|link| at.iter().any(|at| layout.columns.id[*at] == link.here.0));
        Ok(Some(CallDetail {
            key: layout.table.key(&layout.columns, row),
            above: ancestors(&layout, row),
            own,
            server,
            linked,
            // Added by the caller, who knows the types of the functions.
            arguments: None,
        }))
    }

    /// Returns the current layout of a trace.
    pub(crate) async fn layout(
        &self,
        trace_id: TraceId,
    ) -> Result<Option<(StoredTrace, Arc<TraceLayout>)>, Error> {
        let Some(mut stored) = self.stored_trace(trace_id).await? else {
            return Ok(None);
        };
        let layout = self.cached_layout(&stored).await?;
        Ok(layout.map(|layout| {
            // The stored times of a large trace are not corrected for clock skew.
            stored.summary.start_unix_ns = layout.tree.start_unix_ns.unsigned_abs();
            stored.summary.duration_ns = layout.duration_ns();
            (stored, layout)
        }))
    }

    async fn cached_layout(&self, stored: &StoredTrace) -> Result<Option<Arc<TraceLayout>>, Error> {
        let cache = &self.0.layout_cache;
        let TraceSummary { trace_id, spans, .. } = stored.summary;
        if let Some(layout) = cache.get(trace_id, spans) {
            return Ok(Some(layout));
        }
        let _guard = cache.compute_lock.lock().await;
        if let Some(layout) = cache.get(trace_id, spans) {
            return Ok(Some(layout));
        }
        let layout = self.compute_layout(stored).await?;
        Ok(layout.inspect(|layout| cache.insert(trace_id, spans, layout)))
    }

    /// Computes the layout of a trace without the cache.
    pub(crate) async fn compute_layout(
        &self,
        stored: &StoredTrace,
    ) -> Result<Option<Arc<TraceLayout>>, Error> {
        let columns = self.span_columns(stored.summary.trace_id).await?;
        let root = stored.root.0;
        run_blocking(move || Some(Arc::new(TraceLayout::compute(columns?, root)))).await
    }

    /// Returns the row of a trace.
    pub(crate) async fn stored_trace(&self, trace_id: TraceId) -> Result<Option<StoredTrace>, Error> {
        let stored = read::trace(&mut *self.0.reader().await?, &self.0.strings, trace_id).await;
        Ok(stored.map_err(|error| self.0.db.error(error))?)
    }

    /// Returns all traces that are linked to a trace.
    pub(crate) async fn links(&self, trace_id: TraceId) -> Result<Vec<LinkedTrace>, Error> {
        Ok(self.linked_traces(trace_id, None).await?.unwrap_or_default())
    }

    async fn head(&self, stored: StoredTrace, layout: &Arc<TraceLayout>) -> Result<TraceHead, Error> {
        let for_shares = Arc::clone(layout);
        let (mut shares, failure, highlighted, levels) = run_blocking(move || {
            let layout = for_shares;
            (
                layout.critical_path_shares(),
                layout.deepest_failure(),
                layout.highlighted_row(),
                layout.levels(),
            )
        })
        .await?;
        let mut at: Vec<usize> = shares.longest.iter().map(|(at, _)| *at).collect();
        at.extend(failure);
        let spans = self.spans_at(&layout.columns, &at).await?;
        let waits = spans
            .iter()
            .zip(&shares.longest)
            .filter_map(|(span, (_, part))| match span.stages {
                Some(Stages::Callee(stages)) => Some(stages.wait.saturating_sub(span.fault_ns()).min(*part)),
                _ => None,
            });
        let wait_ns = waits.sum();
        if let Some(largest) = shares.handlers.first_mut() {
            largest.wait_ns = wait_ns;
        }
        let failure = spans.get(shares.longest.len()).and_then(failure_message);
        Ok(TraceHead {
            failure: stored
                .summary
                .error
                .as_ref()
                .map(|error| failure.unwrap_or_else(|| error.clone())),
            rows: layout.table.len() as u64,
            levels,
            orphans: layout.tree.orphans,
            linked: Vec::new(),
            shares: shares.handlers,
            travel_ns: shares.travel_ns,
            highlighted_span: highlighted.map(|row| layout.table.key(&layout.columns, row).span),
            summary: stored.summary,
        })
    }
}

/// Runs slow work on a blocking thread, away from the threads that serve calls.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let done = api_cpu::spawn_blocking(work).await;
    done.map_err(|error| Error::BlockingTask(error.to_string()))
}

/// Truncates the reason of a row.
fn shortened(mut reason: String) -> String {
    if reason.len() > TraceRow::REASON_BYTES_MAX {
        reason.truncate(reason.floor_char_boundary(TraceRow::REASON_BYTES_MAX));
        reason.push('…');
    }
    reason
}

/// Describes a failure: the handler, the error code and the message.
fn failure_message(span: &Span) -> Option<String> {
    let SpanStatus::Failed { code, message } = &span.status else {
        return None;
    };
    let callee = span
        .peer
        .as_ref()
        .filter(|_| matches!(span.kind, SpanKind::Client | SpanKind::Consumer));
    let reason = span.outcome().reason(*code, message);
    Some(format!("{}: {reason}", callee.unwrap_or(&span.handler)))
}

/// Returns the rows above a row.
fn ancestors(layout: &TraceLayout, row: u32) -> Vec<(SpanId, String)> {
    let table = &layout.table;
    let mut above = Vec::new();
    let mut at = table.parent[row as usize];
    while at != NONE && above.len() < ANCESTORS_MAX {
        let span = table.span[at as usize] as usize;
        if table.repeats(at).is_none() {
            let handler = layout.columns.text(table.handler(&layout.columns, at));
            let name = short_name(layout.columns.text(table.name(&layout.columns, at)));
            above.push((SpanId(layout.columns.id[span]), format!("{handler} {name}")));
        }
        at = table.parent[at as usize];
    }
    above
}

/// Returns the spans in this order, with their positions in the tree.
fn span_rows(layout: &TraceLayout, spans: Vec<Span>, order: &[u32]) -> Vec<SpanRow> {
    let mut critical: HashMap<u32, Vec<(u64, u64)>> = HashMap::new();
    let is_few = order.len() < 8;
    for part in &layout.critical_path {
        if is_few && !order.contains(&part.span) {
            continue;
        }
        let parts = critical.entry(part.span).or_default();
        if !is_few || parts.len() < SEGMENTS_PER_ROW_MAX {
            parts.push((part.start, part.end));
        }
    }
    let mut by_id: HashMap<u64, Span> = spans.into_iter().map(|span| (span.span_id.0, span)).collect();
    let placed = order.iter().filter_map(|at| {
        let index = *at as usize;
        Some(SpanRow {
            span: by_id.remove(&layout.columns.id[index])?,
            outcome: layout.columns.outcome(index),
            depth: layout.tree.depth[index],
            offset_ns: layout.tree.offset_ns[index],
            moved_ns: layout.tree.moved_ns(&layout.columns, index),
            self_ns: layout.tree.self_ns[index],
            critical: critical.remove(at).unwrap_or_default(),
        })
    });
    placed.collect()
}
