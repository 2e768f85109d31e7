//! Distribution of the response times in the JSON of a report: a histogram, and the time at each percentile.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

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

/// Converts a quantile to its number of nines: 0.9 → 1, 0.99 → 2.
fn nines(quantile: f64) -> f64 {
    -(1.0 - quantile).max(1e-9).log10()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_load_generator::recorder::histogram;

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
