//! Comparisons of constructed runs.

use std::time::Duration;

use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::Build;

use super::*;
use crate::experiments::run::Options;
use crate::reports::calls::EdgeCalls;
use crate::reports::plan::RunPlan;
use crate::reports::report::{BlockStats, Latency};

/// Returns a run of 12,000 requests whose blocks vary by 5 %.
fn run(p50_ms: f64) -> Report {
    let ns = |factor: f64| (p50_ms * 1e6 * factor) as u64;
    let block = |round: usize| {
        let factor = 1.0 + 0.05 * ((round % 3) as f64 - 1.0);
        BlockStats {
            round,
            requests: 1_000,
            p50_ns: ns(factor),
            p99_ns: ns(factor * 4.0),
            cpu_seconds_per_request: Some(0.001 * factor),
            ..BlockStats::default()
        }
    };
    let placement = PlacementResult {
        name: "together".to_owned(),
        requests: 12_000,
        latency_ns: Some(Latency {
            p50: ns(1.0),
            p90: ns(2.0),
            p95: None,
            p99: ns(4.0),
            p99_9: ns(5.0),
            max: ns(6.0),
        }),
        cpu_seconds_per_request: Some(0.001),
        blocks: (0..12).map(block).collect(),
        ..PlacementResult::default()
    };
    Report {
        schema: 1,
        scenario: "shop".to_owned(),
        rate_per_s: 100.0,
        placements: vec![placement],
        operation_calls: vec![calls_of("check out", 3)],
        ..Report::default()
    }
}

fn calls_of(operation: &str, calls: u64) -> OperationCalls {
    OperationCalls {
        operation: operation.to_owned(),
        edges: vec![EdgeCalls {
            caller: "frontend".to_owned(),
            callee: "catalog".to_owned(),
            calls,
        }],
    }
}

fn baseline(runs: Vec<Report>) -> Baseline {
    Baseline {
        name: "run 1".to_owned(),
        runs,
        tolerance: TOLERANCE,
    }
}

fn compare(baseline: &Baseline, run: &Report) -> RunDiff {
    RunDiff::new(baseline, run).unwrap()
}

fn changes(diff: &RunDiff) -> Vec<Change> {
    let metrics = diff.placements.iter().flat_map(|placement| &placement.metrics);
    metrics.map(|metric| metric.change).collect()
}

#[test]
fn ranking_is_compared_with_no_other_run() {
    let ranking = Report {
        ranking: Some(Box::default()),
        ..run(1.0)
    };
    let reason = |earlier: &Report, later| {
        RunDiff::new(&baseline(vec![earlier.clone()]), later)
            .unwrap_err()
            .reason
    };
    let plain = run(1.0);
    assert!(reason(&ranking, &plain).starts_with("run 1 is a ranking"));
    assert!(reason(&plain, &ranking).starts_with("this run is a ranking"));
}

#[test]
fn run_that_sheds_requests_is_no_improvement() {
    let before = baseline(vec![run(10.0)]);
    let mut fast = run(1.0);
    assert!(changes(&compare(&before, &fast)).contains(&Change::Improvement));
    (fast.placements[0].errors, fast.placements[0].shed) = (6_000, 6_000);
    let diff = compare(&before, &fast);
    assert!(diff.has_regression() && !changes(&diff).contains(&Change::Improvement));
}

#[test]
fn failed_requests_are_named_before_the_times_that_they_distort() {
    let mut broken = run(2.0);
    broken.placements[0].errors = 6_000;

    let summary = compare(&baseline(vec![run(1.0)]), &broken).summary();
    assert!(summary.contains("%): errors of together are 50"), "{summary}");
}

#[test]
fn other_values_in_a_scenario_of_the_same_name_get_a_warning() {
    let with_body = |body: &str| {
        let line = format!("POST /order {body}").parse().unwrap();
        let options = Options::new(
            "http://127.0.0.1:8080",
            &"http://127.0.0.1:7070".into(),
            Scenario::of_lines(&[line]).unwrap(),
        );
        let second = Duration::from_secs(1);
        Report {
            plan: Some(RunPlan::single(&options, 100.0, second, second)),
            ..run(1.0)
        }
    };
    let before = baseline(vec![with_body("[1, 2]")]);

    assert_eq!(compare(&before, &with_body("[1, 2]")).other_load, None);
    let warning = compare(&before, &with_body("[1]")).other_load.unwrap();
    assert!(warning.contains("other requests of the same name"), "{warning}");

    let published = Report::from_json(with_body("[1, 2]").to_json().as_bytes()).unwrap();
    assert_eq!(compare(&before, &published).other_load, None);
    assert_eq!(
        compare(&baseline(vec![published]), &with_body("[1, 2]")).other_load,
        None
    );
}

