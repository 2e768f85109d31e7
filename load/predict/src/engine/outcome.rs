//! `Outcome`: the recorded and the replayed durations of requests, and the range of their change.
//!
//! A range spans both bounds of the replays, each with its 95 % confidence interval. That interval comes from the same
//! change in consecutive batches of requests, because requests in one busy spell resemble each other.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cleave_common::statistics::{Estimate, Test, median, percentile};
use cleave_protocol::TraceId;
use cleave_protocol::api::predictions::{ChangeRange, LatencyQuantiles, PredictedOperation, RankedBoundary};

use super::Bounds;
use super::sum::Tally;
use crate::REQUESTS_MIN;

/// Minimum number of values for a 99th percentile. Of fewer, it would be the largest one.
pub(crate) const P99_VALUES_MIN: usize = 100;
/// The name of the row with all requests.
pub(crate) const ALL_REQUESTS: &str = "all requests";
const BATCHES: usize = 8;

type Statistic = fn(&mut [u64]) -> u64;

/// One replay. Times are in ns.
#[derive(Debug, Clone, Copy)]
struct Sample {
    /// The position of its request in time, from 0.
    position: usize,
    baseline: u64,
    replayed: Bounds<u64>,
}

/// A request that changes.
#[derive(Debug, Clone, Copy)]
struct Affected {
    baseline: u64,
    trace: TraceId,
}

/// The durations of one kind of request or call.
#[derive(Debug, Clone)]
pub(crate) struct Durations {
    /// Minimum number of requests for a prediction.
    count_min: usize,
    /// The same number for each request.
    samples: Vec<Sample>,
    count: usize,
    affected: Vec<Affected>,
    /// Number of requests that repeat another one. They say nothing new about a tail.
    pub copies: usize,
    /// Recorded durations of the requests whose change is unknown.
    pub unknown: Vec<u64>,
    pub tally: Tally,
    /// The most likely duration of each replay, if that is not its lower bound.
    pub expected: Vec<u64>,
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
            affected: Vec::new(),
            copies: 0,
            unknown: Vec::new(),
            tally: Tally::default(),
            expected: Vec::new(),
        }
    }

    /// Adds the next request in time, with its replays. `changed` is its trace if the change concerns it.
    pub(crate) fn add(
        &mut self,
        baseline: u64,
        changed: Option<TraceId>,
        replays: impl IntoIterator<Item = Bounds<u64>>,
    ) {
        let position = self.count;
        let sample = |replayed| Sample {
            position,
            baseline,
            replayed,
        };

        self.samples.extend(replays.into_iter().map(sample));
        self.affected
            .extend(changed.map(|trace| Affected { baseline, trace }));
        self.count += 1;
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn is_affected(&self) -> bool {
        !self.affected.is_empty() || !self.unknown.is_empty()
    }

    pub(crate) fn median_change(&self) -> Option<ChangeRange> {
        self.has_number().then(|| self.change(median))
    }

    /// A prediction needs enough requests, and the cost and the order of most changed calls.
    fn has_number(&self) -> bool {
        self.count >= self.count_min && self.affected.len() >= self.unknown.len() && self.tally.is_explained()
    }

    pub(crate) fn baselines(&self) -> Vec<u64> {
        self.samples.iter().map(|sample| sample.baseline).collect()
    }

    pub(crate) fn predicted(&self) -> Vec<u64> {
        if !self.expected.is_empty() {
            return self.expected.clone();
        }
        self.samples.iter().map(|sample| sample.replayed.lower).collect()
    }

    /// Returns the range of the change of a statistic.
    fn change(&self, statistic: Statistic) -> ChangeRange {
        let mut batches = vec![Vec::new(); BATCHES];
        for sample in &self.samples {
            batches[sample.position * BATCHES / self.count].push(*sample);
        }
        batches.retain(|batch| !batch.is_empty());

        let whole = change_in(&self.samples, statistic);
        let parts = Vec::from_iter(batches.iter().map(|batch| change_in(batch, statistic)));
        let interval = |bound: fn(&Bounds<f64>) -> f64| {
            let value = bound(&whole);
            let estimate = Estimate::of_parts(value, &Vec::from_iter(parts.iter().map(bound)));
            let error = estimate.map_or(0.0, |estimate| estimate.half_width(Test::new(1).risk()));
            value - error..value + error
        };
        let (lower, upper) = (interval(|change| change.lower), interval(|change| change.upper));

        // No statistic changes more than every single request does, and no saving is larger than the request.
        let changes = self.samples.iter().flat_map(|sample| {
            [sample.replayed.lower, sample.replayed.upper].map(|ns| ns as i64 - sample.baseline as i64)
        });
        let least = changes
            .clone()
            .min()
            .unwrap_or(0)
            .max(-(statistic(&mut self.baselines()) as i64));
        let most = changes.max().unwrap_or(0);
        let possible = |ns: f64| (ns.round() as i64).max(least).min(most);
        ChangeRange {
            low: possible(lower.start.min(upper.start)),
            high: possible(lower.end.max(upper.end)),
        }
    }

    /// Returns the row of the report. It has a prediction only if one is wanted, and if the requests allow it.
    fn row(&self, operation: Operation<'_>, is_wanted: bool) -> PredictedOperation {
        let is_predicted = is_wanted && self.has_number();
        let mut baselines = self.baselines();
        if !is_predicted {
            let repeats = (self.samples.len() / self.count.max(1)).max(1);
            baselines = baselines
                .into_iter()
                .step_by(repeats)
                .chain(self.unknown.iter().copied())
                .collect();
        }
        let count = if is_predicted { self.count } else { baselines.len() };
        let distinct = count.saturating_sub(self.copies);

        let mut affected = self.affected.clone();
        affected.sort_unstable_by_key(|request| (request.baseline, request.trace.0));

        PredictedOperation {
            name: operation.name.to_owned(),
            service: operation.service.to_owned(),
            count: count as u64,
            affected: self.is_affected(),
            current_ns: quantiles(&mut baselines, distinct),
            predicted_ns: quantiles(&mut self.predicted(), distinct).filter(|_| is_predicted),
            change_ns: is_predicted.then(|| self.change(median)),
            p99_change_ns: (is_predicted && distinct >= P99_VALUES_MIN).then(|| self.change(p99)),
            sum: self
                .tally
                .per_request(self.count, change_in(&self.samples, mean).lower),
            measured_ns: None,
            example: affected.get(affected.len() / 2).map(|request| request.trace),
        }
    }
}

