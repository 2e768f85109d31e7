//! Drawing of the heat map: cells, axes and the latency distribution. Cells with errors have their own colour and are
//! hatched.

use cleave_protocol::api::heatmap::Heatmap;

use super::super::time_context;
use crate::app::pages::trace::{CHAR_WIDTH, Canvas, Colours, TextStyle};
use crate::heatmap::{
    Plot, SHADES, Selection, duration_ticks, max_count, row_position, shade, time_tick_label, time_ticks,
};

/// Margins for the labels, in px: left, top, right, bottom.
const MARGINS: [f64; 4] = [56.0, 6.0, 66.0, 20.0];
/// Margins on small screens, which do not show the distribution.
const MARGINS_NARROW: [f64; 4] = [50.0, 6.0, 6.0, 20.0];
const NARROW_WIDTH: f64 = 480.0;
/// Maximum length of a bar in the distribution, in px.
const DISTRIBUTION_WIDTH: f64 = 34.0;
/// Gap between wide cells, in px.
const GAP: f64 = 1.0;
/// Opacity of each shade.
const SHADE_OPACITY: [f64; SHADES as usize] = [0.13, 0.26, 0.40, 0.56, 0.74, 0.94];

/// Selection and cursor.
pub struct Highlight {
    pub selection: Option<Selection>,
    pub cursor: Option<(u32, u32)>,
}

/// Returns the area of the cells.
pub fn plot(width: f64, height: f64, columns: u32, rows: u32) -> Plot {
    let [left, top, right, bottom] = if width < NARROW_WIDTH { MARGINS_NARROW } else { MARGINS };
    Plot {
        left,
        top,
        width: (width - left - right).max(1.0),
        height: (height - top - bottom).max(1.0),
        columns,
        rows,
    }
}

/// Draws the frame of an empty heat map.
pub fn draw_empty(pen: &Canvas, colours: &Colours) {
    let plot = plot(pen.width, pen.height, 1, 1);
    pen.fill(&colours.hairline);
    for line in 0..=4 {
        pen.rect(
            plot.left,
            plot.top + plot.height * f64::from(line) / 4.0,
            plot.width,
            1.0,
        );
    }
}

pub fn draw_heatmap(pen: &Canvas, heatmap: &Heatmap, plot: Plot, marked: &Highlight, colours: &Colours) {
    draw_axes(pen, heatmap, plot, colours);
    draw_cells(pen, heatmap, plot, colours);
    if pen.width >= NARROW_WIDTH {
        draw_distribution(pen, heatmap, plot, colours);
    }
    for (label, ns) in [("p50", heatmap.p50_ns), ("p99", heatmap.p99_ns)] {
        let y = latency_y(heatmap, plot, ns);
        pen.dashed(&[(plot.left, y), (plot.left + plot.width, y)], &colours.soft, 1.0);
        if pen.width >= NARROW_WIDTH {
            pen.fill(&colours.soft);
            pen.text(label, pen.width - 3.0 * CHAR_WIDTH, y, TextStyle::Small);
        }
    }
    if let Some(selection) = marked.selection {
        draw_selection(pen, plot, selection, colours);
    } else if let Some((column, row)) = marked.cursor {
        let [x, y, width, height] = plot.cell(column, row);
        pen.ring(x + 1.0, y + 1.0, width - 2.0, height - 2.0, &colours.focus);
    }
}

fn latency_y(heatmap: &Heatmap, plot: Plot, ns: u64) -> f64 {
    let share = row_position(heatmap, ns) / f64::from(plot.rows.max(1));
    (plot.top + plot.height * (1.0 - share)).round() + 0.5
}

