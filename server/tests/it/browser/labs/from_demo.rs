//! Labs that a user starts from their page, beside the shop of `cleave demo`.

use std::process::Command;

use cleave_chromium::{Chromium, Page};
use cleave_protocol::api::endpoints;
use serde_json::json;

use super::super::resilience::run_off_thread;
use super::super::{run_scenario, screenshots_dir};
use super::{complete_all, complete_step, deploy};
use crate::demo::DemoProcess;
use crate::support::{Client, Req, Slot, wait_for};

/// Runs a scenario on the first page of a new demo. Returns the output of the demo.
fn with_demo(scenario: impl AsyncFnOnce(&mut Page, &str), then: impl FnOnce(&Client)) -> String {
    let _slot = Slot::take();
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
    command.args([
        "demo",
        "--no-open",
        "--ui",
        "127.0.0.1:0",
        "--ingress",
        "127.0.0.1:0",
    ]);
    command.env("TMPDIR", directory.path());
    let mut demo = DemoProcess::start(command);
    let address = demo.wait_for_output("Cleave     http://");
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let (mut page, url) = (chromium.open().await, format!("http://{address}"));
        page.goto(&url).await;
        scenario(&mut page, &url).await;
    });
    then(&Client::new(&address));
    demo.output()
}

#[test]
#[ignore = "needs browser"]
fn lab_is_started_and_removed_without_warnings() {
    let scenario = async |page: &mut Page, url: &str| {
        page.goto(&format!("{url}/labs/paxos/1")).await;
        deploy(page).await;
        complete_step(page, "paxos", 1).await;
        page.click("[data-action='delete-lab']").await;
        page.wait_for("[data-action='deploy-lab']").await;
    };
    let output = with_demo(scenario, |api| {
        wait_for("only the queue of the shop to be listed", || {
            let queues = api.fetch(&endpoints::QUEUES).items;
            let are_of_shop = queues.iter().all(|queue| queue.name.as_str() == "checkout.email");
            are_of_shop.then_some(()).ok_or_else(|| format!("{queues:?}"))
        });
        let refused = api
            .send(Req::to(&endpoints::DEPLOY_LAB.at("zab")).json(&json!({})))
            .problem(404);
        assert!(
            refused.detail.contains("two-phase-commit, paxos, raft, gossip"),
            "{refused:?}"
        );
    });
    assert!(!output.contains("WARN"), "{output}");
}

/// Waits until a condition holds for the `text` of a response.
async fn wait_for_response(page: &mut Page, path: &str, condition: &str) {
    let expression = format!("fetch('{path}').then(response => response.text()).then(text => {condition})");
    page.wait_until(&format!("{condition} in {path}"), &expression)
        .await;
}

/// Notes the length of each renewal, also across a reload, and changes none. `prepareClosing()` holds back the next
/// periodic ones, which could arrive after the last one on a busy machine.
const RENEWAL_LOG: &str = "(() => {
    const fetchReal = window.fetch;
    const renewals = [];
    let isClosing = false;

    window.fetch = (url, init) => {
        if (init?.method !== 'PUT' || !String(url).includes('/lessons/')) return fetchReal(url, init);
        if (isClosing && !init.keepalive) return new Promise(() => {});

        const length = JSON.parse(init.body).expires_in_ms;
        if (init.keepalive) sessionStorage.leaseAtUnload = length;
        renewals.push(fetchReal(url, init).then(response => (response.ok && (window.lease = length), response)));
        return renewals.at(-1);
    };
    window.prepareClosing = () => (isClosing = true, Promise.allSettled(renewals).then(() => true));
})()";

