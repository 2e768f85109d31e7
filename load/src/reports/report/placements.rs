//! All measurements of two placements side by side.

use super::{ComparedMetric, Comparison, PlacementResult, Report};
use crate::format;
use crate::reports::document::{Cell, Section, Table, Tone};

/// Longest name of a placement at the head of a column.
const NAME_CHARS_MAX: usize = 14;

pub(super) fn sections(report: &Report) -> Vec<Section> {
    let compared = report.comparisons.iter();
    compared
        .filter_map(|comparison| comparison_section(report, comparison))
        .collect()
}

fn comparison_section(report: &Report, comparison: &Comparison) -> Option<Section> {
    let (base, other) = report.compared(comparison)?;
    let names = [base, other].map(|placement| format!("#{}", truncated(&placement.name)));
    let mut table = Table::new(&["", &names[0], &names[1], "#ratio", "#95 % interval", "answer"]);
    for entry in entries(base, other) {
        let metric = entry.quantity.and_then(|quantity| comparison.metric(quantity));
        // A compared metric covers complete rounds. It differs from the total if the run ended within a round.
        let (base, other) = match metric {
            Some(metric) => (Some(metric.base), Some(metric.other)),
            None => (entry.base, entry.other),
        };
        let shown = |value: Option<f64>| value.map_or_else(|| "—".to_owned(), entry.show);
        let ratio = match (base, other) {
            (Some(base), Some(other)) if entry.has_ratio && base > 0.0 => {
                format!("{} ×", format::ratio(other / base))
            }
            _ => String::new(),
        };
        table.row([
            entry.label.into(),
            shown(base).into(),
            shown(other).into(),
            ratio.into(),
            Cell::new(interval(metric), Tone::Soft),
            metric.map_or_else(|| "".into(), answer),
        ]);
    }
    let heading = format!(
        "All requests in {} against {}{}",
        other.name,
        base.name,
        report.at_rate()
    );
    Some(Section::with_table(&heading, table))
}

/// Formats the interval of a ratio.
pub(super) fn interval(metric: Option<&ComparedMetric>) -> String {
    let ends = metric.and_then(|metric| metric.ratio);
    let text = ends.map(|(_, low, high)| {
        let [low, high] = [low, high].map(format::ratio);
        format!("{low} – {high}")
    });
    text.unwrap_or_default()
}

/// Formats a verdict.
pub(super) fn answer(metric: &ComparedMetric) -> Cell {
    let text = match metric.rounds_needed {
        Some(rounds) => format!("{}: ~{rounds} rounds", metric.answer),
        None => metric.answer.clone(),
    };
    match metric.answer.as_str() {
        "equivalent" | "inconclusive" => Cell::new(text, Tone::Soft),
        _ => Cell::new(text, Tone::Strong),
    }
}

/// One row of a comparison.
struct Entry {
    label: &'static str,
    base: Option<f64>,
    other: Option<f64>,
    show: fn(f64) -> String,
    /// Name of the compared metric, if this row is one.
    quantity: Option<&'static str>,
    /// True if a ratio is meaningful for this row.
    has_ratio: bool,
}

fn entries(base: &PlacementResult, other: &PlacementResult) -> Vec<Entry> {
    type Value = fn(&PlacementResult) -> Option<f64>;
    let latency = |label, quantity, value: Value| (label, format::duration_f64 as _, quantity, true, value);
    type Row = (&'static str, fn(f64) -> String, Option<&'static str>, bool, Value);
    let rows: [Row; 14] = [
        ("answered", per_second, None, false, |p| Some(p.answered_per_s)),
        ("capacity, closed loop", per_second, None, true, |p| {
            p.capacity_per_s
        }),
        latency("p50", Some("p50"), |p| p.latency_ns.map(|ns| ns.p50 as f64)),
        latency("p90", Some("p90"), |p| p.latency_ns.map(|ns| ns.p90 as f64)),
        latency("p99", Some("p99"), |p| p.latency_ns.map(|ns| ns.p99 as f64)),
        latency("p99.9", None, |p| p.latency_ns.map(|ns| ns.p99_9 as f64)),
        latency("max", None, |p| p.latency_ns.map(|ns| ns.max as f64)),
        ("errors", integer, None, false, |p| Some(p.errors as f64)),
        ("CPU per request", cpu_text, Some("cpu_per_request"), true, |p| {
            p.cpu_seconds_per_request
        }),
        ("bytes per request", format::size_f64, None, true, |p| {
            p.bytes_per_request
        }),
        ("cold starts", integer, None, false, |p| {
            p.cold_starts.map(|count| count as f64)
        }),
        ("memory", format::size_f64, None, true, |p| {
            p.memory_bytes.map(|bytes| bytes as f64)
        }),
        ("processes", integer, None, false, |p| {
            p.processes.map(|count| count as f64)
        }),
        ("requests", integer, None, false, |p| Some(p.requests as f64)),
    ];
    let entry = |(label, show, quantity, has_ratio, value): (_, _, _, _, Value)| Entry {
        label,
        base: value(base),
        other: value(other),
        show,
        quantity,
        has_ratio,
    };
    rows.into_iter().map(entry).collect()
}

fn per_second(value: f64) -> String {
    format!("{}/s", format::significant(value))
}

fn integer(value: f64) -> String {
    format::count(value as u64)
}

/// Formats CPU time per request in ms.
pub(super) fn cpu_text(seconds: f64) -> String {
    format!("{} ms", format::significant(seconds * 1e3))
}

/// Shortens a name for the head of a column.
pub(super) fn truncated(name: &str) -> String {
    use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};
    if name.width() <= NAME_CHARS_MAX {
        return name.to_owned();
    }
    let mut columns = 0;
    let fits = |char: &char| {
        columns += char.width().unwrap_or(1);
        columns < NAME_CHARS_MAX
    };
    name.chars().take_while(fits).chain(['…']).collect()
}
