//! `Minimap`: overview of the whole trace with the visible time range.
//!
//! The runs are drawn once, and again only when the data, the colours or the width change. Zooming and panning copy
//! that image and dim the rest.

use cleave_protocol::api::rows::Overview;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::HtmlCanvasElement;

use super::canvas::Canvas;
use super::colours::Colours;
use crate::waterfall::Zoom;

/// Height of the minimap and its vertical padding, in px.
const HEIGHT: f64 = 46.0;
const PADDING: f64 = 3.0;
/// Maximum height of a level, in px.
const LEVEL_HEIGHT_MAX: f64 = 8.0;

#[derive(Debug, Default)]
pub struct Minimap {
    overview: Option<Overview>,
    width: f64,
    /// Cached image of the runs.
    rendered: Option<HtmlCanvasElement>,
    /// Zoom that is currently drawn.
    shown_zoom: Option<Zoom>,
}

impl Minimap {
    /// Sets the data of the trace.
    pub fn set_overview(&mut self, overview: Overview) {
        self.overview = Some(overview);
        self.invalidate();
    }

    /// Discards the cached image.
    pub fn invalidate(&mut self) {
        (self.rendered, self.shown_zoom) = (None, None);
    }

    pub fn set_width(&mut self, width: f64) {
        let width = width.max(1.0);
        if self.width != width {
            self.width = width;
            self.invalidate();
        }
    }

    /// Draws the minimap for a time range. Does nothing if it is already drawn.
    pub fn show(&mut self, canvas: &HtmlCanvasElement, zoom: Zoom, colours: &mut Colours) {
        if self.shown_zoom == Some(zoom) {
            return;
        }
        if self.rendered.is_none() {
            self.rendered = self.draw(colours);
        }
        let (Some(image), Some(pen)) = (&self.rendered, Canvas::new(canvas, self.width, HEIGHT)) else {
            return;
        };
        pen.draw_canvas(image);
        if !zoom.is_all() {
            draw_mask(&pen, zoom, colours);
        }
        self.shown_zoom = Some(zoom);
    }

    /// Draws the runs on a canvas that is not part of the page.
    fn draw(&self, colours: &mut Colours) -> Option<HtmlCanvasElement> {
        let overview = self.overview.as_ref()?;
        let canvas: HtmlCanvasElement = document().create_element("canvas").ok()?.dyn_into().ok()?;
        let pen = Canvas::new(&canvas, self.width, HEIGHT)?;
        let levels = overview.levels.len().max(1) as f64;
        let height = ((HEIGHT - 2.0 * PADDING) / levels).clamp(0.5, LEVEL_HEIGHT_MAX);
        let column = self.width / f64::from(overview.columns.max(1));
        for (level, runs) in overview.levels.iter().enumerate() {
            let y = PADDING + level as f64 * height;
            for run in runs {
                if run.failed > 0 {
                    pen.fill(&colours.error);
                } else {
                    let label = overview.words.get(run.handler as usize);
                    pen.fill(colours.for_handler(label.map_or("", String::as_str)));
                }
                let width = f64::from(run.len) * column;
                pen.rect(
                    f64::from(run.at) * column,
                    y,
                    width.max(1.0),
                    (height - 0.6).max(0.5),
                );
            }
        }
        Some(canvas)
    }
}

/// Dims the time outside of the visible range.
fn draw_mask(pen: &Canvas, zoom: Zoom, colours: &Colours) {
    let left = zoom.from / zoom.total * pen.width;
    let right = zoom.to / zoom.total * pen.width;
    pen.fill(&colours.surface);
    pen.alpha(0.74);
    pen.rect(0.0, 0.0, left, pen.height);
    pen.rect(right, 0.0, pen.width - right, pen.height);
    pen.alpha(1.0);
    pen.fill(&colours.ink);
    pen.rect(left.min(pen.width - 2.0), 0.0, 1.5, pen.height);
    pen.rect((right - 1.5).max(0.0), 0.0, 1.5, pen.height);
}
