//! Tests of the request and the progress. The process itself is tested from outside.

use std::process::Stdio;
use std::time::Duration;

use cleave_load::experiments::job::Task;
use cleave_protocol::TransportOptions;
use cleave_protocol::api::load_tests::{
    ComparedPlacement, LoadEstimate, LoadProgress, LoadTestSecond, LoadTestState, MORE_OPTIONS, SECONDS_MAX,
};
use cleave_protocol::api::placement::{Mode, Placement};
use serde_json::json;

use super::input::task;
use super::process::follow;
use super::*;

fn side(name: &str, mode: Mode) -> ComparedPlacement {
    ComparedPlacement {
        name: name.to_owned(),
        placement: Placement {
            mode,
            ..Placement::default()
        },
    }
}

fn error(request: &LoadTestRequest) -> String {
    task(request, None, None).unwrap_err().reason
}

#[test]
fn repetition_takes_a_rate_for_the_size() {
    let request = LoadTestRequest {
        repeat: Some(7),
        ..LoadTestRequest::default()
    };
    let request = request.with_sizes_for(Some(500.0));
    assert_eq!(
        progress::title(&request, LoadKind::Ranking),
        "size for the ranking of run 7"
    );

    let Ok(Task::Repetition(repetition)) = task(&request, None, None) else {
        panic!("no repetition");
    };
    assert_eq!(repetition.size_for_per_s, Some(500.0));
}

fn with_options(options: &[(&str, &str)]) -> LoadTestRequest {
    let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
    LoadTestRequest {
        more_options: options.iter().map(owned).collect(),
        ..LoadTestRequest::default()
    }
}

#[test]
fn request_is_an_experiment_with_the_values_of_the_command_line() {
    let groups = Placement {
        mode: Mode::Groups,
        groups: vec![vec!["cart".parse().unwrap()]],
        edges: [("a -> b:c/d".parse().unwrap(), TransportOptions::default())].into(),
        ..Placement::default()
    };
    let after = ComparedPlacement {
        name: "after".to_owned(),
        placement: groups,
    };
    let request = LoadTestRequest {
        compare: vec![side("together", Mode::Together), after],
        thresholds: vec!["p99<50ms".to_owned()],
        duration_s: Some(2),
        ..with_options(&[
            ("rate", "50,100/s"),
            ("warmup", "1m"),
            ("arrivals", "constant"),
            ("delay", "1ms"),
            ("faults", ""),
            ("fault-handlers", "cart,ad"),
            ("baseline", "main"),
            ("tolerance", "50%"),
        ])
    };
    let expected = json!({"experiment": {
        "requests": {"entered": "# TOML"},
        "load": {
            "rates_per_s": [50.0, 100.0], "arrivals": "constant",
            "duration_ns": 2_000_000_000_u64, "warmup_ns": 60_000_000_000_u64,
        },
        "sides": {"named": request.compare, "delay": "1ms"},
        "faults": {"handlers": ["cart", "ad"]},
        "checks": {"thresholds": ["p99<50ms"], "baseline": "main", "tolerance": 0.5},
    }});

    let found = task(&request, Some("# TOML".to_owned()), Some("scenario.toml".into())).unwrap();

    assert_eq!(found, serde_json::from_value::<Task>(expected).unwrap());
    let handed_over = serde_json::to_string(&found).unwrap();
    assert_eq!(serde_json::from_str::<Task>(&handed_over).unwrap(), found);
}

#[test]
fn ranking_takes_typed_cuts_and_a_rate_for_the_sizes() {
    let request: LoadTestRequest =
        serde_json::from_value(json!({"rank": true, "split": ["cart+ad", "email"]})).unwrap();
    let expected = json!({"experiment": {
        "sides": {"rank": true, "split": ["ad+cart", "email"]},
        "size_for_per_s": 500.0,
    }});

    let found = task(&request.with_sizes_for(Some(500.0)), None, None).unwrap();

    assert_eq!(found, serde_json::from_value::<Task>(expected).unwrap());
}

#[test]
fn each_offered_option_is_read() {
    for name in MORE_OPTIONS {
        let mut request = with_options(&[(name, "/")]);
        let needed = match name {
            "slo" => Some(("find-knee", "")),
            "operations" => Some(("peak", "2")),
            "fault-handlers" => Some(("faults", "")),
            "tolerance" => Some(("baseline", "main")),
            _ => None,
        };
        request
            .more_options
            .extend(with_options(needed.as_slice()).more_options);
        request.predict = matches!(name, "merge" | "processes");
        if name == "visits" {
            request.verify = true;
            request.compare = vec![side("together", Mode::Together), side("apart", Mode::Apart)];
        }

        if let Err(error) = task(&request, None, None) {
            assert!(error.reason.starts_with("invalid value"), "{name}: {error}");
        }
    }
    assert!(error(&with_options(&[("slo", "p99<1s")])).contains("`slo` has no effect"));
}

#[test]
fn refuses_values_outside_the_limits() {
    let request = LoadTestRequest::default();
    for rate_per_s in [0.0, -1.0, f64::NAN, 1e9] {
        let request = LoadTestRequest {
            rate_per_s: Some(rate_per_s),
            ..request.clone()
        };
        assert!(error(&request).contains("rate_per_s"), "{rate_per_s}");
    }
    let endless = LoadTestRequest {
        duration_s: Some(1_000_000),
        ..request.clone()
    };
    assert!(error(&endless).contains("duration_s"));
    for compare in [
        vec![side("together", Mode::Together)],
        vec![side("a,b", Mode::Apart), side("../x", Mode::Apart)],
    ] {
        let request = LoadTestRequest {
            compare,
            ..request.clone()
        };
        assert!(error(&request).contains("placement"));
    }
}

