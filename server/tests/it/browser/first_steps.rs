//! The first five minutes with an application that has no scenario: from the first page to a trace across processes and
//! to the cost of a split, each in at most three clicks and without scrolling. Then the other tests of the Load page.

use cleave_chromium::{Chromium, Page};
use serde_json::json;

use super::gallery::Gallery;
use super::{cleave, report, run_scenario, screenshots_dir};
use crate::support::{Home, Req};

const PATH: &str = "/~api/call.users()";
const COUNT_CLICKS: &str = "window.clicks = 0; addEventListener('click', () => window.clicks++, true)";
const KEEP_REQUEST: &str = "(real => { window.fetch = (url, init) => {
    if (init?.method === 'POST' && String(url).endsWith('/load-tests')) window.asked = JSON.parse(init.body);
    return real(url, init);
} })(window.fetch.bind(window))";
const DESKTOP: (u32, u32) = (1440, 900);
const PHONE: (u32, u32) = (390, 800);

/// Scenario: a new user has opened one page of the application, and follows the steps of the first page.
#[test]
#[ignore = "needs browser"]
fn three_clicks_lead_to_a_trace_across_processes_and_to_the_cost() {
    let home = Home::with(&[])
        .copies("guests/call-graph", &["api", "users"])
        .rules("[traces]\nsampling = \"all\"\n")
        .start();
    assert_eq!(home.ingress.send(Req::get(PATH)).text(), "ok");
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        let gallery = Gallery::new();
        page.add_init_script(COUNT_CLICKS).await;
        page.goto(&home.url()).await;
        follow_a_request(&mut page).await;
        gallery.take(&mut page, "first-trace").await;
        page.goto(&home.url()).await;
        see_the_cost(&mut page).await;
        compare_placements(&mut page).await;
        read_other_reports(&mut page, &home).await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Waits until there are `count` such elements, and all of them can be seen without scrolling.
async fn wait_in_window(page: &mut Page, selector: &str, count: usize) {
    let is_seen = format!(
        "(scrollTo(0, 0), Array.from(document.querySelectorAll({selector:?})).filter(element => {{
            const box = element.getBoundingClientRect();
            return element.contains(document.elementFromPoint(box.right - 4, box.bottom - 6));
        }}).length >= {count})"
    );
    page.wait_until(&format!("{count} of `{selector}` in the window"), &is_seen)
        .await;
}

async fn follow_a_request(page: &mut Page) {
    for (width, height) in [PHONE, DESKTOP] {
        page.set_viewport(width, height, 1.0).await;
        wait_in_window(page, "[data-about], .first-steps li > .btn", 4).await;
    }
    page.click("[data-action='start-traffic']:enabled").await;
    page.click("[data-action='split']").await;
    let has_sent =
        "/^[1-9]\\d* requests sent, 0 failed/.test(document.querySelector('[data-sent]').innerText)";
    page.wait_until("answered requests", has_sent).await;
    page.wait_for("[data-handler='api'] .entry-mark").await;
    page.click("[data-action='crossing-trace']").await;
    page.wait_for("[data-span]").await;
    assert_eq!(page.evaluate("window.clicks").await, 3);
    page.click("[data-span][data-handler='users'] .wf-name").await;
    page.wait_for("[data-stages='nine']").await;
    let nodes =
        "Array.from(document.querySelectorAll('.lane-name'), lane => lane.textContent.split(' on node ')[1])";
    let differ = format!("(([caller, callee]) => callee && caller !== callee)({nodes})");
    page.wait_until("a call between two nodes", &differ).await;
    let numbered = "tr[data-step]:not(.stage-connect, .stage-outgoing, .stage-unexplained)";
    wait_in_window(page, numbered, 9).await;
    page.set_viewport(PHONE.0, PHONE.1, 1.0).await;
    page.click("[data-action='details']").await;
    wait_in_window(page, numbered, 9).await;
    page.set_viewport(DESKTOP.0, DESKTOP.1, 1.0).await;
}

/// The traffic still runs, and gives way to the measurement. `own_application` waits for the result of such a one.
async fn see_the_cost(page: &mut Page) {
    page.evaluate(KEEP_REQUEST).await;
    page.wait_for(".first-steps [data-action='stop-load']").await;
    page.click("[data-action='see-cost']").await;
    let measures = "document.querySelector('[data-traffic=running]').innerText.includes('round')";
    page.wait_until("the first round of the comparison", measures)
        .await;
    wait_in_window(page, "[data-traffic] .btn", 2).await;
    assert_eq!(page.evaluate("window.clicks").await, 1);
    let sides = page.evaluate("window.asked.compare.map(side => side.name)").await;
    assert_eq!(sides, json!(["together", "apart"]));
    page.click("[data-traffic] [data-action='stop-load']").await;
    // The page opens a report if the stop came late enough for one.
    let has_ended = "!document.querySelector('[data-traffic=running]')";
    page.wait_until("the end of the comparison", has_ended).await;
}

async fn compare_placements(page: &mut Page) {
    cleave::visit(page, "traces").await;
    page.click("main a[href='/compare']").await;
    page.click("[data-action='compare-placements']").await;
    page.wait_for("tr[data-path]").await;
    let sides = page.texts(".side-words").await;
    assert!(
        sides[0].contains("together") && sides[1].contains("apart"),
        "{sides:?}"
    );
}

/// Results that are no stored runs appear below the form.
async fn read_other_reports(page: &mut Page, home: &Home) {
    let scenario = format!("[[operations]]\nname = \"users\"\nsteps = [{{ path = \"{PATH}\" }}]\n");
    std::fs::write(home.rules_file().with_file_name("scenario.toml"), scenario).unwrap();
    page.goto(&format!("{}/load", home.url())).await;
    page.select_option("[name='subject']", "verify").await;
    page.type_into("[name='visits']", "1").await;
    page.click("[data-action='start-load']").await;
    report::wait_for_text(page, "h1", "apart").await;
}