fn draw_axes(pen: &Canvas, heatmap: &Heatmap, plot: Plot, colours: &Colours) {
    for (ns, _) in duration_ticks(heatmap, plot.height) {
        let y = latency_y(heatmap, plot, ns);
        pen.fill(&colours.hairline);
        pen.rect(plot.left, y, plot.width, 1.0);
        let (unit, name) = match ns {
            0..1_000_000 => (1_000, "µs"),
            1_000_000..1_000_000_000 => (1_000_000, "ms"),
            _ => (1_000_000_000, "s"),
        };
        let text = format!("{} {name}", ns / unit);
        pen.fill(&colours.soft);
        let left = plot.left - 8.0 - CHAR_WIDTH * text.chars().count() as f64;
        pen.text(
            &text,
            left,
            y.clamp(7.0, plot.top + plot.height - 3.0),
            TextStyle::Plain,
        );
    }
    let here = time_context();
    let base = plot.top + plot.height;
    pen.fill(&colours.hairline);
    pen.rect(plot.left, base, plot.width, 1.0);
    let most = (plot.width / 104.0).clamp(2.0, 12.0) as usize;
    for (ms, column) in time_ticks(heatmap, most, here.offset_min) {
        let x = plot.left + plot.width * column / f64::from(plot.columns.max(1));
        let text = time_tick_label(ms, heatmap, here);
        let width = CHAR_WIDTH * text.chars().count() as f64;
        pen.fill(&colours.hairline);
        pen.rect(x, base, 1.0, 4.0);
        pen.fill(&colours.soft);
        if x + width < pen.width {
            pen.text(&text, x, base + 12.0, TextStyle::Plain);
        }
    }
}

fn draw_cells(pen: &Canvas, heatmap: &Heatmap, plot: Plot, colours: &Colours) {
    let most = max_count(heatmap);
    for cell in &heatmap.cells {
        let [x, y, width, height] = plot.cell(cell.column, cell.row);
        let gap = if width > 5.0 { GAP } else { 0.0 };
        let width = (width - gap).max(1.0);
        let height = (height - GAP).max(1.0);
        let failed = width * f64::from(cell.failed) / f64::from(cell.count.max(1));
        // A single error among a thousand traces stays visible.
        let failed = if cell.failed > 0 { failed.max(3.0).min(width) } else { 0.0 };
        pen.fill(&colours.ink);
        pen.alpha(SHADE_OPACITY[(shade(cell.count, most) - 1) as usize]);
        pen.rect(x, y, width - failed, height);
        pen.alpha(1.0);
        if failed > 0.0 {
            pen.fill(&colours.error);
            pen.rect(x + width - failed, y, failed, height);
            if failed > 6.0 {
                pen.hatch(x + width - failed, y, failed, height, &colours.surface);
            }
        }
    }
}

/// Draws the distribution of latencies at the right edge.
fn draw_distribution(pen: &Canvas, heatmap: &Heatmap, plot: Plot, colours: &Colours) {
    let mut rows = vec![(0_u64, 0_u64); plot.rows as usize];
    for cell in &heatmap.cells {
        if let Some(row) = rows.get_mut(cell.row as usize) {
            row.0 += u64::from(cell.count);
            row.1 += u64::from(cell.failed);
        }
    }
    let longest = rows.iter().map(|row| row.0).max().unwrap_or(1).max(1) as f64;
    for ((count, failed), row) in rows.into_iter().zip(0..) {
        let [_, y, _, height] = plot.cell(0, row);
        let left = plot.left + plot.width + 6.0;
        let length = |count: u64| DISTRIBUTION_WIDTH * count as f64 / longest;
        pen.fill(&colours.ink);
        pen.alpha(0.3);
        pen.rect(left, y, length(count), (height - GAP).max(1.0));
        pen.alpha(1.0);
        pen.fill(&colours.error);
        let bad = if failed > 0 { length(failed).max(1.5) } else { 0.0 };
        pen.rect(left, y, bad, (height - GAP).max(1.0));
    }
}

/// Dims the cells outside of the selection.
fn draw_selection(pen: &Canvas, plot: Plot, selection: Selection, colours: &Colours) {
    let [left, bottom, width, height] = plot.cell(selection.columns.0, selection.rows.0);
    let [right, top, ..] = plot.cell(selection.columns.1, selection.rows.1);
    let right = right + width;
    let bottom = bottom + height;
    pen.fill(&colours.surface);
    pen.alpha(0.66);
    pen.rect(plot.left, plot.top, left - plot.left, plot.height);
    pen.rect(right, plot.top, plot.left + plot.width - right, plot.height);
    pen.rect(left, plot.top, right - left, top - plot.top);
    pen.rect(left, bottom, right - left, plot.top + plot.height - bottom);
    pen.alpha(1.0);
    pen.ring(
        left + 1.0,
        top + 1.0,
        right - left - 2.0,
        bottom - top - 2.0,
        &colours.focus,
    );
}
