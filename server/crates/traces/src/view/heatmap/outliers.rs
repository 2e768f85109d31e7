//! Detection of traces that would distort a heatmap, by their time or their duration. Pure.
//!
//! A program can send milliseconds instead of nanoseconds (spans of 1970), an imported file can be a year old, and a
//! clock can be ahead. If such traces would make a column wider than an hour, the map shows only the current period and
//! counts the others. Extremely long durations share the top row.

use super::{DAY_MS, Point};

/// Maximum column width that still separates the hours of a day.
const WIDTH_MAX_MS: u64 = 3_600_000;
/// A gap separates two periods if it is this many times as long as the period after it.
const GAP_FACTOR: u64 = 8;
/// Clock difference between machines that is accepted.
const CLOCK_SKEW_MAX_MS: u64 = 300_000;
/// Minimum number of traces in a period, unless all periods are smaller.
const PERIOD_TRACES_MIN: usize = 2;
/// Factor between a duration and the next shorter one that makes it an outlier.
const OUTLIER_FACTOR: u64 = 1_000;
/// At most one in this many traces is an outlier, or a single one in small sets.
const OUTLIER_SHARE: usize = 100;

/// Keeps only the traces of one period if columns would be too wide otherwise: the newest period that does not begin in
/// the future.
pub(super) fn keep_one_period(points: &mut Vec<Point>, now_ms: u64, columns: u32) {
    let mut starts: Vec<u64> = points.iter().map(|point| point.start_ms).collect();
    starts.sort_unstable_by(|a, b| b.cmp(a));
    let (Some(last), Some(first)) = (starts.first(), starts.last()) else {
        return;
    };
    if (last - first) / u64::from(columns) <= WIDTH_MAX_MS {
        return;
    }
    let periods = periods(&starts);
    let present = periods
        .iter()
        .filter(|(first, ..)| *first <= now_ms.saturating_add(CLOCK_SKEW_MAX_MS));
    let chosen = present
        .clone()
        .find(|(_, _, count)| *count >= PERIOD_TRACES_MIN)
        .or_else(|| present.clone().next())
        .or_else(|| periods.first());
    if let Some((first, last, _)) = chosen {
        points.retain(|point| (*first..=*last).contains(&point.start_ms));
    }
}

/// Groups start times into periods, each with its first start, last start and number of traces. Both lists are sorted
/// from new to old.
fn periods(starts: &[u64]) -> Vec<(u64, u64, usize)> {
    let mut periods: Vec<(u64, u64, usize)> = Vec::new();
    for start in starts {
        match periods.last_mut() {
            Some((first, last, count))
                if *first - start <= DAY_MS.max((*last - *first).saturating_mul(GAP_FACTOR)) =>
            {
                *first = *start;
                *count += 1;
            }
            _ => periods.push((*start, *start, 1)),
        }
    }
    periods
}

/// Returns the row bounds for these durations, which must be sorted and not empty. Outliers share the top row.
pub(super) fn row_bounds_with_outliers(durations: &[u64], max: u32) -> Vec<u64> {
    let shortest = durations[0];
    let longest = durations[durations.len() - 1];
    let outliers_max = (durations.len() / OUTLIER_SHARE).max(1);
    let longest_usual = (1..=outliers_max.min(durations.len() - 1)).find_map(|outliers| {
        let next = durations[durations.len() - 1 - outliers];
        let first = durations[durations.len() - outliers];
        (next > 0 && first / next >= OUTLIER_FACTOR).then_some(next)
    });
    let Some(longest_usual) = longest_usual.filter(|_| max > 1) else {
        return super::row_bounds(shortest, longest, max);
    };
    let mut bounds = super::row_bounds(shortest, longest_usual, max - 1);
    // The longest duration must be below the last bound, which is in whole µs.
    bounds.push((longest / 1_000).saturating_add(1).saturating_mul(1_000));
    bounds
}

#[cfg(test)]
mod tests {
    use cleave_protocol::TraceId;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const NOW_MS: u64 = 500_000 * HOUR_MS;

    /// Returns the traces that are kept, given and returned as minutes before now.
    fn minutes_kept(minutes_ago: &[i64]) -> Vec<i64> {
        let start = |ago: i64| NOW_MS.saturating_add_signed(-ago * 60_000);
        let mut points: Vec<Point> = minutes_ago
            .iter()
            .map(|ago| Point {
                start_ms: start(*ago),
                duration_ns: 1,
                has_failed: false,
                trace_id: TraceId(1),
            })
            .collect();
        keep_one_period(&mut points, NOW_MS, 96);
        let ago = |point: &Point| (NOW_MS.cast_signed() - point.start_ms.cast_signed()) / 60_000;
        points.iter().map(ago).collect()
    }

    #[test]
    fn drops_traces_of_distant_times() {
        let of_1970 = 500_000 * 60 - 29;
        let last_year = 365 * 24 * 60;
        assert_eq!(minutes_kept(&[of_1970, 10, 20, 30, 40]), [10, 20, 30, 40]);
        assert_eq!(
            minutes_kept(&[10, 20, last_year, last_year + 1, last_year + 2]),
            [10, 20]
        );
        // Some traces arrived while the clock was ahead.
        assert_eq!(minutes_kept(&[-last_year, -last_year + 1, 3, 4]), [3, 4]);
        // One sender's clock is 20 minutes ahead.
        assert_eq!(minutes_kept(&[-20, 3, 4, last_year, last_year + 1]), [-20, 3, 4]);
        // One current trace among many imported ones.
        assert_eq!(
            minutes_kept(&[1, last_year, last_year + 1]),
            [last_year, last_year + 1]
        );
        assert_eq!(minutes_kept(&[of_1970, 1]), [1]);
        assert_eq!(minutes_kept(&[of_1970]), [of_1970]);
        assert!(minutes_kept(&[]).is_empty());
    }

    #[test]
    fn keeps_consecutive_days_together() {
        let days: Vec<i64> = (0..60).map(|day| day * 24 * 60).collect();
        assert_eq!(minutes_kept(&days), days);
        // Yesterday and the weekend before.
        let minutes = [0, 1, 24 * 60, 3 * 24 * 60];
        assert_eq!(minutes_kept(&minutes), minutes);
    }

    #[test]
    fn one_extreme_latency_takes_one_row() {
        let mut durations: Vec<u64> = (1..=200).map(|n| n * 50_000).collect();
        let without_outlier = row_bounds_with_outliers(&durations, 24);
        durations.push(1_700_000_000_000_000_000);
        let with_one = row_bounds_with_outliers(&durations, 24);
        assert!(
            with_one.len() <= 25 && with_one.is_sorted_by(|a, b| a < b),
            "{with_one:?}"
        );
        assert!(
            with_one.len() + 4 >= without_outlier.len(),
            "{with_one:?} {without_outlier:?}"
        );
        assert!(with_one.last() > durations.last());
        assert_eq!(row_bounds_with_outliers(&durations, 1).len(), 2);
        assert_eq!(
            row_bounds_with_outliers(&[0, 0, 90_000_000_000], 24),
            super::super::row_bounds(0, 90_000_000_000, 24)
        );
    }
}
