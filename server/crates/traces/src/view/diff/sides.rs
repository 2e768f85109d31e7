//! Loads the two sides of a comparison. A side is a single trace or the newest traces that match a query.

use std::sync::Arc;

use cleave_protocol::TraceId;
use cleave_protocol::api::diff::{Diff, DiffQuery, SPANS_MAX, TRACES_MAX};
use cleave_protocol::api::traces::{TraceQuery, TraceSummary};

use super::{Side, TraceSample, diff};
use crate::store::span_columns::is_unsampled_call;
use crate::store::summary::INGRESS;
use crate::view::rows::TraceLayout;
use crate::{Error, Traces, run_blocking};

impl Traces {
    /// Compares two traces or two sets of traces. If a side is empty, the error names its field.
    pub async fn diff(&self, query: &DiffQuery, read: fn(&str) -> Option<TraceQuery>) -> Result<Diff, Error> {
        let a = self.load_side("a", &query.a, read).await?;
        let b = self.load_side("b", &query.b, read).await?;
        run_blocking(move || diff(&a, &b)).await
    }

    async fn load_side(
        &self,
        field: &'static str,
        text: &str,
        read: fn(&str) -> Option<TraceQuery>,
    ) -> Result<Side, Error> {
        let fault = |expected| Error::query(field, format_args!("{text:.120}"), expected);
        let mut side = Side::default();
        if let Ok(id) = text.parse::<TraceId>() {
            let loaded = self.layout(id).await?;
            let (stored, layout) = loaded.ok_or_else(|| fault("stored trace"))?;
            side.traces.push(trace_sample(&stored.summary, layout));
            return Ok(side);
        }
        let query = read(text).ok_or_else(|| fault("trace id or a trace query such as `min_ms=5`"))?;
        let mut page = self
            .list(&TraceQuery {
                limit: Some(TRACES_MAX),
                ..query
            })
            .await?;
        side.is_cut = page.next.is_some();
        let found = page.items.len();
        let found_failed = page.items.iter().filter(|summary| summary.errors > 0).count();

        // A request without a placement, or with an unsampled call, was kept only for being slow or failed. It would
        // distort the usual ones.
        if page.items.iter().any(|summary| !summary.placement.is_empty()) {
            let is_usual =
                |summary: &TraceSummary| !summary.placement.is_empty() || summary.handler.as_str() != INGRESS;
            page.items.retain(is_usual);
        }

        // A request that still runs would look fast, and its later calls would look rare.
        if page.items.iter().any(|summary| summary.missing == 0) {
            page.items.retain(|summary| summary.missing == 0);
        }

        let mut spans = 0;
        for summary in &page.items {
            spans += summary.spans as usize;
            if spans > SPANS_MAX {
                side.is_cut = true;
                break;
            }
            if let Some(stored) = self.stored_trace(summary.trace_id).await? {
                let layout = self.compute_layout(&stored).await?;
                side.traces
                    .extend(layout.map(|layout| trace_sample(summary, layout)));
            }
        }
        let is_sampled = |trace: &TraceSample| {
            let spans = &trace.layout.columns;
            !(0..spans.len()).any(|at| is_unsampled_call(spans, at))
        };
        if side.traces.iter().any(is_sampled) {
            side.traces.retain(is_sampled);
        }
        if side.traces.is_empty() {
            return Err(fault("query that matches a trace"));
        }

        let failed = side.traces.iter().filter(|trace| trace.has_failed).count();
        side.left_out = (found - side.traces.len(), found_failed - failed);
        Ok(side)
    }
}

fn trace_sample(summary: &TraceSummary, layout: Arc<TraceLayout>) -> TraceSample {
    TraceSample {
        layout,
        name: summary.name.clone(),
        placement: summary.placement.clone(),
        has_failed: summary.errors > 0,
    }
}
