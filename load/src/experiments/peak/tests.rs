//! Peaks against a server that answers one request at a time.

use cleave_load_generator::progress::Sink;
use cleave_load_generator::stop::{self, Stop};
use cleave_load_generator::test_server::{Behaviour, TestServer};
use cleave_load_model::schedule::Arrivals;

use super::*;

const TWO_PAGES: &str = r#"
name = "pages"
[[operations]]
name = "home"
steps = [{ path = "/" }]
[[operations]]
name = "cart"
steps = [{ path = "/cart" }]
"#;

fn plan(operations: &[&str]) -> PeakPlan {
    PeakPlan {
        rate_per_s: 40.0,
        factor: 10.0,
        warmup_ns: 100_000_000,
        peak_ns: 1_000_000_000,
        operations: operations.iter().map(|name| (*name).to_owned()).collect(),
        compares_policies: false,
        sides: Vec::new(),
    }
}

fn options(server: &TestServer, scenario: &str) -> Options {
    Options {
        target: server.url.clone(),
        server: server.url.as_str().into(),
        scenario: Scenario::parse(scenario).unwrap(),
        arrivals: Arrivals::Constant,
        users: 1,
        adds_users: false,
        seed: 7,
        thresholds: Vec::new(),
    }
}

async fn run(options: &Options, plan: &PeakPlan, stop: &Stop, sink: &Sink) -> anyhow::Result<Report> {
    options
        .compare(String::new(), stop, sink, async |lease| {
            super::run(options, plan, lease).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_are_compared_on_sides_that_end_also_after_an_interruption() {
    for is_stopped in [false, true] {
        let fake = TestServer::start(Behaviour::default()).await;
        let plan = PeakPlan {
            compares_policies: true,
            peak_ns: 50_000_000,
            ..plan(&[])
        };
        let (handle, stop) = stop::channel();
        let sink: Sink = Arc::new(move |event| {
            if is_stopped && matches!(event, Event::Phase(phase) if phase.contains("at the peak")) {
                handle.stop();
            }
        });
        let report = run(&options(&fake, TWO_PAGES), &plan, &stop, &sink)
            .await
            .unwrap();
        let stored = Report::from_json(report.to_json().as_bytes()).unwrap();
        let sides = stored.peak.unwrap().sides;
        let sides: Vec<_> = sides
            .iter()
            .map(|side| (side.name.as_str(), side.policies))
            .collect();
        let all = [
            ("together without policies", Some(false)),
            ("together with policies", Some(true)),
        ];
        assert_eq!(sides, all[..2 - usize::from(is_stopped)]);
        assert_eq!(stored.plan, report.plan);
        let started: Vec<_> = fake.overlays().iter().map(|overlay| overlay.policies).collect();
        assert_eq!(started, [Some(false), Some(true)]);
        assert!(!fake.has_sides());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retried_request_counts_once() {
    let fake = TestServer::start(Behaviour {
        close_every: Some(2),
        ..Behaviour::default()
    })
    .await;
    let plan = PeakPlan {
        warmup_ns: 0,
        peak_ns: 50_000_000,
        ..plan(&[])
    };
    let options = options(
        &fake,
        &format!(
            "retries = 1\n{}",
            TWO_PAGES
                .replace("path =", "method = \"POST\", path =")
                .replace("\"/\"", "\"/currency\"")
        ),
    );
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let result = run(&options, &plan, &stop, &sink)
        .await
        .unwrap()
        .placements
        .remove(0);
    assert_eq!((result.errors, result.retries), (0, result.requests - 1));
    assert_eq!(result.requests + result.retries, fake.requests());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peak_fills_the_queues_until_they_are_worked_off() {
    let fake = TestServer::start(Behaviour {
        service_time: Duration::from_millis(5),
        ..Behaviour::default()
    })
    .await;
    let options = Options {
        target: fake.url.clone(),
        server: fake.url.as_str().into(),
        scenario: Scenario::parse(TWO_PAGES).unwrap(),
        arrivals: Arrivals::Constant,
        users: 500,
        adds_users: false,
        seed: 7,
        thresholds: vec!["cart.errors<=0".parse().unwrap()],
    };
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let plan = plan(&["cart", "home"]);
    let running = run(&options, &plan, &stop, &sink);
    let report = tokio::time::timeout(Duration::from_secs(60), running)
        .await
        .expect("a run has an end")
        .unwrap();
    let peak = report.peak.as_ref().unwrap();
    assert_eq!((peak.start_seconds, peak.end_seconds), (0.25, 1.25));
    assert_eq!(peak.sides.len(), 2);
    for (side, name) in peak.sides.iter().zip(["cart", "home"]) {
        assert_eq!(side.name, name);
        let times = [(&side.before, 10), (&side.during, 400), (&side.after, 30)];
        for (slice, expected) in times {
            assert!(slice.requests.abs_diff(expected) <= 5, "{name}: {slice:?}");
            assert_eq!(slice.errors, 0, "{name}");
        }
        assert!(side.messages_max() > 50, "{name}: {:?}", side.queue);
        assert!(
            peak.empty_after_seconds(side).is_some(),
            "{name}: {:?}",
            side.queue
        );
    }
    assert!(report.thresholds[0].held);
    let read = Report::from_json(report.to_json().as_bytes()).unwrap();
    assert_eq!((read.plan, read.peak.unwrap().sides.len()), (report.plan, 2));
}

#[test]
fn unknown_operation_has_a_suggestion() {
    let scenario = Scenario::parse(TWO_PAGES).unwrap();
    let sides = plan(&["home", "cart"]).scenarios(&scenario).unwrap();
    assert_eq!(sides[1].operations[0].name, "cart");
    let whole = plan(&[]).scenarios(&scenario).unwrap();
    assert_eq!((whole.len(), whole[0].weights()), (1, scenario.weights()));
    let error = plan(&["home", "card"]).scenarios(&scenario).unwrap_err().reason;
    assert!(
        error.contains("`card`") && error.contains("did you mean `cart`?"),
        "{error}"
    );
}