#[test]
fn times_of_switched_placements_are_not_judged_against_sides() {
    let options = Options::new(
        "http://127.0.0.1:8080",
        &"http://127.0.0.1:7070".into(),
        Scenario::of_lines(&["GET /".parse().unwrap()]).unwrap(),
    );
    let second = Duration::from_secs(1);
    let comparison = r#"{"comparison": {"sides": [], "loads": [], "rate_limits": [], "rounds": 12, "block_ns": 1,
        "switch_warmup_ns": 1, "block_warmup_ns": 1}}"#;
    let switched = |p50_ms| Report {
        plan: Some(RunPlan {
            measurement: serde_json::from_str(comparison).unwrap(),
            ..RunPlan::single(&options, 100.0, second, second)
        }),
        ..run(p50_ms)
    };
    let on_sides = |p50_ms| Report {
        experiment: Some(Box::default()),
        ..switched(p50_ms)
    };

    let before = baseline(vec![switched(1.0)]);
    assert!(compare(&before, &switched(2.0)).has_regression());
    let diff = compare(&before, &on_sides(2.0));
    assert!(!diff.has_regression() && diff.other_load.unwrap().contains("not judged"));
    let chatty = Report {
        operation_calls: vec![calls_of("check out", 4)],
        ..on_sides(1.0)
    };
    assert!(compare(&before, &chatty).has_regression());

    let mixed = baseline(vec![on_sides(2.0), switched(1.0)]);
    assert_eq!(
        compare(&mixed, &on_sides(2.0)).placements[0].metrics[0].baseline,
        2e6
    );
}

#[test]
fn short_stored_run_without_parts_still_shows_a_regression() {
    let mut short = run(1.0);
    short.placements[0].blocks.clear();
    let before = baseline(vec![short]);
    let found = [1.0, 1.5].map(|p50_ms| compare(&before, &run(p50_ms)).has_regression());
    assert_eq!(found, [false, true]);
}

#[test]
fn slowdown_is_a_regression_above_the_tolerance() {
    let before = baseline(vec![run(1.0)]);
    for p50_ms in [0.88, 1.0, 1.04] {
        let diff = compare(&before, &run(p50_ms));
        assert!(!diff.has_regression(), "{p50_ms}: {diff:?}");
        assert!(
            diff.summary()
                .starts_with("No regression against run 1 (tolerance 10 %)"),
            "{}",
            diff.summary()
        );
    }
    assert!(compare(&before, &run(1.2)).has_regression());
    let open = compare(&before, &run(1.09)).summary();
    assert!(
        open.contains("but p50 is longer, though not clearly beyond the tolerance"),
        "{open}"
    );
    assert!(!compare(&before, &run(0.91)).summary().contains("not decided"));
    let cut_short = Report {
        interrupted: true,
        ..run(1.0)
    };
    assert!(
        compare(&before, &cut_short)
            .summary()
            .contains("this run (stopped early)")
    );
    for factor in [0.5, 2.0] {
        let stopped = Report {
            interrupted: true,
            ..run(factor)
        };
        let page = compare(&before, &stopped).into_document(stopped, "run 2");
        assert!(page.title.starts_with("There is no verdict"), "{}", page.title);
        let text = page.to_markdown();
        assert!(
            !text.contains("| improvement") && !text.contains("| regression"),
            "{text}"
        );
    }
    let mut missed = run(1.0);
    crate::experiments::run::check_thresholds(&mut missed, &["p50<1ns".parse().unwrap()]);
    let title = compare(&before, &missed).into_document(missed, "run 2").title;
    assert!(title.starts_with("The threshold p50<1ns was missed"), "{title}");
    let with = |tolerance| Baseline {
        tolerance,
        ..before.clone()
    };
    assert!(compare(&with(0.05), &run(1.1)).has_regression());
    assert!(!compare(&with(0.3), &run(1.2)).has_regression());
    let slower = compare(&before, &run(2.0));
    assert!(slower.has_regression());
    assert_eq!(
        changes(&slower),
        [Change::Regression, Change::Regression, Change::None, Change::None]
    );
    assert!(
        slower.summary().contains("2.00 ms instead of 1.00 ms"),
        "{}",
        slower.summary()
    );
    let faster = compare(&baseline(vec![run(2.0)]), &run(1.0));
    assert!(!faster.has_regression() && changes(&faster)[0] == Change::Improvement);
}

#[test]
fn several_earlier_runs_show_the_usual_spread() {
    let steady = [0.99, 1.0, 1.01, 1.0, 1.0].map(run).to_vec();
    let unsteady = [0.8, 1.0, 1.25, 0.75, 1.2].map(run).to_vec();
    assert!(compare(&baseline(steady), &run(1.35)).has_regression());
    let [several, one] = [unsteady, vec![run(1.0)]].map(|runs| compare(&baseline(runs), &run(1.35)));
    assert!(!several.has_regression() && one.has_regression());
    let [several, one] = [several, one].map(|diff| diff.placements[0].metrics[0]);
    assert!(
        (several.between_runs.unwrap() - 0.2264).abs() < 0.001,
        "{several:?}"
    );
    assert_eq!(one.between_runs, None);

    // The runs differ by 350 µs. A larger spread between the earlier runs extends that interval down to 0.
    let (low, high) = one.interval.unwrap();
    assert!(
        (3e5..=3.5e5).contains(&low) && (3.5e5..4e5).contains(&high),
        "{one:?}"
    );
    let (low, high) = several.interval.unwrap();
    assert!(low == 0.0 && (3.5e5..4e5).contains(&high), "{several:?}");
}