/// Returns how a statistic of the replays differs from that of the baseline.
fn change_in(samples: &[Sample], statistic: Statistic) -> Bounds<f64> {
    let of = |time: fn(&Sample) -> u64| statistic(&mut Vec::from_iter(samples.iter().map(time))) as f64;
    let baseline = of(|sample| sample.baseline);
    Bounds {
        lower: of(|sample| sample.replayed.lower) - baseline,
        upper: of(|sample| sample.replayed.upper) - baseline,
    }
}

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Operation<'n> {
    pub name: &'n str,
    pub service: &'n str,
}

/// The durations of all requests.
#[derive(Debug, Default)]
pub(crate) struct Outcome<'n> {
    pub operations: BTreeMap<Operation<'n>, Durations>,
}

impl Outcome<'_> {
    /// Each batch of the result has the same mix of operations, even if they were sent one after another.
    pub(crate) fn total(&self) -> Durations {
        let all: usize = self.operations.values().map(Durations::count).sum();
        let mut total = Durations::default();
        for durations in self.operations.values() {
            // Rare operations begin in different batches.
            let first = if durations.count < BATCHES { total.count } else { 0 };
            total
                .samples
                .extend(durations.samples.iter().map(|sample| Sample {
                    position: (first + sample.position * all / durations.count) % all,
                    ..*sample
                }));

            total.affected.extend(&durations.affected);
            total.unknown.extend(&durations.unknown);
            total.expected.extend(&durations.expected);
            total.tally.merge(&durations.tally);
            total.count += durations.count;
            total.copies += durations.copies;
            total.count_min = durations.count_min;
        }
        total
    }

    /// Returns the row of all requests, and those of the operations with the most frequent first.
    pub(crate) fn rows(&self, is_wanted: bool) -> (PredictedOperation, Vec<PredictedOperation>) {
        let rows = self
            .operations
            .iter()
            .map(|(operation, durations)| durations.row(*operation, is_wanted));
        let mut rows = Vec::from_iter(rows);
        rows.sort_by_key(|row| Reverse(row.count));

        let all = Operation {
            name: ALL_REQUESTS,
            service: "",
        };
        (self.total().row(all, is_wanted), rows)
    }

    /// Returns the row of a ranking for this change. Without enough calls, it has no number.
    pub(crate) fn ranked(
        &self,
        names: Vec<String>,
        calls_per_request: f64,
        has_calls: bool,
    ) -> RankedBoundary {
        let total = self.total();
        let has_number = has_calls && total.has_number();
        let changed = self
            .operations
            .iter()
            .filter(|(_, durations)| !durations.affected.is_empty());
        let rows =
            Vec::from_iter(changed.map(|(operation, durations)| durations.row(*operation, has_number)));

        RankedBoundary {
            names,
            calls_per_request,
            mean_change_ns: has_number.then(|| change_in(&total.samples, mean).lower as i64),
            change_ns: has_number.then(|| total.change(mean)),
            predicted_ns: quantiles(&mut total.predicted(), total.count.saturating_sub(total.copies))
                .filter(|_| has_number),
            operation: most_changed(&rows).cloned(),
            advice: None,
        }
    }

    /// Returns the mean of the recorded durations.
    pub(crate) fn mean_ns(&self) -> u64 {
        mean(&mut self.total().baselines())
    }
}

/// Sorts a ranking by the lower bound of each change. The largest gain or the lowest cost comes first, and rows without
/// a number come last.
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
