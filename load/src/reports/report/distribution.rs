//! Distribution of the response times: a histogram, and the time at each percentile.
//!
//! Both charts have logarithmic axes of time. By percentile, each mark to the right is ten times rarer, which makes the
//! tail visible.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

use super::Report;
use crate::format;
use crate::reports::document::{Axis, Chart, Section, Series, Style};

const MARKS: [(&str, f64); 5] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("p99.99", 0.9999),
];
/// Bars for each power of ten.
const BARS: f64 = 10.0;

/// Returns 120 points from the median up to the highest quantile that has enough requests.
pub(super) fn curve(histogram: &Histogram<u64>) -> Vec<(f64, u64)> {
    const POINTS: u32 = 120;
    if histogram.is_empty() {
        return Vec::new();
    }
    let median = nines(0.5);
    let last = (histogram.len() as f64).log10().clamp(median, 4.0);
    (0..=POINTS)
        .map(|point| {
            let nines = median + (last - median) * f64::from(point) / f64::from(POINTS);
            let quantile = 1.0 - 10f64.powf(-nines);
            (
                (quantile * 1e6).round() / 1e6,
                histogram.value_at_quantile(quantile),
            )
        })
        .collect()
}

/// Returns the bars of a histogram without gaps: the upper end of each in ns, and its number of requests.
pub(super) fn bars(histogram: &Histogram<u64>) -> Vec<(u64, u64)> {
    let mut counts: BTreeMap<i32, u64> = BTreeMap::new();
    for value in histogram.iter_recorded() {
        let bar = (value.value_iterated_to().max(1) as f64).log10() * BARS;
        *counts.entry(bar.ceil() as i32).or_default() += value.count_at_value();
    }
    let ends = counts.keys().next().zip(counts.keys().next_back());
    let bars = ends.into_iter().flat_map(|(first, last)| *first..=*last);
    bars.map(|bar| {
        let end = 10f64.powf(f64::from(bar) / BARS).round() as u64;
        (end, counts.get(&bar).copied().unwrap_or_default())
    })
    .collect()
}

pub(super) fn sections(report: &Report) -> Vec<Section> {
    let section = |heading: &str, chart: Option<Chart>| {
        chart.map(|chart| Section {
            heading: format!("{heading}{}", report.at_rate()),
            chart: Some(chart),
            is_detail: true,
            ..Section::default()
        })
    };
    let histogram = section("Histogram of response times", histogram_chart(report));
    let percentiles = section("Response time by percentile", percentile_chart(report));
    histogram.into_iter().chain(percentiles).collect()
}

fn histogram_chart(report: &Report) -> Option<Chart> {
    let width = 10f64.powf(1.0 / BARS);
    let ends = || {
        let bars = report
            .placements
            .iter()
            .flat_map(|placement| &placement.histogram);
        bars.map(|bar| bar.0 as f64)
    };
    let (first, last) = (ends().reduce(f64::min)? / width, ends().reduce(f64::max)?);
    let series: Vec<Series> = report
        .placements
        .iter()
        .enumerate()
        .map(|(index, placement)| {
            let total: u64 = placement.histogram.iter().map(|bar| bar.1).sum();
            let share = |count: u64| count as f64 / total.max(1) as f64;
            let starts = placement
                .histogram
                .iter()
                .map(|(end, count)| (*end as f64 / width, share(*count)));
            let end = placement.histogram.last().map(|bar| (bar.0 as f64, 0.0));
            Series {
                name: placement.name.clone(),
                points: starts.chain(end).collect(),
                colour: index,
                style: Style::Steps,
                ..Series::default()
            }
        })
        .collect();
    let shares = series.iter().flat_map(|series| &series.points);
    let highest = shares.map(|point| point.1).fold(0.0, f64::max);
    Some(Chart {
        label: "Share of requests by response time".to_owned(),
        x: Axis::logarithmic(first, last, format::round_duration).named("response time"),
        y: Axis::linear(highest, |share| format!("{:.0} %", share * 100.0)).named("requests"),
        right: None,
        series,
    })
}

fn percentile_chart(report: &Report) -> Option<Chart> {
    let points = || report.placements.iter().flat_map(|placement| &placement.curve);
    let times = || points().map(|point| point.1.max(1) as f64);
    let (fastest, slowest) = (times().reduce(f64::min)?, times().reduce(f64::max)?);
    let last = points().map(|point| nines(point.0)).fold(1.0, f64::max);
    let marks = MARKS.map(|(name, quantile)| (nines(quantile), name.to_owned()));
    let series = report.placements.iter().enumerate();
    let series = series.map(|(index, placement)| Series {
        name: placement.name.clone(),
        points: placement
            .curve
            .iter()
            .map(|(quantile, ns)| (nines(*quantile), *ns as f64))
            .collect(),
        colour: index,
        ..Series::default()
    });
    Some(Chart {
        label: "Response time by percentile".to_owned(),
        x: Axis {
            low: nines(0.5),
            high: last,
            marks: marks.into_iter().filter(|mark| mark.0 <= last + 1e-6).collect(),
            ..Axis::default()
        },
        y: Axis::logarithmic(fastest, slowest, format::round_duration).named("response time"),
        right: None,
        series: series.collect(),
    })
}

/// Converts a quantile to its number of nines: 0.9 → 1, 0.99 → 2.
fn nines(quantile: f64) -> f64 {
    -(1.0 - quantile).max(1e-9).log10()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generator::recorder::histogram;

    #[test]
    fn bars_have_no_gaps_and_all_requests() {
        let mut times = histogram();
        times.record_n(1_000_000, 90).unwrap();
        times.record_n(50_000_000, 10).unwrap();
        let bars = bars(&times);
        assert_eq!(bars.iter().map(|bar| bar.1).sum::<u64>(), 100);
        let width = |pair: &[(u64, u64)]| pair[1].0 as f64 / pair[0].0 as f64;
        assert!(
            bars.windows(2).all(|pair| (width(pair) - 1.259).abs() < 0.01),
            "{bars:?}"
        );
        assert!(bars[0].1 == 90 && bars[0].0 >= 1_000_000, "{bars:?}");
        assert!(bars.last().is_some_and(|bar| bar.1 == 10 && bar.0 >= 50_000_000));
        assert!(super::bars(&histogram()).is_empty());
    }
}