#[test]
fn plain_run_that_was_slow_for_a_while_is_no_regression() {
    // The latency changes after half of the time. The median of the whole run stays the same.
    let plain = |end_ms: f64| {
        let slice = |second: u32| {
            let p50_ms = if second < 15 { 4.0 - end_ms } else { end_ms };
            TimeSlice {
                start_seconds: f64::from(second),
                requests: 400,
                p50_ns: Some((p50_ms * 1e6) as u64),
                p99_ns: Some((p50_ms * 4e6) as u64),
                ..TimeSlice::default()
            }
        };
        let mut plain = run(2.0);
        plain.placements[0].blocks.truncate(1);
        plain.placements[0].timeline = (0..30).map(slice).collect();
        plain
    };
    let before = baseline(vec![run(1.0)]);
    assert!(compare(&before, &plain(2.0)).has_regression());
    assert!(!compare(&before, &plain(3.4)).has_regression());
}

#[test]
fn one_additional_call_is_a_regression() {
    let before = baseline(vec![run(1.0)]);
    let mut now = run(1.0);
    now.operation_calls = vec![calls_of("check out", 4), calls_of("new operation", 9)];
    let diff = compare(&before, &now);
    assert!(diff.has_regression());
    assert_eq!((diff.calls.len(), diff.compared_operations), (1, 1));
    let text = diff.into_document(now.clone(), "run 2").to_text();
    assert!(
        text.replace('\n', " ")
            .contains("frontend → catalog: 4 calls instead of 3"),
        "{text}"
    );
    now.operation_calls = vec![calls_of("check out", 2)];
    assert!(!compare(&before, &now).has_regression());
    now.operation_calls.clear();
    let text = compare(&before, &now).into_document(now, "run 2").to_text();
    assert!(text.contains("Not compared"), "{text}");
}

#[test]
fn failures_are_a_regression() {
    let mut now = run(1.0);
    now.placements[0].errors = 600;
    let diff = compare(&baseline(vec![run(1.0)]), &now);
    assert_eq!(changes(&diff)[3], Change::Regression);
}

#[test]
fn runs_with_other_conditions_are_questioned() {
    let before = baseline(vec![run(1.0)]);
    assert!(before.check("shop", 102.0).is_ok());
    assert!(
        before
            .check("shop", 200.0)
            .unwrap_err()
            .reason
            .contains("100 requests/s, not 200")
    );
    assert!(before.check("cart", 100.0).unwrap_err().reason.contains("`shop`"));
    let mut now = run(1.0);
    now.machine.cores = 64;
    now.placements[0].name = "apart".to_owned();
    let diff = compare(&before, &now);
    assert_eq!(
        (diff.notes.len(), changes(&diff).len()),
        (2, 4),
        "{:?}",
        diff.notes
    );
}

#[test]
fn placements_are_compared_by_name() {
    let both = |names: [&str; 2]| {
        let mut both = run(1.0);
        both.placements = names
            .map(|name| PlacementResult {
                name: name.to_owned(),
                ..run(1.0).placements[0].clone()
            })
            .to_vec();
        both
    };
    let before = baseline(vec![both(["together", "apart"])]);
    let diff = compare(&before, &both(["apart", "groups"]));
    assert_eq!(diff.placements.len(), 1);
    assert_eq!(diff.placements[0].name, "apart");
    let error = RunDiff::new(&before, &both(["x", "y"])).unwrap_err().reason;
    assert!(error.contains("measured together, apart"), "{error}");
}

#[test]
fn comparison_of_two_kinds_of_build_is_not_reliable() {
    let of = |build| Report { build, ..run(1.0) };
    let warning = "This run measured a debug build, and the baseline a release build.";
    for (earlier, is_mixed) in [
        (vec![Some(Build::Release)], true),
        (vec![Some(Build::Debug), Some(Build::Release)], true),
        (vec![Some(Build::Debug), None], false),
    ] {
        let mut report = of(Some(Build::Debug));
        let diff = compare(&baseline(earlier.into_iter().map(of).collect()), &report);
        report.baseline = Some(diff.clone());

        assert_eq!(diff.summary().contains("Not reliable"), is_mixed);
        let verdict = format!("Not reliable: {} (another kind of build).", diff.baseline);
        assert_eq!(diff.summary().ends_with(&verdict), is_mixed);
        for text in [
            diff.into_document(report.clone(), "run 2").to_markdown(),
            report.to_document().to_markdown(),
            report.to_json(),
            crate::experiments::runs::junit::render(&report),
        ] {
            assert_eq!(text.contains(warning), is_mixed, "{text}");
        }
    }
}
