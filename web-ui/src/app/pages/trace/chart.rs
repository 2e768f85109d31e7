//! `Chart`: state and drawing of the visible rows of a trace.
//!
//! The number of elements and the work per frame depend on the visible rows, not on the trace's size. Changes are drawn
//! once, in the next frame. Names and markers are elements, so they can be selected and read aloud; bars are drawn on a
//! canvas.
//! Not here: input (`interaction.rs`), drawing (`draw.rs`).

mod canvas;
mod colours;
mod draw;
mod interaction;
mod minimap;
mod row_pool;

use std::collections::HashSet;
use std::rc::Rc;

use cleave_protocol::SpanId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::rows::{Overview, Rows};
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast;
use web_sys::{HtmlCanvasElement, HtmlElement};

pub use self::canvas::{CHAR_WIDTH, Canvas, TextStyle};
pub use self::colours::{Colours, capture_palette, class};
pub use self::draw::{draw_axis, draw_grid};
pub use self::interaction::{handle_key, view};
use self::minimap::Minimap;
use self::row_pool::RowPool;
use super::state::TraceState;
use crate::app::{api, focus};
use crate::waterfall::row_cache::RowCache;
use crate::waterfall::{Scroll, Zoom};

/// Height of a row, in px. Equals `--row` in the stylesheet.
pub const ROW_HEIGHT: f64 = 33.0;
/// Maximum number of visible rows.
const ROWS_MAX: u64 = 22;
/// Height of the time axis, in px.
pub const AXIS_HEIGHT: f64 = 26.0;

/// Elements that the chart draws on.
struct Dom {
    frame: HtmlElement,
    list: HtmlElement,
    viewport: HtmlElement,
    lane: HtmlElement,
    bars: HtmlCanvasElement,
    axis: HtmlCanvasElement,
    minimap: HtmlCanvasElement,
    tooltip: HtmlElement,
    row_pool: RowPool,
}

#[derive(Default)]
pub struct Chart {
    state: Option<TraceState>,
    pub rows: RowCache,
    pub zoom: Zoom,
    /// Scroll position, in px of the full height of the list.
    offset: f64,
    /// Row that the keyboard acts on.
    cursor: u64,
    /// Set until the page was scrolled to the row of the cursor.
    is_cursor_new: bool,
    minimap: Minimap,
    /// Spans that match the search.
    pub matches: Rc<HashSet<SpanId>>,
    /// Fold state of the loaded rows, as query parameters.
    folds: Vec<(&'static str, String)>,
    colours: Colours,
    dom: Option<Dom>,
    /// Left edge and width of the lane, relative to the frame, in px.
    lane: (f64, f64),
    height: f64,
    hover: Option<(f64, f64)>,
    /// Set while an animation frame is pending.
    is_frame_requested: bool,
    are_rows_stale: bool,
    is_layout_stale: bool,
    /// Zoom that the axis shows.
    axis_zoom: Option<Zoom>,
    /// Text of the tooltip.
    tooltip: String,
    /// Incremented with each zoom change, so that only the last one causes a request.
    zoom_version: u32,
}

impl Chart {
    /// Initializes the chart with the first response.
    pub fn begin(&mut self, state: TraceState, whole_ns: u64, response: Rows) {
        let is_new = self.state.is_none();
        self.state = Some(state);
        let zoom = state.view.with_untracked(|view| view.zoom);
        self.zoom = Zoom::all(whole_ns);
        if let Some((from, to)) = zoom {
            self.zoom = self.zoom.between(from as f64, to as f64);
        }
        self.folds = state.view.with_untracked(|view| view.folds());
        if !is_new {
            self.rows.invalidate();
        }
        self.apply_rows(response);
        self.request_redraw();
    }

