//! `Outcome`: the recorded and the replayed durations of requests, and the range of their change. Pure.
//!
//! Each replay has two results: with the certain cost of calls changed, and with an estimate of all of it. A range spans
//! both, and the sampling error. That error is the 95 % interval of the same change in eight batches, which take the
//! requests in turn.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cleave_common::statistics::{median, percentile, student};
use cleave_protocol::TraceId;
use cleave_protocol::api::predictions::{ChangeRange, LatencyQuantiles, PredictedOperation, RankedBoundary};

use crate::REQUESTS_MIN;

/// Minimum number of values for a 99th percentile. Of fewer, it would be the largest one.
pub(crate) const P99_VALUES_MIN: usize = 100;
const BATCHES: usize = 8;

/// One replay. Times are in ns.
#[derive(Debug, Clone, Copy)]
struct Sample {
    batch: u8,
    /// The recorded duration, and the two results.
    times: [u64; 3],
}

/// The durations of one kind of request or call.
#[derive(Debug, Clone)]
pub(crate) struct Durations {
    /// Minimum number of requests for a prediction.
    count_min: usize,
    /// The same number for each request.
    samples: Vec<Sample>,
    count: usize,
    /// Number of requests that repeat another one. They say nothing new about a tail.
    pub copies: usize,
    /// The requests that change, with their recorded durations.
    affected: Vec<(u64, TraceId)>,
    /// Recorded durations of the requests whose change is unknown.
    pub unknown: Vec<u64>,
}

impl Default for Durations {
    fn default() -> Self {
        Self::needing(REQUESTS_MIN)
    }
}

impl Durations {
    pub(crate) fn needing(count_min: usize) -> Self {
        Self {
            count_min,
            samples: Vec::new(),
            count: 0,
            copies: 0,
            affected: Vec::new(),
            unknown: Vec::new(),
        }
    }

    /// Adds a request with its replays. Consecutive requests have consecutive values of `batch`, and copies the same
    /// one. `changed` is its trace if the change concerns it.
    pub(crate) fn add(
        &mut self,
        batch: usize,
        recorded: u64,
        changed: Option<TraceId>,
        replays: impl IntoIterator<Item = [u64; 2]>,
    ) {
        let batch = (batch % BATCHES) as u8;
        let sample = |[certain, estimated]: [u64; 2]| Sample {
            batch,
            times: [recorded, certain, estimated],
        };
        self.samples.extend(replays.into_iter().map(sample));
        self.affected.extend(changed.map(|trace| (recorded, trace)));
        self.count += 1;
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn is_affected(&self) -> bool {
        !self.affected.is_empty() || !self.unknown.is_empty()
    }

    pub(crate) fn median_change(&self) -> Option<ChangeRange> {
        self.is_enough().then(|| self.change(median))
    }

    /// A prediction needs enough requests, and most of those that change must be known.
    fn is_enough(&self) -> bool {
        self.count >= self.count_min && self.affected.len() >= self.unknown.len()
    }

    fn column(&self, index: usize) -> Vec<u64> {
        self.samples.iter().map(|sample| sample.times[index]).collect()
    }

    /// Returns p50 and p99 as recorded, and with the certain change.
    pub(crate) fn latencies(&self) -> [[u64; 2]; 2] {
        [0, 1].map(|index| {
            let mut times = self.column(index);
            [median(&mut times), p99(&mut times)]
        })
    }

    /// Returns the range of the change of a statistic.
    fn change(&self, statistic: fn(&mut [u64]) -> u64) -> ChangeRange {
        let changes = |is_used: &dyn Fn(&Sample) -> bool| {
            let [now, certain, estimated] = [0, 1, 2].map(|index| {
                let used = self.samples.iter().filter(|sample| is_used(sample));
                statistic(&mut Vec::from_iter(used.map(|sample| sample.times[index]))) as f64
            });
            [certain - now, estimated - now]
        };
        let used =
            (0..BATCHES as u8).filter(|batch| self.samples.iter().any(|sample| sample.batch == *batch));
        let batches = Vec::from_iter(used.map(|batch| changes(&|sample| sample.batch == batch)));
        let error = |end: usize| {
            let count = batches.len().max(2);
            let mean = batches.iter().map(|batch| batch[end]).sum::<f64>() / count as f64;
            let squares: f64 = batches.iter().map(|batch| (batch[end] - mean).powi(2)).sum();
            student::quantile(0.975, count - 1) * (squares / (count * (count - 1)) as f64).sqrt()
        };
        let ends = changes(&|_| true);
        // With its error, a saving could be larger than the request.
        let lowest = -(statistic(&mut self.column(0)) as f64);
        let range = ChangeRange {
            low: (ends[0] - error(0)).min(ends[1] - error(1)).max(lowest).round() as i64,
            high: (ends[0] + error(0)).max(ends[1] + error(1)).round() as i64,
        };
        // If no request gets slower, no sample of requests does, and likewise for faster.
        let any = |is: fn(&u64, &u64) -> bool| {
            self.samples.iter().any(
                |Sample {
                     times: [now, ends @ ..],
                     ..
                 }| ends.iter().any(|end| is(end, now)),
            )
        };
        ChangeRange {
            low: if any(u64::lt) { range.low } else { range.low.max(0) },
            high: if any(u64::gt) { range.high } else { range.high.min(0) },
        }
    }

    /// Returns the row of the report. It has a prediction only if one is wanted, and if the requests allow it.
    pub(crate) fn row(&self, name: &str, service: &str, is_wanted: bool) -> PredictedOperation {
        let is_predicted = is_wanted && self.is_enough();
        let mut recorded = self.column(0);
        if !is_predicted {
            let repeats = (self.samples.len() / self.count.max(1)).max(1);
            recorded = recorded
                .into_iter()
                .step_by(repeats)
                .chain(self.unknown.iter().copied())
                .collect();
        }
        let count = if is_predicted { self.count } else { recorded.len() };
        let distinct = count.saturating_sub(self.copies);
        let mut affected = self.affected.clone();
        affected.sort_unstable_by_key(|(ns, trace)| (*ns, trace.0));
        PredictedOperation {
            name: name.to_owned(),
            service: service.to_owned(),
            count: count as u64,
            affected: self.is_affected(),
            current_ns: quantiles(&mut recorded, distinct),
            predicted_ns: quantiles(&mut self.column(1), distinct).filter(|_| is_predicted),
            change_ns: is_predicted.then(|| self.change(median)),
            p99_change_ns: (is_predicted && distinct >= P99_VALUES_MIN).then(|| self.change(p99)),
            measured_ns: None,
            example: affected.get(affected.len() / 2).map(|(_, trace)| *trace),
        }
    }
}

/// The durations of all requests, by operation and service.
#[derive(Debug, Default)]
pub(crate) struct Outcome<'n>(pub BTreeMap<[&'n str; 2], Durations>);

