//! `Comparison`: the metrics of two placements over the rounds that both completed, with verdicts.

use cleave_common::statistics::{Difference, OBSERVATIONS_MIN, Test, Verdict};
use cleave_load_generator::recorder::SHED_SHARE_MAX;
use serde::{Deserialize, Serialize};

use crate::statistics::rounds::{self, PRECISION, PRECISION_OF_TIME};
use crate::statistics::totals::{BlockTotals, PlacementTotals, paired_times, pairs};

/// Largest number of rounds that is recommended. If more are needed, the difference is too small to matter.
const ROUNDS_ADVISED_MAX: f64 = 1000.0;
/// Quantity of the CPU time.
pub(super) const CPU: &str = "cpu_per_request";
/// Values of [`ComparedMetric::answer`] without a winner.
const SAME: &str = "equivalent";
pub(super) const UNDECIDED: &str = "inconclusive";

/// Comparison of one placement with the base.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    /// Name of the base, A.
    pub base: String,
    /// Name of the other placement, B.
    pub other: String,
    pub differences: Vec<ComparedMetric>,
    /// Duration of each operation, at the load that the report describes in detail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<ComparedOperation>,
}

/// Median duration of one operation, from its intended start to its last response, compared over its turns or rounds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparedOperation {
    pub name: String,
    #[serde(flatten)]
    pub metric: ComparedMetric,
    /// Differences that stored runs of the same comparison have found, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_differences: Vec<f64>,
}

/// One metric, compared over the rounds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparedMetric {
    /// `p50`, `p90`, `p99` (ns) or `cpu_per_request` (seconds).
    pub quantity: String,
    /// Value of the base in the compared rounds. A percentile with an interval is the trimmed mean of theirs, or the median
    /// of the turns.
    pub base: f64,
    /// The same value of the other placement. With turns, it is that of the base plus their typical difference.
    pub other: f64,
    /// Other − base.
    pub difference: Option<f64>,
    /// 95 % confidence interval of the difference in this run.
    pub interval: Option<(f64, f64)>,
    /// Ratio of the other placement to the base, then the ends of its 95 % confidence interval.
    pub ratio: Option<(f64, f64, f64)>,
    /// The verdict for scripts: `<base> better`, `<other> better`, `equivalent` or `inconclusive`.
    pub answer: String,
    #[serde(skip)]
    pub verdict: Verdict,
    /// With `equivalent`, the share within which the placements are the same. With `inconclusive`, the smallest change
    /// that the run could detect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolution: Option<f64>,
    /// If the verdict is `inconclusive`, the number of rounds that would probably be enough.
    pub rounds_needed: Option<usize>,
    /// True if it is `inconclusive` because two processes with the same code could differ as much.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_process_variation: bool,
}

