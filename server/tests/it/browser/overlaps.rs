//! A page stays true when something comes between an action and its result: a second click, another page, another tab
//! or a restart of the node.

use cleave_chromium::{Chromium, Page};
use serde_json::json;

use super::address::open;
use super::resilience::run_off_thread;
use super::true_state::{CONTROL, GONE, wait_text};
use super::{map, queues, run_scenario, screenshots_dir};
use crate::support::{Home, cleave, messages, send_request};

const RULES: &str = "[traces]\nsampling = 'all'\n[queue.orders]\nhandler = 'clerk'";
const LIST_CURRENCIES: &str = "/handlers/currency?function=currency.supported-currencies";
const CALL: &str = "[data-action='call']";

#[test]
#[ignore = "needs browser"]
fn pages_stay_true_when_actions_overlap() {
    let mut home = Home::with(&["currency", "ad"]).rules(RULES).start();
    queues::start_orders(&home);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.add_init_script(CONTROL).await;
        page.goto(&home.url()).await;

        call_once_and_follow_the_figures(&mut page).await;
        drop_reply_of_another_function(&mut page).await;
        stay_on_the_next_page_after_a_deletion(&mut page).await;
        keep_a_deleted_message_deleted(&mut page, &home).await;
        follow_the_placement_of_another_tab(&mut page).await;
        forget_what_the_node_has_forgotten(&mut page, &mut home).await;
    });
}

/// Holds back the response to the next change whose URL ends with a text, until [`release`]. Polls of that URL pass.
async fn hold(page: &mut Page, end: &str) {
    let script = format!(
        "delete window.release;
        void (window.answer = (url, real, method = 'GET') => method === 'GET' || !url.endsWith({}) ? null : real().then(async response => {{
            delete window.answer;
            const text = await response.text();
            await new Promise(release => window.release = release);
            return Object.assign(response, {{ text: async () => text }});
        }}))",
        json!(end)
    );
    page.evaluate(&script).await;
}

/// The page takes the response in microtasks, which all run before the next evaluation.
async fn release(page: &mut Page) {
    page.wait_until("the response", "!!window.release").await;
    page.evaluate("release()").await;
}

async fn call_once_and_follow_the_figures(page: &mut Page) {
    open(page, LIST_CURRENCIES, CALL).await;
    assert_eq!(page.text("[data-fact='cpu']").await, "no sampled calls");
    page.wait_for("[aria-label='Log lines'] [data-face='empty']")
        .await;
    page.evaluate("window.asked = []; void (window.answer = url => void asked.push(url))")
        .await;

    page.click(CALL).await;
    page.wait_for("[data-answer]").await;
    let second_half = "new MouseEvent('click', { bubbles: true, cancelable: true, detail: 2 })";
    page.evaluate(&format!(
        "document.querySelector({}).dispatchEvent({second_half})",
        json!(CALL)
    ))
    .await;
    assert_eq!(
        page.evaluate("asked.filter(url => url.endsWith('/supported-currencies')).length")
            .await,
        1
    );

    wait_text(page, "[data-fact='cpu']", "estimated from 1 sampled").await;
    page.wait_until(
        "a request for the first log line",
        "(tick(), asked.some(url => url.includes('/logs')))",
    )
    .await;
}

async fn drop_reply_of_another_function(page: &mut Page) {
    hold(page, "/supported-currencies").await;
    page.click(CALL).await;
    page.select_option("[data-action='function']", "currency.convert")
        .await;
    page.wait_for("[id='field/amount/units']").await;

    release(page).await;
    assert_eq!(page.texts("[data-answer]").await, [""; 0]);
}

async fn stay_on_the_next_page_after_a_deletion(page: &mut Page) {
    open(page, "/handlers/ad", "[data-action='delete']").await;
    page.click("[data-action='delete']").await;
    page.wait_for("[data-action='delete-really']").await;
    hold(page, "/handlers/ad").await;
    page.click("[data-action='delete-really']").await;
    open(page, "/nodes", ".node-card").await;

    release(page).await;
    assert_eq!(page.evaluate("location.pathname").await, "/nodes");
}

async fn keep_a_deleted_message_deleted(page: &mut Page, home: &Home) {
    let id = run_off_thread(|| messages(home, "orders", "done")[0].id.to_string());
    open(
        page,
        &format!("/queues/orders/messages/{id}"),
        "main[data-page='message'] .facts",
    )
    .await;
    run_off_thread(|| cleave(&["queue", "delete", "orders", &id, "--server", &home.url()]).ok());
    page.evaluate("tick()").await;
    page.wait_for(GONE).await;

    // Another message changes the counters, so the page asks again.
    page.evaluate(
        "void (window.answer = url => !url.includes('/messages/') ? null : problem(503, 'unavailable').then(async response => {
            const text = await response.text();
            return Object.assign(response, { text: async () => (window.hasFailed = true, text) });
        }))",
    )
    .await;
    run_off_thread(|| home.api.send(send_request("orders", &json!({"text": "tea"}))));
    page.wait_until("the failed request", "window.hasFailed").await;
    assert_eq!(page.texts(GONE).await.len(), 1);
    page.evaluate("delete window.answer").await;
}

/// Another tab goes back to `together` before this one has seen its own change.
async fn follow_the_placement_of_another_tab(page: &mut Page) {
    open(page, "/", ".map[data-stale='false']").await;
    page.evaluate(
        "void (window.answer = (url, real, method) => {
            if (method !== 'PUT' || !url.endsWith('/placement')) return null;
            delete window.answer;
            const headers = { 'content-type': 'application/json' };
            return fetch(url, { method: 'PUT', headers, body: JSON.stringify({ mode: 'together' }) })
                .finally(() => window.isReplaced = true);
        })",
    )
    .await;

    page.click("[data-action='apart']").await;
    page.wait_until("the other change", "window.isReplaced").await;
    page.wait_for("[data-action='together'][aria-pressed='true']")
        .await;
    page.wait_for("[data-settled='true']").await;
}

async fn forget_what_the_node_has_forgotten(page: &mut Page, home: &mut Home) {
    open(page, "/?at=1000", GONE).await;
    assert!(!page.text("h1").await.starts_with("State at"));

    open(page, "/", ".map[data-stale='false']").await;
    map::open_menu(page, "currency").await;
    page.click("[data-move='currency on its own']").await;
    page.wait_for("[data-plan='done']").await;

    run_off_thread(|| {
        home.interrupt();
        home.restart_on_same_ports();
    });
    page.wait_until("the end of the change", "!document.querySelector('[data-plan]')")
        .await;
}
