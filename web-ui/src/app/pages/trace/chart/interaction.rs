//! Input of the waterfall: scrolling, folding, selection, zooming and panning by wheel, pointer and keyboard.

use leptos::ev;
use leptos::html;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlCanvasElement, HtmlElement, KeyboardEvent, MouseEvent, PointerEvent, WheelEvent};

use super::row_pool::RowPool;
use super::{Chart, Dom, ROW_HEIGHT, find_element};
use crate::app::live::{follow, live};
use crate::app::pages::trace::state::TraceState;
use crate::app::while_shown;
use crate::waterfall::Zoom;

/// Zoom factor of a key press or a button.
pub const ZOOM_STEP: f64 = 0.6;
const PAN_STEP: f64 = 0.2;
/// Maximum pointer movement of a click, in px.
const CLICK_DISTANCE_MAX: f64 = 4.0;
/// Distance between the pointer and the tooltip, in px.
const TOOLTIP_OFFSET: f64 = 14.0;

/// Start position and initial state of a drag.
#[derive(Clone, Copy)]
struct Drag {
    x: f64,
    zoom: Zoom,
    /// True if the drag selects a range of the minimap. Otherwise, it pans.
    is_brush: bool,
    has_moved: bool,
}

/// Returns the rows with the axis and the minimap.
pub fn view(state: TraceState) -> AnyView {
    let root = NodeRef::<html::Div>::new();
    let drag: StoredValue<Option<Drag>> = StoredValue::new(None);
    Effect::new(move |_| {
        if let Some(root) = root.get() {
            state.with_chart(|chart| chart.attach(&root));
        }
    });
    // Handler colours depend on the handler list, and all colours depend on the theme.
    Effect::new(move |_| {
        follow(live().palette);
        state.with_chart(Chart::refresh_colours);
    });
    while_shown::listen_by_name("themechange", move |_| {
        state.with_chart(Chart::refresh_colours);
    });
    while_shown::on_escape(move || cancel_drag(state, drag));
    while_shown::listen(ev::resize, move |_| {
        state.with_chart(Chart::refresh_colours);
    });
    Effect::new(move |_| {
        follow(state.selected);
        state.with_chart(|chart| {
            // The details take their width from the rows.
            chart.is_layout_stale = true;
            chart.request_redraw();
        });
    });
    view! {
        <div class="wf" node_ref=root>
            <canvas
                class="wf-strip"
                aria-hidden="true"
                on:pointerdown=move |event| begin_drag(state, drag, &event, true)
                on:pointermove=move |event| continue_drag(state, drag, &event)
                on:pointerup=move |event| end_drag(state, drag, &event)
                on:dblclick=move |_| { state.with_chart(Chart::reset_zoom); }
            ></canvas>
            <div class="wf-axis">
                <span class="wf-name" title="The handler or service that was called, and its function or request. Each call is indented below its caller.">"call"</span>
                <span class="wf-node" title="The process in which the call ran." aria-hidden="true">"node"</span>
                <span class="wf-lane" title="The time since the start of the trace." aria-hidden="true"><canvas class="wf-marks"></canvas></span>
            </div>
            <div
                class="wf-scroll"
                on:scroll=move |_| { state.with_chart(Chart::handle_scroll); }
                on:wheel=move |event| handle_wheel(state, &event)
            >
                <div class="wf-rows">
                    <div
                        class="wf-stage"
                        role="treegrid"
                        aria-label="Calls"
                        tabindex="0"
                        data-row=""
                        on:keydown=move |event| handle_row_key(state, &event)
                        on:pointerdown=move |event| begin_drag(state, drag, &event, false)
                        on:pointermove=move |event| continue_drag(state, drag, &event)
                        on:pointerup=move |event| end_drag(state, drag, &event)
                        on:pointerleave=move |_| { state.with_chart(|chart| chart.set_hover(None)); }
                        on:click=move |event| note_clicked_bar(state, &event)
                    >
                        <canvas class="wf-bars" aria-hidden="true"></canvas>
                    </div>
                </div>
            </div>
            <p class="wf-legend small soft">
                "Each row is a call, with the spans of its caller and its callee. Thin ends of a bar are time outside the callee. "
                <span class="seam-mark" aria-hidden="true"></span>
                "marks the critical path: the work that the request had to wait for."
            </p>
            <div class="tip" aria-hidden="true"></div>
        </div>
    }
    .into_any()
}

fn begin_drag(state: TraceState, drag: StoredValue<Option<Drag>>, event: &PointerEvent, is_brush: bool) {
    if event.button() != 0 {
        return;
    }
    let zoom = state.with_chart(|chart| chart.zoom);
    let Some(zoom) = zoom else { return };
    drag.set_value(Some(Drag {
        x: f64::from(event.client_x()),
        zoom,
        is_brush,
        has_moved: false,
    }));
}