impl Outcome<'_> {
    pub(crate) fn total(&self) -> Durations {
        let mut total = Durations::default();
        for durations in self.0.values() {
            total.samples.extend(&durations.samples);
            total.affected.extend(&durations.affected);
            total.unknown.extend(&durations.unknown);
            total.count += durations.count;
            total.copies += durations.copies;
            total.count_min = durations.count_min;
        }
        total
    }

    /// Returns the row of all requests, and those of the operations with the most frequent first.
    pub(crate) fn rows(&self, is_wanted: bool) -> (PredictedOperation, Vec<PredictedOperation>) {
        let rows = self
            .0
            .iter()
            .map(|([name, service], durations)| durations.row(name, service, is_wanted));
        let mut rows = Vec::from_iter(rows);
        rows.sort_by_key(|row| Reverse(row.count));
        (self.total().row(ALL_REQUESTS, "", is_wanted), rows)
    }

    /// Returns the row of a ranking for this change. Without enough calls, it has no number.
    pub(crate) fn ranked(
        &self,
        names: Vec<String>,
        calls_per_request: f64,
        has_calls: bool,
    ) -> RankedBoundary {
        let total = self.total();
        let is_enough = has_calls && total.is_enough();
        let changed = self
            .0
            .iter()
            .filter(|(_, durations)| !durations.affected.is_empty());
        let rows = Vec::from_iter(
            changed.map(|([name, service], durations)| durations.row(name, service, is_enough)),
        );
        let [now, then] = [0, 1].map(|index| mean(&mut total.column(index)));
        RankedBoundary {
            names,
            calls_per_request,
            mean_change_ns: is_enough.then(|| then as i64 - now as i64),
            change_ns: is_enough.then(|| total.change(mean)),
            predicted_ns: quantiles(&mut total.column(1), total.count.saturating_sub(total.copies))
                .filter(|_| is_enough),
            operation: most_changed(&rows).cloned(),
        }
    }

    /// Returns the mean of the recorded durations.
    pub(crate) fn mean_ns(&self) -> u64 {
        mean(&mut self.total().column(0))
    }
}

/// The name of the row with all requests.
pub(crate) const ALL_REQUESTS: &str = "all requests";

/// Sorts a ranking by the certain part of each change. The largest gain or the lowest cost comes first, and rows
/// without a number come last.
pub(crate) fn sort(ranking: &mut [RankedBoundary]) {
    ranking.sort_by_key(|row| (row.mean_change_ns.is_none(), row.mean_change_ns));
}

/// Returns the operation whose median changes most.
pub(crate) fn most_changed(rows: &[PredictedOperation]) -> Option<&PredictedOperation> {
    let changed = rows
        .iter()
        .rev()
        .filter(|row| row.affected && row.change_ns.is_some());
    changed.max_by_key(|row| row.change_ns.map(|change| change.middle().abs()))
}

/// Returns the quantiles of durations in ns, which come from this number of independent samples.
pub(crate) fn quantiles(values: &mut [u64], samples: usize) -> Option<LatencyQuantiles> {
    (!values.is_empty()).then(|| LatencyQuantiles {
        p50: median(values),
        p99: (samples >= P99_VALUES_MIN).then(|| p99(values)),
    })
}

pub(crate) fn p99(values: &mut [u64]) -> u64 {
    percentile(values, 990)
}

fn mean(values: &mut [u64]) -> u64 {
    (values.iter().map(|ns| *ns as f64).sum::<f64>() / values.len().max(1) as f64).round() as u64
}
