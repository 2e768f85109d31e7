//! From the button that ranks the cuts to the applied cut. The ranking is a stored one, so no verdict depends on noise.

use std::fs;

use cleave_chromium::{Chromium, Page};
use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use super::dropped_files::drop_files;
use super::gallery::Gallery;
use super::resilience::run_off_thread;
use super::{report, run_scenario, screenshots_dir};
use crate::support::{Home, Req, UserModules};

/// Keeps the request for a load test in `window.asked`. From then on, the test is `window.shown`.
const FAKE_TEST: &str = "(real => { window.fetch = async (url, init) => {
    if (!String(url).endsWith('/load-tests')) return real(url, init);
    if (init?.method !== 'POST') return window.asked ? Response.json({ test: window.shown }) : real(url, init);
    window.asked = JSON.parse(init.body);
    return Response.json(window.shown);
} })(window.fetch.bind(window))";

#[test]
#[ignore = "needs browser"]
fn chosen_cut_is_applied_unless_the_handlers_have_changed() {
    let home = Home::with(&[]).start();
    let folder = tempfile::tempdir().unwrap();
    let placement = || run_off_thread(|| home.api.fetch(&endpoints::PLACEMENT).desired.to_string());

    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        drop_files(&mut page, "h1", &UserModules::Web.write(folder.path(), 20)).await;
        page.click("[data-action='deploy']").await;
        page.click("[data-action='rank-deployed']:not([hidden])").await;
        run_off_thread(|| store_ranking(&home));

        follow_ranking(&mut page).await;
        read_report(&mut page, &home).await;

        page.wait_for("[data-action='name-rate']:disabled").await;
        page.press_by_keyboard("[data-action='show-cut']").await;
        page.wait_for("[data-cut='waiting']").await;
        assert!(page.texts("[data-action='apply-cut']").await.is_empty());
        page.evaluate("window.shown.state = 'finished'").await;
        let effect = page.text("[data-cut='proposed']").await;
        assert!(effect.contains("“Undo” goes back to “together”"), "{effect}");
        page.wait_for("[data-handler='pricing'].in-cut").await;
        assert_eq!(page.texts(".in-cut b").await, ["pricing"]);
        Gallery::new().take(&mut page, "ranking-cut").await;

        page.press_by_keyboard("[data-action='apply-cut']").await;
        page.wait_for("[data-cut='applied']").await;
        assert_eq!(placement(), "groups [pricing]");
        page.wait_for("[data-action='undo-cut']:focus").await;
        page.send_key("Enter").await;
        page.wait_for("[data-cut='proposed']").await;
        assert_eq!(placement(), "together");

        let [kiosk, _] = UserModules::Web.write(folder.path(), 2);
        drop_files(&mut page, "h1", &[kiosk]).await;
        page.click("[data-action='deploy']").await;
        let refusal = page.text("[data-cut='refused']").await;
        assert!(refusal.contains("kiosk has another version"), "{refusal}");
        assert!(page.texts("[data-action='apply-cut']").await.is_empty());

        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Stores run 1: a ranking of the node's handlers that chooses `pricing`.
fn store_ranking(home: &Home) {
    let handlers = home.api.fetch(&endpoints::HANDLERS).items;
    let modules = handlers
        .iter()
        .map(|handler| json!({ "name": handler.name, "version": handler.version }));
    let placement = json!({ "mode": "groups", "groups": [["pricing"]] });
    let cut =
        json!({ "cut": "pricing", "side": "pricing-apart", "placement": placement, "request_share": 0.1 });
    let verdict = json!({
        "decision": "split",
        "title": "Split off pricing.",
        "reason": "It has half of the CPU time.",
        "cuts": [{ "index": 0, "standing": "worthwhile", "reason": "it has half of the CPU time" }],
    });
    let report = json!({
        "schema": 1,
        "placements": { "together": { "requests": 100 }, "pricing-apart": { "requests": 100 } },
        "modules": Vec::from_iter(modules),
        "ranking": { "base": "together", "cuts": [cut], "verdict": verdict },
    });

    fs::create_dir_all(home.load_runs()).unwrap();
    fs::write(home.load_runs().join("1.json"), report.to_string()).unwrap();
}

/// Names a rate, and watches the progress of eight cuts until the run is stored.
async fn follow_ranking(page: &mut Page) {
    let estimate = |cut: i64| {
        json!({
            "operation": "ask for a quote",
            "placement": format!("pricing-with-tax{cut}-apart"),
            "added_ns": cut * 400_000,
            "interval_ns": [cut * 300_000 - 500_000, cut * 500_000],
            "pairs": 40,
        })
    };
    let estimates: Vec<Value> = (1..=8).map(estimate).collect();
    let running =
        json!({ "state": "running", "kind": "ranking", "started_unix_ms": 1, "estimates": estimates });
    page.evaluate(&format!("window.shown = {running}")).await;
    page.evaluate(FAKE_TEST).await;

    page.wait_for("[name='request']:focus").await;
    page.type_into("[name='size-for']", "many").await;
    page.click("[data-action='measure']").await;
    page.wait_for("[name='size-for']:focus ~ [role='alert']").await;
    page.type_into("[name='size-for']", "500").await;
    page.click("[data-action='measure']").await;
    page.wait_for("[data-estimate]").await;
    let asked = page
        .evaluate("[window.asked.rank, window.asked.more_options]")
        .await;
    assert_eq!(asked, json!([true, { "size-for": "500" }]));
    assert_eq!(page.texts("[data-estimate]").await.len(), 8);
    Gallery::new().take(page, "ranking-progress").await;

    // It stores its run before it injects the faults.
    page.evaluate("window.shown.run = 1").await;
}

async fn read_report(page: &mut Page, home: &Home) {
    page.wait_for("iframe").await;
    report::wait_for_text(page, "h1", "Split off pricing").await;

    for (format, media_type) in [("html", "text/html"), ("markdown", "text/markdown")] {
        let link = format!("document.querySelector('[data-action=save-{format}]').pathname");
        let path = page.evaluate(&link).await;
        let file = run_off_thread(|| home.api.send(Req::get(path.as_str().unwrap())));
        assert!(file.header("content-type").starts_with(media_type));
        assert!(file.text().contains("Split off pricing"), "{}", file.text());
    }
}