#[test]
fn more_options_name_no_file_and_stay_within_the_limits() {
    let refused = [
        ("html", "report.html"),
        ("baseline", "main.json"),
        ("baseline", "runs/main"),
        ("rate", "10,20001"),
        ("rate", "many"),
        ("peak", "201"),
        ("warmup", "3601s"),
        ("warmup", "2days"),
    ];
    for (name, value) in refused {
        assert!(
            error(&with_options(&[(name, value)])).contains(name),
            "{name}={value}"
        );
    }
    for (name, value) in [
        ("baseline", "main"),
        ("rate", "20000"),
        ("peak", "200"),
        ("warmup", "500ms"),
    ] {
        task(&with_options(&[(name, value)]), None, None).unwrap();
    }
}

#[test]
fn progress_is_bounded() {
    let mut progress = Progress::default();
    for requests in 0..=SECONDS_MAX as u64 {
        let second = LoadTestSecond {
            requests,
            ..LoadTestSecond::default()
        };
        progress.apply(&LoadProgress::Second(second), Instant::now());
    }
    progress.apply(&LoadProgress::Stored(17), Instant::now());
    let test = progress.test;
    assert_eq!((test.seconds.len(), test.seconds[0].requests), (SECONDS_MAX, 1));
    assert_eq!(test.run, Some(17));
}

#[test]
fn remaining_time_counts_down_and_is_unknown_when_it_is_over() {
    let began = Instant::now();
    let mut progress = Progress::default();
    assert_eq!(progress.at(began).remaining_s, None);

    progress.apply(&LoadProgress::RemainingMs(30_000), began);

    let after = |ms| progress.at(began + Duration::from_millis(ms)).remaining_s;
    assert_eq!(
        [0, 10_500, 29_900, 30_001].map(after),
        [Some(30), Some(20), Some(1), None]
    );
}

#[test]
fn each_placement_keeps_its_latest_estimate() {
    let estimate = |placement: &str, pairs| LoadEstimate {
        placement: placement.to_owned(),
        pairs,
        ..LoadEstimate::default()
    };
    let mut progress = Progress::default();

    for (placement, pairs) in [("apart", 10), ("groups", 10), ("apart", 20)] {
        progress.apply(
            &LoadProgress::Estimate(estimate(placement, pairs)),
            Instant::now(),
        );
    }

    assert_eq!(
        progress.test.estimates,
        [estimate("apart", 20), estimate("groups", 10)]
    );
}

#[tokio::test]
async fn stopped_test_is_killed_although_it_reports_progress() {
    let progress = serde_json::to_string(&LoadProgress::Phase("restores".to_owned())).unwrap();
    let script = format!("trap '' INT; while true; do echo '{progress}' >&2; sleep 0.01; done");
    let child = tokio::process::Command::new("sh")
        .args(["-c", &script])
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let stop = CancellationToken::new();
    let update = |_: &dyn Fn(&mut Progress)| stop.cancel();
    let followed = follow(child, stop.clone(), Duration::from_millis(100), &update);
    let outcome = tokio::time::timeout(Duration::from_secs(30), followed).await;
    let error = outcome.expect("it does not run forever").unwrap_err();
    assert!(error.contains("killed"), "{error}");
}

#[tokio::test]
async fn entered_scenario_belongs_to_its_user_and_ends_with_its_run() {
    let folder = tempfile::tempdir().unwrap();
    let (data, unused) = (folder.path(), SocketAddr::from(([127, 0, 0, 1], 0)));
    let mut tests = LoadTests::new(data, data, unused, unused, Clock::system(), Tasks::new());
    // The default store is in the home directory.
    tests.store = Store::new(data);
    fs::write(data.join("7.json"), "").unwrap();
    *tests.current.lock() = Some(Current {
        progress: Progress::new(LoadTest {
            run: Some(7),
            ..LoadTest::default()
        }),
        stop: CancellationToken::new(),
        entered: Some(EnteredScenario {
            toml: "secret".to_owned(),
            user: Some("ann".to_owned()),
        }),
    });
    let request = LoadTestRequest {
        repeat: Some(7),
        ..LoadTestRequest::default()
    };
    let repeated = |user: Option<&str>| tests.entered_scenario(&request, user, tests.current.lock().as_ref());

    assert_eq!(repeated(Some("ann")).as_deref(), Some("secret"));
    assert_eq!(repeated(Some("bob")), None);
    assert_eq!(repeated(None), None);

    // The test would store it again.
    let mut report = Report::default();
    report.run.get_or_insert_default().id = 7;
    let running = tests.store.save_running(&mut report, None, 0).unwrap();
    assert_eq!(tests.status().running_runs, [7]);
    assert!(matches!(tests.remove(7), Err(Error::InProgress(7))));
    drop(running);
    tests.current.lock().as_mut().unwrap().progress.test.state = LoadTestState::Finished;
    assert_eq!(tests.status().test.unwrap().run, Some(7));

    tests.remove(7).unwrap();
    assert_eq!(repeated(Some("ann")), None);
    let last = tests.status().test.unwrap();
    assert_eq!((last.run, last.is_deleted), (None, true));
}
