//! `BarGroup`: times that belong together, such as those of one operation in two placements. All groups have one scale.

use std::fmt::Write;

use html_escape::encode_quoted_attribute as escape;
use unicode_width::UnicodeWidthStr;

use super::Table;
use crate::format::{self, truncated};

/// Range of the width of the longest bar in a terminal.
const BAR_WIDTH: (usize, usize) = (8, 30);
/// Width that the longest bar keeps beside the label of its group.
const BAR_WIDTH_BESIDE_GROUP: usize = 16;
/// Number of colours for edges in the style sheet.
const COLOURS: usize = 6;

/// Bars that belong together.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BarGroup {
    pub label: String,
    pub bars: Vec<Bar>,
}

/// One time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Bar {
    pub label: String,
    pub ns: f64,
    /// How it differs from the first bar of its group.
    pub change: String,
    /// Ends of the interval of its length, if the first bar were exact.
    pub interval_ns: Option<(f64, f64)>,
    /// What makes it longer than the first bar. The last one is what the others do not explain. Only HTML
    /// shows them.
    pub parts: Vec<BarPart>,
}

impl Bar {
    pub fn new(label: &str, ns: f64) -> Self {
        Self {
            label: label.to_owned(),
            ns,
            ..Self::default()
        }
    }
}

/// A part of the time that a bar adds. It can be negative.
#[derive(Debug, Clone, PartialEq)]
pub struct BarPart {
    pub label: String,
    pub ns: f64,
    /// Change of the number of remote calls. `None` for a part that names no edges.
    pub remote_calls: Option<f64>,
}

fn all(groups: &[BarGroup]) -> impl Iterator<Item = &Bar> {
    groups.iter().flat_map(|group| &group.bars)
}

/// Returns the lines of each group, for a terminal with this width.
pub(super) fn lines(groups: &[BarGroup], width: usize) -> Vec<Vec<String>> {
    let widest = |texts: Vec<&String>| texts.iter().map(|text| text.width()).max().unwrap_or_default();
    let change_width = widest(all(groups).map(|bar| &bar.change).collect());
    // The time and the gaps between the columns need 13.
    let room = width.saturating_sub(change_width + 13);
    let room_of_labels = room.saturating_sub(BAR_WIDTH.0);
    let label_width = widest(all(groups).map(|bar| &bar.label).collect()).min(room_of_labels);
    let group_width = widest(groups.iter().map(|group| &group.label).collect());
    // Each group gets a line for its label, rather than a label that is cut or bars that are too short to compare.
    let has_headings = group_width + label_width + BAR_WIDTH_BESIDE_GROUP > room;
    let group_width = if has_headings { 0 } else { group_width };
    let bar_width = (room - group_width - label_width).clamp(BAR_WIDTH.0, BAR_WIDTH.1);
    let longest = all(groups).map(|bar| bar.ns).fold(1.0, f64::max);
    let padded = |text: &str, width: usize| {
        let text = truncated(text, width);
        let padding = " ".repeat(width.saturating_sub(text.width()));
        text + &padding
    };
    let line = |label: &str, bar: &Bar| {
        let length = (bar.ns / longest * bar_width as f64).round() as usize;
        format!(
            "{}  {} {:bar_width$} {:>7}  {}",
            padded(label, group_width),
            padded(&bar.label, label_width),
            if length == 0 { "▏".to_owned() } else { "█".repeat(length) },
            format::duration_f64(bar.ns),
            bar.change
        )
    };
    let of_group = |group: &BarGroup| {
        let heading = has_headings.then(|| truncated(&group.label, width));
        let first = if has_headings { "" } else { group.label.as_str() };
        let labels = [first].into_iter().chain(std::iter::repeat(""));
        let bars = labels.zip(&group.bars).map(|(label, bar)| line(label, bar));
        heading.into_iter().chain(bars).collect()
    };
    groups.iter().map(of_group).collect()
}

/// Returns the numbers of the bars, for a format without pictures.
pub(super) fn table(groups: &[BarGroup]) -> Table {
    let mut table = Table::new(&[
        ("operation", "The operation or route that was timed."),
        (
            "case",
            "The placement, percentile or estimate to which the time belongs.",
        ),
        (
            "#time",
            "The latency: the median, unless the case names another percentile.",
        ),
        (
            "change",
            "The difference from the first row of the same operation.",
        ),
    ]);
    for group in groups {
        for bar in &group.bars {
            table.row(
                [
                    &group.label,
                    &bar.label,
                    &format::duration_f64(bar.ns),
                    &bar.change,
                ]
                .map(String::as_str),
            );
        }
    }
    table
}

/// Draws the bars with elements of HTML, whose texts keep their size on a narrow page.
pub(super) fn html(groups: &[BarGroup], out: &mut String) {
    let ends = all(groups).map(|bar| bar.interval_ns.map_or(bar.ns, |(_, high)| high.min(1.5 * bar.ns)));
    let longest = ends.fold(1.0, f64::max);
    let percent = |ns: f64| (ns / longest * 100.0).clamp(0.0, 100.0);

    // A colour means one edge in all bars, so only the first edges have one.
    let mut coloured = Vec::new();
    for part in all(groups).flat_map(|bar| &bar.parts) {
        if part.remote_calls.is_some() && coloured.len() < COLOURS && !coloured.contains(&&part.label) {
            coloured.push(&part.label);
        }
    }

    out.push_str("<section class=\"card bars\" aria-label=\"Time of each operation\">\n");
    for group in groups {
        let _ = writeln!(out, "<h2>{}</h2>", escape(&group.label));
        for bar in &group.bars {
            let added_ns: f64 = bar.parts.iter().map(|part| part.ns).sum();
            let positive_ns: f64 = bar.parts.iter().map(|part| part.ns.max(0.0)).sum();
            let mut pieces = format!("<i style=\"width:{:.2}%\"></i>", percent(bar.ns - added_ns));
            let mut legend = String::new();
            for (position, part) in bar.parts.iter().enumerate() {
                let class = match coloured.iter().position(|label| **label == part.label) {
                    Some(index) => format!("edge-{index}"),
                    None if position + 1 < bar.parts.len() => "other-edges".to_owned(),
                    None => "rest".to_owned(),
                };
                // A negative part has no length, so the others share the added time.
                let width = percent(part.ns / positive_ns * added_ns);
                let _ = write!(pieces, "<i class=\"{class}\" style=\"width:{width:.2}%\"></i>");
                let label = escape(&part.label);
                let time = format::signed_duration(part.ns);
                let _ = write!(
                    legend,
                    "<li><i class=\"{class}\"></i>{label} <strong>{time}</strong></li>"
                );
            }
            if let Some((low, high)) = bar.interval_ns {
                // A cap at the edge of the track would claim that the interval ends there.
                let left = if low < 0.0 { ";border-left:0" } else { "" };
                let right = if high > longest { ";border-right:0" } else { "" };
                let [low, high] = [low, high].map(percent);
                let _ = write!(
                    pieces,
                    "<u style=\"left:{low:.2}%;width:{:.2}%{left}{right}\"></u>",
                    high - low
                );
            }
            let _ = writeln!(
                out,
                "<span class=\"soft\">{}</span><span class=\"track\">{pieces}</span><span class=\"num\">{}</span>\
                 <b class=\"change\">{}</b>",
                escape(&bar.label),
                format::duration_f64(bar.ns),
                escape(&bar.change)
            );
            if !legend.is_empty() {
                let _ = writeln!(out, "<ul>{legend}</ul>");
            }
        }
    }
    out.push_str("</section>\n");
}
