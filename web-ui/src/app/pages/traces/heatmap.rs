//! Heat map of latencies over time. A click opens a trace; a selection by pointer or keyboard filters the list.
//!
//! Its space is reserved before it is loaded. The content is also available as a sentence, cell by cell with the
//! keyboard, and as a table. A selection consists of whole cells and matches exactly the listed traces.
//! Not here: the geometry (`crate::heatmap`), the drawing (`draw.rs`).

mod draw;
mod legend;

use std::sync::Arc;

use cleave_protocol::api::heatmap::Heatmap;
use leptos::ev;
use leptos::html;
use leptos::prelude::*;
use web_sys::{KeyboardEvent, PointerEvent};

use super::{TracesState, time_context};
use crate::app::live::follow;
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::pages::trace::{Canvas, Colours};
use crate::app::while_shown;
use crate::filters::{Filter, with_filter};
use crate::heatmap::{
    Plot, Selection, cell_at, count_traces, describe_selection, remap_cell, row_count, sentence,
    with_selection,
};
use crate::route::Route;

/// Maximum pointer movement of a click, in px.
const CLICK_DISTANCE_MAX: f64 = 5.0;

/// State of the heat map.
#[derive(Clone, Copy)]
struct HeatmapView {
    traces: TracesState,
    frame: NodeRef<html::Div>,
    canvas: NodeRef<html::Canvas>,
    /// Width and height, in px.
    size: RwSignal<(f64, f64)>,
    colours: RwSignal<Colours>,
    /// Cell that was clicked or that the keyboard acts on.
    cursor: RwSignal<Option<(u32, u32)>>,
    /// Start of a selection with the keyboard.
    anchor: StoredValue<Option<(u32, u32)>>,
    hover: RwSignal<Option<(u32, u32)>>,
    selection: RwSignal<Option<Selection>>,
    drag: StoredValue<Option<(f64, f64)>>,
}

pub fn view(traces: TracesState) -> AnyView {
    let map = HeatmapView {
        traces,
        frame: NodeRef::new(),
        canvas: NodeRef::new(),
        size: RwSignal::new((0.0, 0.0)),
        colours: RwSignal::new(Colours::default()),
        cursor: RwSignal::new(None),
        anchor: StoredValue::new(None),
        hover: RwSignal::new(None),
        selection: RwSignal::new(None),
        drag: StoredValue::new(None),
    };
    map.redraw_on_change();
    let is_invalid = Memo::new(move |_| super::query_box::syntax_error(traces).is_some());
    let text = move || {
        if is_invalid.get() {
            return Some("Fix the query to see the chart.".to_owned());
        }
        let heatmap = traces.heatmap.get()?;
        Some(sentence(&traces.summary.get()?, &heatmap, time_context()))
    };
    let loading = move || {
        (traces.heatmap.is_none() && !traces.has_failed())
            .then(|| view! { <span class="bone heat-bone"></span> })
    };
    view! {
        <section
            class="card heat-card"
            class:stale=move || traces.has_failed()
            aria-label="Latency over time"
            aria-busy=move || traces.are_charts_stale().to_string()
        >
            <div class="heat-head">
                <p class="heat-words" id="heat-words">{text}{loading}</p>
                {legend::shades(traces)}
            </div>
            <div
                class="heat-frame"
                node_ref=map.frame
                tabindex="0"
                role="application"
                aria-label="Heat map: arrow keys move, Shift and arrow keys select, Enter filters the list, o opens a trace, Escape clears the filter"
                aria-describedby="heat-words"
                on:pointerdown=move |event| map.begin_drag(&event)
                on:pointermove=move |event| map.continue_drag(&event)
                on:pointerup=move |event| map.end_drag(&event)
                on:pointercancel=move |_| map.cancel_drag()
                on:pointerleave=move |_| map.hover.set(None)
                on:dblclick=move |_| map.clear_selection()
                on:keydown=move |event| map.handle_key(&event)
                on:blur=move |_| map.clear_hover()
            >
                <canvas class="heat-canvas" aria-hidden="true" node_ref=map.canvas></canvas>
            </div>
            {map.status_line()}
            {legend::table(traces)}
        </section>
    }
    .into_any()
}

