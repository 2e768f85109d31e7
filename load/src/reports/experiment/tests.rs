//! Which experiments are refused, and what a stored run passes on.

use serde_json::{Value, json};

use super::*;

fn experiment(json: Value) -> Experiment {
    serde_json::from_value(json).unwrap()
}

fn together_and_apart() -> Value {
    json!(["together", "apart"].map(|mode| json!({"name": mode, "placement": {"mode": mode}})))
}

fn run_of(experiment: &Experiment) -> crate::reports::report::Report {
    let report = json!({"schema": 1, "rate_per_s": 40.0, "seed": 7, "experiment": experiment});
    serde_json::from_value(report).unwrap()
}

#[test]
fn contradictions_and_options_without_effect_are_refused() {
    let sides = json!({"named": together_and_apart()});
    let verification = json!({"verification": {"visits": 20}});
    let peak = json!({"peak": {"factor": 3.0, "operations": []}});
    let rate = json!({"rates_per_s": [100.0]});

    for (refused, reason) in [
        (
            json!({"kind": verification, "sides": sides, "load": rate}),
            "--verify cannot be used with --rate",
        ),
        (
            json!({"kind": verification, "sides": sides, "faults": {}}),
            "--verify cannot be used with --faults",
        ),
        (
            json!({"kind": verification, "sides": {"named": together_and_apart(), "split": ["cart"]}}),
            "--verify cannot be used with --split",
        ),
        (
            json!({"kind": {"knee": "p99<50ms"}, "sides": sides, "load": rate}),
            "--find-knee cannot be used with --rate",
        ),
        (json!({"kind": {"knee": "p99<50ms"}}), "needs --compare"),
        (
            json!({"kind": peak, "faults": {}}),
            "--peak cannot be used with --faults",
        ),
        (
            json!({"kind": {"verification": {"visits": 0}}, "sides": sides}),
            "--visits",
        ),
        (
            json!({"sides": {"replicas": ["cart", 2]}, "load": rate}),
            "--rate has no effect on --scale alone",
        ),
        (json!({"sides": {"delay": "1ms"}}), "--delay needs"),
        (json!({"size_for_per_s": 100.0}), "--size-for needs"),
        (json!({"sides": sides, "size_for_per_s": 0.0}), "out of range"),
        (json!({"load": {"users": 0}}), "--users"),
        (json!({"load": {"warmup_ns": u64::MAX}}), "out of range"),
    ] {
        let error = experiment(refused).check().unwrap_err();
        assert!(error.reason.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn ranking_refuses_what_it_chooses_itself() {
    let rank = json!({"rank": true, "split": ["ad+cart"], "delay": "1ms"});
    let accepted = json!({"sides": rank, "size_for_per_s": 100.0, "load": {"duration_ns": 1}});
    assert_eq!(experiment(accepted).check(), Ok(()));

    for (refused, reason) in [
        (
            json!({"sides": rank, "checks": {"baseline": "last"}}),
            "--baseline, because",
        ),
        (
            json!({"sides": rank, "load": {"rates_per_s": [5.0]}}),
            "--size-for names",
        ),
        (json!({"sides": rank, "faults": {}}), "--faults, because"),
        (
            json!({"sides": {"rank": true, "named": together_and_apart()}}),
            "--compare",
        ),
        (
            json!({"sides": {"rank": true, "split": vec!["ad"; 9]}}),
            "at most 8 cuts",
        ),
    ] {
        let error = experiment(refused).check().unwrap_err();
        assert!(error.reason.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn baseline_completes_all_that_is_left_open() {
    let earlier = experiment(json!({
        "load": {"duration_ns": 5, "warmup_ns": 3, "arrivals": "constant", "users": 9},
        "sides": {"split": ["cart"], "delay": "1ms", "replicas": ["cart", 2], "compares_policies": true},
        "faults": {"kinds": ["killed"]},
        "checks": {"thresholds": ["p99<50ms"], "baseline": "older"},
    }));
    let mut later = experiment(json!({"load": {"users": 2}, "checks": {"baseline": "main"}}));

    later.complete_from(&run_of(&earlier));

    let mut expected = earlier;
    expected.load.rates_per_s = vec![40.0];
    expected.load.seed = Some(7);
    expected.load.users = Some(2);
    expected.checks.baseline = Some("main".to_owned());
    assert_eq!(later, expected);
}

#[test]
fn another_kind_of_experiment_takes_only_rate_and_seed() {
    let plain = experiment(json!({"load": {"duration_ns": 5}, "checks": {"thresholds": ["p99<50ms"]}}));
    let mut later = experiment(json!({"sides": {"split": ["cart"]}}));

    later.complete_from(&run_of(&plain));

    let expected = json!({"sides": {"split": ["cart"]}, "load": {"rates_per_s": [40.0], "seed": 7}});
    assert_eq!(later, experiment(expected));
}

#[test]
fn report_of_another_person_chooses_no_file() {
    let foreign = experiment(json!({"requests": {"file": "/etc/scenario.toml"}}));
    assert_eq!(Experiment::of_run(&run_of(&foreign)), Experiment::default());
}

#[test]
fn run_without_a_stored_experiment_gives_that_of_its_plan() {
    let side = |mode| json!({"name": mode, "placement": {"mode": mode, "delay": "1ms"}});
    let checked = |side| json!({"threshold": "p99<50ms", "placement": side, "held": true, "found": ""});
    let report = json!({
        "thresholds": [checked("together"), checked("apart")],
        "plan": {
            "target": "", "server": "", "scenario": "", "schedule_hash": "",
            "arrivals": "constant", "users": 9, "seed": 7,
            "measurement": {"peak": {
                "rate_per_s": 40.0, "factor": 3.0, "warmup_ns": 3, "peak_ns": 5,
                "sides": [side("together"), side("apart")],
            }},
        },
    });

    let expected = json!({
        "load": {"duration_ns": 5, "warmup_ns": 3, "arrivals": "constant", "users": 9},
        "sides": {"named": together_and_apart(), "delay": "1ms"},
        "kind": {"peak": {"factor": 3.0, "operations": []}},
        "checks": {"thresholds": ["p99<50ms"]},
    });
    assert_eq!(
        Experiment::of_run(&serde_json::from_value(report).unwrap()),
        experiment(expected)
    );
}

#[test]
fn split_has_constant_arrivals_unless_the_user_chooses_a_load() {
    let mut experiment = Experiment::default();
    assert_eq!(experiment.arrivals_of_comparison(), Arrivals::Poisson);
    experiment.sides.focus = true;
    assert_eq!(experiment.arrivals_of_comparison(), Arrivals::Constant);

    let mut at_rate = experiment.clone();
    at_rate.load.rates_per_s = vec![100.0];
    experiment.load.arrivals = Some(Arrivals::Poisson);
    for chosen in [at_rate, experiment] {
        assert_eq!(chosen.arrivals_of_comparison(), Arrivals::Poisson);
    }
}
