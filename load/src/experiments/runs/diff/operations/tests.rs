//! Simulated runs whose true changes are known.

use std::f64::consts::TAU;
use std::time::{Duration, Instant};

use cleave_common::statistics::percentile;
use cleave_load_analysis::traced_calls::AwaitedCalls;
use cleave_load_generator::duration_sample::DurationSample;
use cleave_load_model::schedule::splitmix64;

use super::*;
use crate::experiments::runs::diff::{Baseline, TOLERANCE};
use crate::experiments::runs::junit;
use crate::reports::calls::{EdgeCalls, OperationCalls};
use crate::reports::diff::RunDiff;
use crate::reports::report::{EXIT_WORSE_THAN_BASELINE, Latency, Report};

/// Number of simulated pairs of runs for each setting.
const PAIRS: u64 = 100;

struct Random {
    seed: u64,
    drawn: u64,
}

impl Random {
    fn new(seed: u64) -> Self {
        Self { seed, drawn: 0 }
    }

    fn uniform(&mut self) -> f64 {
        self.drawn += 1;
        ((splitmix64(self.seed, self.drawn) >> 11) + 1) as f64 / (1u64 << 53) as f64
    }

    /// Returns a factor around 1 whose logarithm has this standard deviation.
    fn factor(&mut self, deviation: f64) -> f64 {
        (deviation * (-2.0 * self.uniform().ln()).sqrt() * (TAU * self.uniform()).cos()).exp()
    }
}

/// How the duration of an operation varies.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Narrow,
    LongTail,
    /// Half of the requests miss a cache, and take twenty times as long.
    TwoPaths,
}

/// The truth about one operation in one run.
#[derive(Debug, Clone, Copy)]
struct Truth {
    median_ms: f64,
    count: u64,
    shape: Shape,
    failure_share: f64,
}

const USUAL: Truth = Truth {
    median_ms: 30.0,
    count: 60,
    shape: Shape::Narrow,
    failure_share: 0.0,
};

fn measure(name: String, truth: Truth, random: &mut Random) -> OperationStats {
    let start = Instant::now();
    let mut sample = DurationSample::default();
    let mut durations = Vec::new();
    for index in 0..truth.count {
        let factor = match truth.shape {
            Shape::Narrow => random.factor(0.1),
            Shape::LongTail => random.factor(0.7),
            Shape::TwoPaths => random.factor(0.1) * if random.uniform() < 0.5 { 20.0 } else { 1.0 },
        };
        if random.uniform() > truth.failure_share {
            let ns = (truth.median_ms * 1e6 * factor) as u64;
            sample.record(start + Duration::from_millis(index), ns);
            durations.push(ns);
        }
    }

    let completed = durations.len() as u64;
    let duration_ns = (completed > 0).then(|| Latency {
        p50: percentile(&mut durations, 500),
        p90: percentile(&mut durations, 900),
        ..Latency::default()
    });
    OperationStats {
        name,
        requests: truth.count,
        errors: truth.count - completed,
        completed,
        duration_ns,
        part_medians_ns: sample.part_medians(OperationStats::PARTS),
        ..OperationStats::default()
    }
}

/// Returns a run whose operations are called `op0`, `op1` and so on. It has no metrics of all requests.
fn run(truths: &[Truth], random: &mut Random) -> Report {
    let operations = truths.iter().enumerate();
    let operations = operations.map(|(index, truth)| measure(format!("op{index}"), *truth, random));
    Report {
        schema: 1,
        placements: vec![PlacementResult {
            name: "together".to_owned(),
            requests: 10_000,
            operations: operations.collect(),
            ..PlacementResult::default()
        }],
        ..Report::default()
    }
}

fn diff(earlier: Vec<Report>, run: &Report) -> RunDiff {
    let baseline = Baseline {
        name: "run 1".to_owned(),
        runs: earlier,
        tolerance: TOLERANCE,
    };
    RunDiff::new(&baseline, run).unwrap()
}

/// Returns how many simulated pairs of runs have a diff for which `holds` is true.
fn count(before: &[Truth], now: &[Truth], holds: impl Fn(&RunDiff) -> bool) -> usize {
    let simulate = |seed| {
        let random = &mut Random::new(seed);
        diff(vec![run(before, random)], &run(now, random))
    };
    (0..PAIRS).map(simulate).filter(holds).count()
}

fn times(truth: Truth, factor: f64) -> Truth {
    Truth {
        median_ms: truth.median_ms * factor,
        ..truth
    }
}

