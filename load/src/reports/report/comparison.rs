//! `Comparison`: the metrics of two placements over the rounds that both completed, with verdicts.

use serde::{Deserialize, Serialize};

use crate::generator::recorder::SHED_SHARE_MAX;
use crate::statistics::jackknife::{self, Distribution};
use crate::statistics::totals::{BlockTotals, PlacementTotals, pairs};
use crate::statistics::verdict::{self, Difference, Verdict};

/// Smallest number of operations per placement whose median is compared.
const OPERATIONS_MIN: u64 = 20;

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

/// Median duration of one operation, from its intended start to its last response, compared over the rounds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparedOperation {
    pub name: String,
    #[serde(flatten)]
    pub metric: ComparedMetric,
}

/// One metric, compared over the rounds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparedMetric {
    /// `p50`, `p90`, `p99` (ns) or `cpu_per_request` (seconds).
    pub quantity: String,
    /// Value of the base over all requests of the compared rounds.
    pub base: f64,
    /// Value of the other placement over all requests of the compared rounds.
    pub other: f64,
    /// Other − base.
    pub difference: Option<f64>,
    /// 95 % confidence interval of the difference. It includes 0 if the verdict is `inconclusive`.
    pub interval: Option<(f64, f64)>,
    /// Ratio of the other placement to the base, then the ends of its 95 % confidence interval.
    pub ratio: Option<(f64, f64, f64)>,
    /// Verdict: `<base> better`, `<other> better`, `equivalent` or `inconclusive`.
    pub answer: String,
    /// If the verdict is `inconclusive`, the number of rounds that would probably be enough.
    pub rounds_needed: Option<usize>,
}

impl Comparison {
    const QUANTILES: [(&str, f64); 3] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99)];
    /// Number of metrics that are compared at each load: the quantiles and the CPU time.
    pub const METRICS: usize = Self::QUANTILES.len() + 1;

    /// Compares two placements over the rounds that both completed. A report with more `questions` needs more evidence
    /// for each winner.
    pub fn compare(base: &PlacementTotals, other: &PlacementTotals, questions: usize) -> Self {
        let names = (base.name.as_str(), other.name.as_str());
        let mut pairs = pairs(base, other);
        let mut differences = Vec::new();
        if !pairs.is_empty() {
            let latencies: Vec<(&Distribution, &Distribution)> = pairs
                .iter()
                .map(|(base, other)| (&base.latencies, &other.latencies))
                .collect();
            differences.extend(Self::QUANTILES.iter().map(|(quantity, quantile)| {
                let difference = Difference::of_quantile(&latencies, *quantile, questions);
                ComparedMetric::new(quantity, names, &difference)
            }));
        }
        pairs.retain(|(base, other)| base.cpu_seconds.is_some() && other.cpu_seconds.is_some());
        if !pairs.is_empty() {
            let difference = Difference::judge(pairs.len(), questions, |omitted| {
                let kept = jackknife::without(&pairs, omitted);
                (
                    cpu_per_request(kept.iter().map(|pair| pair.0)),
                    cpu_per_request(kept.iter().map(|pair| pair.1)),
                )
            });
            differences.push(ComparedMetric::new("cpu_per_request", names, &difference));
        }
        let mut comparison = Self {
            base: base.name.clone(),
            other: other.name.clone(),
            differences,
            operations: Vec::new(),
        };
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
        questions: usize,
    ) {
        let pairs = pairs(base, other);
        let placements = (base.name.as_str(), other.name.as_str());
        let compared = names.iter().enumerate().filter_map(|(index, name)| {
            let durations: Vec<(&Distribution, &Distribution)> = pairs
                .iter()
                .map(|(base, other)| (&base.operations[index], &other.operations[index]))
                .collect();
            let bases: u64 = durations.iter().map(|pair| pair.0.count()).sum();
            let others: u64 = durations.iter().map(|pair| pair.1.count()).sum();
            (bases.min(others) >= OPERATIONS_MIN).then(|| {
                let difference = Difference::of_quantile(&durations, 0.5, questions);
                ComparedOperation {
                    name: name.clone(),
                    metric: ComparedMetric::new("p50", placements, &difference),
                }
            })
        });
        self.operations = compared.collect();
        if is_shedding(base) || is_shedding(other) {
            self.withdraw_verdicts();
        }
    }

    /// Replaces all verdicts by `inconclusive`, because the measurement is not valid.
    pub fn withdraw_verdicts(&mut self) {
        let operations = self.operations.iter_mut().map(|operation| &mut operation.metric);
        for metric in self.differences.iter_mut().chain(operations) {
            metric.answer = Verdict::Inconclusive { rounds: None }.describe(&self.base, &self.other);
            metric.rounds_needed = None;
        }
        self.correct_intervals();
    }

    /// Makes each interval agree with its verdict, after that was withdrawn or if an earlier version stored it.
    pub(crate) fn correct_intervals(&mut self) {
        let operations = self.operations.iter_mut().map(|operation| &mut operation.metric);
        for metric in self.differences.iter_mut().chain(operations) {
            let Some((low, high)) = metric.interval else {
                continue;
            };
            if metric.ratio.is_some_and(|(_, low, _)| low <= 0.0) {
                metric.ratio = verdict::ratio(metric.base, metric.other, (low, high));
                metric.interval = Some((low.max(-metric.base), high));
            }
            if metric.answer == "inconclusive" {
                metric.interval = metric.interval.map(|(low, high)| (low.min(0.0), high.max(0.0)));
                metric.ratio = metric
                    .ratio
                    .map(|(ratio, low, high)| (ratio, low.min(1.0), high.max(1.0)));
            }
        }
    }

    /// Returns the comparison of one metric.
    pub fn metric(&self, quantity: &str) -> Option<&ComparedMetric> {
        self.differences
            .iter()
            .find(|compared| compared.quantity == quantity)
    }
}

impl ComparedMetric {
    /// Describes the difference in one metric. `names` are those of (base, other).
    fn new(quantity: &str, names: (&str, &str), difference: &Difference) -> Self {
        let rounds_needed = match difference.verdict {
            Verdict::Inconclusive { rounds } => rounds,
            _ => None,
        };
        Self {
            quantity: quantity.to_owned(),
            base: difference.base,
            other: difference.other,
            difference: difference.interval.map(|_| difference.other - difference.base),
            // No placement saves more than everything.
            interval: (difference.interval).map(|(low, high)| (low.max(-difference.base), high)),
            ratio: difference.ratio(),
            answer: difference.verdict.describe(names.0, names.1),
            rounds_needed,
        }
    }

    /// Returns true if one of the placements is clearly better.
    pub fn has_winner(&self) -> bool {
        !matches!(self.answer.as_str(), "equivalent" | "inconclusive")
    }
}

/// Returns true if the times of a placement are those of a selection of its requests.
fn is_shedding(totals: &PlacementTotals) -> bool {
    totals.recorder.shed_share() > SHED_SHARE_MAX
}

fn cpu_per_request<'t>(blocks: impl Iterator<Item = &'t BlockTotals>) -> f64 {
    let (seconds, served) = blocks.fold((0.0f64, 0u64), |(seconds, served), block| {
        (
            seconds + block.cpu_seconds.unwrap_or_default(),
            served + block.served,
        )
    });
    seconds / served.max(1) as f64
}
