//! Measurements against a fake shop and a fake API.

use std::sync::Arc;

use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::{self, Stop};
use cleave_load_generator::test_server::shop_scenario;
use cleave_load_generator::test_server::{Behaviour, TestServer};
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::api::Build;
use parking_lot::Mutex;

use super::*;

async fn shop() -> TestServer {
    TestServer::start(Behaviour {
        together: Duration::from_millis(20),
        apart: Duration::from_millis(20),
        handlers: vec!["cart", "catalog", "frontend"],
        ..Behaviour::default()
    })
    .await
}

async fn scale(
    fake: &TestServer,
    handler: &str,
    replicas: u32,
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<Report> {
    let options = Options {
        target: fake.url.clone(),
        server: fake.url.as_str().into(),
        scenario: shop_scenario(),
        arrivals: Arrivals::Poisson,
        users: 8,
        adds_users: false,
        seed: 7,
        thresholds: Vec::new(),
    };
    let plan = ScalePlan {
        handler: handler.parse().unwrap(),
        replicas,
        children_max: 64,
        budget_ns: 0,
        warmup_ns: 20_000_000,
        // A block without a response is an error, so it outlasts a pause of a busy machine.
        block_ns: 1_100_000_000,
    };
    options
        .compare(String::new(), stop, sink, async |lease| {
            run(&options, &plan, lease).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_placement_starts_once_and_is_measured() {
    let fake = shop().await;
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let report = scale(&fake, "catalog", 3, &stop, &sink).await.unwrap();
    assert_eq!(report.to_document().build, Some(Build::Release));
    let json = report.to_json();
    let fields: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(fields["comparisons"][2]["with"], "3 × everything");
    assert_eq!(
        (&fields["handler"], &fields["users"]),
        (&"catalog".into(), &8.into())
    );

    let stored = Report::from_json(json.as_bytes()).unwrap();
    assert_eq!(stored.placements[0].name, "one process");
    let scale = stored.scale.as_ref().unwrap();
    let measured = scale.variants[2].throughput_per_core / scale.variants[4].throughput_per_core;
    let headline = format!(
        "3 × catalog instead of 3 × monolith: {} times",
        cleave_report::format::significant(measured)
    );
    assert!(
        stored.summary().title.starts_with(&headline),
        "{:?}",
        stored.summary()
    );
    let placements: Vec<&str> = scale
        .variants
        .iter()
        .map(|variant| variant.placement.as_str())
        .collect();
    let expected = [
        "together",
        "apart, cart ×1, catalog ×1, frontend ×1",
        "apart, cart ×1, catalog ×3, frontend ×1",
        "apart, cart ×3, catalog ×3, frontend ×3",
        "groups [cart, catalog, frontend], cart ×3, catalog ×3, frontend ×3",
    ];
    assert_eq!(placements, expected);
    for variant in &scale.variants {
        assert!(variant.requests > 0 && variant.errors == 0, "{variant:?}");
    }
    assert_eq!((report.rounds, report.interrupted), (1, false));
    assert_eq!((fake.puts().len(), fake.has_sides()), (VARIANTS.len(), false));
    assert!(report.notes[0].contains("allow more time"), "{:?}", report.notes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_ends_the_sides() {
    let fake = shop().await;
    let (handle, stop) = stop::channel();
    let handle = Mutex::new(Some(handle));
    let sink: Sink = Arc::new(move |event| {
        if matches!(event, Event::Phase(text) if text.starts_with("3 × catalog, round")) {
            handle.lock().take().unwrap().stop();
        }
    });
    let error = scale(&fake, "catalog", 3, &stop, &sink).await.unwrap_err();
    assert!(error.to_string().contains("stopped before"), "{error:#}");
    let puts = fake.puts();
    assert!(puts.contains(&Mode::Apart), "{puts:?}");
    assert!(!fake.has_sides());
}

#[tokio::test]
async fn impossible_measurements_are_refused_at_once() {
    let fake = shop().await;
    let (_handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    for (handler, replicas, expected) in [
        ("catalogue", 2, "did you mean `catalog`?"),
        ("catalog", 1, "use at least `catalog=2`"),
        ("catalog", 22, "use at most `catalog=21`"),
    ] {
        let error = scale(&fake, handler, replicas, &stop, &sink).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error:#}");
    }
    assert!(fake.puts().is_empty());
}
