//! Runs against a fake shop, and against no server.

use cleave_load_generator::stop;
use cleave_load_generator::test_server::shop_scenario;
use cleave_load_generator::test_server::{Behaviour, ClosedPort, TestServer};

use super::*;

fn options(fake: &TestServer, server: &str) -> Options {
    Options {
        target: fake.url.clone(),
        server: server.into(),
        scenario: shop_scenario(),
        arrivals: Arrivals::Poisson,
        users: 16,
        adds_users: false,
        seed: 7,
        thresholds: Vec::new(),
    }
}

async fn run_short(options: &Options) -> anyhow::Result<Report> {
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let warmup = Duration::from_millis(100);
    let duration = Duration::from_millis(500);
    let run = run(options, 100.0, warmup, duration, &stop, &sink);
    tokio::time::timeout(Duration::from_secs(60), run)
        .await
        .expect("a run has an end")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cleave_target_reports_server_stats() {
    let fake = TestServer::start(Behaviour::default()).await;
    let report = run_short(&options(&fake, &fake.url)).await.unwrap();
    let placement = &report.placements[0];
    assert_eq!(
        (placement.name.as_str(), report.sampling.as_str()),
        ("together", "100/s")
    );
    assert!(placement.cpu_seconds_per_request.is_some() && placement.bytes_per_request == Some(0.0));
    assert_eq!(placement.cold_starts, Some(0));
    assert_eq!(
        (placement.errors, report.machine.same_host, report.interrupted),
        (0, true, false)
    );
    assert_eq!(
        placement
            .operations
            .iter()
            .map(|operation| operation.requests)
            .sum::<u64>(),
        placement.requests
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_target_reports_client_stats_only() {
    let fake = TestServer::start(Behaviour::default()).await;
    let closed = ClosedPort::reserve();
    let report = run_short(&options(&fake, &closed.url)).await.unwrap();
    let placement = &report.placements[0];
    assert_eq!(
        (placement.cpu_seconds_per_request, placement.bytes_per_request),
        (None, None)
    );
    assert!(report.notes[0].contains("unknown"), "{:?}", report.notes);
}

/// The API of one Cleave says nothing about another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_cleave_is_not_taken_for_the_target() {
    let fake = TestServer::start(Behaviour::default()).await;
    let other = TestServer::start(Behaviour::default()).await;
    let report = run_short(&options(&fake, &other.url)).await.unwrap();
    let placement = &report.placements[0];
    assert_eq!(
        (placement.name.as_str(), placement.cpu_seconds_per_request),
        ("target", None)
    );
    assert!(!report.has_traces());
    assert!(report.notes[0].contains("another server"), "{:?}", report.notes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn target_is_recognised_behind_a_proxy_or_tunnel() {
    let fake = TestServer::start(Behaviour {
        is_behind_proxy: true,
        ..Behaviour::default()
    })
    .await;
    let report = run_short(&options(&fake, &fake.url)).await.unwrap();
    assert_eq!(report.placements[0].name, "together");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_missed_thresholds() {
    let fake = TestServer::start(Behaviour::default()).await;
    let mut options = options(&fake, &fake.url);
    options.thresholds = ["errors<=0", "p50>1h", "apart.p99<1h"]
        .iter()
        .map(|text| text.parse().unwrap())
        .collect();
    let report = run_short(&options).await.unwrap();
    let held: Vec<bool> = report.thresholds.iter().map(|checked| checked.held).collect();
    assert_eq!(held, [true, false, false]);
}

#[test]
fn run_that_was_cut_short_meets_no_threshold() {
    let mut report = crate::reports::report::tests::comparison();
    (report.thresholds, report.interrupted) = (Vec::new(), true);
    check_thresholds(&mut report, &["p99<1h".parse().unwrap()]);
    assert_eq!(report.thresholds[0].found, "2.00 ms, but the run was cut short");
    assert!(report.summary().title.starts_with("Stopped early. "));
    assert_eq!(report.exit_code(), 3);
}

#[tokio::test]
async fn names_unreachable_target() {
    let fake = TestServer::start(Behaviour::default()).await;
    let mut options = options(&fake, &fake.url);
    let closed = ClosedPort::reserve();
    options.target = closed.url.clone();
    let error = format!("{:#}", run_short(&options).await.unwrap_err());
    assert!(
        error.contains(&closed.url) && error.contains("no connection"),
        "{error}"
    );
}

/// Returns options with a scenario that works without pages.
fn options_of_one_page(target: &str) -> Options {
    let one_page = "[[operations]]\nname = \"cart\"\nsteps = [{ path = \"/cart\" }]";
    Options {
        target: target.to_owned(),
        server: target.into(),
        scenario: Scenario::parse(one_page).unwrap(),
        arrivals: Arrivals::Poisson,
        users: 64,
        adds_users: false,
        seed: 7,
        thresholds: Vec::new(),
    }
}

/// The server answers 200 requests/s. The others wait, and are answered after the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overload_reports_capacity_not_schedule() {
    let fake = TestServer::start(Behaviour {
        service_time: Duration::from_millis(5),
        ..Behaviour::default()
    })
    .await;
    let mut options = options_of_one_page(&fake.url);
    options.thresholds = vec!["rate>350".parse().unwrap(), "rate>150".parse().unwrap()];
    let (_handle, stop) = stop::channel();
    let warmup = Duration::from_millis(500);
    let duration = Duration::from_secs(2);
    let sink: Sink = Arc::new(|_| {});
    let report = run(&options, 400.0, warmup, duration, &stop, &sink)
        .await
        .unwrap();
    let placement = &report.placements[0];
    assert!(placement.requests > 700 && placement.errors == 0, "{placement:?}");
    assert!(
        (180.0..=210.0).contains(&placement.answered_per_s),
        "{}",
        placement.answered_per_s
    );
    assert!(placement.overloaded);
    let held: Vec<bool> = report.thresholds.iter().map(|checked| checked.held).collect();
    assert_eq!(held, [false, true]);
    let warnings = report.warnings();
    assert!(
        warnings
            .iter()
            .any(|warning| warning.text.contains("the target is overloaded")),
        "{warnings:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_target_blames_nobody() {
    let closed = ClosedPort::reserve();
    let report = run_short(&options_of_one_page(&closed.url)).await.unwrap();
    assert_eq!(report.exit_code(), 1);
    assert!(!report.has_traces());
    assert!(!report.generator.limited);
    let json: serde_json::Value = serde_json::from_str(&report.to_json()).unwrap();
    let placement = &json["placements"]["target"];
    assert!(placement["requests"].as_u64() > Some(0), "{placement}");
    for field in ["latency_ns", "service_ns"] {
        assert!(placement[field].is_null(), "{field}");
    }
    assert!(placement["operations"][0]["latency_ns"].is_null());
    let text = report.to_document().to_text();
    assert!(text.contains("—") && !text.contains(" 0 ns"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_without_a_due_request_does_not_blame_the_target() {
    let fake = TestServer::start(Behaviour::default()).await;
    let options = Options {
        arrivals: Arrivals::Constant,
        ..options(&fake, &fake.url)
    };
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});

    let duration = Duration::from_millis(100);
    let report = run(&options, 1.0, Duration::ZERO, duration, &stop, &sink)
        .await
        .unwrap();

    let title = report.to_document().title;
    assert!(
        title.starts_with("No request was due") && title.contains("--rate"),
        "{title}"
    );
    assert_eq!(report.exit_code(), 1);
}