impl Comparison {
    const QUANTILES: [(&str, f64); 3] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99)];
    /// Smallest number of operations per placement whose median is compared.
    pub const OPERATIONS_MIN: u64 = 20;
    /// Number of metrics that are compared at each load: the quantiles and the CPU time.
    pub const METRICS: usize = Self::QUANTILES.len() + 1;

    /// Returns a comparison without metrics.
    pub fn between(base: &PlacementTotals, other: &PlacementTotals) -> Self {
        Self {
            base: base.name.clone(),
            other: other.name.clone(),
            ..Self::default()
        }
    }

    /// Compares all requests of two placements over the rounds that both completed.
    pub fn compare(base: &PlacementTotals, other: &PlacementTotals, test: Test) -> Self {
        let mut comparison = Self::between(base, other);
        let mut pairs = pairs(base, other);
        for (quantity, quantile) in Self::QUANTILES.into_iter().filter(|_| !pairs.is_empty()) {
            let difference = rounds::compare_quantile(&pairs, |block| &block.latencies, quantile, test);
            comparison
                .differences
                .push(comparison.metric_of(quantity, difference, pairs.len()));
        }
        pairs.retain(|(base, other)| base.cpu_seconds.is_some() && other.cpu_seconds.is_some());
        if !(pairs.is_empty() || base.traffic.distorts_cpu() || other.traffic.distorts_cpu()) {
            let difference = Difference::of_sums(pairs.len(), test, |omitted| {
                let (bases, others): (Vec<_>, Vec<_>) = rounds::without(&pairs, omitted).into_iter().unzip();
                (cpu_per_request(&bases), cpu_per_request(&others))
            });
            comparison
                .differences
                .push(comparison.metric_of(CPU, difference, pairs.len()));
        }
        if is_shedding(base) || is_shedding(other) {
            comparison.withdraw_verdicts();
        }
        comparison
    }

    /// Compares the median duration of each operation that ran often enough. `names` are those of the operations.
    pub fn compare_operations(
        &mut self,
        base: &PlacementTotals,
        other: &PlacementTotals,
        names: &[String],
        test: Test,
    ) {
        let pairs = pairs(base, other);
        let compared = names.iter().enumerate().filter_map(|(index, name)| {
            let difference = if base.turns.is_empty() {
                compare_blocks(&pairs, index, test)?
            } else {
                compare_turns(&paired_times(base, other, index), pairs.len(), test)?
            };
            Some(ComparedOperation {
                name: name.clone(),
                metric: self.metric_of("p50", difference, pairs.len()),
                earlier_differences: Vec::new(),
            })
        });
        self.operations = compared.collect();

        // If all requests are one operation, both ask the same question, which must have one answer.
        let is_one_step = pairs
            .iter()
            .all(|(base, _)| base.operations.first() == Some(&base.latencies));
        let median = self
            .differences
            .iter_mut()
            .find(|metric| metric.quantity == "p50");
        if let (true, [only], Some(median)) = (is_one_step, self.operations.as_slice(), median) {
            if median.interval.is_some() {
                median.clone_from(&only.metric);
            } else {
                (median.base, median.other) = (only.metric.base, only.metric.other);
                median.difference = median.difference.and(only.metric.difference);
            }
        }
        if is_shedding(base) || is_shedding(other) {
            self.withdraw_verdicts();
        }
    }

    /// Replaces all verdicts by "not decided" and removes their intervals, because the measurement is not valid.
    pub fn withdraw_verdicts(&mut self) {
        for metric in self.metrics_mut() {
            metric.answer = UNDECIDED.to_owned();
            metric.verdict = Verdict::Undecided;
            metric.interval = None;
            metric.ratio = None;
            metric.resolution = None;
            metric.rounds_needed = None;
        }
    }

    /// Sets the verdicts of a comparison that was read from JSON.
    pub(super) fn read_verdicts(&mut self) {
        for metric in self.metrics_mut() {
            metric.verdict = match metric.answer.as_str() {
                SAME => Verdict::Same,
                UNDECIDED => Verdict::Undecided,
                _ if metric.other > metric.base => Verdict::Longer,
                _ => Verdict::Shorter,
            };
        }
    }

    pub(super) fn has_interval(&self) -> bool {
        let mut metrics = self
            .operations
            .iter()
            .map(|one| &one.metric)
            .chain(&self.differences);
        metrics.any(|metric| metric.interval.is_some())
    }

    fn metrics_mut(&mut self) -> impl Iterator<Item = &mut ComparedMetric> {
        let operations = self.operations.iter_mut().map(|operation| &mut operation.metric);
        self.differences.iter_mut().chain(operations)
    }

    /// Returns the comparison of one metric.
    pub fn metric(&self, quantity: &str) -> Option<&ComparedMetric> {
        self.differences
            .iter()
            .find(|compared| compared.quantity == quantity)
    }

    /// Returns the comparison of one operation, if it ran often enough.
    pub fn operation(&self, name: &str) -> Option<&ComparedOperation> {
        self.operations.iter().find(|compared| compared.name == name)
    }

    /// Returns those of the operations that have an interval. Clear differences come first, then open ones, the largest
    /// of each first. The headline is about the first one.
    pub fn ranked(&self, is_asked: impl Fn(&String) -> bool) -> Vec<&ComparedOperation> {
        let has_answer =
            |operation: &&ComparedOperation| operation.metric.interval.is_some() && is_asked(&operation.name);
        let mut operations = Vec::from_iter(self.operations.iter().filter(has_answer));
        operations.sort_by_key(|ComparedOperation { metric, .. }| {
            std::cmp::Reverse(match metric.verdict {
                Verdict::Longer | Verdict::Shorter => (2, (metric.other - metric.base).abs() as u64),
                Verdict::Undecided => (1, (metric.other - metric.base).abs() as u64),
                // So the first of these has a bound that is true for all.
                Verdict::Same => (0, (metric.resolution.unwrap_or_default() * 1e6) as u64),
            })
        });
        operations
    }

    /// Returns true if further turns would not improve the headline much: its difference is known within a share of itself,
    /// or within a small share of the operation's time.
    pub fn is_precise(&self, is_asked: impl Fn(&String) -> bool) -> bool {
        let ranked = self.ranked(is_asked);
        let metrics = || ranked.iter().map(|operation| &operation.metric);
        let size = |metric: &ComparedMetric| (metric.other - metric.base).abs();

        // An open answer could still turn out to be the largest change.
        let largest = metrics().max_by(|a, b| size(a).total_cmp(&size(b)));
        metrics().next().is_some_and(ComparedMetric::meets_goal)
            && largest.is_some_and(ComparedMetric::meets_goal)
    }

    pub(crate) fn metric_of(&self, quantity: &str, difference: Difference, rounds: usize) -> ComparedMetric {
        let Difference {
            base,
            other,
            verdict,
            resolution,
            ..
        } = difference;
        // The error shrinks with the square root of the rounds.
        let needed = resolution
            .map(|detectable| rounds as f64 * (detectable.ln_1p() / (other / base).ln()).powi(2))
            .filter(|needed| verdict == Verdict::Undecided && *needed <= ROUNDS_ADVISED_MAX);
        ComparedMetric {
            quantity: quantity.to_owned(),
            base,
            other,
            difference: difference.interval.map(|_| other - base),
            interval: difference.interval,
            ratio: difference
                .ratio_interval
                .map(|(low, high)| (other / base, low, high)),
            answer: match verdict {
                Verdict::Longer => format!("{} better", self.base),
                Verdict::Shorter => format!("{} better", self.other),
                Verdict::Same => SAME.to_owned(),
                Verdict::Undecided => UNDECIDED.to_owned(),
            },
            verdict,
            resolution,
            rounds_needed: needed.map(|needed| (needed.ceil() as usize).max(rounds + 1)),
            may_be_process_variation: false,
        }
    }
}

