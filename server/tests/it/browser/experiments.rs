//! A running experiment belongs to the node: a reload and a second tab show it, and notice its end and its deletion.

use cleave_chromium::{Chromium, Page};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::{LoadTest, LoadWarningKind};
use serde_json::json;

use super::gallery::Gallery;
use super::resilience::run_off_thread;
use super::{report, run_scenario, screenshots_dir};
use crate::support::{Home, Req, wait_for};

const STOP: &str = "[data-action='stop-load']";

/// Starts a node whose scenario has one request, which crosses from `api` to `users`, and waits there.
pub(super) fn start_node(wait_ms: u32) -> Home {
    let home = Home::with(&[])
        .copies("guests/call-graph", &["api", "users"])
        .rules("[traces]\nsampling = \"all\"\n")
        .start();
    let scenario = format!(
        "[[operations]]\nname = \"log in\"\nsteps = [{{ path = \"/~api/call.users(sleep.{wait_ms}())\" }}]\n"
    );
    std::fs::write(home.rules_file().with_file_name("scenario.toml"), scenario).unwrap();
    home
}

/// Scenario: a user starts a long load test, stops it in another tab, measures again, and deletes both runs.
#[test]
#[ignore = "needs browser"]
fn load_test_is_the_same_after_a_reload_and_in_a_second_tab() {
    let home = start_node(0);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        // A window of its own, because the browser slows down the timers of a tab in the background.
        let mut second = chromium.open_incognito().await;
        second.goto(&home.url()).await;

        start_long_test(&mut page, &home).await;
        page.goto(&format!("{}/load", home.url())).await;
        wait_for_remaining_time(&mut page, "[data-load='running']").await;
        wait_for_remaining_time(&mut second, "[data-traffic='running']").await;
        Gallery::new().take(&mut second, "experiment-on-map").await;

        second.press_by_keyboard(&format!("[data-traffic] {STOP}")).await;
        second
            .wait_for("[data-traffic='finished']:focus [href='/load/1']")
            .await;
        report::wait_for_text(&mut page, "h1", "Stopped early").await;
        page.wait_for("[data-stopped]").await;

        measure_again(&mut page, &home).await;
        delete_in_other_tab(&mut page, &mut second, &home).await;
    });
}

async fn start_long_test(page: &mut Page, home: &Home) {
    page.goto(&format!("{}/load", home.url())).await;
    page.click(".load-form summary").await;
    for (name, text) in [
        ("rate", "20"),
        ("seconds", "3000"),
        ("warmup", "0"),
        ("thresholds", "p50<1us"),
        ("name", "<b>main"),
    ] {
        page.type_into(&format!("[name='{name}']"), text).await;
    }

    page.evaluate("[1, 2].forEach(() => document.querySelector('[data-action=start-load]').click())")
        .await;
    page.wait_for("[data-load='running']").await;
    wait_for_responses(home);
    assert_eq!(page.take_console_errors().await, [""; 0]);
}

fn wait_for_test(home: &Home, what: &str, is_awaited: impl Fn(&LoadTest) -> bool) {
    wait_for(what, || {
        let test = run_off_thread(|| home.api.fetch(&endpoints::LOAD_TEST)).test;
        test.as_ref()
            .is_some_and(&is_awaited)
            .then_some(())
            .ok_or_else(|| format!("{test:?}"))
    });
}

/// A test without a response is not stored.
fn wait_for_responses(home: &Home) {
    wait_for_test(home, "a measured response", |test| {
        test.run.is_none()
            && test
                .seconds
                .iter()
                .any(|second| !second.is_warmup && second.requests > 0)
    });
}

/// The test lasts 50 minutes.
async fn wait_for_remaining_time(page: &mut Page, card: &str) {
    let text = format!("document.querySelector(\"{card} [data-remaining]\").innerText");
    page.wait_until(
        "the remaining time",
        &format!("/^About 4\\d min \\d+ s left/.test({text})"),
    )
    .await;
    page.wait_for(&format!("{card} {STOP}")).await;
}

