//! The menu *Compare …*: other traces of the same request, the newest of each placement.

use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::placement::Mode;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::traces::{TraceQuery, TraceSummary};
use futures_util::future::join_all;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::state::TraceState;
use crate::app::components::menu;
use crate::app::live::{FetchState, fetch_on_connect};
use crate::app::optional::OptionalSignal;
use crate::app::{api, shell};
use crate::filters::{Filter, with_filter};
use crate::format;
use crate::route::{Route, trace_parameters};

/// Maximum number of traces of one placement.
const PER_PLACEMENT: usize = 5;

/// Returns the button with its menu.
pub fn button(state: TraceState) -> AnyView {
    menu::dropdown(
        "compare",
        "Traces to compare with",
        ("btn small", "Compare …".into_any()),
        RwSignal::new(false),
        move || list(state),
    )
}

fn list(state: TraceState) -> AnyView {
    let others: RwSignal<FetchState<Vec<TraceSummary>>> = RwSignal::new(FetchState::Loading);
    if let Some(own) = state.head.map(|head| head.summary.clone()) {
        fetch_on_connect(move || {
            let own = own.clone();
            spawn_local(async move {
                others.try_set(fetch_similar(&own).await.into());
            });
        });
    }

    let shown = move || match others.get() {
        FetchState::Loading => view! { <p class="small soft">"Loading similar traces …"</p> }.into_any(),
        FetchState::Failed(problem) => view! { <p class="small trouble">{problem.detail}</p> }.into_any(),
        FetchState::Ready(others) if others.is_empty() => {
            view! { <p class="small soft">"No other traces of this request yet."</p> }.into_any()
        }
        FetchState::Ready(others) => {
            Vec::from_iter(others.iter().map(|other| link(state.id, other))).into_any()
        }
    };
    shown.into_any()
}

/// Fetches traces of the same request. Those of other placements come first, because they show the cost of a split.
async fn fetch_similar(own: &TraceSummary) -> Result<Vec<TraceSummary>, Problem> {
    // Traces of other programs have no placement.
    let mut placements = vec![None];
    if !own.placement.is_empty() {
        placements =
            Vec::from([Mode::Together, Mode::Apart, Mode::Groups].map(|mode| Some(mode.as_str().to_owned())));
        placements.sort_by_key(|placement| placement.as_ref() == Some(&own.placement));
    }

    let pages = join_all(
        placements
            .into_iter()
            .map(|placement| fetch_newest(own, placement)),
    )
    .await;
    let pages: Result<Vec<_>, _> = pages.into_iter().collect();
    Ok(pages?.concat())
}

async fn fetch_newest(own: &TraceSummary, placement: Option<String>) -> Result<Vec<TraceSummary>, Problem> {
    let handler = own.handlers.iter().find(|handler| !handler.is_reserved());
    let query = TraceQuery {
        handler: Some(handler.unwrap_or(&own.handler).clone()),
        placement,
        // One of them may be the trace itself.
        limit: Some(PER_PLACEMENT as u32 + 1),
        ..TraceQuery::default()
    };
    let query = with_filter(&query, Filter::Name, Some(&own.name));

    let page = api::fetch(&endpoints::TRACES.with_all(&trace_parameters(&query))).await?;
    let others = page
        .items
        .into_iter()
        .filter(|other| other.trace_id != own.trace_id);
    Ok(others.take(PER_PLACEMENT).collect())
}

fn link(own: TraceId, other: &TraceSummary) -> AnyView {
    let href = Route::compare(own.to_string(), other.trace_id.to_string()).path();
    let class = format!("placement placement-{}", other.placement);
    view! {
        <a class="compare-one" href=href data-compare=other.trace_id.to_string()>
            <span class="num">{shell::time_of_day(other.start_unix_ns / 1_000_000)}</span>
            <span class=class>{other.placement.clone()}</span>
            <span class="num">{format::duration(other.duration_ns)}</span>
        </a>
    }
    .into_any()
}
