//! Trace page: rows over time, and the selected call in nine steps, for traces of any size.
//!
//! The address holds the view state. Rows are loaded in windows, so a million rows open as fast as ten. Late spans are
//! added without moving the visible rows.
//! Not here: rows (`chart`), other views (`flame`, `sequence`), the selected call (`details`).

mod causes;
mod chart;
mod cross_trace_path;
mod details;
mod find;
mod flame;
mod logs;
mod nine_steps;
mod replay;
mod sequence;
mod state;
mod suggestions;
mod toolbar;
mod typical;

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::rows::{Rows, TraceHead};
use cleave_protocol::api::traces::LinkedTrace;
use cleave_protocol::{SpanKind, TraceId};
use leptos::ev;
use leptos::prelude::*;
use leptos::task::spawn_local;
use web_sys::MouseEvent;

pub use self::chart::{CHAR_WIDTH, Canvas, Colours, TextStyle, capture_palette, class};
use self::state::TraceState;
use crate::app::components::{async_state, badges, prose};
use crate::app::keyboard;
use crate::app::live::{fetch_on_connect, live, store_result};
use crate::app::optional::OptionalSignal;
use crate::app::while_shown;
use crate::app::{api, focus, shell};
use crate::route::{Route, ViewMode};
use crate::{format, waterfall};

/// Delays between requests for a trace that is still incomplete. Spans arrive later than the trace's ID.
const RETRY_DELAYS_MS: [u64; 4] = [400, 800, 1_600, 3_200];
/// Age from which a trace counts as complete. Nodes send their spans in batches.
const SETTLE_MS: u64 = 4_000;
/// Interval between checks whether the trace still exists. No event tells of a deletion.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Number of columns of the minimap.
const OVERVIEW_COLUMNS: u32 = 512;

pub fn page(id: TraceId) -> AnyView {
    shell::set_title("Trace");
    capture_palette();
    let state = TraceState::new(id);
    let read = move || fetch(state, 0);
    fetch_on_connect(read);
    // A slow request can outlast all attempts.
    Effect::new(move |before: Option<()>| {
        let has_grown = live()
            .new_traces
            .with(|traces| traces.iter().any(|trace| trace.trace_id == id));
        if before.is_some() && has_grown {
            refresh(state);
        }
    });
    while_shown::repeat(CHECK_INTERVAL, move || check_existence(state));
    while_shown::listen(ev::keydown, move |event| {
        if !keyboard::should_ignore_key(&event) && chart::handle_key(state, &event) {
            event.prevent_default();
        }
    });
    view! { {async_state::single(state.head, read, move || body(state))} }.into_any()
}

/// Fetches the trace summary with its first rows and, at the same time, the minimap.
fn fetch(state: TraceState, attempt: usize) {
    let id = state.id;
    // The page may have been closed before a later attempt.
    let Some(view) = state.view.try_get_untracked() else {
        return;
    };
    let mut parameters = view.folds();
    parameters.push(("count", "100".to_owned()));
    parameters.push(("head", "true".to_owned()));
    parameters.extend(view.span.map(|span| ("reveal", span.to_string())));
    if let Some((from, to)) = view.zoom {
        parameters.push(("from", from.to_string()));
        parameters.push(("to", to.to_string()));
    }
    let path = endpoints::TRACE_ROWS.at(id).with_all(&parameters);
    spawn_local(async move {
        let path = endpoints::TRACE_OVERVIEW
            .at(state.id)
            .with("columns", OVERVIEW_COLUMNS);
        if let Ok(overview) = api::fetch(&path).await {
            state.with_chart(|chart| chart.set_overview(overview));
        }
    });
    spawn_local(async move {
        let mut result = api::fetch(&path).await;
        // The page may have been closed during the request.
        let known = state.head.try_with_untracked(|head| head.ready().cloned());
        let Some(known) = known else { return };
        let head = result
            .as_mut()
            .ok()
            .and_then(|rows| rows.head.take())
            .map(Arc::new);
        let is_missing = matches!(&result, Err(problem) if problem.status == 404);
        let is_unfinished = head.as_deref().is_some_and(is_unfinished);
        if (is_missing || is_unfinished)
            && let Some(pause) = RETRY_DELAYS_MS.get(attempt)
        {
            set_timeout(move || fetch(state, attempt + 1), Duration::from_millis(*pause));
            if is_missing {
                return;
            }
        }
        apply_response(state, known, head, result);
    });
}

/// Fetches a loaded trace once more, without further attempts.
fn refresh(state: TraceState) {
    fetch(state, RETRY_DELAYS_MS.len());
}