impl HeatmapView {
    /// Redraws the heat map when its data, size, colours or selection change.
    fn redraw_on_change(self) {
        let measure = move || {
            if let Some(frame) = self.frame.get_untracked() {
                self.colours.set(Colours::read(&frame));
                let size = (f64::from(frame.client_width()), f64::from(frame.client_height()));
                self.size.set(size);
            }
        };
        Effect::new(move |_| {
            self.frame.track();
            measure();
        });
        while_shown::listen(ev::resize, move |_| measure());
        while_shown::listen_by_name("themechange", move |_| measure());
        Effect::new(move |_| {
            let (width, height) = self.size.get();
            let Some(canvas) = self.canvas.get().filter(|_| width > 1.0) else {
                return;
            };
            let Some(pen) = Canvas::new(&canvas, width, height) else {
                return;
            };
            let marked = draw::Highlight {
                selection: self.selection.get(),
                cursor: self.hover.get().or_else(|| self.cursor.get()),
            };
            self.colours.with(|colours| {
                match self.traces.heatmap.get().filter(|heatmap| heatmap.traces > 0) {
                    Some(heatmap) => {
                        draw::draw_heatmap(&pen, &heatmap, self.plot(&heatmap), &marked, colours)
                    }
                    None => draw::draw_empty(&pen, colours),
                }
            });
        });
        // Moves the cursor to the same time and latency in the new heat map.
        Effect::new(move |before: Option<Option<Arc<Heatmap>>>| {
            let now = self.traces.heatmap.get();
            let before = before.flatten();
            let carry = |cell| remap_cell(before.as_ref()?, now.as_ref()?, cell);
            let cursor = self.cursor.get_untracked().and_then(carry);
            if cursor != self.cursor.get_untracked() {
                self.cursor.set(cursor);
                self.anchor.set_value(None);
                if self.drag.get_value().is_none() {
                    self.selection.set(None);
                }
            }
            now
        });
        // A new search has different cells.
        Effect::new(move |_| {
            follow(self.traces.query);
            self.selection.set(None);
            self.cursor.set(None);
            self.anchor.set_value(None);
        });
    }

    fn plot(self, heatmap: &Heatmap) -> Plot {
        let (width, height) = self.size.get_untracked();
        draw::plot(width, height, heatmap.columns, row_count(heatmap))
    }

    /// Returns the line below the heat map: the current cell or selection, and its actions.
    fn status_line(self) -> AnyView {
        let text = move || {
            let heatmap = self.traces.heatmap.get().filter(|heatmap| heatmap.traces > 0);
            let cell = self.hover.get().or_else(|| self.cursor.get());
            let selection = self
                .selection
                .get()
                .or_else(|| cell.map(|cell| Selection::between(cell, cell)));
            match (heatmap, selection) {
                (Some(heatmap), Some(selection)) => describe_selection(&heatmap, selection, time_context()),
                (Some(_), None) => {
                    "Click to open a trace. Drag to select a time and latency range.".to_owned()
                }
                (None, _) => String::new(),
            }
        };
        let acts = move || {
            let heatmap = self.traces.heatmap.get()?;
            let cursor = self.cursor.get();
            let is_dragged = self.drag.get_value().is_some();
            let selection = self
                .selection
                .get()
                .filter(|_| !is_dragged)
                .or_else(|| cursor.map(|cell| Selection::between(cell, cell)))?;
            let narrow = (count_traces(&heatmap, selection).0 > 0).then(|| {
                view! { <button class="btn tiny" data-action="heat-narrow" on:click=move |_| self.apply()>"Show these"</button> }
            });
            let cell = cursor.and_then(|cell| cell_at(&heatmap, cell)).copied();
            let open = cell.map(|cell| {
                let href = Route::Trace(cell.exemplar, None).path();
                let label = if cell.failed > 0 { "Open one with a failed span" } else { "Open a trace" };
                view! { <a class="btn tiny" data-action="heat-open" href=href>{label}</a> }
            });
            Some(view! { {narrow}{open} })
        };
        view! {
            <div class="heat-read">
                <span class="small soft" role="status">{text}</span>
                {acts}
            </div>
        }
        .into_any()
    }

    fn pointer_position(self, event: &PointerEvent) -> Option<(f64, f64)> {
        let frame = self.frame.get_untracked()?.get_bounding_client_rect();
        Some((
            f64::from(event.client_x()) - frame.left(),
            f64::from(event.client_y()) - frame.top(),
        ))
    }

    fn heatmap(self) -> Option<Arc<Heatmap>> {
        self.traces
            .heatmap
            .get_untracked()
            .filter(|heatmap| heatmap.traces > 0)
    }

    fn begin_drag(self, event: &PointerEvent) {
        if event.button() != 0 {
            return;
        }
        self.drag.set_value(self.pointer_position(event));
        if let Some(frame) = self.frame.get_untracked() {
            // Without the capture, the drag ends when the pointer leaves the heat map.
            let _ = frame.set_pointer_capture(event.pointer_id());
        }
    }

