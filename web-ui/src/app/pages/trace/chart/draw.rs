//! Drawing of the waterfall: axis, grid, bars, labels and the critical path.

use cleave_protocol::api::rows::RowBar;

use super::canvas::{CHAR_WIDTH, Canvas, TextStyle};
use super::colours::Colours;
use super::{AXIS_HEIGHT, Chart, ROW_HEIGHT};
use crate::format;
use crate::palette::{VEIL_OPACITY, text_colour_on};
use crate::waterfall::Zoom;
use crate::waterfall::row_cache::RowRef;
use crate::waterfall::ticks::{tick_label, ticks};

/// Minimum distance between two ticks, in px.
const TICK_SPACING_MIN: f64 = 105.0;
/// Minimum width of a bar, in px.
const BAR_MIN: f64 = 3.0;
/// Opacity of repeated calls that share a row.
const REPEATS_OPACITY: f64 = 0.36;
/// Maximum length of an outcome and its reason beside its bar. The tooltip and the details have more.
const OUTCOME_CHARS_MAX: usize = 56;

/// Returns the ticks that fit the width.
fn axis_ticks(zoom: Zoom, width: f64) -> Vec<f64> {
    ticks(zoom.from, zoom.to, (width / TICK_SPACING_MIN) as usize + 1)
}

/// Draws the time axis above the rows.
pub fn draw_axis(pen: &Canvas, zoom: Zoom, colours: &Colours) {
    let marks = axis_ticks(zoom, pen.width);
    let between = marks
        .windows(2)
        .next()
        .map_or_else(|| zoom.span(), |two| two[1] - two[0]);
    pen.fill(&colours.soft);
    for ns in &marks {
        let text = tick_label(*ns, zoom.to, between);
        let x = (ns - zoom.from) / zoom.span() * pen.width;
        let half = text.chars().count() as f64 * CHAR_WIDTH / 2.0;
        let left = (x - half).clamp(0.0, (pen.width - half * 2.0).max(0.0));
        pen.text(&text, left, AXIS_HEIGHT / 2.0, TextStyle::Small);
    }
}

/// Draws a vertical line below each tick.
pub fn draw_grid(pen: &Canvas, zoom: Zoom, colours: &Colours, top: f64) {
    pen.fill(&colours.hairline);
    for ns in axis_ticks(zoom, pen.width) {
        let x = (ns - zoom.from) / zoom.span() * pen.width;
        pen.rect(x.round(), top, 1.0, pen.height);
    }
}

/// Draws the visible rows.
pub fn draw_rows(chart: &mut Chart, pen: &Canvas) {
    let zoom = chart.zoom;
    let offset = chart.offset;
    draw_grid(pen, zoom, &chart.colours, 0.0);
    let first = (offset / ROW_HEIGHT).floor().max(0.0) as u64;
    let last = first + (pen.height / ROW_HEIGHT).ceil() as u64 + 1;
    let mut colours = std::mem::take(&mut chart.colours);
    // Drawn first, so that the line does not cross the bars and labels.
    draw_critical_path(chart, pen, &colours);
    for place in first..last {
        let Some(row_ref) = chart.rows.get(place) else {
            continue;
        };
        let y = place as f64 * ROW_HEIGHT - offset;
        let row = RowPainter {
            pen,
            zoom,
            y,
            hue: colours.for_handler(row_ref.handler()).to_owned(),
        };
        row.draw(row_ref, &colours);
        let mut spans = row_ref.row.server.into_iter().chain([row_ref.row.key.span]);
        if spans.any(|span| chart.matches.contains(&span)) && !row_ref.row.key.repeats {
            let (x, width) = row.bar_extent(row_ref.row.outer);
            pen.ring(x, y + 9.0, width, 15.0, &colours.focus);
        }
    }
    chart.colours = colours;
}

/// Draws the critical path behind the bars and between their rows.
fn draw_critical_path(chart: &Chart, pen: &Canvas, colours: &Colours) {
    let below = |row: u64| row as f64 * ROW_HEIGHT - chart.offset + ROW_HEIGHT - 5.0;
    let x = |ns: u64| (chart.zoom.position_of(ns) * pen.width).clamp(-9.0, pen.width + 9.0);
    let mut points: Vec<(f64, f64)> = Vec::with_capacity(chart.rows.path.len() * 2);
    for part in &chart.rows.path {
        // Positions far outside of the screen are clamped to its edge.
        let y = below(part.row).clamp(-40.0, pen.height + 40.0).round() + 0.5;
        points.push((x(part.start), y));
        points.push((x(part.end), y));
    }
    pen.dashed(&points, &colours.critical_path, 1.3);
}

/// Data to draw one row.
struct RowPainter<'a> {
    pen: &'a Canvas,
    zoom: Zoom,
    y: f64,
    hue: String,
}

