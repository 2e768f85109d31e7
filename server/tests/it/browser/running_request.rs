//! A request that still runs: the pages show no duration for it, and follow it to its end without a reload.

use cleave_chromium::Chromium;
use cleave_common::clock::Clock;
use http::Method;
use serde_json::{Value, json};

use super::resilience::run_off_thread;
use super::{axe, run_scenario, screenshots_dir};
use crate::support::{Client, Home, Req};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const ROOT: &str = "00000000000000a0";

#[test]
#[ignore = "needs browser"]
fn follows_a_running_request_to_its_end() {
    let rules = "[otlp]\nlisten = \"127.0.0.1:0\"\n";
    let home = Home::with(&["currency"]).rules(rules).start();
    run_scenario(follow(&home));
}

async fn follow(home: &Home) {
    let start_ns = Clock::system().unix_ns();
    let send =
        |id, parent, duration_ns| run_off_thread(|| send_span(home, id, parent, start_ns, duration_ns));
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    send("00000000000000a1", ROOT, 1_000);
    send("00000000000000a2", ROOT, 2_000);

    // The page asks for the trace at first, and then four more times.
    page.goto(&format!("{}/traces/{TRACE}", home.url())).await;
    let requests =
        "performance.getEntriesByType('resource').filter(entry => entry.name.includes('/overview'))";
    page.wait_until("the last attempt", &format!("{requests}.length >= 5"))
        .await;
    page.wait_for("[data-finding='incomplete']").await;
    let header = page.text("main header").await;
    assert!(header.contains("2 spans with a missing parent"), "{header}");
    page.screenshot(&screenshots_dir().join("running-trace.png"))
        .await;
    axe::check(&mut page, "running-trace").await;

    let mut list = chromium.open().await;
    list.goto(&format!("{}/traces", home.url())).await;
    let words = "(document.querySelector('#heat-words')?.innerText ?? '')";
    list.wait_until(
        "no duration",
        &format!("{words}.includes('1 trace is not known')"),
    )
    .await;
    list.screenshot(&screenshots_dir().join("running-list.png")).await;

    send(ROOT, "", 3_000_000);
    list.wait_until("the duration", &format!("{words}.includes('median 3.00 ms')"))
        .await;
    list.close().await;
    page.wait_for(&format!("[data-span='{ROOT}']")).await;
    assert!(page.texts("[data-finding='incomplete']").await.is_empty());
}

fn send_span(home: &Home, id: &str, parent: &str, start_ns: u64, duration_ns: u64) {
    let span = json!({
        "traceId": TRACE, "spanId": id, "parentSpanId": parent, "name": "work", "kind": 1,
        "startTimeUnixNano": start_ns.to_string(), "endTimeUnixNano": (start_ns + duration_ns).to_string(),
    });
    let resource = json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "report" } }] });
    let body = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] });

    let status = home.api.get::<Value>("/api/v1/status");
    let otlp = Client::new(status["otlp"]["listen"].as_str().expect("the listener is open"));
    let response = otlp.send(Req::new(Method::POST, "/v1/traces").json(&body));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
}
