//! Active filters. A click removes a filter.

use cleave_protocol::api::traces::TraceQuery;
use leptos::prelude::*;

use super::{TracesState, time_context};
use crate::filters::{Filter, chips, with_filter};

/// Returns the line of filters. It is always present, so that the first filter moves nothing.
pub fn view(traces: TracesState, status: AnyView) -> AnyView {
    let chip = move |(part, text): (Filter, String)| {
        let press = move |_| {
            traces.search(
                traces
                    .query
                    .with_untracked(|query| with_filter(query, part, None)),
            )
        };
        view! {
            <button class="chip closable" data-chip=part.label() title="Remove this filter" on:click=press>
                <span class="faint">{part.label()}</span>
                <span class="chip-words">{text}</span>
                <span aria-hidden="true">"×"</span>
            </button>
        }
    };
    let all = move || {
        let chips = traces.query.with(|query| chips(query, time_context()));
        let many = chips.len() > 1 || traces.query.with(|query| query.q.is_some()) && !chips.is_empty();
        let clear = many.then(|| view! {
            <button class="chip closable quiet" data-action="clear" on:click=move |_| traces.search(TraceQuery::default())>
                "Clear all"
            </button>
        });
        let hint = chips.is_empty().then(|| view! {
            <span class="faint small">"Filter with a query, click a value in the sidebar, or drag across the chart."</span>
        });
        view! { {hint}{chips.into_iter().map(chip).collect_view()}{clear} }
    };
    view! { <div class="filter-chips" role="group" aria-label="Active filters">{status}{all}</div> }
        .into_any()
}