/// Notices that a loaded trace was deleted.
fn check_existence(state: TraceState) {
    if untrack(|| state.head.is_none() || state.is_deleted.get()) || document().hidden() {
        return;
    }

    let path = endpoints::TRACE_ROWS.at(state.id).with("count", 1);
    spawn_local(async move {
        if api::is_missing(&path).await {
            state.is_deleted.try_set(true);
        }
    });
}

fn apply_response(
    state: TraceState,
    known: Option<Arc<TraceHead>>,
    head: Option<Arc<TraceHead>>,
    rows: Result<Rows, Problem>,
) {
    match (rows, head) {
        (Ok(rows), Some(head)) => {
            state.is_deleted.set(false);
            // Visible rows keep their position unless there are new rows, or news of their messages.
            let is_same = |known: Arc<TraceHead>| {
                known.summary.spans == head.summary.spans && known.linked == head.linked
            };
            if known.is_some_and(is_same) {
                return;
            }
            let total = head.summary.duration_ns;
            store_result(state.head, Ok(head));
            state.with_chart(|chart| chart.begin(state, total, rows));
        }
        (Err(problem), _) => {
            // Loaded data stays visible. The page says that the trace was deleted.
            state.is_deleted.set(problem.status == 404 && known.is_some());
            store_result(state.head, Err(problem));
        }
        (Ok(_), None) => {}
    }
}

/// Returns true if more spans may arrive.
fn is_unfinished(head: &TraceHead) -> bool {
    let end_ms = (head.summary.start_unix_ns + head.summary.duration_ns) / 1_000_000;
    head.summary.missing > 0
        || head.orphans > 0
        || (js_sys::Date::now() as u64).saturating_sub(end_ms) < SETTLE_MS
}

/// Reads a value from the trace summary, which is updated while the trace is new.
fn read_head<T: Default>(state: TraceState, read: impl FnOnce(&TraceHead) -> T) -> T {
    state.head.map_or_default(|head| read(head))
}

fn body(state: TraceState) -> AnyView {
    let title = Memo::new(move |_| read_head(state, |head| waterfall::titles::trace_title(&head.summary)));
    Effect::new(move |_| shell::set_title(&title.get()));
    let failure = move || {
        read_head(state, |head| head.failure.clone())
            .map(|text| view! { <p class="trouble failure" role="alert" data-finding="failure">{prose::with_code(&text)}</p> })
    };
    let incomplete = move || {
        read_head(state, |head| head.summary.missing > 0).then(|| {
            view! {
                <p class="trouble" role="status" data-finding="incomplete">
                    "The trace is incomplete: its request still runs, or spans were lost. All times are those of the stored spans."
                </p>
            }
        })
    };
    let gone = move || {
        let text = "This trace has expired and was deleted. What was already loaded is still shown.";
        state.is_deleted.get().then(|| async_state::gone(text))
    };
    let mode = Memo::new(move |_| state.view.with(|view| view.mode));
    let has_selection = Memo::new(move |_| state.selected.get().is_some());
    let linked = Memo::new(move |_| read_head(state, |head| head.linked.clone()));
    let is_external = Memo::new(move |_| read_head(state, |head| head.summary.placement.is_empty()));
    let press = move |event: MouseEvent| {
        if event.detail() == 1 {
            state.clicked_range.set_value(None);
        } else if state.clicked_range.get_value().is_some() {
            // Otherwise, a double click would select text of the details.
            event.prevent_default();
        }
    };
    let zoom_to_bar = move |_| {
        if let Some((start, end)) = state.clicked_range.get_value() {
            state.with_chart(|chart| chart.set_range(start, end));
        }
    };

    let live = live();
    Effect::new(move |_| read_head(state, |head| live.assign_colours(&head.summary.handlers)));

    view! {
        {badges::page_header(move || title.get(), move || read_head(state, subtitle), toolbar::header_actions(state))}
        {incomplete}
        {time_shares(state)}
        {failure}
        {causes::of_failure(state)}
        {gone}
        {move || linked.with(|linked| linked_traces("Linked traces", linked))}
        <div class="trace-layout" class:external=is_external on:mousedown=press on:dblclick=zoom_to_bar>
            <div class="stack">
                <section class="card flush waterfall-card">
                    {toolbar::toolbar(state)}
                    {move || match mode.get() {
                        ViewMode::Waterfall => chart::view(state),
                        ViewMode::Flame => flame::view(state),
                        ViewMode::Sequence => sequence::view(state),
                    }}
                </section>
                {cross_trace_path::view(state)}
                {logs::view(state)}
            </div>
            {move || has_selection.get().then(|| untrack(|| selected_call(state)))}
        </div>
    }
    .into_any()
}