/// Returns so many operations: frequent and rare ones of every shape, of which some fail often.
fn mix(operations: usize) -> Vec<Truth> {
    let truth = |index: usize| Truth {
        shape: [Shape::Narrow, Shape::LongTail, Shape::TwoPaths][index % 3],
        count: [60, 25, 9, 3][index % 4],
        failure_share: if index % 5 == 4 { 0.4 } else { 0.0 },
        ..USUAL
    };
    (0..operations).map(truth).collect()
}

/// Removes what runs of earlier versions do not have.
fn as_older(mut run: Report) -> Report {
    for operation in &mut run.placements[0].operations {
        operation.part_medians_ns.clear();
    }
    run
}

#[test]
fn false_alarms_do_not_grow_with_the_operations() {
    for operations in [2, 8, 48] {
        let before = mix(operations);
        // The machine may be slower by almost the tolerance.
        for drift in [1.0, 1.09] {
            let now = Vec::from_iter(before.iter().map(|truth| times(*truth, drift)));
            let alarms = count(&before, &now, RunDiff::has_regression);
            assert!(
                alarms <= 5,
                "{alarms} with {operations} operations and a drift of {drift}"
            );
        }
    }
}

#[test]
fn one_slower_operation_is_found_and_named() {
    for (operations, shape, samples, factor) in [
        (3, Shape::Narrow, 60, 1.3),
        (3, Shape::Narrow, 6, 10.0),
        (24, Shape::Narrow, 60, 1.4),
        (24, Shape::Narrow, 8, 10.0),
        (24, Shape::LongTail, 60, 3.0),
    ] {
        let mut before = mix(operations);
        before[1] = Truth {
            shape,
            count: samples,
            ..USUAL
        };
        let mut now = before.clone();
        now[1] = times(now[1], factor);

        let found = count(&before, &now, |diff| diff.summary().contains("%): `op1` takes"));
        assert!(
            found >= 95,
            "{found} with {operations} operations, {shape:?}, {samples} × {factor}"
        );
    }
}

#[test]
fn interval_has_the_true_change() {
    let before = [Truth {
        shape: Shape::LongTail,
        ..USUAL
    }; 4];
    let covers = |diff: &RunDiff| {
        diff.placements[0].operations.iter().all(|operation| {
            let MetricDiff {
                baseline, interval, ..
            } = operation.metrics[0];
            interval.is_some_and(|(low, high)| (low..=high).contains(&baseline))
        })
    };
    let covered = count(&before, &before.map(|truth| times(truth, 2.0)), covers);
    assert!(covered >= 92, "{covered}");
}

#[test]
fn operation_that_was_slow_for_a_while_is_no_regression() {
    let random = &mut Random::new(1);
    let before = run(&[USUAL; 3], random);
    let mut now = run(&[USUAL; 3], random);
    let operation = &mut now.placements[0].operations[0];
    operation.part_medians_ns[..7].iter_mut().for_each(|ns| *ns *= 5);
    operation.duration_ns.as_mut().unwrap().p50 *= 5;

    let diff = diff(vec![before], &now);
    let first = &diff.placements[0].operations[0];
    assert!(!diff.has_regression() && first.name == "op0" && first.metrics[0].is_open(diff.tolerance));
    assert!(diff.summary().ends_with("not decided."), "{}", diff.summary());
}

#[test]
fn variation_between_earlier_runs_counts() {
    let random = &mut Random::new(1);
    let mut of = |factor: f64| run(&[times(USUAL, factor), USUAL], random);
    let [steady, unsteady] =
        [[1.0; 5], [0.7, 1.0, 1.3, 0.8, 1.2]].map(|factors| factors.map(&mut of).to_vec());

    assert!(diff(steady, &of(1.7)).has_regression());
    assert!(!diff(unsteady.clone(), &of(1.7)).has_regression());
    assert!(diff(unsteady, &of(10.0)).has_regression());
}

#[test]
fn rare_operation_that_fails_is_a_regression() {
    let mut before = mix(12);
    before[0].count = 8;
    let mut now = before.clone();
    now[0].failure_share = 1.0;

    let is_named = |diff: &RunDiff| diff.summary().contains("%): errors of `op0` are 100");
    assert_eq!(count(&before, &now, is_named), PAIRS as usize);
}

#[test]
fn older_run_without_parts_is_compared() {
    let before = mix(12);
    let mut slower = before.clone();
    slower[0] = times(slower[0], 10.0);
    let found = |now: &[Truth]| {
        let has_regression = |seed: &u64| {
            let random = &mut Random::new(*seed);
            diff(vec![as_older(run(&before, random))], &run(now, random)).has_regression()
        };
        (0..PAIRS).filter(has_regression).count()
    };
    assert_eq!(found(&slower), PAIRS as usize);
    assert!(found(&before) <= 5, "{}", found(&before));

    let [earlier, later] = [&before, &slower].map(|truths| as_older(run(truths, &mut Random::new(1))));
    for (earlier, later, word) in [(&earlier, &later, "Worse"), (&later, &earlier, "Better")] {
        let summary = diff(vec![earlier.clone()], later).summary();
        assert!(
            summary.starts_with(word) && summary.contains("%): `op0` takes"),
            "{summary}"
        );
    }
}

