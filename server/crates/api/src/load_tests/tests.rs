//! Tests of the request, its files and the progress. The process itself is tested from outside.

use std::process::Stdio;
use std::time::Duration;

use cleave_protocol::TransportOptions;
use cleave_protocol::api::load_tests::{ComparedPlacement, LoadProgress, LoadTestSecond, SECONDS_MAX};
use cleave_protocol::api::placement::{Mode, Placement};

use super::input::prepare;
use super::process::{apply, follow};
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
    let folder = tempfile::tempdir().unwrap();
    prepare(request, folder.path()).unwrap_err().to_string()
}

#[test]
fn load_reads_the_files_of_a_request() {
    let folder = tempfile::tempdir().unwrap();
    let groups = Placement {
        mode: Mode::Groups,
        groups: vec![vec!["cart".parse().unwrap()]],
        edges: [("a -> b:c/d".parse().unwrap(), TransportOptions::default())].into(),
        ..Placement::default()
    };
    let after = ComparedPlacement {
        name: "after".to_owned(),
        placement: groups.clone(),
    };
    let request = LoadTestRequest {
        compare: vec![side("together", Mode::Together), after],
        ..LoadTestRequest::default()
    };
    prepare(&request, folder.path()).unwrap();
    let toml = std::fs::read_to_string(folder.path().join("after.toml")).unwrap();
    let read = cleave_load::node::side::Side::parse("after", &toml).unwrap();
    assert_eq!(read.placement, groups);
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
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
    let with = |name: &str, value: &str| LoadTestRequest {
        more_options: [(name.to_owned(), value.to_owned())].into(),
        ..LoadTestRequest::default()
    };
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
        assert!(error(&with(name, value)).contains(name), "{name}={value}");
    }
    let folder = tempfile::tempdir().unwrap();
    for (name, value) in [
        ("baseline", "main"),
        ("rate", "10,20"),
        ("peak", "200"),
        ("warmup", "500ms"),
    ] {
        prepare(&with(name, value), folder.path()).unwrap();
    }
}

#[test]
fn progress_is_bounded() {
    let mut test = LoadTest::default();
    for requests in 0..=SECONDS_MAX as u64 {
        let second = LoadTestSecond {
            requests,
            ..LoadTestSecond::default()
        };
        apply(&mut test, &LoadProgress::Second(second));
    }
    apply(&mut test, &LoadProgress::Stored(17));
    assert_eq!((test.seconds.len(), test.seconds[0].requests), (SECONDS_MAX, 1));
    assert_eq!(test.run, Some(17));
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
    let update = |_: &dyn Fn(&mut LoadTest)| stop.cancel();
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
    std::fs::write(data.join("7.json"), "").unwrap();
    *tests.current.lock() = Some(Current {
        test: LoadTest {
            run: Some(7),
            ..LoadTest::default()
        },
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

    tests.remove(7).unwrap();
    assert_eq!(repeated(Some("ann")), None);
}
