//! Calibration of `cleave load`: how often its intervals and verdicts are wrong, and how much equal runs differ.
//!
//! Each comparison measures the shop in `together`, in `apart`, and in `together` again under another name. So it has
//! both a real difference and a placement against itself. All comparisons use one shop, and the whole time that the
//! starts and warm-ups leave is measured. The results of each comparison are stored, so that a missed limit can be explained.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_load::experiments::run::{Options, USERS};
use cleave_load::experiments::runs::diff::TOLERANCE;
use cleave_load::node::side::Side;
use cleave_load::reports::plan::{ComparisonPlan, Load};
use cleave_load::reports::report::{Comparison, PlacementResult, Report};
use cleave_load::statistics::rounds::ComparisonTiming;
use cleave_load_generator::progress::Sink;
use cleave_load_generator::stop;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::format::{duration_f64, significant};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::process::Process;
use crate::table::{Bound, Row};

/// Names and modes of the placements, the base first.
const SIDES: [(&str, &str); 3] = [("together", "together"), (APART, "apart"), (AGAIN, "together")];
const APART: &str = "apart";
const AGAIN: &str = "together again";
/// Requests per second to each side, which a comparison of the shop would choose.
const RATE: f64 = 50.0;
/// Rounds of a comparison, the smallest number with an interval.
const ROUNDS: usize = 6;
/// Shortest measured time of a block. With it, the comparisons may take longer than requested.
const BLOCK_MIN: Duration = Duration::from_millis(500);
/// Share of the intervals that should contain the mean of all comparisons.
const COVERAGE: f64 = 0.95;
/// Largest share of comparisons of equal placements that may name a winner.
const FALSE_WINNERS: f64 = 0.05;

/// A compared metric.
struct Metric {
    /// Its name in a comparison.
    quantity: &'static str,
    /// Name of the row with the share of correct intervals.
    coverage: &'static str,
    /// Name of the row with the standard deviation between equal runs, as a share of their mean.
    spread: &'static str,
    /// Its unit in ns.
    unit_ns: f64,
}

const METRICS: [Metric; 3] = [
    Metric {
        quantity: "p50",
        coverage: "p50_coverage",
        spread: "p50_spread",
        unit_ns: 1.0,
    },
    Metric {
        quantity: "p99",
        coverage: "p99_coverage",
        spread: "p99_spread",
        unit_ns: 1.0,
    },
    Metric {
        quantity: "cpu_per_request",
        coverage: "cpu_coverage",
        spread: "cpu_spread",
        unit_ns: 1e9,
    },
];

/// Runs all comparisons. `words` are their number and the total time in minutes. Returns the rows, and the results of
/// each comparison.
pub fn rows(executor: &Runtime, words: &[String]) -> (Vec<Row>, Value) {
    let began = Instant::now();
    let numbers: Vec<u32> = words.iter().filter_map(|word| word.parse().ok()).collect();
    let &[comparisons, minutes] = numbers.as_slice() else {
        panic!("`calibration` needs a number of comparisons and of minutes");
    };
    let directory = tempfile::tempdir().expect("a directory for home");
    let shop = Process::shop(directory.path());
    // The first comparison is a warm-up. It shows how long the sides take to start.
    let start = Instant::now();
    compare(executor, &shop, BLOCK_MIN, 0);
    let blocks = ROUNDS as u32;
    let unmeasured = start.elapsed().saturating_sub(BLOCK_MIN * blocks);
    let left = Duration::from_secs(60) * minutes;
    let each = left.saturating_sub(began.elapsed()) / comparisons;
    let block = (each.saturating_sub(unmeasured) / blocks).max(BLOCK_MIN);
    let reports: Vec<Report> = (1..=comparisons)
        .map(|number| {
            let report = compare(executor, &shop, block, u64::from(number));
            println!(
                "comparison {number} of {comparisons}, with blocks of {block:.2?}: apart adds {}",
                describe(&report)
            );
            report
        })
        .collect();
    let coverage = METRICS.iter().map(|metric| metric.coverage(&reports));
    let spread = METRICS.iter().map(|metric| metric.spread(&reports));
    let verdicts = [false_winners(&reports), limited(&reports)];
    let rows = coverage.chain(verdicts).chain(spread).collect();
    (rows, reports.iter().map(to_json).collect())
}

/// Runs one comparison.
fn compare(executor: &Runtime, shop: &Process, block: Duration, seed: u64) -> Report {
    // The warm-ups are those of `cleave load`, because they decide how much of the starts is measured.
    let timing = ComparisonTiming::default();
    let options = Options {
        target: shop.url("ingress").to_owned(),
        server: shop.url("Cleave").into(),
        scenario: crate::shop::scenario(),
        arrivals: Arrivals::Poisson,
        users: USERS,
        adds_users: false,
        seed,
        thresholds: Vec::new(),
    };
    let side = |(name, mode): (&str, &str)| {
        let side = Side::parse(name, &format!("mode = \"{mode}\""));
        side.expect("a placement")
    };
    let plan = ComparisonPlan {
        sides: SIDES.map(side).into(),
        loads: vec![Load {
            rate_per_s: RATE,
            share_of_capacity: None,
        }],
        rate_limits: vec![None; SIDES.len()],
        slo: None,
        focus: None,
        rounds: ROUNDS,
        block_ns: block.as_nanos() as u64,
        takes_turns: true,
        higher_loads: None,
        faults: None,
        switch_warmup_ns: timing.warmup.as_nanos() as u64,
        block_warmup_ns: timing.block_warmup.as_nanos() as u64,
    };
    let compare = plan.to_compare(options).expect("a plan without a limit");
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let comparing = async |lease: &_| cleave_load::experiments::compare::run(&compare, lease).await;
    let report = executor.block_on(compare.options.compare(
        "calibration".to_owned(),
        &stop,
        &sink,
        comparing,
    ));
    report.expect("the shop answers in every placement")
}

