//! Comparison of two stored load tests, the progress of a running one, and the page of a deleted one.

use std::fs;

use cleave_chromium::Page;
use serde_json::json;

use super::gallery::Gallery;
use super::{cleave, report};
use crate::support::{Home, Req};

/// Answers the page's requests for the current load test with `window.shown`.
const FAKE_TEST: &str = "(real => { window.fetch = (url, init) => String(url).endsWith('/load-tests')
    ? Promise.resolve(Response.json({ test: window.shown })) : real(url, init) })(window.fetch.bind(window))";

/// Stores two runs as `cleave load` does. The second has twice the latency. The API compares no others.
pub(super) fn store_two(home: &Home) {
    let folder = home.load_runs();
    fs::create_dir_all(&folder).unwrap();
    for id in [1, 2] {
        let latency = json!({ "p50": id * 1_000_000, "p99": id * 4_000_000 });
        let timeline = [0, 1, 2, 0, 1, 2].map(|step| json!({ "p50_ns": id * 1_000_000 + step * 10_000 }));
        let report = json!({
            "schema": 1,
            "scenario": "shop",
            "rate_per_s": 100.0,
            "placements": { "together": { "requests": 3_000, "latency_ns": latency, "timeline": timeline } },
        });
        fs::write(folder.join(format!("{id}.json")), report.to_string()).unwrap();
    }
    let diff = |query: &str| {
        home.api
            .send(Req::get(&format!("/api/v1/load-runs/2/diff{query}")))
    };
    let missing = diff("?baseline=7").problem(404);
    assert!(missing.detail.contains("no stored run 7"), "{}", missing.detail);
    diff("").problem(400);
}

/// Selects the two runs in the list, compares them, and opens the address of the comparison again.
pub(super) async fn compare(page: &mut Page, url: &str) {
    cleave::visit(page, "load").await;
    for run in [2, 1] {
        page.click(&format!("tr[data-run='{run}'] [data-choose]")).await;
    }
    page.click("[data-action='compare-runs']").await;
    page.wait_for("iframe").await;
    let address = page.evaluate("location.pathname + location.search").await;
    assert_eq!(address, "/load/2?baseline=1");

    page.goto(&format!("{url}/load/2?baseline=1")).await;
    let result = &report::texts(page, "h1").await[0];
    assert!(
        result
            .starts_with("Worse than run 1 (tolerance 10 %): p50 of together is 2.00 ms instead of 1.00 ms"),
        "{result}"
    );
    let first_row = "Array.from(report.querySelector('tbody tr').cells, cell => cell.innerText)";
    let cells = report::wait_until(page, "the first row", first_row).await;
    let cells = cells.as_array().unwrap();
    assert_eq!(cells[..4], ["p50", "1.00 ms", "2.00 ms", "+1.00 ms"]);
    assert_eq!(cells.last().unwrap(), "regression");
    Gallery::new().take(page, "load-diff").await;
}

/// Follows a comparison whose interval narrows until it is stopped.
pub(super) async fn follow_comparison(page: &mut Page) {
    let running = |low: u64, high: u64| {
        let estimate = json!({ "placement": "apart", "added_ns": 2_000_000, "interval_ns": [low, high] });
        format!(
            "window.shown = {}",
            json!({ "state": "running", "estimates": [estimate] })
        )
    };
    let has_bar = |left: u32, right: u32| {
        format!(
            "!!document.querySelector('[data-estimate] i[style*=\"left: {left}%\"][style*=\"right: {right}%\"]')"
        )
    };
    page.evaluate(&running(0, 4_000_000)).await;
    page.evaluate(FAKE_TEST).await;
    cleave::visit(page, "load").await;
    page.wait_until("the first interval", &has_bar(0, 0)).await;

    page.evaluate(&running(1_000_000, 3_000_000)).await;
    page.wait_until("a narrower interval", &has_bar(25, 25)).await;
    let text = page.text("[data-estimate]").await;
    assert!(text.contains("+2.00 ms (+1.00 ms to +3.00 ms)"), "{text}");
    Gallery::new().take(page, "load-estimate").await;

    page.evaluate("Object.assign(window.shown, { state: 'failed', is_stopped: true, error: 'stopped' })")
        .await;
    let heading = page.text("[data-load='failed'] h2").await;
    assert!(
        heading.eq_ignore_ascii_case("Stopped without a result"),
        "{heading}"
    );
    assert!(page.texts("[data-estimate], .load-error").await.is_empty());
}

/// Opens the page of a run that is not stored. It shows the error as text.
pub(super) async fn open_deleted(page: &mut Page, url: &str) {
    page.goto(&format!("{url}/load/7")).await;
    let error = page.text("[data-face='error']").await;
    assert!(error.contains("no stored run 7"), "{error}");
}
