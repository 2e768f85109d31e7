//! No open page makes the node read stored traces again.

use std::time::Duration;

use cleave_chromium::Chromium;
use cleave_protocol::api::endpoints;

use super::resilience::run_off_thread;
use super::{run_scenario, screenshots_dir};
use crate::support::Home;
use crate::watching::{blocks_read, call, import};

/// Number of stored traces of handlers, and of another program.
const TRACES: u64 = 40;
/// Longer than pages and the node reuse a result without looking for new traces.
const REUSE: Duration = Duration::from_millis(2_100);

/// Lets the test run all timers of a page at once, and wait for the answers to its requests.
const PROBE: &str = "(() => {
    const { setInterval, clearInterval, fetch } = window;
    const timers = new Map();
    let pending = 0, answered = performance.now();
    window.setInterval = (tick, ms) => { const id = setInterval(tick, ms); timers.set(id, tick); return id; };
    window.clearInterval = id => { timers.delete(id); clearInterval(id); };
    window.fetch = (...request) => {
        pending++;
        return fetch(...request).finally(() => { pending--; answered = performance.now(); });
    };
    window.runTimers = () => { answered = performance.now(); timers.forEach(tick => tick()); };
    window.isQuiet = () => pending === 0 && performance.now() - answered > 200;
})()";

/// Scenario: each page stays open while one more trace arrives, and repeats all its requests.
#[test]
#[ignore = "needs browser; slow"]
fn open_pages_read_only_new_traces() {
    let home = Home::shop().start();
    import(&home, 1..TRACES + 1);
    (0..TRACES).for_each(|_| call(&home));
    let trace = format!("/traces/{}", home.api.fetch(&endpoints::TRACES).items[0].trace_id);
    let paths = [
        "/",
        "/edges",
        "/?show=cli..currency",
        "/edges?minutes=15",
        "/traces",
        "/traces?q={name=~\"currenc\"}",
        &trace,
        "/compare",
        "/handlers",
        "/handlers/currency",
        "/queues",
        "/queues/checkout.email",
        "/logs",
        "/nodes",
        "/load",
        "/learn",
        "/labs",
    ];

    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.add_init_script(PROBE).await;
        let mut costly = Vec::new();
        for path in paths {
            page.goto(&format!("{}{path}", home.url())).await;
            page.wait_for("h1, h2").await;
            tokio::time::sleep(REUSE).await;
            page.wait_until("the first answers", "isQuiet()").await;

            let before = run_off_thread(|| blocks_read(&home));
            page.evaluate("window.arrived = false; subscribeToEvents(name => arrived ||= name === 'traces')")
                .await;
            run_off_thread(|| call(&home));
            page.wait_until("the new trace", "arrived").await;
            page.evaluate("runTimers()").await;
            page.wait_until("the next answers", "isQuiet()").await;

            let blocks = run_off_thread(|| blocks_read(&home)) - before;
            if blocks >= TRACES / 4 {
                costly.push(format!("{path} has read {blocks} blocks"));
            }
        }
        assert!(costly.is_empty(), "{costly:#?}");
    });
}
