//! The answer to a search: a page, the figures and the charts of one scan at one moment.

use std::cmp::Reverse;
use std::time::Duration;

use cleave_common::statistics::{median, percentile};
use cleave_protocol::api::facets::Facets;
use cleave_protocol::api::heatmap::{Heatmap, HeatmapQuery};
use cleave_protocol::api::search::{SearchCoverage, SearchResult, SearchSummary};
use cleave_protocol::api::traces::{TracePage, TraceQuery, TraceSort};

use super::heatmap::heatmap;
use crate::query::scan::Scan;
use crate::store::read::{Filter, Position};
use crate::{Error, Traces, run_blocking};

/// Time that one request searches older traces.
const STEP: Duration = Duration::from_millis(400);
/// The same for the first request of a list, so that its rows appear soon.
const FIRST_STEP: Duration = Duration::from_millis(50);

impl Traces {
    /// Returns what a search has found so far. Each call continues an unfinished search.
    pub async fn search(&self, query: &TraceQuery, size: &HeatmapQuery) -> Result<SearchResult, Error> {
        self.answer(query.clone(), *size, FIRST_STEP).await
    }

    /// Returns only the heatmap of a search.
    pub async fn heatmap(&self, query: &TraceQuery, size: &HeatmapQuery) -> Result<Heatmap, Error> {
        reject_pagination(query)?;
        Ok(self.answer(query.clone(), *size, STEP).await?.heatmap)
    }

    /// Returns only the facets of a search.
    pub async fn facets(&self, query: &TraceQuery) -> Result<Facets, Error> {
        reject_pagination(query)?;
        Ok(self
            .answer(query.clone(), HeatmapQuery::default(), STEP)
            .await?
            .facets)
    }

    async fn answer(
        &self,
        query: TraceQuery,
        size: HeatmapQuery,
        first_step: Duration,
    ) -> Result<SearchResult, Error> {
        let Self(inner) = self.clone();
        let selection = inner.select(&query)?;
        let mut scan = inner.scans.open(&selection).await;
        let step = if scan.has_begun() { STEP } else { first_step };
        let read = scan.advance(&inner, step).await?;
        tracing::debug!(traces.read = read, "a search was updated");

        run_blocking(move || {
            Ok(SearchResult {
                summary: summary(&scan),
                page: page(&scan, &selection.filter),
                heatmap: heatmap(&scan, &query, size, inner.recorder.clock().now_ms())?,
                facets: scan
                    .facets()
                    .to_facets(&inner.strings, scan.coverage() != SearchCoverage::Complete),
            })
        })
        .await?
    }
}

fn summary(scan: &Scan) -> SearchSummary {
    let traces = || scan.traces().map(|trace| &trace.summary);
    let starts = || traces().map(|trace| trace.start_unix_ns / 1_000_000);
    let mut durations = Vec::from_iter(scan.finished_traces().map(|trace| trace.summary.duration_ns));
    let count = traces().count();

    SearchSummary {
        coverage: scan.coverage(),
        traces: count as u64,
        unfinished: (count - durations.len()) as u64,
        failed: traces().filter(|trace| trace.errors > 0).count() as u64,
        first_unix_ms: starts().min().unwrap_or(0),
        last_unix_ms: starts().max().unwrap_or(0),
        p50_ns: median(&mut durations),
        p99_ns: percentile(&mut durations, 990),
        max_ns: percentile(&mut durations, 1_000),
    }
}

/// Returns a page with the order and the cursors of [`Traces::list`].
fn page(scan: &Scan, filter: &Filter) -> TracePage {
    let position = |trace| Position::from_trace(trace, filter.sort);
    let mut rows = Vec::from_iter(
        scan.traces()
            .filter(|trace| filter.after.is_none_or(|after| position(*trace) < after)),
    );
    rows.sort_unstable_by_key(|trace| Reverse(position(*trace)));

    let has_more = rows.len() > filter.limit as usize;
    rows.truncate(filter.limit as usize);
    let ends_early =
        !has_more && filter.sort == TraceSort::Newest && scan.coverage() == SearchCoverage::Searching;
    let next = if ends_early {
        // A scan that has started anew can be behind the cursor.
        filter.after.into_iter().chain([scan.end()]).min()
    } else {
        rows.last().filter(|_| has_more).map(|last| position(*last))
    };

    TracePage {
        items: rows.iter().map(|trace| trace.summary.clone()).collect(),
        next: next.map(|next| next.to_string()),
        searched_to_unix_ns: scan.searched_to_unix_ns().filter(|_| ends_early),
    }
}

/// Rejects `limit` and cursor parameters: a chart has no pages.
fn reject_pagination(query: &TraceQuery) -> Result<(), Error> {
    let limit = query.limit.map(|limit| ("limit", limit.to_string()));
    let before = query.before.clone().map(|before| ("before", before));
    match limit.or(before) {
        None => Ok(()),
        Some((field, value)) => Err(Error::query(
            field,
            value,
            "filter: the result has no pages, omit the parameter",
        )),
    }
}