    /// Stores rows and scrolls to the requested one.
    fn apply_rows(&mut self, mut response: Rows) {
        let revealed = response.revealed.take();
        let generation = self.rows.generation;
        self.is_layout_stale |= response.total != self.rows.total;
        self.rows.insert(generation, response);
        let Some(revealed) = revealed else { return };
        self.set_cursor(revealed.row);
        self.offset = self.scroll().reveal(revealed.row, self.offset);
        self.is_layout_stale = true;
        if let Some(state) = self.state
            && !revealed.toggled.is_empty()
        {
            state.edit(|view| {
                for key in revealed.toggled {
                    view.toggle_fold(key);
                }
            });
            self.folds = state.view.with_untracked(|view| view.folds());
        }
    }

    /// Sets the data of the minimap.
    pub fn set_overview(&mut self, overview: Overview) {
        self.minimap.set_overview(overview);
        self.request_redraw();
    }

    /// Redraws the rows in the next frame.
    pub fn request_redraw(&mut self) {
        self.are_rows_stale = true;
        self.request_frame();
    }

    /// Requests an animation frame, unless one is pending.
    fn request_frame(&mut self) {
        let Some(state) = self
            .state
            .filter(|_| !self.is_frame_requested && self.dom.is_some())
        else {
            return;
        };
        self.is_frame_requested = true;
        request_animation_frame(move || {
            state.with_chart(Self::paint);
        });
    }

    /// Applies changes of the address and of other parts of the page.
    pub fn sync_with_state(&mut self) {
        let Some(state) = self.state else { return };
        let view = state.view.get_untracked();
        let zoom = match view.zoom {
            Some((from, to)) => self.zoom.between(from as f64, to as f64),
            None => Zoom::all(self.zoom.total as u64),
        };
        if zoom != self.zoom {
            self.zoom = zoom;
            self.zoom_version = self.zoom_version.wrapping_add(1);
        }
        if view.folds() != self.folds {
            self.folds = view.folds();
            self.rows.invalidate();
        }
        if let Some(span) = view.span {
            self.reveal(span);
        }
        self.request_redraw();
    }

    /// Scrolls to the row of a span.
    pub fn reveal(&mut self, span: SpanId) {
        match self.rows.find(span) {
            Some(place) => {
                self.set_cursor(place);
                self.offset = self.scroll().reveal(place, self.offset);
                self.is_layout_stale = true;
                self.request_redraw();
            }
            None => self.fetch_rows(None, 100, Some(span)),
        }
    }

    /// Moves the cursor to a row that may be outside the window or below the details.
    fn set_cursor(&mut self, row: u64) {
        self.cursor = row;
        self.is_cursor_new = true;
    }

    /// Sets the visible time range.
    fn set_zoom(&mut self, zoom: Zoom) {
        if zoom == self.zoom {
            return;
        }
        self.zoom = zoom;
        let Some(state) = self.state else { return };
        self.zoom_version = self.zoom_version.wrapping_add(1);
        let now = self.zoom_version;
        state.edit_debounced(|view| view.zoom = zoom.bounds_ns());
        // The critical path and the grouping of repeated calls depend on the time range. They are fetched once it no
        // longer changes.
        set_timeout(
            move || {
                state.with_chart(|chart| {
                    if chart.zoom_version == now {
                        chart.rows.invalidate();
                        chart.request_redraw();
                    }
                });
            },
            std::time::Duration::from_millis(140),
        );
        self.request_redraw();
    }

    fn scroll(&self) -> Scroll {
        Scroll {
            rows: self.rows.total,
            row: ROW_HEIGHT,
            seen: self.rows.total.clamp(1, ROWS_MAX) as f64 * ROW_HEIGHT,
        }
    }

    fn fetch_rows(&self, at: Option<u64>, count: u64, reveal: Option<SpanId>) {
        let Some(state) = self.state else { return };
        let mut parameters = self.folds.clone();
        parameters.push(("count", count.to_string()));
        parameters.extend(at.map(|at| ("at", at.to_string())));
        parameters.extend(reveal.map(|span| ("reveal", span.to_string())));
        if let Some((from, to)) = self.zoom.bounds_ns() {
            parameters.push(("from", from.to_string()));
            parameters.push(("to", to.to_string()));
        }
        let path = endpoints::TRACE_ROWS.at(state.id).with_all(&parameters);
        let generation = self.rows.generation;
        spawn_local(async move {
            let response = api::fetch(&path).await;
            state.with_chart(|chart| {
                match response {
                    Ok(response) if generation == chart.rows.generation => {
                        if response
                            .revealed
                            .as_ref()
                            .is_some_and(|found| !found.toggled.is_empty())
                        {
                            chart.rows.invalidate();
                        }
                        chart.apply_rows(response);
                    }
                    Ok(_) => {}
                    Err(_) => chart.rows.fetch_failed(at.unwrap_or(0)),
                }
                chart.request_redraw();
            });
        });
    }

