//! Flame graph: the width of a call is its duration, and callees are below their callers. Concurrent calls are
//! below each other, with a gap.
//!
//! The server aggregates the visible time range, so the number of bars does not depend on the trace's size.

use std::time::Duration;

use cleave_protocol::SpanId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::rows::{Overview, Run};
use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast;
use web_sys::{HtmlElement, MouseEvent, WheelEvent};

use super::chart::{AXIS_HEIGHT, CHAR_WIDTH, Canvas, Colours, TextStyle, draw_axis, draw_grid};
use super::state::TraceState;
use crate::app::live::{fetch_on_connect, follow, live};
use crate::app::version::Version;
use crate::app::{api, while_shown};
use crate::format;
use crate::palette::text_colour_on;
use crate::waterfall::Zoom;

const LEVEL_HEIGHT: f64 = 24.0;
const COLUMNS: u32 = 256;
/// Delay between the last zoom change and the request.
const DEBOUNCE: Duration = Duration::from_millis(60);

/// Bars and the time range for which they were computed.
type DrawnOverview = StoredValue<Option<Overview>>;

pub fn view(state: TraceState) -> AnyView {
    let canvas = NodeRef::<html::Canvas>::new();
    let drawn: DrawnOverview = StoredValue::new(None);
    let tip = RwSignal::new(String::new());
    let height = RwSignal::new(AXIS_HEIGHT + LEVEL_HEIGHT * 8.0);
    let paint = move || paint(state, drawn, canvas);
    fetch_on_change(state, move |response| {
        height.set(AXIS_HEIGHT + LEVEL_HEIGHT * response.levels.len() as f64 + 6.0);
        drawn.set_value(Some(response));
        request_animation_frame(paint);
    });
    Effect::new(move |_| {
        follow(state.selected);
        follow(live().palette);
        state.view.track();
        request_animation_frame(paint);
    });
    for event in ["resize", "themechange"] {
        while_shown::listen_by_name(event, move |_| request_animation_frame(paint));
    }
    let find = move |event: &MouseEvent| run_at(state, drawn, canvas, event);
    let point = move |event: web_sys::PointerEvent| {
        let words = find(&event)
            .map(|(run, words)| run_label(&run, &words))
            .unwrap_or_default();
        if tip.with_untracked(|tip| *tip != words) {
            tip.set(words);
        }
    };
    let press = move |event: MouseEvent| {
        let Some((run, _)) = find(&event).filter(|_| event.detail() <= 1) else {
            return;
        };
        state.clicked_range.set_value(run.outer);
        if let Some(span) = run.span {
            state.select(span);
        }
    };
    let wheel = move |event: WheelEvent| {
        if event.ctrl_key() || event.meta_key() || event.alt_key() {
            event.prevent_default();
            let by = (event.delta_y() * 0.002).clamp(-0.6, 0.6).exp();
            state.with_chart(|chart| chart.zoom_by(by));
        }
    };
    view! {
        <div class="flame">
            <canvas
                class="flame-canvas"
                node_ref=canvas
                role="img"
                aria-label="Flame graph; the waterfall shows the same calls row by row"
                style:height=move || format!("{:.0}px", height.get())
                on:pointermove=point
                on:pointerleave=move |_| tip.set(String::new())
                on:click=press
                on:wheel=wheel
            ></canvas>
            <p class="flame-words small soft num-left" role="status">
                {move || if tip.with(String::is_empty) { "Hover for details, click to select, double-click to zoom.".to_owned() } else { tip.get() }}
            </p>
        </div>
    }
    .into_any()
}

/// Fetches the bars when the visible range no longer changes. Only the last response is used.
fn fetch_on_change(state: TraceState, take: impl Fn(Overview) + Copy + 'static) {
    let request_version = Version::default();
    let ask = Memo::new(move |_| {
        let mut parameters = vec![("columns", COLUMNS.to_string()), ("names", "true".to_owned())];
        state.view.with(|view| {
            if let Some((from, to)) = view.zoom {
                parameters.push(("from", from.to_string()));
                parameters.push(("to", to.to_string()));
            }
            parameters.extend(view.focus.map(|focus| ("focus", focus.to_string())));
        });
        endpoints::TRACE_OVERVIEW.at(state.id).with_all(&parameters)
    });
    fetch_on_connect(move || {
        let path = ask.get();
        let now = request_version.advance();
        let is_last = move || request_version.is_current(now);
        let read = move || {
            if !is_last() {
                return;
            }
            spawn_local(async move {
                let response = api::fetch(&path).await;
                if let Some(response) = response.ok().filter(|_| is_last()) {
                    take(response);
                }
            });
        };
        set_timeout(read, DEBOUNCE);
    });
}