impl ComparedMetric {
    /// Returns the unit of the values, in ns.
    pub fn unit_ns(&self) -> f64 {
        if self.quantity == CPU { 1e9 } else { 1.0 }
    }

    /// Returns true for p90 and p99. They are those of a typical round if they have a difference, else of all requests.
    pub(super) fn is_tail(&self) -> bool {
        matches!(self.quantity.as_str(), "p90" | "p99")
    }

    /// Returns true if the interval is as narrow as turns try to make it.
    pub(super) fn meets_goal(&self) -> bool {
        let allowed = (PRECISION * (self.other - self.base).abs()).max(PRECISION_OF_TIME * self.base);
        self.interval
            .is_some_and(|(low, high)| high - low <= 2.0 * allowed)
    }

    /// Returns true if there is a verdict, and a difference is known within this share of itself.
    pub fn is_precise(&self, share: f64) -> bool {
        let difference = self.other - self.base;
        let is_narrow =
            |(low, high): (f64, f64)| (high - difference).max(difference - low) <= share * difference.abs();
        self.verdict == Verdict::Same || (self.verdict.has_winner() && self.interval.is_some_and(is_narrow))
    }
}

/// Compares the medians of an operation in each round. Returns `None` if it ran too seldom.
fn compare_blocks(
    rounds: &[(&BlockTotals, &BlockTotals)],
    operation: usize,
    test: Test,
) -> Option<Difference> {
    let count = |block: &BlockTotals| block.operations[operation].count();
    let shared: u64 = rounds
        .iter()
        .map(|(base, other)| count(base).min(count(other)))
        .sum();
    (shared >= Comparison::OPERATIONS_MIN)
        .then(|| rounds::compare_quantile(rounds, |block| &block.operations[operation], 0.5, test))
}

/// Compares the turns of an operation. Returns `None` if it ran too seldom. A few rounds give no interval, however many
/// turns they have, because they show only a moment.
fn compare_turns(times: &[(u64, u64)], rounds: usize, test: Test) -> Option<Difference> {
    if (times.len() as u64) < Comparison::OPERATIONS_MIN {
        return None;
    }

    let difference = Difference::of_turns(times, test);
    if rounds < OBSERVATIONS_MIN {
        return Some(Difference::undecided((difference.base, difference.other)));
    }
    Some(difference)
}

/// Returns true if the times of a placement are those of a selection of its requests.
fn is_shedding(totals: &PlacementTotals) -> bool {
    totals.recorder.shed_share() > SHED_SHARE_MAX
}

fn cpu_per_request(blocks: &[&BlockTotals]) -> f64 {
    let seconds: f64 = blocks.iter().filter_map(|block| block.cpu_seconds).sum();
    seconds / blocks.iter().map(|block| block.served).sum::<u64>().max(1) as f64
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod turns_tests;
