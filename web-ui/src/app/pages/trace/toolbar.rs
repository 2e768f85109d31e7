//! Toolbar of the trace page: view, zoom, levels, focus, search and comparison.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::TraceSummary;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::chart::Chart;
use super::find::{self, SpanSearch};
use super::state::TraceState;
use crate::app::components::badges;
use crate::app::live::FetchState;
use crate::app::{api, shell};
use crate::format;
use crate::route::{Route, ViewMode};

/// Options of the level selection.
const LEVELS: [(&str, Option<u32>); 4] = [
    ("All levels", None),
    ("1 level", Some(0)),
    ("2 levels", Some(1)),
    ("3 levels", Some(2)),
];
/// Maximum number of traces that are suggested for a comparison.
const SUGGESTIONS_MAX: usize = 12;

/// Returns the actions beside the title: the trace ID and the comparison.
pub fn header_actions(state: TraceState) -> AnyView {
    let id = state.id.to_string();
    let export = endpoints::EXPORT_TRACE.at(&id).url().to_owned();
    view! {
        <div class="trace-right">
            <p class="trace-id">
                <code class="num" data-trace-id=id.clone()>{id.clone()}</code>
                {badges::copy_button(id, "Copy the trace ID")}
            </p>
            <a class="btn small" download="" href=export title="Download the trace as OTLP JSON">"Download"</a>
            {compare(state)}
        </div>
    }
    .into_any()
}

/// Returns the toolbar above the rows.
pub fn toolbar(state: TraceState) -> AnyView {
    let search = SpanSearch::new(state);
    let view_button = move |mode: ViewMode| {
        view! {
            <button
                data-look=mode.as_str()
                aria-pressed=move || state.view.with(|view| view.mode == mode).to_string()
                on:click=move |_| state.edit(|view| view.mode = mode)
            >
                {mode.title()}
            </button>
        }
    };
    let zoom = |action: &'static str, glyph: &'static str, text: &'static str, act: fn(&mut Chart)| {
        view! {
            <button class="wf-step" data-action=action title=text aria-label=text on:click=move |_| { state.with_chart(act); }>{glyph}</button>
        }
    };
    view! {
        <div class="wf-bar">
            <div class="seg quiet" role="group" aria-label="View">{ViewMode::ALL.map(view_button)}</div>
            <span class="wf-steps">{step_button(state, search, false)} {step_button(state, search, true)}</span>
            <span class="wf-steps">
                {zoom("zoom-in", "+", "Zoom in: W", |chart| chart.zoom_by(0.5))}
                {zoom("zoom-out", "−", "Zoom out: S", |chart| chart.zoom_by(2.0))}
                {zoom("zoom-all", "fit", "Fit the whole trace: 0", Chart::reset_zoom)}
            </span>
            {level(state)}
            {focus(state)}
            {find::view(search)}
            <span class="wf-hint faint small wide">"Ctrl + scroll to zoom, drag to pan"</span>
        </div>
    }
    .into_any()
}

/// Returns the selection of expanded levels.
fn level(state: TraceState) -> AnyView {
    let choose = move |event: leptos::ev::Event| {
        let chosen = event_target_value(&event).parse().ok();
        state.edit(|view| {
            view.level = chosen;
            view.toggled.clear();
        });
        state.with_chart(Chart::sync_with_state);
    };
    let options = LEVELS.map(|(label, level)| {
        let value = level.map_or_else(String::new, |level| level.to_string());
        let selected = move || state.view.with(|view| view.level == level);
        view! { <option value=value selected=selected>{label}</option> }
    });
    view! { <select class="wf-level" aria-label="Levels" on:change=choose>{options}</select> }.into_any()
}

/// Returns the button that switches between the whole trace and the selected call with its children.
fn focus(state: TraceState) -> AnyView {
    let button = move || {
        let focus = state.view.with(|view| view.focus);
        let chosen = state.selected.get();
        let act = move |_| {
            state.edit(|view| view.focus = if focus.is_some() { None } else { chosen });
            state.with_chart(Chart::sync_with_state);
        };
        let text = if focus.is_some() { "Whole trace" } else { "Only this call" };
        (focus.is_some() || chosen.is_some())
            .then(|| view! { <button class="btn tiny" data-action="focus" aria-pressed=focus.is_some().to_string() on:click=act>{text}</button> })
    };
    button.into_any()
}

/// Returns the button that goes to the next or previous match, or span if there is no search.
fn step_button(state: TraceState, search: SpanSearch, forward: bool) -> AnyView {
    let (action, text, glyph) = if forward {
        ("next-span", "Next span (])", "↓")
    } else {
        ("previous-span", "Previous span ([)", "↑")
    };
    let act = move |_| {
        if search.go_to_match(forward) {
            return;
        }
        let next = state.with_chart(|chart| chart.adjacent_span(forward)).flatten();
        if let Some(span) = next {
            state.show(span);
        }
    };
    view! { <button class="wf-step" data-action=action aria-label=text title=text on:click=act>{glyph}</button> }
        .into_any()
}

/// Returns other traces of the same request.
fn compare(state: TraceState) -> AnyView {
    let others: RwSignal<FetchState<Vec<TraceSummary>>> = RwSignal::new(FetchState::Loading);
    let is_open = RwSignal::new(false);
    let open = move |_| {
        is_open.update(|open| *open = !*open);
        let request = state.head.with_untracked(|head| {
            let summary = &head.ready()?.summary;
            let own = summary.handlers.iter().find(|handler| !handler.is_reserved());
            let handler = own.unwrap_or(&summary.handler);
            Some((handler.to_string(), summary.name.clone()))
        });
        let Some((handler, name)) = request.filter(|_| is_open.get_untracked()) else {
            return;
        };
        spawn_local(async move {
            let path = endpoints::TRACES.with_all(&[("handler", handler), ("limit", "200".to_owned())]);
            let page = api::fetch(&path).await.map(|page| page.items);
            let response = match page {
                Ok(mut items) => {
                    items.retain(|trace| trace.name == name && trace.trace_id != state.id);
                    items.truncate(SUGGESTIONS_MAX);
                    FetchState::Ready(items)
                }
                Err(problem) => FetchState::Failed(problem),
            };
            others.try_set(response);
        });
    };
    let list = move || {
        others.with(|others| match others {
            FetchState::Loading => view! { <p class="small soft">"Loading similar traces …"</p> }.into_any(),
            FetchState::Failed(problem) => {
                view! { <p class="small trouble">{problem.title.clone()}</p> }.into_any()
            }
            FetchState::Ready(items) if items.is_empty() => {
                view! { <p class="small soft">"No other traces of this request yet."</p> }.into_any()
            }
            FetchState::Ready(items) => items
                .iter()
                .map(|other| comparison_link(state, other))
                .collect_view()
                .into_any(),
        })
    };
    view! {
        <div class="compare">
            <button class="btn small" data-action="compare" aria-expanded=move || is_open.get().to_string() on:click=open>"Compare …"</button>
            {move || is_open.get().then(|| view! { <div class="compare-list card">{list}</div> })}
        </div>
    }
    .into_any()
}

fn comparison_link(state: TraceState, other: &TraceSummary) -> AnyView {
    let href = Route::Compare(state.id.to_string(), other.trace_id.to_string()).path();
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
