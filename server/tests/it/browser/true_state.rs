//! A page says what is so: after a failed request, when its subject is gone, and while the user is in the middle of an
//! action.

use cleave_chromium::{Chromium, Page};
use serde_json::json;

use super::address::{self, open};
use super::gallery::Gallery;
use super::resilience::{call, run_off_thread};
use super::{map, run_scenario, screenshots_dir};
use crate::support::{Home, cleave, messages};

/// `window.answer` can replace the responses of the API. `tick()` runs all timers that repeat, so no test waits for one.
pub(super) const CONTROL: &str = "(() => {
    const fetchReal = window.fetch;
    window.fetch = (url, init) => window.answer?.(String(url), () => fetchReal(url, init), init?.method) ?? fetchReal(url, init);
    window.problem = (status, code) => Promise.resolve(
        Response.json({ type: 'about:blank', title: 'Failed', status, code, detail: 'it has failed' }, { status }));

    const timers = new Map();
    const [start, stop] = [setInterval, clearInterval];
    window.setInterval = (act, ms) => (id => (timers.set(id, act), id))(start(act, ms));
    window.clearInterval = id => (timers.delete(id), stop(id));
    window.tick = () => timers.forEach(act => act());
})()";

pub(super) const GONE: &str = "[data-finding='gone']";
const AD_EDGE: &str = "tr[data-edge='frontend-ad']";

#[test]
#[ignore = "needs browser"]
fn pages_stay_true_beside_the_main_path() {
    let home = address::start();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.add_init_script(CONTROL).await;
        page.goto(&home.url()).await;

        cancel_drag(&mut page, &home).await;
        explain_disabled_call(&mut page).await;
        drop_data_of_earlier_filter(&mut page).await;
        hold_rows_of_edges(&mut page).await;
        change_policy_of_edge(&mut page).await;

        let together = call(&home);
        cancel_zoom(&mut page, &together).await;
        let together = follow_outcome_of_row(&mut page, &home, &together).await;
        move_by_keyboard(&mut page).await;
        name_what_a_kill_ends(&mut page).await;
        offer_other_placement(&mut page, &home, &together).await;
        notice_deletions(&mut page, &home, &together).await;
    });
}

async fn cancel_drag(page: &mut Page, home: &Home) {
    let generation = run_off_thread(|| home.placement().generation);
    let (x, y) = page.press(".map-handler[data-handler='cart']").await;
    page.mouse("mouseMoved", (x + 30.0, y + 30.0), 1).await;
    page.wait_for(".map-handler.dragged").await;
    page.send_key("Escape").await;
    page.wait_until("the end of the drag", "!document.querySelector('.dragged')")
        .await;

    page.mouse("mouseMoved", (x + 5.0, y), 1).await;
    page.release((x + 5.0, y)).await;
    assert_eq!(
        page.evaluate("location.pathname").await,
        "/",
        "the release is no click"
    );
    assert_eq!(run_off_thread(|| home.placement().generation), generation);
}

async fn cancel_zoom(page: &mut Page, trace: &str) {
    open(page, &format!("/traces/{trace}"), "[data-span]").await;
    let (x, y) = page.press(".waterfall-card canvas").await;
    page.mouse("mouseMoved", (x + 80.0, y), 1).await;
    page.wait_until("the zoom", "location.search.includes('zoom=')")
        .await;

    page.send_key("Escape").await;
    page.release((x + 80.0, y)).await;
    page.wait_until("the whole trace", "location.search === ''").await;
}

async fn explain_disabled_call(page: &mut Page) {
    open(
        page,
        "/handlers/currency?function=currency.convert",
        "[id='field/amount/units']",
    )
    .await;
    page.type_into("[id='field/amount/units']", "many").await;
    wait_text(
        page,
        "#call-obstacle",
        "To call, correct amount.units: enter a whole number",
    )
    .await;

    // No field of the form could show this error.
    page.type_into("#call-json", "7").await;
    wait_text(page, "#call-obstacle", "To call, correct the arguments").await;
    page.wait_for("[data-action='call']:disabled").await;
}

async fn drop_data_of_earlier_filter(page: &mut Page) {
    let lists = [
        ("/logs", ".log, [data-face='empty']", "level", "warn"),
        ("/traces", "tr[data-trace], .facet-value", "sort", "duration"),
        ("/edges", "tr[data-edge]", "period", "60"),
        ("/queues/orders?state=done", "tr[data-message]", "period", "60"),
        ("/?from=1000", "[data-part]", "period", "60"),
    ];

    for (address, data, control, value) in lists {
        open(page, address, data).await;
        page.evaluate("void (window.answer = () => problem(503, 'unavailable'))")
            .await;
        page.select_option(&format!("[data-action='{control}']"), value)
            .await;
        page.wait_for("[data-face='error']").await;
        assert_eq!(page.texts(data).await, Vec::<String>::new(), "{address}");
        page.evaluate("delete window.answer").await;
    }
}

