//! Fetches a search. One response has its list, its figures, its heat map and its facets.
//!
//! An unfinished search continues at once. After new traces, a refresh runs at most every four seconds, and uses at most
//! a tenth of the time.

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::search::SearchResult;
use cleave_protocol::api::traces::{TracePage, TraceQuery, TraceSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::live_tail::Pause;
use super::{PAGE_SIZE, TracesState};
use crate::app::live::{FetchState, store_result};
use crate::app::{api, while_shown};
use crate::backlog::Backlog;
use crate::filters::keep_order;
use crate::route::trace_parameters;

/// Interval between checks whether a refresh is due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum time between two refreshes, and its minimum ratio to the duration of the last one.
const REFRESH_INTERVAL_MIN_MS: f64 = 4_000.0;
const REFRESH_COST_FACTOR: f64 = 10.0;
/// Maximum time between two refreshes, so that one slow response does not stop the page.
const REFRESH_INTERVAL_MAX_MS: f64 = 10_000.0;
/// Width of a heat map column, and the part of the window that the heat map does not use, in px.
const COLUMN_WIDTH: f64 = 9.0;
const HORIZONTAL_MARGIN: f64 = 330.0;
/// Maximum width of the page, in px.
const PAGE_WIDTH_MAX: f64 = 1_876.0;
const ROWS: u32 = 20;

/// Who has asked for a response. Only the user can change a list that is paused or held.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    User,
    Page,
}

/// Refreshes the search while it is unfinished or outdated.
pub fn start(traces: TracesState) {
    while_shown::repeat(POLL_INTERVAL, move || {
        let is_due = js_sys::Date::now() >= traces.refresh_due_ms.get_value() && !document().hidden();
        if is_due && (traces.is_outdated.get_value() || untrack(|| traces.is_searching())) {
            traces.refresh();
        }
    });
}

impl TracesState {
    /// Fetches the search, and shows its first page.
    pub fn fetch(self) {
        self.search_version.advance();
        self.is_loading.set(false);
        self.fetch_first_page(Cause::User);
    }

    /// Fetches the search again, unless a request is open.
    pub(super) fn refresh(self) {
        if !self.backlog.with_value(Backlog::is_open) {
            self.fetch_first_page(Cause::Page);
        }
    }

    fn fetch_first_page(self, cause: Cause) {
        let query = self.query.get_untracked();
        let version = self.search_version.current();
        let request = self.backlog.write_value().begin();
        let began = js_sys::Date::now();
        self.is_outdated.set_value(false);

        spawn_local(async move {
            let response = fetch_page(&query, None).await;
            // Another search may have started, or the page may have been closed.
            if !self.search_version.is_current(version) {
                return;
            }

            let now = js_sys::Date::now();
            let mut pause_ms =
                ((now - began) * REFRESH_COST_FACTOR).clamp(REFRESH_INTERVAL_MIN_MS, REFRESH_INTERVAL_MAX_MS);
            match response {
                Ok(result) => {
                    self.show(query, result, cause);
                    if untrack(|| self.is_searching()) {
                        pause_ms = 0.0;
                    }
                }
                // The last data of the same search stays visible, and a refresh tries again.
                Err(problem) => {
                    if untrack(|| self.are_charts_stale()) {
                        self.summary.set(None);
                        self.heatmap.set(None);
                        self.facets.set(None);
                    }
                    store_result(self.list, Err(problem));
                    self.charts_query.set(Some(query));
                    self.is_outdated.set_value(cause == Cause::Page);
                }
            }
            self.refresh_due_ms.set_value(now + pause_ms);

            let waiting = self.backlog.write_value().end(request);
            self.add_finished(&waiting.unwrap_or_default());
        });
    }

    fn show(self, query: TraceQuery, mut result: SearchResult, cause: Cause) {
        // An unfinished search can still find the first rows of a sorted list, and those that a short one lacks.
        let was_searching = untrack(|| self.is_searching());
        let is_short = self
            .list
            .with_untracked(|list| list.items().len() < PAGE_SIZE as usize);
        let is_incomplete = was_searching && (is_short || Pause::initial(&query).is_some());

        let is_same = !was_searching && !untrack(|| self.are_charts_stale());
        if let Some(before) = self.facets.get_untracked().filter(|_| is_same) {
            keep_order(&before, &mut result.facets);
        }
        self.summary.set(Some(result.summary));
        self.heatmap.set(Some(Arc::new(result.heatmap)));
        self.facets.set(Some(Arc::new(result.facets)));
        self.charts_query.set(Some(query));

        let TracePage { items, next, .. } = result.page;
        if cause == Cause::Page && self.is_still() && !is_incomplete {
            let missed = items.iter().filter(|trace| !self.is_listed(trace)).count();
            self.new_count.update(|count| *count = missed.max(*count));
        } else if !items.is_empty() || !untrack(|| self.is_searching()) {
            self.new_count.set(0);
            self.next.set(next);
            self.list.set(FetchState::Ready(items));
        }
    }

    /// Appends the next page. This pauses the live list.
    pub fn fetch_older(self) {
        let cursor = self.next.get_untracked();
        if cursor.is_none() || self.is_loading.get_untracked() {
            return;
        }

        let query = self.query.get_untracked();
        let version = self.search_version.current();
        self.paused
            .update(|paused| *paused = paused.or(Some(Pause::Scrolled)));
        self.is_loading.set(true);

        spawn_local(async move {
            let response = fetch_page(&query, cursor.clone()).await;
            if !self.search_version.is_current(version) {
                return;
            }

            self.is_loading.set(false);
            // A refresh may have replaced the list.
            if let Ok(result) = response
                && self.next.get_untracked() == cursor
            {
                self.append(result.page);
            }
        });
    }

    fn append(self, mut page: TracePage) {
        page.items.retain(|trace| !self.is_listed(trace));
        self.next.set(page.next);
        self.list.update(|list| {
            if let FetchState::Ready(rows) = list {
                rows.extend(page.items);
            }
        });
    }

    pub(super) fn is_listed(self, trace: &TraceSummary) -> bool {
        self.list
            .with_untracked(|list| list.items().iter().any(|row| row.trace_id == trace.trace_id))
    }
}

async fn fetch_page(query: &TraceQuery, before: Option<String>) -> Result<SearchResult, Problem> {
    let page = TraceQuery {
        limit: Some(PAGE_SIZE),
        before,
        ..query.clone()
    };
    let endpoint = endpoints::SEARCH.with_all(&trace_parameters(&page));
    api::fetch(&endpoint.with("columns", columns()).with("rows", ROWS)).await
}

/// Returns the number of columns that fit the window.
fn columns() -> u32 {
    let width = window()
        .inner_width()
        .ok()
        .and_then(|width| width.as_f64())
        .unwrap_or(1_280.0);
    let around = if width < 721.0 { 92.0 } else { HORIZONTAL_MARGIN };
    ((width.min(PAGE_WIDTH_MAX) - around) / COLUMN_WIDTH).clamp(24.0, 160.0) as u32
}
