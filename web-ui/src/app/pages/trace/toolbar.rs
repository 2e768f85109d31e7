//! Toolbar of the trace page: view, zoom, levels, focus, search and comparison.

use cleave_protocol::api::endpoints;
use leptos::prelude::*;

use super::chart::Chart;
use super::find::{self, SpanSearch};
use super::state::TraceState;
use super::suggestions;
use crate::app::address::Binding;
use crate::app::components::badges;
use crate::app::components::controls::{self, choice};
use crate::app::navigation::Step;
use crate::format;
use crate::route::ViewMode;

/// Number of levels up to which the selection has an option for each.
const LEVELS_OFFERED: u32 = 3;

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
            {suggestions::button(state)}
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
                on:click=move |_| state.write(Step::Choice, |view| view.mode = mode)
            >
                {mode.title()}
            </button>
        }
    };
    let zoom = |action: &'static str, glyph: &'static str, text: &'static str, act: fn(&mut Chart)| {
        view! {
            <button class="wf-step" data-action=action data-repeats="" title=text aria-label=text on:click=move |_| { state.with_chart(act); }>{glyph}</button>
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
    let level = move || state.view.with(|view| view.level);
    let choose = move |step, value: String| {
        state.write(step, |view| {
            view.level = value.parse().ok();
            view.toggled.clear();
        });
        state.with_chart(Chart::sync_with_state);
    };
    let chosen = Binding::new(
        move || level().map(|level| level.to_string()).unwrap_or_default(),
        choose,
    );

    let choices = move || {
        let deeper = level().filter(|level| *level >= LEVELS_OFFERED);
        let mut choices = vec![choice("", "All levels")];
        for level in (0..LEVELS_OFFERED).chain(deeper) {
            choices.push(choice(
                level.to_string(),
                format::plural(u64::from(level) + 1, "level", "levels"),
            ));
        }
        choices
    };
    controls::select("levels", "Levels", chosen, choices)
}

/// Returns the button that switches between the whole trace and the selected call with its children.
fn focus(state: TraceState) -> AnyView {
    let button = move || {
        let focus = state.view.with(|view| view.focus);
        let chosen = state.selected.get();
        let act = move |_| {
            state.write(Step::Choice, |view| {
                view.focus = if focus.is_some() { None } else { chosen }
            });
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
    view! { <button class="wf-step" data-action=action data-repeats="" aria-label=text title=text on:click=act>{glyph}</button> }
        .into_any()
}
