//! Traces page: search, heat map of latencies, facets and a live list.
//!
//! The address holds the search, so it can be shared and undone with the back button. A paused list does not change;
//! new traces are only counted. Late data never moves other elements.
//! Not here: the rules of filters (`filters.rs`), the geometry of the heat map (`heatmap.rs`).

mod chips;
mod facets;
mod heatmap;
mod list;
mod live_tail;
mod query_box;
mod refresh;
mod row;
mod saved;
mod selection;

use std::sync::Arc;

use cleave_protocol::api::facets::Facets;
use cleave_protocol::api::heatmap::Heatmap;
use cleave_protocol::api::search::{SearchCoverage, SearchSummary};
use cleave_protocol::api::traces::{TraceQuery, TraceSummary};
use leptos::prelude::*;

use crate::app::address::Address;
use crate::app::components::hold::Hold;
use crate::app::components::{async_state, badges};
use crate::app::files::files;
use crate::app::live::{FetchState, Live, live};
use crate::app::optional::OptionalSignal;
use crate::app::shell::{self, time_context};
use crate::app::version::Version;
use crate::backlog::Backlog;
use crate::filters::{Match, matches};
use crate::format;
use crate::route::Route;

use self::live_tail::Pause;
pub use self::row::{COLUMNS, summary_row};
use self::selection::SelectedTrace;

/// Number of traces per page.
const PAGE_SIZE: u32 = 100;
/// Maximum number of rows of a live list.
const LIVE_MAX: usize = 2_000;

/// State of the page.
#[derive(Clone, Copy)]
pub struct TracesState {
    pub query: Memo<TraceQuery>,
    pub list: RwSignal<FetchState<Vec<TraceSummary>>>,
    pub next: RwSignal<Option<String>>,
    pub summary: RwSignal<Option<SearchSummary>>,
    /// True while a further page is fetched.
    pub is_loading: RwSignal<bool>,
    pub paused: RwSignal<Option<Pause>>,
    pub new_count: RwSignal<usize>,
    pub heatmap: RwSignal<Option<Arc<Heatmap>>>,
    pub facets: RwSignal<Option<Arc<Facets>>>,
    /// Search for which the heat map and the facets were computed.
    pub charts_query: RwSignal<Option<TraceQuery>>,
    pub selected: RwSignal<Vec<SelectedTrace>>,
    hold: Hold,
    address: Address<TraceQuery>,
    /// Incremented with each search. Responses to earlier searches are ignored.
    search_version: Version,
    /// Traces that finish while the first page is fetched.
    backlog: StoredValue<Backlog<TraceSummary>>,
    /// True if traces have finished that the figures may lack.
    is_outdated: StoredValue<bool>,
    /// Earliest time of the next refresh, in ms since the Unix epoch.
    refresh_due_ms: StoredValue<f64>,
}

pub fn page() -> AnyView {
    shell::set_title("Traces");
    let live = live();
    let read = |route| match route {
        Route::Traces(query) => Some(query),
        _ => None,
    };
    let address = Address::new(read, Route::Traces);
    let traces = TracesState {
        query: address.state,
        list: RwSignal::new(FetchState::Loading),
        next: RwSignal::new(None),
        summary: RwSignal::new(None),
        is_loading: RwSignal::new(false),
        paused: RwSignal::new(address.state.with_untracked(Pause::initial)),
        new_count: RwSignal::new(0),
        heatmap: RwSignal::new(None),
        facets: RwSignal::new(None),
        charts_query: RwSignal::new(None),
        selected: RwSignal::new(Vec::new()),
        hold: Hold::new(),
        address,
        search_version: Version::default(),
        backlog: StoredValue::new(Backlog::default()),
        is_outdated: StoredValue::new(false),
        refresh_due_ms: StoredValue::new(0.0),
    };
    Effect::new(move |_| {
        traces.list.with(|list| {
            live.assign_colours(list.items().iter().flat_map(|trace| &trace.handlers));
        });
    });
    Effect::new(move |before: Option<TraceQuery>| {
        let query = traces.query.get();
        live.reconnects.track();
        if before.is_some_and(|before| before != query) {
            traces.list.set(FetchState::Loading);
            traces.next.set(None);
            // A new search starts at the top of the list.
            traces.paused.update(|paused| {
                *paused = paused
                    .filter(|why| *why == Pause::Manual)
                    .or_else(|| Pause::initial(&query));
            });
        }
        traces.fetch();
        query
    });
    refresh::start(traces);
    live_tail::follow(traces);
    let (field, query_status) = query_box::view(traces);
    view! {
        {badges::page_header(move || headline(traces), move || sampling_text(live), live_tail::button(traces))}
        <div class="query-bar">
            {field}
            {saved::view(traces)}
            {files().import_button("btn", "Import")}
        </div>
        {chips::view(traces, query_status)}
        {heatmap::view(traces)}
        <div class="found">
            {facets::view(traces)}
            <section class="card flush found-list" aria-label="Traces">
                {selection::head(traces)}
                {traces.hold.frame(list_card(traces))}
            </section>
        </div>
    }
    .into_any()
}