async fn hold_rows_of_edges(page: &mut Page) {
    open(page, "/edges?sort=calls", AD_EDGE).await;
    let first = page.attributes("tr[data-edge]", "data-edge").await.remove(0);
    page.click(&format!("tr[data-edge='{first}'] td.num")).await;
    let order = page.attributes("tr[data-edge]", "data-edge").await;
    let last = json!(order.last());

    page.evaluate(&format!(
        "window.answer = (url, real) => !url.endsWith('/edges/costs') ? null : real().then(async response => {{
            const costs = await response.json();
            costs.edges.find(edge => `${{edge.caller}}-${{edge.callee}}` === {last}).calls = 987;
            return Response.json(costs);
        }});
        tick()"
    ))
    .await;
    wait_text(page, ".costs", "987").await;
    assert_eq!(page.attributes("tr[data-edge]", "data-edge").await, order);

    page.mouse("mouseMoved", (1.0, 1.0), 0).await;
    let is_first = format!("document.querySelector('tr[data-edge]').dataset.edge === {last}");
    page.wait_until("the new order", &is_first).await;
    page.evaluate("delete window.answer").await;
}

async fn change_policy_of_edge(page: &mut Page) {
    let policy = format!("{AD_EDGE} [data-action='edge-policy']");
    assert_eq!(page.text(&policy).await, "default");

    page.click(&policy).await;
    page.click(".costs-detail .policy-controls summary").await;
    page.select_option("[data-form='policy'] [name='breaker']", "on")
        .await;
    page.click("[data-action='apply-policy']").await;
    wait_text(page, &policy, "breaker").await;
    wait_text(page, "[data-policy-text]", "Circuit breaker after").await;
    Gallery::new().take(page, "edges-policy").await;
}

/// The outcome changes, and the number of spans does not. Returns the trace that is then the newest.
async fn follow_outcome_of_row(page: &mut Page, home: &Home, trace: &str) -> String {
    let row = format!("tr[data-trace='{trace}']");
    open(page, "/traces", &row).await;
    page.mouse("mouseMoved", (1.0, 1.0), 0).await;

    page.evaluate(
        "void (window.answer = (url, real) => !url.includes('/search?') ? null : real().then(async response =>
            new Response((await response.text()).replaceAll('\"outcome\":\"succeeded\"', '\"outcome\":\"dead\"'), response)))",
    )
    .await;
    // A new trace lets the page fetch its search again.
    let newest = call(home);
    page.wait_for(&format!("{row}.failing .row-error")).await;
    page.evaluate("delete window.answer").await;
    newest
}

async fn name_what_a_kill_ends(page: &mut Page) {
    let kill = "[data-node='currency'] [data-action='kill']";
    open(page, "/nodes", kill).await;
    page.click(kill).await;
    page.wait_for(".confirm").await;
    wait_text(page, ".confirm", "Simulates a crash of currency:").await;
}

async fn move_by_keyboard(page: &mut Page) {
    open(page, "/", ".map[data-stale='false']").await;
    map::open_menu(page, "currency").await;
    page.wait_for("[data-move='currency on its own']:focus").await;
    page.send_key("Enter").await;

    page.wait_for("[data-plan='done']").await;
    page.wait_for(".map-node[data-node='currency'][data-state='ready']")
        .await;
    page.wait_until_idle().await;
    assert_eq!(
        page.evaluate("document.activeElement.dataset.handler").await,
        "currency"
    );
}

/// The trace of the other placement is older than all that fit into the menu.
async fn offer_other_placement(page: &mut Page, home: &Home, together: &str) {
    for _ in 0..14 {
        let amount = json!([{ "currency": "EUR", "units": 1, "nanos": 0 }, "USD"]);
        run_off_thread(|| home.call("shop:currency/currency", "convert", &amount));
    }
    let newest = call(home);

    open(page, &format!("/traces/{newest}"), "[data-span]").await;
    page.click("[data-action='compare']").await;
    page.wait_for("[data-compare]").await;
    assert_eq!(
        page.attributes("[data-compare]", "data-compare").await[0],
        together
    );
    Gallery::new().take(page, "trace-compare-menu").await;
}

async fn notice_deletions(page: &mut Page, home: &Home, trace: &str) {
    let run = |arguments: &[&str]| {
        run_off_thread(|| cleave(&[arguments, &["--server", &home.url()]].concat()).ok())
    };

    open(
        page,
        &format!("/traces/{trace}"),
        &format!("[data-trace-id='{trace}']"),
    )
    .await;
    page.evaluate(
        "window.answer = url => url.includes('/traces/') ? problem(404, 'not-found') : null; tick()",
    )
    .await;
    wait_text(page, GONE, "This trace has expired").await;
    page.evaluate("delete window.answer").await;

    let id = run_off_thread(|| messages(home, "orders", "done")[0].id.to_string());
    open(
        page,
        &format!("/queues/orders/messages/{id}"),
        "main[data-page='message'] .facts",
    )
    .await;
    run(&["queue", "delete", "orders", &id]);
    page.evaluate("tick()").await;
    wait_text(page, GONE, "This message was deleted").await;

    open(page, "/edges?edge=frontend%20-%3E%20nobody", AD_EDGE).await;
    wait_text(page, GONE, "The edge frontend → nobody no longer exists").await;

    open(page, "/?show=frontend..ad", "[data-panel]").await;
    run(&["handler", "rm", "ad", "--force"]);
    wait_text(page, GONE, "The handler ad is not deployed").await;
}

pub(super) async fn wait_text(page: &mut Page, selector: &str, text: &str) {
    let has_text = format!(
        "document.querySelector({}).textContent.includes({})",
        json!(selector),
        json!(text)
    );
    page.wait_until(&format!("\"{text}\" in `{selector}`"), &has_text)
        .await;
}