async fn measure_again(page: &mut Page, home: &Home) {
    page.click("[data-action='measure-again']:enabled").await;
    page.wait_for("[data-load='running']:focus").await;
    wait_for_responses(home);

    page.goto(&format!("{}/load/1", home.url())).await;
    wait_for_remaining_time(page, "[data-load='running']").await;
    assert_eq!(
        page.text("[data-load-title]").await,
        "Repetition of run 1 (load test)"
    );
    Gallery::new().take(page, "experiment-again").await;
    page.click(STOP).await;
    page.wait_until(
        "the page of the new run",
        "location.pathname + location.search === '/load/2'",
    )
    .await;

    let runs = run_off_thread(|| home.api.fetch(&endpoints::LOAD_RUNS)).items;
    assert_eq!(runs[0].name.as_deref(), Some("<b>main"));
    let mut warnings = runs[0].warnings.iter();
    assert!(
        warnings.any(|warning| warning.kind == LoadWarningKind::ThresholdMissed),
        "{runs:?}"
    );

    page.goto(&format!("{}/load/2?baseline=1", home.url())).await;
    report::wait_for_text(page, "h1", "There is no verdict").await;
    assert_no_figure_is_cut(page).await;
    Gallery::new().take(page, "experiment-stopped").await;
}

async fn delete_in_other_tab(page: &mut Page, second: &mut Page, home: &Home) {
    second.goto(&format!("{}/load", home.url())).await;
    second
        .wait_for("[data-action='open-report'][href='/load/2']")
        .await;
    let listed = second.text("tr[data-run='2']").await;
    assert!(
        listed.contains("Load test") && listed.contains("Stopped") && !listed.contains("threshold"),
        "{listed}"
    );
    assert_no_figure_is_cut(second).await;
    Gallery::new().take(second, "experiment-list").await;

    page.goto(&format!("{}/load/2", home.url())).await;
    page.wait_for("[data-stopped]").await;
    page.click("[data-action='delete-run']").await;
    let question = page.text(".confirm span").await;
    assert!(
        question.starts_with("Deletes run 2 “<b>main” (load test, "),
        "{question}"
    );
    page.click("[data-action='delete-run-really']").await;
    second
        .wait_until(
            "no link to run 2",
            "!document.querySelector('[href=\"/load/2\"]')",
        )
        .await;

    // As `cleave load rm` does.
    second.click("tr[data-run='1'] .row-link").await;
    second.wait_for("iframe").await;
    std::fs::remove_file(home.load_runs().join("1.json")).unwrap();
    let error = second.text("[data-face='error']").await;
    assert!(error.contains("no stored run 1"), "{error}");
    assert_eq!(
        second.texts("iframe, [data-action='measure-again']").await,
        [""; 0]
    );
}

/// On a phone, no table of the page or of its report is wider than its card.
async fn assert_no_figure_is_cut(page: &mut Page) {
    page.set_viewport(390, 844, 1.0).await;
    let fits = "(tables => tables.length > 0 && tables.every(table => table.parentNode.scrollWidth <= table.parentNode.clientWidth))
        ([...(document.querySelector('iframe')?.contentDocument ?? document).querySelectorAll('table')])";
    page.wait_until("tables that fit", fits).await;
}

/// Scenario: a user ranks the cuts without a mouse, reloads the map, and stops the ranking.
#[test]
#[ignore = "needs browser"]
fn ranking_is_started_and_stopped_by_keyboard_and_leaves_no_trace_on_the_map() {
    // With such requests, a ranking takes minutes, so it cannot end before it is stopped.
    let home = start_node(1_000);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;

        page.press_by_keyboard("[data-action='rank-cuts']").await;
        page.wait_for(&format!("[data-traffic='running']:focus {STOP}"))
            .await;
        wait_for("a trace of a side", || {
            let traces = run_off_thread(|| home.api.fetch(&endpoints::TRACES.with("experiments", true)));
            traces.items.first().map(drop).ok_or_else(|| "none".to_owned())
        });
        let own = run_off_thread(|| home.ingress.send(Req::get("/~users/")));

        page.goto(&home.url()).await;
        assert_eq!(
            page.text("[data-load-title]").await,
            "Running: ranking of the cuts"
        );
        page.press_by_keyboard(&format!("[data-traffic] {STOP}")).await;
        page.wait_until("the end", "!document.querySelector('[data-traffic=running]')")
            .await;
        let shown = page.text("[data-load-title], [data-stopped]").await;
        assert!(shown.starts_with("Stopped"), "{shown}");

        page.goto(&home.url()).await;
        let id = own.header("x-trace-id");
        page.wait_for(&format!(".recent [data-trace='{id}']")).await;
        assert_eq!(page.attributes(".recent tr", "data-trace").await, [id]);
        let edges = run_off_thread(|| home.api.fetch(&endpoints::EDGES)).items;
        assert_eq!(
            json!(Vec::from_iter(edges.iter().map(|edge| &edge.callee))),
            json!(["users"])
        );
    });
}
