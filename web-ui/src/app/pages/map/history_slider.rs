//! Chart of the last hour with a slider that selects a moment.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::history::{History, NodeChange};
use cleave_protocol::{ErrorCounts, HandlerName};
use leptos::prelude::*;

use super::MapState;
use crate::app::components::async_state;
use crate::app::live::{FetchState, Live, fetch_into, follow};
use crate::app::navigation::Step;
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::shell;
use crate::app::while_shown;
use crate::format;
use crate::map::history;

/// Interval between refreshes of the history while live data is shown.
const REFRESH_INTERVAL: std::time::Duration = std::time::Duration::from_secs(20);
/// Delay of the refresh after a node or the list of handlers changed. By then, the change is recorded.
const NODE_CHANGE_DELAY: std::time::Duration = std::time::Duration::from_millis(1_300);
/// Maximum number of deleted handlers that the notice names.
const NAMED_MAX: usize = 8;

/// Fetches the history regularly while live data is shown, and soon after a node or the list of handlers changed.
pub fn poll_history(live: Live, at: RwSignal<Option<u64>>) -> RwSignal<FetchState<History>> {
    let history = RwSignal::new(FetchState::Loading);
    let nodes = Memo::new(move |_| {
        live.nodes
            .map_items(|node| (node.name.clone(), node.incarnation, format!("{:?}", node.state)))
    });
    let handlers = Memo::new(move |_| live.handlers.map_items(|handler| handler.name.clone()));
    Effect::new(move |before: Option<()>| {
        follow(nodes);
        follow(handlers);
        live.reconnects.track();
        match before {
            None => fetch_history(history),
            Some(()) => set_timeout(move || fetch_history(history), NODE_CHANGE_DELAY),
        }
    });
    while_shown::repeat(REFRESH_INTERVAL, move || {
        if at.try_get_untracked() == Some(None) {
            fetch_history(history);
        }
    });
    history
}

fn fetch_history(history: RwSignal<FetchState<History>>) {
    fetch_into(history, endpoints::EDGE_HISTORY);
}

pub fn card(view: MapState) -> AnyView {
    let body = move || {
        async_state::single(
            view.history,
            move || fetch_history(view.history),
            move || slider(view),
        )
    };
    view! {
        <section class="card hour" aria-label="The last hour">
            <div class="card-head">
                <h2>"Last hour"</h2>
                <span class="small soft num">{move || shown_period(view)}</span>
                <button
                    class="btn small"
                    data-action="present"
                    disabled=move || view.shown_unix_ms.get().is_none()
                    on:click=move |_| show_moment(view, None)
                >
                    "Now"
                </button>
            </div>
            {body()}
        </section>
    }
    .into_any()
}

/// Returns the notice for an address whose moment precedes the history. The map then shows the present.
pub fn forgotten_moment(view: MapState) -> AnyView {
    let forgotten = Memo::new(move |_| {
        let at = view.address.state.with(|address| address.at_unix_ms)?;
        view.history
            .is_some_and(|history| at < history.first_unix_ms)
            .then_some(at)
    });
    let notice = |at| {
        async_state::gone(format!(
            "Cleave has no figures of {}: it keeps those of the last hour, until it restarts. The map shows the present.",
            shell::moment(at)
        ))
    };
    (move || forgotten.get().map(notice)).into_any()
}

/// Returns the notice for a moment with handlers that were deleted later.
pub fn deleted_handlers(view: MapState) -> AnyView {
    let notice = move || {
        let deleted = view.deleted.get();
        let names = Vec::from_iter(deleted.iter().take(NAMED_MAX).map(HandlerName::as_str)).join(", ");
        let more = match deleted.len().saturating_sub(NAMED_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };

        (!deleted.is_empty()).then(|| {
            async_state::gone(format!(
                "Deleted since then: {names}{more}. The calls from and to a deleted handler are no longer kept, so the lines and figures lack them."
            ))
        })
    };
    notice.into_any()
}