/// Returns the list. For an invalid query it refers to the error below the input field.
fn list_card(traces: TracesState) -> AnyView {
    let is_unread = Memo::new(move |_| query_box::syntax_error(traces).is_some());
    let empty = move || {
        if traces.query.get_untracked() == TraceQuery::default() {
            async_state::empty(
                "No traces yet",
                "Each sampled request becomes a trace. Open the app, or call a function with “Try it” on the page of its handler.",
                "",
            )
        } else {
            async_state::empty(
                "No matching traces",
                "Remove a filter, or wait: this list updates live.",
                "",
            )
        }
    };
    (move || {
        if is_unread.get() {
            async_state::empty("Invalid query", "The query has an error; it is marked above.", "")
        } else {
            async_state::list(
                traces.list,
                move || traces.fetch(),
                empty,
                move || list::view(traces),
            )
        }
    })
    .into_any()
}

fn headline(traces: TracesState) -> String {
    traces.summary.with(|summary| match summary {
        None => "Traces".to_owned(),
        Some(summary) => {
            let all = format::plural(summary.traces, "trace", "traces");
            match (summary.traces, summary.failed) {
                _ if summary.coverage == SearchCoverage::Searching => format!("{all} so far"),
                (0, _) => "No traces".to_owned(),
                (_, 0) => format!("{all}, none failed"),
                (count, failed) if count == failed => format!("{all}, all with a failed span"),
                (_, failed) => format!("{all}, {} with a failed span", format::count(failed)),
            }
        }
    })
}

fn sampling_text(live: Live) -> Option<String> {
    live.status.map(|status| {
        format!(
            "Sampling {} · {} recorded and {} dropped since the start · {} stored",
            status.sampling,
            format::plural(status.spans.recorded, "span", "spans"),
            format::count(status.spans.dropped),
            format::size(status.spans.stored_bytes)
        )
    })
}

impl TracesState {
    /// Returns true if the heat map and the facets belong to the previous search.
    fn are_charts_stale(self) -> bool {
        let query = self.query.get();
        self.charts_query.with(|of| of.as_ref() != Some(&query))
    }

    /// Returns true if the search has failed, so that neither a heat map nor facets will arrive.
    fn has_failed(self) -> bool {
        self.list.with(|list| matches!(list, FetchState::Failed(_)))
    }

    /// Starts a search and adds a history entry.
    pub fn search(self, query: TraceQuery) {
        self.address.edit(|shown| *shown = query);
    }

    /// Returns true while the node has not searched all traces yet.
    fn is_searching(self) -> bool {
        self.summary
            .is_some_and(|summary| summary.coverage == SearchCoverage::Searching)
    }

    /// Adds traces that just finished and updates those in the list. The next refresh counts them, and adds those of
    /// which only the server knows whether they match.
    fn add_finished(self, fresh: &[TraceSummary]) {
        let query = self.query.get_untracked();
        // A listed trace can stop matching, such as by a late failure. The refresh then removes its row.
        let concerns_list =
            |trace: &&TraceSummary| matches(&query, trace) != Match::No || self.is_listed(trace);
        let mut fit = Vec::from_iter(fresh.iter().filter(concerns_list));
        if fit.is_empty() || self.list.with_untracked(|list| list.ready().is_none()) {
            return;
        }

        if self.is_still() {
            let new = fit.iter().filter(|trace| !self.is_listed(trace)).count();
            self.new_count.update(|missed| *missed += new);
            return;
        }

        self.is_outdated.set_value(true);
        fit.retain(|trace| matches(&query, trace) == Match::Yes);
        self.prepend(fit.into_iter().cloned().collect());
    }

    /// Inserts traces at the top, oldest first.
    fn prepend(self, fresh: Vec<TraceSummary>) {
        if fresh.is_empty() {
            return;
        }
        let count = self.list.with_untracked(|list| list.items().len());
        if count + fresh.len() > LIVE_MAX {
            // Fetches the first page again to get a matching cursor.
            self.fetch();
            return;
        }
        self.list.update(|list| {
            let FetchState::Ready(list) = list else { return };
            for trace in fresh {
                match list.iter_mut().find(|known| known.trace_id == trace.trace_id) {
                    Some(known) => *known = trace,
                    None => list.insert(0, trace),
                }
            }
        });
    }

    /// Returns true while the list must not change by itself.
    fn is_still(self) -> bool {
        self.paused.get_untracked().is_some() || self.hold.is_held.get_untracked()
    }

    /// Shows what was missed, unless the list must still not change.
    fn catch_up(self) {
        if !self.is_still() && self.new_count.get_untracked() > 0 {
            self.refresh();
        }
    }
}
