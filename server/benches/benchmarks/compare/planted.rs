//! How often the interval of a comparison contains a cost that the [`Gate`] has planted.
//!
//! One comparison has a side for each cost, so that 80 runs are enough. Its intervals hold together, and are wider for that.
//! Each is narrowed to the one that a comparison of two sides would give. The runs are too short to end early: the
//! simulations in the tests of `cleave-load` check that rule.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use cleave_common::statistics::{Test, student};
use cleave_load::reports::report::Report;
use cleave_protocol::format::duration_f64;
use tokio::runtime::Runtime;

use super::gate::{Gate, PLUS, hold};
use super::run;
use crate::process::Process;
use crate::table::{Bound, Row, quantile};

const RUNS: usize = 40;
/// Smallest number of runs whose interval must contain the cost.
const CONTAINED_MIN: f64 = 36.0;
/// Each cost in µs, with the names of its rows on an idle machine and beside a busy loop.
const COSTS: [(u32, [&str; 2]); 4] = [
    (0, ["planted_nothing", "planted_nothing_busy"]),
    (200, ["planted_200us", "planted_200us_busy"]),
    (1_000, ["planted_1ms", "planted_1ms_busy"]),
    (5_000, ["planted_5ms", "planted_5ms_busy"]),
];
/// Six rounds, whose turns are twice as long as the largest cost.
const LOAD: &str = "--rate 14 --arrivals constant --duration 5s";
/// Fewest degrees of freedom of an interval of turns. With them, it is narrowed most.
const FREEDOM: usize = 9;
/// Time for which the busy loop runs, and then pauses. It is no multiple of a round.
const BUSY_TIME: Duration = Duration::from_millis(1_300);

/// Runs all comparisons.
pub fn rows(executor: &Runtime, directory: &Path, shop: &Process) -> Vec<Row> {
    let others = COSTS.map(|(micros, _)| format!("{PLUS}{micros}.toml"));
    for file in others.iter().map(String::as_str).chain(["base.toml"]) {
        std::fs::write(directory.join(file), "mode = \"together\"").expect("the file of a side");
    }
    let arguments = format!(
        "load --compare base.toml,{} {LOAD} --target {}/cart --server {}",
        others.join(","),
        Gate::start(shop, executor.handle()),
        shop.url("Cleave")
    );
    let compare_all = || -> Vec<Report> {
        let compare = |_| Report::from_json(&run(directory, &arguments)).expect("a report");
        (0..RUNS).map(compare).collect()
    };

    let conditions = [compare_all(), beside_busy_loop(compare_all)];
    let rows = COSTS.iter().enumerate().flat_map(|(side, (micros, names))| {
        let of_condition = names.iter().zip(&conditions);
        of_condition.map(move |(name, reports)| coverage(name, reports, side, f64::from(*micros) * 1e3))
    });
    rows.collect()
}

/// Does some work while a loop keeps one core busy for half of the time.
fn beside_busy_loop<T>(work: impl FnOnce() -> T) -> T {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    thread::spawn(|| {
        while !IS_DONE.load(Ordering::Relaxed) {
            hold(BUSY_TIME);
            thread::sleep(BUSY_TIME);
        }
    });

    let result = work();
    IS_DONE.store(true, Ordering::Relaxed);
    result
}

/// Counts the runs whose interval for a side contains its cost. A run without an interval is a miss.
fn coverage(name: &'static str, reports: &[Report], side: usize, cost_ns: f64) -> Row {
    let factor = |questions| student::quantile(1.0 - Test::new(questions).verdict_risk() / 2.0, FREEDOM);
    let narrowing = factor(1) / factor(COSTS.len());
    let estimates = reports.iter().filter_map(|report| {
        let metric = &report.comparisons.get(side)?.operations.first()?.metric;
        let (difference, (_, high)) = metric.difference.zip(metric.interval)?;
        Some((difference, (high - difference) * narrowing))
    });
    let (differences, half_widths): (Vec<f64>, Vec<f64>) = estimates.unzip();

    let intervals = differences.iter().zip(&half_widths);
    let contained = intervals.filter(|(difference, half)| (*difference - cost_ns).abs() <= **half);
    Row {
        name,
        value: contained.count() as f64,
        limit: Bound::AtLeast(CONTAINED_MIN),
        target: RUNS as f64 * (1.0 - Test::new(1).risk()),
        detail: format!(
            "of {RUNS} runs, of which {} have an interval; median {} ± {}",
            differences.len(),
            duration_f64(quantile(&differences, 0.5)),
            duration_f64(quantile(&half_widths, 0.5))
        ),
    }
}