fn continue_drag(state: TraceState, drag: StoredValue<Option<Drag>>, event: &PointerEvent) {
    let x = f64::from(event.client_x());
    let Some(mut now) = drag.get_value().filter(|_| event.buttons() & 1 == 1) else {
        if drag.get_value().is_some() {
            drag.set_value(None);
        }
        state.with_chart(|chart| chart.set_hover(Some((x, f64::from(event.client_y())))));
        return;
    };
    if (x - now.x).abs() < CLICK_DISTANCE_MAX && !now.has_moved {
        return;
    }
    if !now.has_moved {
        now.has_moved = true;
        drag.set_value(Some(now));
        // Fails only if the pointer no longer exists.
        if let Some(element) = event
            .current_target()
            .and_then(|target| target.dyn_into::<Element>().ok())
        {
            let _ = element.set_pointer_capture(event.pointer_id());
        }
    }
    event.prevent_default();
    state.with_chart(|chart| {
        if now.is_brush {
            chart.zoom_to_brush(now.x, x)
        } else {
            chart.pan(now.zoom, x - now.x)
        }
    });
}

fn end_drag(state: TraceState, drag: StoredValue<Option<Drag>>, event: &PointerEvent) {
    let Some(was) = drag.get_value() else { return };
    drag.set_value(None);
    if !was.has_moved && !was.is_brush {
        let pressed = state.with_chart(|chart| chart.handle_click(event)).flatten();
        if let Some(span) = pressed {
            state.select(span);
        }
    }
}

/// Restores the zoom from before the drag. Returns false if there is no drag.
fn cancel_drag(state: TraceState, drag: StoredValue<Option<Drag>>) -> bool {
    let Some(was) = drag.get_value().filter(|drag| drag.has_moved) else {
        return false;
    };
    drag.set_value(None);
    state.with_chart(|chart| chart.set_zoom(was.zoom));
    true
}

fn note_clicked_bar(state: TraceState, event: &MouseEvent) {
    if event.detail() == 1 {
        let range = state.with_chart(|chart| chart.bar_range_at(event));
        state.clicked_range.set_value(range.flatten());
    }
}

fn handle_wheel(state: TraceState, event: &WheelEvent) {
    let x = event.delta_x();
    let y = event.delta_y();
    let handled = state.with_chart(|chart| {
        let at = chart.lane_fraction(f64::from(event.client_x()));
        if event.ctrl_key() || event.meta_key() || event.alt_key() {
            chart.set_zoom(chart.zoom.scaled((y * 0.002).clamp(-0.6, 0.6).exp(), at));
            true
        } else if event.shift_key() || x.abs() > y.abs() {
            let by = if x == 0.0 { y } else { x };
            chart.set_zoom(chart.zoom.moved(by / chart.lane.1));
            !chart.zoom.is_all()
        } else if chart.scroll().is_scaled() {
            chart.scroll_to(chart.offset + y);
            true
        } else {
            false
        }
    });
    if handled == Some(true) {
        event.prevent_default();
    }
}

/// Handles page-wide keys, which zoom and pan.
pub fn handle_key(state: TraceState, event: &KeyboardEvent) -> bool {
    let change: fn(Zoom) -> Zoom = match event.key().as_str() {
        "w" | "+" => |zoom| zoom.scaled(ZOOM_STEP, 0.5),
        "s" | "-" => |zoom| zoom.scaled(1.0 / ZOOM_STEP, 0.5),
        "a" => |zoom| zoom.moved(-PAN_STEP),
        "d" => |zoom| zoom.moved(PAN_STEP),
        "0" => |zoom| Zoom::all(zoom.total as u64),
        _ => return false,
    };
    state.with_chart(|chart| chart.set_zoom(change(chart.zoom)));
    true
}

/// Handles keys of the focused rows, which navigate, fold and select.
fn handle_row_key(state: TraceState, event: &KeyboardEvent) {
    if event.ctrl_key() || event.meta_key() || event.alt_key() {
        return;
    }
    let selected = state.with_chart(|chart| {
        let page = (chart.height / ROW_HEIGHT) as i64 - 1;
        match event.key().as_str() {
            "ArrowDown" | "j" => chart.move_cursor(1),
            "ArrowUp" | "k" => chart.move_cursor(-1),
            "PageDown" => chart.move_cursor(page),
            "PageUp" => chart.move_cursor(-page),
            "Home" => chart.move_cursor(i64::MIN / 2),
            "End" => chart.move_cursor(i64::MAX / 2),
            "ArrowLeft" => chart.fold_cursor(true),
            "ArrowRight" => chart.fold_cursor(false),
            "Enter" | " " => return Some(chart.select_row(chart.cursor)),
            _ => return None,
        }
        Some(None)
    });
    let Some(Some(selected)) = selected else { return };
    event.prevent_default();
    if let Some(span) = selected {
        state.select(span);
    }
}