/// Describes what `apart` adds to `together`, with intervals, and the answered requests of each placement.
fn describe(report: &Report) -> String {
    let comparison = comparison(report, APART);
    let differences = METRICS.iter().filter_map(|metric| {
        let compared = comparison.metric(metric.quantity)?;
        let (low, high) = compared.interval?;
        let [difference, low, high] = [compared.difference?, low, high].map(|value| metric.format(value));
        Some(format!("{} {difference} ({low} to {high})", metric.quantity))
    });
    let answered = report.placements.iter();
    let answered: Vec<String> = answered
        .map(|placement| significant(placement.answered_per_s))
        .collect();
    let rate = format!("{} of {RATE} requests/s answered", answered.join(", "));
    let limit = report
        .generator
        .reason
        .iter()
        .map(|reason| format!("no verdict: {reason}"));
    differences
        .chain([rate])
        .chain(limit)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Returns the results of a comparison with those of its blocks.
fn to_json(report: &Report) -> Value {
    let placement = |placement: &PlacementResult| {
        json!({
            "name": placement.name,
            "offered_per_s": placement.offered_per_s,
            "answered_per_s": placement.answered_per_s,
            "latency_ns": placement.latency_ns,
            "cores": placement.cores,
            "cold_starts": placement.cold_starts,
            "blocks": placement.blocks,
        })
    };
    json!({
        "seed": report.seed,
        "rate_per_s": report.rate_per_s,
        "block_seconds": report.block_seconds,
        "comparisons": report.comparisons,
        "placements": report.placements.iter().map(placement).collect::<Vec<_>>(),
        "generator": report.generator,
    })
}

/// Returns the comparison of another placement with the base.
fn comparison<'r>(report: &'r Report, other: &str) -> &'r Comparison {
    let mut comparisons = report.comparisons.iter();
    let found = comparisons.find(|comparison| comparison.other == other);
    found.expect("every placement is compared with the base")
}

impl Metric {
    fn format(&self, value: f64) -> String {
        duration_f64(value * self.unit_ns)
    }

    /// Counts the intervals of the difference between `together` and `apart` that contain its mean.
    fn coverage(&self, reports: &[Report]) -> Row {
        let found = reports.iter().filter_map(|report| {
            let metric = comparison(report, APART).metric(self.quantity)?;
            Some((metric.difference?, metric.interval?))
        });
        let (differences, intervals): (Vec<f64>, Vec<(f64, f64)>) = found.unzip();
        let (mean, deviation) = mean_and_deviation(&differences);
        let correct = intervals
            .iter()
            .filter(|(low, high)| (*low..=*high).contains(&mean));
        let correct = correct.count();
        let count = intervals.len();
        let widths: Vec<f64> = intervals.iter().map(|(low, high)| high - low).collect();
        let (width, _) = mean_and_deviation(&widths);
        Row {
            name: self.coverage,
            value: correct as f64 / count as f64,
            limit: Bound::AtLeast(COVERAGE),
            target: COVERAGE,
            detail: format!(
                "{correct} of {count} intervals contain the mean difference of {}; standard deviation {}, average \
                 interval ± {}",
                self.format(mean),
                self.format(deviation),
                self.format(width / 2.0)
            ),
        }
    }

    /// Measures how much `together` differs between the comparisons.
    fn spread(&self, reports: &[Report]) -> Row {
        let values = reports.iter().filter_map(|report| {
            let metric = comparison(report, APART).metric(self.quantity)?;
            Some(metric.base)
        });
        let values: Vec<f64> = values.collect();
        let (mean, deviation) = mean_and_deviation(&values);
        Row::at_most(
            self.spread,
            deviation / mean,
            (TOLERANCE, TOLERANCE),
            &format!(
                "standard deviation of {} runs of `together`, as a share of their mean of {}",
                values.len(),
                self.format(mean)
            ),
        )
    }
}

/// Counts the comparisons of `together` with itself that name a winner.
fn false_winners(reports: &[Report]) -> Row {
    let has_winner = |report: &&Report| {
        let comparison = comparison(report, AGAIN);
        let operations = comparison.operations.iter().map(|operation| &operation.metric);
        let mut metrics = comparison.differences.iter().chain(operations);
        metrics.any(|metric| metric.verdict.has_winner())
    };
    let wrong = reports.iter().filter(has_winner).count();
    let count = reports.len();
    Row::at_most(
        "false_winners",
        wrong as f64 / count as f64,
        (FALSE_WINNERS, 0.0),
        &format!("{wrong} of {count} comparisons of `together` with itself name a winner"),
    )
}

/// Counts the comparisons in which the load generator was the bottleneck. They have no verdicts.
fn limited(reports: &[Report]) -> Row {
    let limited = reports.iter().filter(|report| report.generator.limited);
    let limited = limited.count();
    let count = reports.len();
    Row::at_most(
        "generator_limited",
        limited as f64 / count as f64,
        (0.0, 0.0),
        &format!(
            "{limited} of {count} comparisons have no verdicts, because the load generator was the bottleneck"
        ),
    )
}

/// Returns the mean and the standard deviation.
fn mean_and_deviation(values: &[f64]) -> (f64, f64) {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let squares = values.iter().map(|value| (value - mean).powi(2));
    (mean, (squares.sum::<f64>() / (count - 1.0)).sqrt())
}
