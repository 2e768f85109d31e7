//! Line above the rows: the range of the list, and the two traces that are selected for a comparison.
//!
//! A third selection replaces the second. The selection does not depend on the list's content.

use cleave_protocol::TraceId;
use cleave_protocol::api::search::SearchCoverage;
use cleave_protocol::api::traces::{TraceQuery, TraceSort, TraceSummary};
use leptos::prelude::*;

use super::{TracesState, live_tail};
use crate::app::components::controls::{self, choice};
use crate::app::optional::OptionalSignal;
use crate::format;
use crate::route::Route;

/// Trace that is selected for a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectedTrace {
    pub id: TraceId,
    name: String,
    duration_ns: u64,
}

impl TracesState {
    /// Adds a trace to the comparison or removes it.
    pub fn toggle_selected(self, trace: &TraceSummary) {
        self.selected.update(|chosen| {
            if let Some(at) = chosen.iter().position(|one| one.id == trace.trace_id) {
                chosen.remove(at);
                return;
            }
            chosen.truncate(1);
            chosen.push(SelectedTrace {
                id: trace.trace_id,
                name: trace.name.clone(),
                duration_ns: trace.duration_ns,
            });
        });
    }
}

pub fn head(traces: TracesState) -> AnyView {
    let reach = move || {
        let summary = traces.summary.get().filter(|_| !traces.are_charts_stale())?;
        let found = format::plural(summary.traces, "trace", "traces");
        match summary.coverage {
            SearchCoverage::Complete => (summary.traces > 0).then_some(found),
            SearchCoverage::Searching => Some(format!("{found}, searching …")),
            SearchCoverage::Limited => Some(format!("of the newest {found}")),
        }
    };

    let is_limited = Memo::new(move |_| {
        traces
            .summary
            .is_some_and(|summary| summary.coverage == SearchCoverage::Limited)
    });
    let show_earlier = move |_| {
        let oldest_ms = traces
            .heatmap
            .get_untracked()
            .and_then(|heatmap| heatmap.cut_unix_ms);
        traces.search(TraceQuery {
            to: oldest_ms.map(|ms| ms + 1),
            ..traces.query.get_untracked()
        });
    };
    let earlier = move || {
        is_limited.get().then(|| {
            view! { <button class="btn small" data-action="earlier" on:click=show_earlier>"Earlier period"</button> }
        })
    };

    view! {
        <div class="list-head">
            {sort_field(traces)}
            <span class="small soft list-reach">{reach}</span>
            {earlier}
            <div class="chosen-tray" aria-live="polite">{move || selection_bar(traces)}</div>
        </div>
        {live_tail::paused_notice(traces)}
    }
    .into_any()
}

/// Returns the field that sorts the list.
fn sort_field(traces: TracesState) -> AnyView {
    let label = |sort| match sort {
        TraceSort::Newest => "Newest first",
        TraceSort::Duration => "Slowest first",
        TraceSort::Errors => "Most errors first",
        TraceSort::Spans => "Most spans first",
    };
    let chosen = traces.address.bind(
        |query| query.sort.unwrap_or_default().as_str().to_owned(),
        |query, sort: String| query.sort = sort.parse().ok().filter(|sort| *sort != TraceSort::Newest),
    );
    let choices = move || Vec::from(TraceSort::ALL.map(|sort| choice(sort.as_str(), label(sort))));
    controls::select("sort", "Order of the list", chosen, choices)
}

fn selection_bar(traces: TracesState) -> AnyView {
    let chosen = traces.selected.get();
    let one = |(letter, one): (&'static str, &SelectedTrace)| {
        let id = one.id;
        let text = format!("{}, {}", one.name, format::duration(one.duration_ns));
        let drop = move |_| traces.selected.update(|chosen| chosen.retain(|one| one.id != id));
        view! {
            <button class="chip closable" data-chosen=letter title="Remove from comparison" on:click=drop>
                <b>{letter}</b>
                <span class="chip-words">{text}</span>
                <span aria-hidden="true">"×"</span>
            </button>
        }
    };
    let chips = ["A", "B"].into_iter().zip(&chosen).map(one).collect_view();
    let rest = match chosen.as_slice() {
        [] => view! { <span class="small faint">"Tick two traces, or"</span><a class="btn small" data-action="compare-page" href="/compare">"Compare placements and changes"</a> }.into_any(),
        [a, b] => {
            let href = Route::compare(a.id.to_string(), b.id.to_string()).path();
            view! { <a class="btn small go" data-action="compare-chosen" href=href>"Compare A and B"</a> }
                .into_any()
        }
        _ => view! { <span class="small faint">"pick one more"</span> }.into_any(),
    };
    view! { {chips}{rest} }.into_any()
}