    fn continue_drag(self, event: &PointerEvent) {
        let (Some(heatmap), Some(at)) = (self.heatmap(), self.pointer_position(event)) else {
            return;
        };
        let plot = self.plot(&heatmap);
        match self.drag.get_value() {
            Some(from) if (at.0 - from.0).hypot(at.1 - from.1) >= CLICK_DISTANCE_MAX => {
                self.hover.set(None);
                self.selection.set(Some(plot.selection(from, at)));
            }
            Some(_) => {}
            None => self.hover.set(plot.has(at).then(|| plot.nearest(at))),
        }
    }

    fn end_drag(self, event: &PointerEvent) {
        let Some(from) = self.drag.get_value() else { return };
        self.drag.set_value(None);
        if self.selection.get_untracked().is_some() {
            self.apply();
            return;
        }
        let (Some(heatmap), Some(at)) = (self.heatmap(), self.pointer_position(event)) else {
            return;
        };
        let plot = self.plot(&heatmap);
        if plot.has(at) && plot.has(from) {
            let nearest = plot.nearest(at);
            self.cursor.set(Some(nearest));
            if let Some(cell) = cell_at(&heatmap, nearest) {
                navigation().go(&Route::Trace(cell.exemplar, None));
            }
        }
    }

    fn cancel_drag(self) {
        self.drag.set_value(None);
        self.selection.set(None);
    }

    /// Filters the list by the selection.
    fn apply(self) {
        let cell = self
            .cursor
            .get_untracked()
            .map(|cell| Selection::between(cell, cell));
        let selection = self.selection.get_untracked().or(cell);
        if let (Some(heatmap), Some(selection)) = (self.heatmap(), selection) {
            let query = self.traces.query.get_untracked();
            self.traces.search(with_selection(&query, &heatmap, selection));
        }
        self.cancel_drag();
    }

    /// Removes the time and latency filters from the search.
    fn clear_selection(self) {
        let query = self.traces.query.get_untracked();
        self.traces.search(with_filter(
            &with_filter(&query, Filter::Period, None),
            Filter::Duration,
            None,
        ));
    }

    fn clear_hover(self) {
        self.anchor.set_value(None);
    }

    fn handle_key(self, event: &KeyboardEvent) {
        if event.ctrl_key() || event.meta_key() || event.alt_key() {
            return;
        }
        if event.key() == "Escape" {
            match self.selection.get_untracked() {
                Some(_) => self.cancel_drag(),
                None => self.clear_selection(),
            }
            return event.prevent_default();
        }
        let Some(heatmap) = self.heatmap() else { return };
        match event.key().as_str() {
            "ArrowLeft" => self.move_cursor(&heatmap, (-1, 0), event.shift_key()),
            "ArrowRight" => self.move_cursor(&heatmap, (1, 0), event.shift_key()),
            "ArrowUp" => self.move_cursor(&heatmap, (0, 1), event.shift_key()),
            "ArrowDown" => self.move_cursor(&heatmap, (0, -1), event.shift_key()),
            "Home" => self.move_cursor(&heatmap, (i64::MIN / 2, 0), event.shift_key()),
            "End" => self.move_cursor(&heatmap, (i64::MAX / 2, 0), event.shift_key()),
            "Enter" => self.apply(),
            "o" => match self
                .cursor
                .get_untracked()
                .and_then(|at| cell_at(&heatmap, at).copied())
            {
                Some(cell) => navigation().go(&Route::Trace(cell.exemplar, None)),
                None => return,
            },
            _ => return,
        }
        event.prevent_default();
    }

    /// Moves the cursor by columns and rows. `selects` extends the selection.
    fn move_cursor(self, heatmap: &Heatmap, by: (i64, i64), selects: bool) {
        let end = (
            heatmap.columns.saturating_sub(1),
            row_count(heatmap).saturating_sub(1),
        );
        let newest = heatmap.cells.last().map_or(end, |cell| (cell.column, cell.row));
        let next = match self.cursor.get_untracked() {
            None => newest,
            Some(at) => {
                let moved = |at: u32, by: i64, end: u32| (i64::from(at) + by).clamp(0, i64::from(end)) as u32;
                (moved(at.0, by.0, end.0), moved(at.1, by.1, end.1))
            }
        };
        let anchor = self
            .anchor
            .get_value()
            .or_else(|| self.cursor.get_untracked())
            .filter(|_| selects);
        self.anchor.set_value(anchor);
        self.selection
            .set(anchor.map(|anchor| Selection::between(anchor, next)));
        self.cursor.set(Some(next));
    }
}