/// Returns a run with exact times, in which `op1` calls `stock` so often, and waits so long for each call.
fn shop(calls: u64, call_ms: f64) -> Report {
    let stock_ms = calls as f64 * call_ms;
    let mut run = run(&[USUAL; 3], &mut Random::new(1));
    let edge = |caller: &str, callee: &str, ms: f64| AwaitedCalls {
        caller: caller.to_owned(),
        callee: callee.to_owned(),
        waited_ns: Some(ms * 1e6),
        ..AwaitedCalls::default()
    };
    let operation = &mut run.placements[0].operations[1];
    let ns = ((20.0 + stock_ms) * 1e6) as u64;
    operation.duration_ns.as_mut().unwrap().p50 = ns;
    operation.part_medians_ns.fill(ns);
    operation.critical_path = Some(vec![edge("ingress", "web", 20.0), edge("web", "stock", stock_ms)]);

    let counted = [("stock", "db:stock"), ("web", "stock")].map(|(caller, callee)| EdgeCalls {
        caller: caller.to_owned(),
        callee: callee.to_owned(),
        calls,
    });
    run.operation_calls = vec![OperationCalls {
        operation: "op1".to_owned(),
        edges: counted.to_vec(),
    }];
    run
}

#[test]
fn diff_leads_with_the_operation_and_its_edge() {
    for (before, now, expected) in [
        (
            shop(1, 10.0),
            shop(1, 60.0),
            "Worse than run 1 (tolerance 10 %): `op1` takes 80.0 ms instead of 30.0 ms (web → stock: 60.0 ms instead of \
             10.0 ms).",
        ),
        (
            shop(7, 10.0),
            shop(1, 10.0),
            "Better than run 1 (tolerance 10 %): `op1` takes 30.0 ms instead of 90.0 ms (web → stock: 1 call instead of \
             7), and 1 more.",
        ),
        (
            shop(1, 10.0),
            shop(2, 5.0),
            "Worse than run 1 (tolerance 10 %): `op1` causes more calls, web → stock: 2 calls instead of 1, and 1 more.",
        ),
    ] {
        let diff = diff(vec![before], &now);
        assert!(diff.summary().starts_with(expected), "{}", diff.summary());
        let document = diff.clone().into_document(now.clone(), "run 2");
        assert_eq!(document.title, expected);
        assert_eq!(
            document.sections[0].table.as_ref().unwrap().rows[0][0].text,
            "op1"
        );

        let report = Report {
            baseline: Some(diff),
            ..now
        };
        let summary = report.summary();
        assert_eq!(summary.title, expected);
        assert!(!summary.sentences.concat().contains(expected), "{summary:?}");
    }
}

/// Returns the run with another duration of `op0`, which calls no handler.
fn with_op0(mut run: Report, ms: u64) -> Report {
    let operation = &mut run.placements[0].operations[0];
    operation.duration_ns.as_mut().unwrap().p50 = ms * 1_000_000;
    operation.part_medians_ns.fill(ms * 1_000_000);
    run
}

#[test]
fn larger_change_of_another_operation_hides_no_loop() {
    let chatty = with_op0(shop(21, 1.0), 900);
    let batched = with_op0(shop(1, 1.0), 30);

    let fixed = diff(vec![chatty.clone()], &batched).summary();
    let gain = "`op1` takes 21.0 ms instead of 41.0 ms (web → stock: 1 call instead of 21)";
    assert!(
        fixed.starts_with(&format!("Better than run 1 (tolerance 10 %): {gain}")),
        "{fixed}"
    );

    let broken = diff(vec![batched], &chatty).summary();
    assert!(broken.contains("%): `op0` takes 900 ms"), "{broken}");
    assert!(broken.contains("web → stock: 21 calls instead of 1."), "{broken}");
}

#[test]
fn slower_operation_fails_the_check() {
    let mut report = shop(1, 60.0);
    report.baseline = Some(diff(vec![shop(1, 10.0)], &report));
    assert_eq!(report.exit_code(), EXIT_WORSE_THAN_BASELINE);

    let case = "name=\"p50 of op1 is not worse than run 1\"><failure message=\"80.0 ms instead of 30.0 ms\"";
    assert!(
        junit::render(&report).contains(case),
        "{}",
        junit::render(&report)
    );
}