fn run_label(run: &Run, words: &[String]) -> String {
    let word = |at: u32| words.get(at as usize).map_or("", String::as_str);
    let mut text = format!("{} {}", word(run.handler), run.label.map_or("", word));
    if let Some((start, end)) = run.outer {
        text.push_str(&format!(" · {}", format::duration(end.saturating_sub(start))));
    }
    if run.calls > 1 {
        text.push_str(&format!(
            " · longest of {} calls here",
            format::count(run.calls.into())
        ));
    }
    if run.failed > 0 {
        text.push_str(&format!(" · {} failed", format::count(run.failed.into())));
    }
    text
}

/// Returns the left edge and the width of a run, relative to the width. A single call has its exact position; several
/// calls share their columns.
fn run_extent(run: &Run, drawn: &Overview, zoom: Zoom) -> (f64, f64) {
    let span = (drawn.to - drawn.from) as f64 / f64::from(drawn.columns.max(1));
    let (from, to) = match run.outer {
        Some((start, end)) if run.calls == 1 => (start as f64, end as f64),
        _ => {
            let from = drawn.from as f64 + f64::from(run.at) * span;
            (from, from + f64::from(run.len) * span)
        }
    };
    ((from - zoom.from) / zoom.span(), (to - from) / zoom.span())
}

fn run_at(
    state: TraceState,
    drawn: DrawnOverview,
    canvas: NodeRef<html::Canvas>,
    event: &MouseEvent,
) -> Option<(Run, Vec<String>)> {
    let frame = canvas.get_untracked()?.get_bounding_client_rect();
    let x = (f64::from(event.client_x()) - frame.left()) / frame.width().max(1.0);
    let y = f64::from(event.client_y()) - frame.top() - AXIS_HEIGHT;
    let zoom = state.with_chart(|chart| chart.zoom)?;
    drawn.with_value(|drawn| {
        let drawn = drawn.as_ref()?;
        let level = drawn
            .levels
            .get((y >= 0.0).then_some((y / LEVEL_HEIGHT) as usize)?)?;
        let hit = level.iter().find(|run| {
            let (left, width) = run_extent(run, drawn, zoom);
            x >= left && x <= left + width
        })?;
        Some((hit.clone(), drawn.words.clone()))
    })
}

fn paint(state: TraceState, drawn: DrawnOverview, canvas: NodeRef<html::Canvas>) {
    let Some(Some(canvas)) = canvas.try_get_untracked() else {
        return;
    };
    let Some(within) = canvas
        .parent_element()
        .and_then(|parent| parent.dyn_into::<HtmlElement>().ok())
    else {
        return;
    };
    let Some(zoom) = state.with_chart(|chart| chart.zoom) else {
        return;
    };
    let mut colours = Colours::read(&within);
    let chosen = state.selected.get_untracked();
    let size = (
        f64::from(canvas.client_width()),
        f64::from(canvas.client_height()),
    );
    let Some(pen) = Canvas::new(&canvas, size.0.max(1.0), size.1.max(1.0)) else {
        return;
    };
    draw_axis(&pen, zoom, &colours);
    draw_grid(&pen, zoom, &colours, AXIS_HEIGHT);
    drawn.with_value(|drawn| {
        let Some(drawn) = drawn else { return };
        for (level, runs) in drawn.levels.iter().enumerate() {
            let y = AXIS_HEIGHT + level as f64 * LEVEL_HEIGHT;
            for run in runs {
                bar(
                    &pen,
                    &mut colours,
                    (drawn, run),
                    run_extent(run, drawn, zoom),
                    (y, chosen),
                );
            }
        }
    });
}

/// Draws one call, or several that are too close to separate.
fn bar(
    pen: &Canvas,
    colours: &mut Colours,
    (drawn, run): (&Overview, &Run),
    (left, width): (f64, f64),
    (y, chosen): (f64, Option<SpanId>),
) {
    let x = left * pen.width;
    let width = (width * pen.width).max(1.0);
    if x > pen.width || x + width < 0.0 {
        return;
    }
    let word = |at: u32| drawn.words.get(at as usize).map_or("", String::as_str);
    let hue = colours.for_handler(word(run.handler)).to_owned();
    let fill = if run.failed > 0 { &colours.error } else { &hue };
    let opacity = if run.calls > 1 { 0.62 } else { 1.0 };
    pen.fill(fill);
    pen.alpha(opacity);
    pen.bar(x, y, (width - 1.0).max(1.0), LEVEL_HEIGHT - 2.0, 3.0);
    pen.alpha(1.0);
    if run.span.is_some() && run.span == chosen {
        pen.ring(x + 2.0, y + 2.0, width - 5.0, LEVEL_HEIGHT - 6.0, &colours.ink);
    }
    let left = x.max(0.0);
    let right = (x + width).min(pen.width);
    let room = ((right - left - 10.0) / CHAR_WIDTH).max(0.0) as usize;
    if room >= 4 {
        let text = format!("{} {}", word(run.handler), run.label.map_or("", word));
        let text = format::shortened(&text, room);
        pen.fill(text_colour_on(fill, opacity, &colours.surface));
        pen.text(&text, left + 5.0, y + LEVEL_HEIGHT / 2.0 - 1.0, TextStyle::Bold);
    }
}