/// Returns where the time went, and a button for the call that is most useful to look at first.
fn time_shares(state: TraceState) -> AnyView {
    let shares = move || {
        let shares = read_head(state, |head| {
            waterfall::time_shares::describe(&head.shares, head.travel_ns)
        });
        // A missing call could take longer than all others.
        let is_complete = read_head(state, |head| head.summary.missing == 0);
        let (largest, others) = shares.split_first().filter(|_| is_complete)?;
        let others: String = others.iter().flat_map(|share| [", ", share]).collect();
        Some(view! { "Where the time went: " <b>{largest.clone()}</b> {others} ". " })
    };
    let label = move || {
        if read_head(state, |head| head.summary.errors > 0) {
            "Show the failed call"
        } else {
            "Show the costliest call"
        }
    };
    let show = move |_| {
        if let Some(span) = read_head(state, |head| head.highlighted_span) {
            // The search or the focus may hide its row.
            state.edit(|view| {
                view.matching = None;
                view.focus = None;
                view.span = Some(span);
            });
            state.with_chart(chart::Chart::sync_with_state);
        }
    };
    view! {
        <p class="time-shares">
            <span data-finding="critical-path" title="Shares of the critical path">{shares}</span>
            <button class="btn tiny" data-action="show-cause" on:click=show>{label}</button>
        </p>
    }
    .into_any()
}

/// Returns the details of the selected call. In narrow windows, they are at the lower edge and a button enlarges them.
fn selected_call(state: TraceState) -> AnyView {
    let is_enlarged = RwSignal::new(false);
    let close = move || {
        state.edit(|view| view.span = None);
        focus::focus(".wf-stage");
    };
    while_shown::listen(ev::keydown, move |event| {
        if event.key() == "Escape"
            && !keyboard::should_ignore_key(&event)
            && focus::find("dialog[open]").is_none()
        {
            close();
        }
    });

    view! {
        <aside class="trace-details" class:open=is_enlarged aria-label="Selected call" tabindex="0">
            <p class="details-bar">
                <button
                    class="btn tiny details-toggle"
                    data-action="details"
                    aria-expanded=move || is_enlarged.get().to_string()
                    on:click=move |_| is_enlarged.update(|is_enlarged| *is_enlarged = !*is_enlarged)
                >
                    {move || if is_enlarged.get() { "Show less" } else { "Show more" }}
                </button>
                <button class="btn tiny" data-action="close-details" title="Close the details: Esc" on:click=move |_| close()>"Close"</button>
            </p>
            {details::view(state)}
        </aside>
    }
    .into_any()
}

fn subtitle(head: &TraceHead) -> String {
    let summary = &head.summary;
    let mut parts = vec![
        waterfall::titles::trace_size(summary.spans.into(), head.rows),
        format::plural(u64::from(summary.nodes), "node", "nodes"),
        summary.placement.clone(),
        shell::moment(summary.start_unix_ns / 1_000_000),
    ];
    if head.orphans > 0 {
        parts.push(format!(
            "{} with a missing parent",
            format::plural(u64::from(head.orphans), "span", "spans")
        ));
    }
    // Traces of other programs have no placement.
    parts.retain(|part| !part.is_empty());
    parts.join(" · ")
}

/// Returns links to the traces on the other side of a queue.
fn linked_traces(label: &'static str, links: &[LinkedTrace]) -> AnyView {
    if links.is_empty() {
        return ().into_any();
    }
    let chips: Vec<_> = links.iter().take(12).map(linked_trace).collect();
    let more = links.len().saturating_sub(chips.len());
    let more = (more > 0).then(|| view! { <span class="small soft">{format!("{more} more …")}</span> });
    view! { <nav class="links" aria-label=label>{chips} {more}</nav> }.into_any()
}

/// Returns a link to a trace on the other side of a queue.
fn linked_trace(link: &LinkedTrace) -> AnyView {
    let name = &link.name;
    let wait = format::duration(link.wait_ns);
    let duration = format::duration(link.duration_ns);
    // A message can be delivered before the call that sent it has ended.
    let link_text = match (link.follows, link.wait_ns) {
        (true, 0) => format!("continued by {name} at once ({duration})"),
        (true, _) => format!("continued by {name} after {wait} ({duration})"),
        (false, 0) => format!("continues {name} at once"),
        (false, _) => format!("continues {name}, {wait} later"),
    };
    let outcome = waterfall::titles::mark(link.outcome).map(|outcome| format!(", {outcome}"));
    let arrow = if link.follows { "→" } else { "←" };
    view! {
        <a class="chip link-chip" class:failing=link.outcome.is_failure() href=Route::Trace(link.trace_id, None).path() data-linked=link.trace_id.to_string()>
            <span class="queue-dots" aria-hidden="true"></span><span>{arrow} " " {link_text} {outcome}</span>
        </a>
    }
    .into_any()
}

/// Returns true for spans that the caller recorded.
fn is_caller(kind: SpanKind) -> bool {
    matches!(kind, SpanKind::Client | SpanKind::Producer)
}