/// The lease is long enough for a slow reload, and for a hidden tab whose timers no longer run.
async fn reload_and_hide(page: &mut Page) {
    page.evaluate("delete sessionStorage.leaseAtUnload").await;
    page.command("Page.reload", json!({})).await;
    let at_unload = page
        .wait_until("the reload", "sessionStorage.leaseAtUnload")
        .await;
    assert_eq!(at_unload, "90000");
    page.wait_for("[data-action='undo']").await;

    page.evaluate("void Object.defineProperty(document, 'hidden', { value: true, configurable: true })")
        .await;
    page.wait_until("a lease of 30 minutes", "window.lease === 1800000")
        .await;
    page.evaluate("delete document.hidden").await;
    page.wait_until("the usual lease", "window.lease === 90000").await;
}

/// Closes the page. The browser goes on until its last request has arrived.
async fn close_and_wait_for_expiry(page: &mut Page, url: &str) {
    let api = Client::new(url.trim_start_matches("http://"));
    let placement = || run_off_thread(|| api.fetch(&endpoints::PLACEMENT));
    assert!(placement().after_tour.is_some());

    page.wait_until("the last renewal", "prepareClosing()").await;
    page.goto("about:blank").await;
    wait_for("the lease to expire", || {
        let status = placement();
        let has_ended = status.after_tour.is_none() && status.actual == status.file;
        has_ended.then_some(()).ok_or_else(|| format!("{status:?}"))
    });
}

#[test]
#[ignore = "needs browser"]
fn changes_survive_a_reload_and_end_with_leaving_or_closing() {
    let scenario = async |page: &mut Page, url: &str| {
        page.add_init_script(RENEWAL_LOG).await;
        page.goto(&format!("{url}/labs/paxos/1")).await;
        deploy(page).await;
        page.wait_for("[data-action='do-1']").await;
        page.goto(&format!("{url}/labs")).await;
        page.wait_for("[data-lab='paxos'] [data-running]").await;
        assert_eq!(page.texts("[data-running]").await.len(), 1);

        page.click("[data-lab='paxos']").await;
        page.click("main header a[href='/']").await;
        page.wait_for("[data-banner='tour'] [data-action='end-labs']")
            .await;
        page.click("[data-nav='labs']").await;
        page.wait_for("[data-running]").await;
        page.click("[data-nav='learn']").await;
        wait_for_response(page, endpoints::HANDLERS.url(), "!text.includes('acceptor-')").await;

        page.goto(&format!("{url}/learn/8")).await;
        page.click("[data-action='do']").await;
        page.wait_for("[data-action='undo']").await;
        page.goto(&format!("{url}/learn/3")).await;
        page.wait_for("[data-action='undo']").await;
        reload_and_hide(page).await;
        close_and_wait_for_expiry(page, url).await;
    };
    with_demo(scenario, |_| ());
}

#[test]
#[ignore = "needs browser"]
fn demo_offers_a_topic_whose_subscribers_each_get_a_message() {
    let scenario = async |page: &mut Page, url: &str| {
        page.goto(&format!("{url}/queues")).await;
        page.click("[aria-label='Topics'] [data-action='deploy-lab']")
            .await;
        page.wait_for("[data-topic='news'] [data-action='publish']").await;
        page.wait_for("[data-action='delete-lab']").await;

        // The example ends with its page.
        let publish = "fetch('/api/v1/topics/news/messages', {
            method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ text: 'Hello' })
        }).then(response => response.ok)";
        assert_eq!(page.evaluate(publish).await, true);
        for subscriber in ["newsletter-1", "search-1"] {
            let logs = endpoints::HANDLER_LOGS.at(subscriber);
            wait_for_response(page, logs.url(), "text.includes('received Hello')").await;
        }
    };
    let output = with_demo(scenario, |_| ());
    assert!(!output.contains("WARN"), "{output}");
}

#[test]
#[ignore = "needs browser; soak: fifty participants need most of a core for minutes"]
fn every_lab_is_completed_in_full_size() {
    for _ in 0..std::env::var("CLEAVE_LAB_ROUNDS").map_or(1, |count| count.parse().expect("a number")) {
        with_demo(async |page: &mut Page, _: &str| complete_all(page).await, |_| ());
    }
}
