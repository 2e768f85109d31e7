//! Latency over the recorded time. It shows a stall, a slow start or a target that becomes slower.

use cleave_load_analysis::latency::timeline::TimeSlice;
use cleave_report::document::{Axis, Chart, Series, Style};
use cleave_report::format;

use super::Report;

/// Largest number of placements whose medians are drawn too. More lines would hide each other.
const MEDIANS_MAX: usize = 2;

/// Draws the latency. `messages` are lines behind it, with the number of messages in queues.
pub(super) fn chart(report: &Report, messages: Vec<Series>) -> Option<Chart> {
    let slices = || report.placements.iter().flat_map(|placement| &placement.timeline);
    let times = || {
        let ends = slices().flat_map(|slice| [slice.p50_ns, slice.p99_ns]);
        ends.flatten().map(|ns| ns.max(1) as f64)
    };
    let fastest = times().reduce(f64::min)?;
    let slowest = times().reduce(f64::max)?;
    let points = || messages.iter().flat_map(|series| &series.points);
    let end = slices()
        .map(|slice| slice.start_seconds)
        .chain(points().map(|point| point.0))
        .fold(0.0, f64::max);
    let deepest = points().map(|point| point.1).reduce(f64::max);
    let mut series = messages;
    for (index, placement) in report.placements.iter().enumerate() {
        let line = |name: &str, style, value: fn(&TimeSlice) -> Option<u64>| Series {
            name: format!("{} {name}", placement.name),
            points: placement
                .timeline
                .iter()
                .map(|slice| (slice.start_seconds, value(slice).map_or(f64::NAN, |ns| ns as f64)))
                .collect(),
            colour: index,
            style,
            ..Series::default()
        };
        series.push(line("p99", Style::Dashed, |slice| slice.p99_ns));
        if report.placements.len() <= MEDIANS_MAX {
            series.push(line("p50", Style::Solid, |slice| slice.p50_ns));
        }
    }
    Some(Chart {
        label: "Response time over the recorded time".to_owned(),
        x: Axis::linear(end, |seconds| format!("{} s", (seconds * 10.0).round() / 10.0))
            .named("recorded time"),
        y: Axis::logarithmic(fastest, slowest, format::round_duration).named("response time"),
        right: deepest.map(|deepest| Axis::linear(deepest, format::round_number).named("messages in queues")),
        series,
    })
}
