//! Verifications of a fake shop.

use std::sync::Arc;

use cleave_load_generator::stop;
use cleave_load_generator::test_server::{Behaviour, TestServer};
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::api::placement::Mode;

use super::finding::FindingKind;
use super::*;

fn verify(fake: &TestServer, scenario: &str, visits: usize) -> Verify {
    let side = |name: &str| Side::parse(name, &format!("mode = \"{name}\"")).unwrap();
    Verify {
        options: Options {
            target: fake.url.clone(),
            server: fake.url.as_str().into(),
            scenario: Scenario::parse(scenario).unwrap(),
            arrivals: Arrivals::Poisson,
            users: 1,
            adds_users: false,
            seed: 7,
            thresholds: Vec::new(),
        },
        sides: vec![side("together"), side("apart")],
        visits,
    }
}

async fn run_verify(verify: &Verify, stop: &Stop) -> anyhow::Result<VerifyReport> {
    let sink: Sink = Arc::new(|_| {});
    tokio::time::timeout(Duration::from_secs(60), run(verify, stop, &sink))
        .await
        .expect("a verification has an end")
}

#[tokio::test]
async fn equal_placements_have_no_findings() {
    // With cold starts, the fake lists a handler.
    let fake = TestServer::start(Behaviour {
        cold_requests: 1,
        ..Behaviour::default()
    })
    .await;
    let (_handle, stop) = stop::channel();
    let report = run_verify(&verify(&fake, cleave_load_generator::test_server::SHOP, 2), &stop)
        .await
        .unwrap();
    assert_eq!((report.findings.as_slice(), report.exit_code()), (&[][..], 0));
    assert_eq!(report.requests, 16);
    // Its pages, plus the one from which the values of `{product}` are read.
    assert_eq!(fake.requests(), 16 * 6 + 1);
    let notes = report.notes.join("\n");
    assert!(
        notes.contains("at least 15 visits") && notes.contains("traces are incomplete"),
        "{notes}"
    );
    assert_eq!(fake.puts(), [Mode::Together, Mode::Apart]);
    // The split-off process restarts for its second and its third replay, and in the middle of the latter.
    let overlays = fake.overlays();
    let kills = overlays.iter().filter(|overlay| overlay.killed.is_some());
    let sides: Vec<&str> = kills.map(|overlay| overlay.side.as_str()).collect();
    assert_eq!(sides, ["apart"; 3]);
}

#[tokio::test]
async fn late_answer_is_an_error() {
    const TIMEOUT: Duration = Duration::from_millis(500);
    let fake = TestServer::start(Behaviour {
        apart: TIMEOUT * 100,
        ..Behaviour::default()
    })
    .await;
    let (_handle, stop) = stop::channel();
    let scenario = "name = \"x\"\n[[operations]]\nname = \"cart\"\nsteps = [{ path = \"/cart\" }]\n";
    let mut verify = verify(&fake, scenario, 1);
    verify.options.scenario.timeout = TIMEOUT;
    let report = run_verify(&verify, &stop).await.unwrap();
    let [finding] = report.findings.as_slice() else {
        panic!("{:?}", report.findings);
    };
    assert_eq!(
        (finding.kind, finding.found.as_str()),
        (FindingKind::Error, "no response in time")
    );
    assert_eq!(finding.requests.as_ref().unwrap().first, "GET /cart");
}

#[tokio::test]
async fn stopped_verification_ends_its_sides() {
    let fake = TestServer::start(Behaviour::default()).await;
    let (handle, stop) = stop::channel();
    let sink: Sink = Arc::new(move |event| {
        if event.to_string().contains("`apart`") {
            handle.stop();
        }
    });
    let verify = verify(&fake, cleave_load_generator::test_server::SHOP, 2);
    let error = run(&verify, &stop, &sink).await.unwrap_err();
    assert!(error.to_string().contains("no result"), "{error:#}");
    assert!(!fake.has_sides());
}

#[test]
fn requests_leave_time_for_their_traces() {
    let ms = |sampling| interval(sampling).as_micros();
    assert_eq!(
        [ms("all"), ms("off"), ms("100/s"), ms("1/s")],
        [1_000, 1_000, 12_500, 50_000]
    );
}
