//! The figures of the pages for an application with a known call graph: three web handlers that call each other.
//!
//! A request to `api` calls `notes` once by HTTP, and `users` twice by HTTP and once by WIT.

use cleave_chromium::{Chromium, Page};
use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::load_runs::LoadRun;
use cleave_protocol::api::load_tests::LoadSummary;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::format::duration;
use cleave_protocol::http_call;
use serde_json::{Value, json};

use super::gallery::Gallery;
use super::resilience::run_off_thread;
use super::{cleave, map, report, run_scenario, screenshots_dir};
use crate::support::{Home, Req, wait_for};

const ALL: &str = "/~api/http.notes()http.users()http.users()call.users()";
const ONLY_NOTES: &str = "/~notes/";

/// Lets the comparison of the map's button end sooner, and keeps the request as the page made it.
const SHORTEN_LOAD_TEST: &str = "(real => { window.fetch = (url, init) => {
    if (init?.method !== 'POST' || !String(url).endsWith('/load-tests')) return real(url, init);
    window.asked = JSON.parse(init.body);
    const body = JSON.stringify({ ...window.asked, duration_s: 6, rate_per_s: 20, thresholds: ['p50<1us'] });
    return real(url, { ...init, body });
} })(window.fetch.bind(window))";

/// Scenario: a user tries Apart and Together, then splits one handler off and measures that.
#[test]
#[ignore = "needs browser"]
fn figures_are_measurements_of_the_current_placement_or_unknown() {
    let home = Home::with(&[])
        .copies("guests/call-graph", &["api", "notes", "users"])
        .rules("[traces]\nsampling = \"all\"\n")
        .start();
    let operation = |name: &str, path: &str| {
        format!(
            "[[operations]]\nname = \"{name}\"\nsteps = [{{ method = \"GET\", path = \"{path}\", status = 200 }}]\n"
        )
    };
    let scenario = operation("log in", "/~api/http.users()") + &operation("read a note", ONLY_NOTES);
    std::fs::write(home.rules_file().with_file_name("scenario.toml"), scenario).unwrap();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        let gallery = Gallery::new();
        read_first_call_apart(&mut page, &home, &gallery).await;
        read_edges_without_calls_together(&mut page, &home).await;
        split_users(&mut page, &home, &gallery).await;
        measure_split(&mut page, &home, &gallery).await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Sends requests, and returns the id of the first trace.
fn send(home: &Home, path: &str, count: usize) -> String {
    let responses: Vec<_> = (0..count)
        .map(|_| run_off_thread(|| home.ingress.send(Req::get(path))))
        .collect();
    assert!(responses.iter().all(|response| response.text() == "ok"));
    responses[0].header("x-trace-id").to_owned()
}

/// Waits until the rows have these texts in the given columns, in any order.
pub(super) async fn wait_rows(page: &mut Page, rows: &str, columns: &[usize], expected: Value) {
    let shown = format!(
        "Array.from(document.querySelectorAll({rows:?}), row => {columns:?}.map(at => row.cells[at].textContent.trim()))"
    );
    let is_same = format!("JSON.stringify({shown}.sort()) === JSON.stringify({expected}.sort())");
    let check = format!("{is_same} || (() => {{ throw JSON.stringify({shown}) }})()");
    page.wait_until(&format!("the rows {expected}"), &check).await;
}

/// The wait for the connection is a row of its own, and no part of the encoding.
async fn read_first_call_apart(page: &mut Page, home: &Home, gallery: &Gallery) {
    run_off_thread(|| home.place(&json!({ "mode": "apart", "delay": "5ms" })));
    let id = send(home, ALL, 6);
    send(home, ONLY_NOTES, 3);
    let call = wait_for("a call that opened a connection", || {
        let found = run_off_thread(|| home.api.send(Req::get(&format!("/api/v1/traces/{id}"))));
        let rows = found
            .status
            .is_success()
            .then(|| found.expect::<TraceDetail>().spans);
        let mut spans = rows.into_iter().flatten().map(|row| row.span);
        let call = spans.find(|span| span.handler.as_str() == "api" && span.connect_ns() > 0);
        call.ok_or_else(|| found.text())
    });
    page.goto(&format!("{}/traces/{id}?span={}", home.url(), call.span_id))
        .await;
    page.wait_for("tr.stage-connect").await;
    let expected = json!([["wait for a new connection", duration(call.connect_ns())]]);
    wait_rows(page, "tr.stage-connect", &[1, 3], expected).await;
    let explanation = page.text("[data-stages='nine'] > p").await;
    assert!(explanation.starts_with(&format!("This call waited {} ", duration(call.connect_ns()))));
    gallery.take(page, "own-first-call").await;
}

/// Each edge has its row with its own calls. Nothing is known about their costs in the new placement.
async fn read_edges_without_calls_together(page: &mut Page, home: &Home) {
    cleave::visit(page, "edges").await;
    page.wait_until(
        "advice to merge",
        "document.querySelector('h1').innerText.startsWith('Merging')",
    )
    .await;
    run_off_thread(|| home.place(&json!({ "mode": "together", "delay": "5ms" })));
    let rows = [
        ("ingress-api", vec!["6"]),
        ("ingress-notes", vec!["3"]),
        ("api-notes", vec!["6"]),
        ("api-users", vec!["6", "12"]),
    ];
    for (edge, calls) in rows {
        let expected = calls
            .iter()
            .map(|calls| json!([calls, "–", "–", "split: unknown"]));
        wait_rows(
            page,
            &format!("tr[data-edge='{edge}']"),
            &[2, 5, 7, 9],
            expected.collect(),
        )
        .await;
    }
    assert_eq!(page.text("h1").await, "5 edges");
    let mut interfaces = page.texts("tr[data-edge='api-users'] .edge-interface").await;
    interfaces.sort();
    assert_eq!(interfaces, ["HTTP", "test:graph/work"]);

    // Two edges have this caller and interface. Only this one opens, and only its traces are found.
    page.click("tr[data-edge='ingress-notes'] .row-link").await;
    page.wait_for(".costs-detail").await;
    assert_eq!(page.texts(".costs-detail").await.len(), 1);
    let overheads = page.texts(".costs-detail .prices td:nth-child(2)").await;
    assert!(
        overheads.len() == 5 && overheads.iter().all(|text| text.starts_with('≈')),
        "{overheads:?}"
    );
    page.click("[data-action='edge-traces']").await;
    page.wait_for("tr[data-trace]").await;
    assert_eq!(page.texts("tr[data-trace]").await.len(), 3);
}

/// Waits until the API has so many requests of the placement. Returns the overhead of `api → users` by HTTP and by WIT.
fn overheads_of_users(home: &Home, requests: u32) -> [u64; 2] {
    wait_for("the calls of all requests", || {
        let costs: EdgeCosts = run_off_thread(|| home.api.get("/api/v1/edges/costs"));
        let overhead = |is_http: bool, calls: u32| {
            let mut edges = costs.edges.iter().filter(|edge| edge.callee.as_str() == "users");
            let edge = edges.find(|edge| (edge.interface.to_string() == http_call::INTERFACE) == is_http)?;
            let sample = edge.sample.as_ref().filter(|sample| sample.calls == calls)?;
            Some(sample.overhead_p50_ns)
        };
        let both = overhead(true, 2 * requests).zip(overhead(false, requests));
        both.map(<[u64; 2]>::from).ok_or_else(|| format!("{costs:?}"))
    })
}

/// "Before" is from this placement, and "measured" waits for calls, although calls over QUIC are stored.
async fn split_users(page: &mut Page, home: &Home, gallery: &Gallery) {
    let prediction_has =
        |text: &str| format!("document.querySelector('[data-move]').innerText.includes({text:?})");
    cleave::visit(page, "map").await;
    map::open_menu(page, "users").await;
    page.wait_until(
        "a prediction without a measurement",
        &prediction_has("not measured yet"),
    )
    .await;
    send(home, ALL, 5);
    let [http, wit] = overheads_of_users(home, 5).map(duration);
    // The page has the same report when it fetches the next one.
    map::wait_new_costs(page).await;
    page.wait_until("a prediction of more overhead", &prediction_has("with +"))
        .await;
    page.click("[data-move='users on its own']").await;
    page.wait_for("[data-plan='done']").await;
    map::wait_new_costs(page).await;
    let rows = "tr[data-outcome='api..users']";
    wait_rows(page, rows, &[1, 3], json!([[http, "not yet"], [wit, "not yet"]])).await;

    send(home, ALL, 4);
    let measured = overheads_of_users(home, 4);
    assert!(
        measured.iter().all(|ns| *ns >= 10_000_000),
        "the delay is 5 ms each way: {measured:?}"
    );
    let [http_now, wit_now] = measured.map(duration);
    let expected = json!([[http, http_now, "8 calls"], [wit, wit_now, "4 calls"]]);
    wait_rows(page, rows, &[1, 3, 4], expected).await;
    map::check_lines(page).await;
    assert_in_window(page, "[data-action='see-cost']").await;
    gallery.take(page, "own-split").await;
}

/// The button measures only the operation that uses `users`, and opens the report with its picture.
async fn measure_split(page: &mut Page, home: &Home, gallery: &Gallery) {
    page.evaluate(SHORTEN_LOAD_TEST).await;
    page.click("[data-action='see-cost']").await;
    page.wait_for("[data-traffic='running']").await;
    page.wait_until("the request for the run", "!!window.asked").await;
    let asked = page
        .evaluate("[window.asked.focus, window.asked.compare.map(side => side.name)]")
        .await;
    assert_eq!(asked, json!([true, ["together-5ms", "users-apart-5ms"]]));
    report::wait_for_frame(page).await;
    // The costs are there while the faults still run.
    page.wait_for("[data-benefits]").await;
    report::wait_for_text(page, "body", "What users-apart-5ms brings").await;
    let has_warning = "!!report.querySelector('h1 + .warning')";
    report::wait_until(page, "the warning below the headline", has_warning).await;
    let run = run_off_thread(|| home.api.list::<LoadRun>("/api/v1/load-runs"))[0].id;
    let summary: LoadSummary = run_off_thread(|| home.api.get(&format!("/api/v1/load-runs/{run}/summary")));
    assert_eq!(report::texts(page, "h1").await, [summary.title]);
    assert_eq!(report::texts(page, ".bars h2").await, ["log in"]);
    let times = [summary.answers[0].base_ns, summary.answers[0].other_ns].map(|ns| duration(ns.unwrap()));
    assert_eq!(report::texts(page, ".bars .num").await, times);
    gallery.take(page, "own-measured").await;
    // The frame grows with a folded part.
    let height = "document.querySelector('iframe').offsetHeight";
    let unfold = format!(
        "window.folded = {height}, report.querySelectorAll('details').forEach(part => part.open = true), true"
    );
    report::wait_until(page, "the folded parts", &unfold).await;
    page.wait_until("a taller frame", &format!("{height} > window.folded + 500"))
        .await;

    cleave::visit(page, "load").await;
    page.wait_for("[data-load='finished'] [data-action='open-report']")
        .await;
    let listed = page.text(&format!("tr[data-run='{run}']")).await;
    assert!(
        listed.contains("threshold missed") && listed.contains("users-apart-5ms"),
        "{listed}"
    );
    page.select_option("[name='subject']", "split").await;
    page.type_into("[name='handlers']", "users").await;
    let has_option = "document.querySelector('[data-command]').innerText.includes('--split=users')";
    page.wait_until("the equivalent command", has_option).await;
    gallery.take(page, "own-load").await;
}

/// Asserts that an element can be seen without scrolling.
async fn assert_in_window(page: &mut Page, selector: &str) {
    let is_seen = format!(
        "(element => {{
            scrollTo(0, 0);
            const box = element.getBoundingClientRect();
            return element.contains(document.elementFromPoint(box.left + 8, box.top + 8));
        }})(document.querySelector({selector:?}))"
    );
    page.wait_until(&format!("`{selector}` in the window"), &is_seen)
        .await;
}