    /// Draws everything that changed.
    fn paint(&mut self) {
        self.is_frame_requested = false;
        if self.dom.is_none() {
            return;
        }
        if std::mem::take(&mut self.are_rows_stale) {
            self.paint_rows();
        }
        self.update_tooltip();
    }

    fn paint_rows(&mut self) {
        if std::mem::take(&mut self.is_layout_stale) {
            self.measure();
        }
        let scroll = self.scroll();
        self.offset = self.offset.clamp(0.0, scroll.max_offset());
        let first = (self.offset / ROW_HEIGHT).floor() as u64;
        let end = first + (self.height / ROW_HEIGHT).ceil() as u64 + 1;
        if let Some((at, count)) = self.rows.missing(first, end) {
            self.fetch_rows(Some(at), count, None);
        }
        self.fill_rows(first);
        let Some(dom) = self.dom.take() else { return };
        if std::mem::take(&mut self.is_cursor_new)
            && let Some(row) = find_element::<HtmlElement>(&dom.viewport, ".wf-row.cursor")
        {
            focus::scroll_to(&row);
        }
        if let Some(pen) = Canvas::new(&dom.bars, self.lane.1, self.height) {
            draw::draw_rows(self, &pen);
        }
        if self.axis_zoom != Some(self.zoom)
            && let Some(pen) = Canvas::new(&dom.axis, self.lane.1, AXIS_HEIGHT)
        {
            draw_axis(&pen, self.zoom, &self.colours);
            self.axis_zoom = Some(self.zoom);
        }
        self.minimap.show(&dom.minimap, self.zoom, &mut self.colours);
        self.dom = Some(dom);
    }

    /// Sets the height of the scroll area, and measures the lane.
    fn measure(&mut self) {
        let scroll = self.scroll();
        let Some(dom) = &self.dom else { return };
        let px = |height: f64| format!("{height:.0}px");
        // Setting a property of an own element cannot fail.
        let _ = dom.frame.style().set_property("height", &px(scroll.seen + 2.0));
        let _ = dom.list.style().set_property("height", &px(scroll.height()));
        let _ = dom.viewport.style().set_property("height", &px(scroll.seen));
        dom.frame.set_scroll_top(scroll.top(self.offset).round() as i32);
        let frame = dom.viewport.get_bounding_client_rect();
        let lane = dom.lane.get_bounding_client_rect();
        self.lane = (lane.left() - frame.left(), lane.width().max(1.0));
        self.height = scroll.seen;
        let style = HtmlElement::style(&dom.bars);
        let _ = style.set_property("left", &px(self.lane.0));
        let _ = style.set_property("width", &format!("{:.2}px", self.lane.1));
        let _ = style.set_property("height", &px(self.height));
        let style = HtmlElement::style(&dom.axis);
        let _ = style.set_property("width", &format!("{:.2}px", self.lane.1));
        self.axis_zoom = None;
        self.minimap.set_width(f64::from(dom.minimap.client_width()));
    }

    /// Reads the colours again after a theme change.
    pub fn refresh_colours(&mut self) {
        if let Some(dom) = &self.dom {
            self.colours = Colours::read(&dom.viewport);
        }
        self.minimap.invalidate();
        self.is_layout_stale = true;
        self.request_redraw();
    }
}

/// Returns the first descendant that matches the selector.
fn find_element<T: JsCast>(within: &HtmlElement, selector: &str) -> Option<T> {
    within.query_selector(selector).ok()??.dyn_into().ok()
}