fn shown_period(view: MapState) -> String {
    let Some(at) = view.shown_unix_ms.get() else {
        return view
            .history
            .map_or_default(|_| "drag to go back in time".to_owned());
    };

    view.edges.with(|edges| {
        let rate = edges.iter().fold(0.0, |sum, edge| sum + edge.rate_per_s);
        let errors_per_s = edges.iter().fold(0.0, |sum, edge| sum + edge.error_rate_per_s);
        let counts: ErrorCounts = edges.iter().map(|edge| edge.recent_errors).sum();
        let errors: String = counts
            .rates(errors_per_s)
            .map(|(outcome, per_s)| format!(", {} {}", format::rate(per_s), outcome.label()))
            .collect();
        let time = shell::time_of_day(at);
        format!(
            "{}, {}{errors}",
            time.split('.').next().unwrap_or_default(),
            format::rate(rate)
        )
    })
}

/// Shows a moment, or live data if `at` is `None`.
pub fn show_moment(view: MapState, at: Option<u64>) {
    view.shown_unix_ms.set(at);
    let step = if at.is_some() { Step::Input("moment") } else { Step::Choice };
    view.address.write(step, |address| address.at_unix_ms = at);
}

/// Returns the position of the slider. The last position stands for live data.
fn slider_position(history: &History, at: Option<u64>) -> u32 {
    at.and_then(|at| history::bucket(history, at))
        .unwrap_or(history.buckets)
}

fn slider_moment(history: &History, position: u32) -> Option<u64> {
    (position < history.buckets).then(|| history::bucket_start_ms(history, position))
}

fn slider(view: MapState) -> AnyView {
    let with = move |read: &dyn Fn(&History) -> String| view.history.map_or_default(read);
    let most = move || with(&|history| history.buckets.to_string());
    let value = move || with(&|history| slider_position(history, view.shown_unix_ms.get()).to_string());
    let text = move || match view.shown_unix_ms.get() {
        None => "now".to_owned(),
        Some(at) => shell::time_of_day(at),
    };
    let chosen = move |text: String| {
        let position: u32 = text.parse().unwrap_or(u32::MAX);
        view.history.with_untracked(|history| {
            history
                .ready()
                .and_then(|history| slider_moment(history, position))
        })
    };
    view! {
        <div class="hour-frame">
            {move || view.history.map(curve)}
            <input
                type="range"
                class="hour-slider"
                min="0"
                max=most
                step="1"
                aria-label="Moment of the last hour"
                aria-valuetext=text
                prop:value=value
                // The address is updated when the slider is released, because browsers limit the number of changes.
                on:input:target=move |event| view.shown_unix_ms.set(chosen(event.target().value()))
                on:change:target=move |event| show_moment(view, chosen(event.target().value()))
            />
        </div>
    }
    .into_any()
}

/// Returns the chart: calls, failed calls, and marks for placement changes and processes that died.
fn curve(history: &History) -> AnyView {
    let totals = history::totals(history);
    let most = totals.iter().map(|(calls, _)| *calls).fold(0.0, f64::max);
    let calls: Vec<f64> = totals.iter().map(|(calls, _)| *calls).collect();
    let failed: Vec<f64> = totals.iter().map(|(_, failed)| *failed).collect();
    let width = history.buckets.max(1);
    let x = |unix_ms: u64| {
        let since = unix_ms.saturating_sub(history.first_unix_ms) as f64 / history.bucket_ms.max(1) as f64;
        format!("{:.2}", since.min(f64::from(width)))
    };
    let within = |unix_ms: &u64| *unix_ms > history.first_unix_ms;
    let placed = history::placement_changes(history)
        .filter(|placed| within(&placed.unix_ms))
        .map(|placed| view! { <line class="mark-placed" x1=x(placed.unix_ms) x2=x(placed.unix_ms) y1="0" y2="1"></line> })
        .collect_view();
    let ended = history
        .events
        .iter()
        .filter(|event| event.change == NodeChange::Down)
        .map(|event| view! { <line class="mark-ended" x1=x(event.unix_ms) x2=x(event.unix_ms) y1="0" y2="1"></line> })
        .collect_view();
    let failing = failed.iter().any(|failed| *failed > 0.0);
    view! {
        <svg class="hour-curve" viewBox=format!("0 0 {width} 1") preserveAspectRatio="none" aria-hidden="true">
            {placed} {ended}
            <path class="hour-calls" d=history::curve(&calls, most)></path>
            {failing.then(|| view! { <path class="hour-failed" d=history::curve(&failed, most)></path> })}
        </svg>
        <span class="hour-most num faint">{if most > 0.0 { format::rate(most) } else { String::new() }}</span>
    }
    .into_any()
}
