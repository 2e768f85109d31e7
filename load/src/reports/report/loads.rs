//! The placements at each load, and the highest rates that meet a latency limit.

use super::{Latency, Report, placements};
use crate::format;
use crate::reports::document::{Axis, Cell, Chart, Section, Series, Style, Table, Tone};
use crate::reports::report::levels::LevelResult;

pub(super) fn sections(report: &Report) -> Vec<Section> {
    let knee = report.knee.as_ref().map(|knee| {
        let heading = format!("Highest rate with {}", knee.slo);
        Section::with_paragraphs(&heading, knee.sentences())
    });
    knee.into_iter().chain(by_load(report)).collect()
}

/// Returns one row for each load and placement. A single load needs no table of its own.
fn by_load(report: &Report) -> Option<Section> {
    let mut table = Table::new(&[
        "load",
        "placement",
        "#answered",
        "#server cores",
        "#p50",
        "#p99",
        "#ratio of p99, 95 % interval",
        "answer for p99",
    ]);
    for level in &report.levels {
        for (index, placement) in level.placements.iter().enumerate() {
            let comparison = index
                .checked_sub(1)
                .and_then(|index| level.comparisons.get(index));
            let metric = comparison.and_then(|comparison| comparison.metric("p99"));
            let ratio = metric.and_then(|metric| metric.ratio);
            let latency = placement.latency_ns;
            let cores = placement.cores.server;
            table.row([
                match index {
                    0 => format!("{}/s", format::significant(level.rate_per_s)).into(),
                    _ => Cell::from(""),
                },
                placement.name.as_str().into(),
                format!("{}/s", format::significant(placement.answered_per_s)).into(),
                cores
                    .map_or_else(|| "—".to_owned(), |cores| format!("{cores:.2}"))
                    .into(),
                format::measured_duration(latency.map(|latency| latency.p50)).into(),
                format::measured_duration(latency.map(|latency| latency.p99)).into(),
                ratio
                    .map_or_else(String::new, |(ratio, ..)| {
                        format!(
                            "{} × ({})",
                            format::significant(ratio),
                            placements::interval(metric)
                        )
                    })
                    .into(),
                match (level.limited, placement.overloaded) {
                    (true, _) => Cell::new("generator-limited", Tone::Bad),
                    (false, true) => Cell::new("overloaded", Tone::Bad),
                    (false, false) => metric.map_or_else(|| "".into(), placements::answer),
                },
            ]);
        }
    }
    (report.levels.len() > 1).then(|| Section {
        chart: chart(report),
        ..Section::with_table("Latency by load", table)
    })
}

/// Draws latency against load. Lines that rise steeply show where a placement becomes saturated.
fn chart(report: &Report) -> Option<Chart> {
    let points = |name: &str, value: fn(Latency) -> u64| -> Vec<(f64, f64)> {
        let of = |result: &&LevelResult| result.name == name;
        let levels = report.levels.iter().filter_map(|level| {
            let latency = level.placements.iter().find(of)?.latency_ns?;
            Some((level.rate_per_s, value(latency).max(1) as f64))
        });
        levels.collect()
    };
    let mut series = Vec::new();
    for (index, placement) in report.placements.iter().enumerate() {
        let name = placement.name.as_str();
        series.push(Series {
            name: format!("{name} p50"),
            points: points(name, |latency| latency.p50),
            colour: index,
            style: Style::Solid,
            ..Series::default()
        });
        series.push(Series {
            name: format!("{name} p99"),
            points: points(name, |latency| latency.p99),
            colour: index,
            style: Style::Dashed,
            ..Series::default()
        });
    }
    let times = || {
        series
            .iter()
            .flat_map(|series| &series.points)
            .map(|point| point.1)
    };
    let (fastest, slowest) = (times().reduce(f64::min)?, times().reduce(f64::max)?);
    let highest = report
        .levels
        .iter()
        .map(|level| level.rate_per_s)
        .fold(0.0, f64::max);
    Some(Chart {
        label: "Response time of each placement by load".to_owned(),
        x: Axis::linear(highest, format::round_number).named("requests/s"),
        y: Axis::logarithmic(fastest, slowest, format::round_duration).named("response time"),
        right: None,
        series,
    })
}