impl Dom {
    /// Finds the elements of the chart. Returns `None` if one is missing.
    fn find_in(root: &HtmlElement) -> Option<Self> {
        let viewport: HtmlElement = find_element(root, ".wf-stage")?;
        Some(Self {
            frame: find_element(root, ".wf-scroll")?,
            list: find_element(root, ".wf-rows")?,
            lane: find_element(root, ".wf-axis .wf-lane")?,
            bars: find_element::<HtmlCanvasElement>(root, ".wf-bars")?,
            axis: find_element(root, ".wf-marks")?,
            minimap: find_element(root, ".wf-strip")?,
            tooltip: find_element(root, ".tip")?,
            row_pool: RowPool::new(viewport.clone()),
            viewport,
        })
    }
}

impl Chart {
    /// Sets the elements to draw on.
    fn attach(&mut self, root: &HtmlElement) {
        self.dom = Dom::find_in(root);
        self.is_frame_requested = false;
        self.tooltip.clear();
        self.refresh_colours();
    }

    /// Shows the whole trace.
    pub fn reset_zoom(&mut self) {
        self.set_zoom(Zoom::all(self.zoom.total as u64));
    }

    /// Zooms around the centre. A factor below 1 zooms in.
    pub fn zoom_by(&mut self, by: f64) {
        self.set_zoom(self.zoom.scaled(by, 0.5));
    }

    /// Shows the time range between two moments, in ns.
    pub fn set_range(&mut self, from: u64, to: u64) {
        self.set_zoom(self.zoom.between(from as f64, to as f64));
    }

    fn handle_scroll(&mut self) {
        let Some(dom) = &self.dom else { return };
        let scroll = self.scroll();
        let top = f64::from(dom.frame.scroll_top());
        // The scroll bar is less precise than `offset`. A difference below one pixel was caused by the chart itself.
        if (scroll.top(self.offset) - top).abs() >= 1.0 {
            self.offset = scroll.offset(top);
            self.request_redraw();
        }
        self.set_hover(None);
    }

    fn scroll_to(&mut self, offset: f64) {
        let scroll = self.scroll();
        self.offset = offset.clamp(0.0, scroll.max_offset());
        if let Some(dom) = &self.dom {
            dom.frame.set_scroll_top(scroll.top(self.offset).round() as i32);
        }
        self.request_redraw();
    }

    /// Converts an `x` coordinate of the window to a position in the lane, from 0 to 1.
    fn lane_fraction(&self, x: f64) -> f64 {
        let left = self
            .dom
            .as_ref()
            .map_or(0.0, |dom| dom.viewport.get_bounding_client_rect().left());
        ((x - left - self.lane.0) / self.lane.1).clamp(0.0, 1.0)
    }

    fn zoom_to_brush(&mut self, from: f64, to: f64) {
        let Some(dom) = &self.dom else { return };
        let strip = dom.minimap.get_bounding_client_rect();
        let moment = |x: f64| (x - strip.left()) / strip.width().max(1.0) * self.zoom.total;
        let (from, to) = (moment(from.min(to)), moment(from.max(to)));
        self.set_zoom(self.zoom.between(from, to));
    }

    fn pan(&mut self, began: Zoom, by: f64) {
        self.set_hover(None);
        self.set_zoom(began.moved(-by / self.lane.1));
    }

    /// Returns the row at a `y` coordinate of the window.
    fn row_at(&self, y: f64) -> Option<u64> {
        let dom = self.dom.as_ref()?;
        let y = y - dom.viewport.get_bounding_client_rect().top();
        let place = ((y + self.offset) / ROW_HEIGHT).floor();
        (y >= 0.0 && place >= 0.0 && (place as u64) < self.rows.total).then_some(place as u64)
    }

    /// Handles a click on a row or its fold button.
    fn handle_click(&mut self, event: &MouseEvent) -> Option<cleave_protocol::SpanId> {
        let place = self.row_at(f64::from(event.client_y()))?;
        let target = event
            .target()
            .and_then(|target| target.dyn_into::<Element>().ok());
        let is_twist = target.is_some_and(|target| target.has_attribute("data-twist"));
        if is_twist && let Some(dom) = &self.dom {
            // The button is removed with its row, so the focus moves to the viewport.
            let _ = dom.viewport.focus();
        }
        self.cursor = place;
        self.request_redraw();
        if is_twist {
            self.toggle_fold(place);
            return None;
        }
        self.select_row(place)
    }