impl RowPainter<'_> {
    /// Returns the left edge and the width of a time range, in px.
    fn bar_extent(&self, (start, end): (u64, u64)) -> (f64, f64) {
        let left = self.zoom.position_of(start) * self.pen.width;
        let right = self.zoom.position_of(end) * self.pen.width;
        (left, (right - left).max(BAR_MIN))
    }

    fn draw(&self, row_ref: RowRef<'_>, colours: &Colours) {
        let pen = self.pen;
        let row = row_ref.row;
        let outer = self.bar_extent(row.outer);
        if outer.0 > pen.width + 4.0 || outer.0 + outer.1 < -4.0 {
            self.draw_offscreen_arrow(outer.0 > 0.0, colours);
            return;
        }
        if row.repeats.is_some() {
            self.draw_repeats(row_ref, outer, colours);
            return;
        }
        // The thin bar is the caller's wait. The thick one covers it where the callee works.
        pen.alpha(0.58);
        pen.fill(&colours.travel);
        pen.bar(outer.0, self.y + 13.0, outer.1, 7.0, 3.5);
        pen.alpha(1.0);
        let inner = row.inner.map_or(outer, |inner| self.bar_extent(inner));
        let fill = match row.bar {
            _ if row_ref.outcome().is_failure() => &colours.error,
            RowBar::Queued => &colours.queue,
            _ => &self.hue,
        };
        pen.fill(fill);
        pen.bar(inner.0, self.y + 9.0, inner.1, 15.0, 4.0);
        let is_hatched = !row_ref.outcome().is_success() && inner.1 > 8.0;
        if is_hatched {
            pen.alpha(0.45);
            pen.hatch(inner.0, self.y + 9.0, inner.1, 15.0, &colours.surface);
            pen.alpha(1.0);
        }
        let mut text = format::duration(row_ref.duration());
        if let Some(later) = row.later {
            text += &format!(" → {}", format::queue_delay(later.wait_ns));
        }
        if row.moved_ns.is_some() {
            text += ", clock corrected";
        }
        if let Some(outcome) = row_ref.outcome_text() {
            text += &format!(" · {}", format::shortened(&outcome, OUTCOME_CHARS_MAX));
        }
        self.draw_label(
            text,
            (outer, inner),
            colours,
            (!is_hatched).then_some(fill.as_str()),
        );
    }

    fn draw_repeats(&self, row_ref: RowRef<'_>, outer: (f64, f64), colours: &Colours) {
        let Some(repeats) = &row_ref.row.repeats else {
            return;
        };
        let pen = self.pen;
        pen.fill(&self.hue);
        pen.alpha(REPEATS_OPACITY);
        let is_dense = repeats.bars.is_empty();
        let (top, height) = if is_dense { (9.0, 15.0) } else { (15.0, 3.0) };
        pen.bar(outer.0, self.y + top, outer.1, height, 2.0);
        pen.alpha(1.0);
        for one in &repeats.bars {
            let (x, width) = self.bar_extent(*one);
            pen.bar(x, self.y + 9.0, width.max(2.0), 15.0, 2.0);
        }
        let failed = match repeats.failed {
            0 => String::new(),
            failed => format!(", {} failed", format::count(failed)),
        };
        let text = format!("{} in total{failed}", format::duration(repeats.total_ns));
        self.draw_label(text, (outer, outer), colours, None);
    }

    /// Draws the label right of the bar, left of it or on it, wherever there is room. `plain_fill` is the colour of a bar
    /// that has only one.
    fn draw_label(
        &self,
        text: String,
        (outer, inner): ((f64, f64), (f64, f64)),
        colours: &Colours,
        plain_fill: Option<&str>,
    ) {
        let pen = self.pen;
        let y = self.y + ROW_HEIGHT / 2.0;
        let width = text.chars().count() as f64 * CHAR_WIDTH;
        let right = outer.0 + outer.1;
        let x = if right + 8.0 + width < pen.width {
            right + 7.0
        } else if outer.0 - width > 8.0 {
            outer.0 - width - 7.0
        } else if let Some(fill) = plain_fill
            && inner.1.min(pen.width - inner.0.max(0.0)) > width + 14.0
        {
            pen.fill(text_colour_on(fill, 1.0, &colours.surface));
            pen.text(&text, inner.0.max(0.0) + 7.0, y, TextStyle::Bold);
            return;
        } else {
            let x = (outer.0 + 7.0).min(pen.width - width).max(0.0);
            self.draw_label_over_bar(&text, (x, width), colours);
            return;
        };

        // No line of the grid or of the critical path may cross the label.
        pen.clear(x - 3.0, y - 8.0, width + 6.0, 16.0);
        pen.fill(&colours.soft);
        pen.text(&text, x, y, TextStyle::Plain);
    }

    /// Draws a label on a background through which the bar stays visible.
    fn draw_label_over_bar(&self, text: &str, (x, width): (f64, f64), colours: &Colours) {
        let pen = self.pen;
        let y = self.y + ROW_HEIGHT / 2.0;
        pen.fill(&colours.surface);
        pen.alpha(VEIL_OPACITY);
        pen.rect(x - 3.0, y - 8.0, width + 6.0, 16.0);
        pen.alpha(1.0);
        pen.fill(&colours.ink);
        pen.text(text, x, y, TextStyle::Plain);
    }

    /// Draws an arrow that points to a bar outside of the visible time range.
    fn draw_offscreen_arrow(&self, is_right: bool, colours: &Colours) {
        let (text, x) = if is_right { ("›", self.pen.width - 9.0) } else { ("‹", 2.0) };
        self.pen.fill(&colours.soft);
        self.pen
            .text(text, x, self.y + ROW_HEIGHT / 2.0, TextStyle::Plain);
    }
}