    /// Selects a row. A row that stands for several calls is expanded.
    fn select_row(&mut self, place: u64) -> Option<cleave_protocol::SpanId> {
        let key = self.rows.get(place)?.row.key;
        if key.repeats {
            self.toggle_fold(place);
            return None;
        }
        Some(key.span)
    }

    fn toggle_fold(&mut self, place: u64) {
        let (Some(row_ref), Some(state)) = (self.rows.get(place), self.state) else {
            return;
        };
        if row_ref.row.below == 0 {
            return;
        }
        let key = row_ref.row.key;
        state.edit(|view| view.toggle_fold(key));
        self.folds = state.view.with_untracked(|view| view.folds());
        self.rows.invalidate();
        self.request_redraw();
    }

    fn fold_cursor(&mut self, fold: bool) {
        let Some(row_ref) = self.rows.get(self.cursor) else {
            return;
        };
        if row_ref.row.below > 0 && row_ref.row.folded != fold {
            self.toggle_fold(self.cursor);
        } else if fold {
            // As in any tree view: the left arrow key on a leaf or a collapsed row selects the parent.
            let depth = row_ref.row.depth;
            let mut place = self.cursor;
            while place > 0 && self.rows.get(place).is_some_and(|above| above.row.depth >= depth) && depth > 0
            {
                place -= 1;
            }
            self.set_cursor(place);
            self.scroll_to(self.scroll().reveal(place, self.offset));
        }
    }

    fn move_cursor(&mut self, by: i64) {
        let last = self.rows.total.saturating_sub(1);
        self.set_cursor(self.cursor.saturating_add_signed(by).min(last));
        self.scroll_to(self.scroll().reveal(self.cursor, self.offset));
    }

    /// Returns the span of the row after the selected one, or before it.
    pub fn adjacent_span(&self, forward: bool) -> Option<cleave_protocol::SpanId> {
        let chosen = self.state.and_then(|state| state.selected.get_untracked());
        let at = chosen
            .and_then(|span| self.rows.find(span))
            .unwrap_or(self.cursor);
        let spans = self.rows.all().filter(|(_, row_ref)| !row_ref.row.key.repeats);
        let found = if forward {
            spans
                .filter(|(place, _)| *place > at)
                .min_by_key(|(place, _)| *place)
        } else {
            spans
                .filter(|(place, _)| *place < at)
                .max_by_key(|(place, _)| *place)
        };
        found.map(|(_, row_ref)| row_ref.row.key.span)
    }

    /// Returns the time range of the call under the pointer, with a margin. The names beside the bars have none.
    fn bar_range_at(&self, event: &MouseEvent) -> Option<(u64, u64)> {
        let lane_left = self.dom.as_ref()?.viewport.get_bounding_client_rect().left() + self.lane.0;
        if f64::from(event.client_x()) <= lane_left {
            return None;
        }

        let place = self.row_at(f64::from(event.client_y()))?;
        let (start, end) = self.rows.get(place)?.row.outer;
        let margin = (end - start) / 20 + 1;
        Some((start.saturating_sub(margin), end.saturating_add(margin)))
    }

    /// Sets the pointer position.
    fn set_hover(&mut self, at: Option<(f64, f64)>) {
        if self.hover != at {
            self.hover = at;
            self.request_frame();
        }
    }

    /// Updates the text and position of the tooltip for the row under the pointer.
    pub(super) fn update_tooltip(&mut self) {
        let Some(dom) = &self.dom else { return };
        let row_ref = self.hover.and_then(|(x, y)| {
            let frame = dom.viewport.get_bounding_client_rect();
            let is_lane = x > frame.left() + self.lane.0 && x < frame.right();
            let row_ref = self.rows.get(self.row_at(y)?)?;
            is_lane.then_some((row_ref, x, y, frame.right()))
        });
        let style = dom.tooltip.style();
        let Some((row_ref, x, y, right)) = row_ref else {
            if !std::mem::take(&mut self.tooltip).is_empty() {
                let _ = style.set_property("display", "none");
            }
            return;
        };
        let text = format!(
            "{} {}\n{}",
            row_ref.handler(),
            row_ref.label(),
            row_ref.description()
        );
        let left = if x + 340.0 > right { x - 320.0 - TOOLTIP_OFFSET } else { x + TOOLTIP_OFFSET };
        let place = format!("translate({:.0}px, {:.0}px)", left.max(4.0), y + TOOLTIP_OFFSET);
        let _ = style.set_property("transform", &place);
        if self.tooltip != text {
            dom.tooltip.set_text_content(Some(&text));
            if self.tooltip.is_empty() {
                let _ = style.set_property("display", "block");
            }
            self.tooltip = text;
        }
    }
}
