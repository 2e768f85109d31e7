//! Live lists whose response arrives later than an event.

use cleave_chromium::{Chromium, Page};

use super::resilience::call;
use super::{map, run_scenario, screenshots_dir};
use crate::support::Home;

/// While `delays` is true, keeps the responses with lists of traces until the test releases them. Also collects the
/// events with traces.
const DELAY_LISTS: &str = "(() => {
    Object.assign(window, { delays: true, releases: [], announced: '' });
    const real = window.fetch;
    window.fetch = async (url, init) => {
        const response = await real(url, init);
        if (window.delays && ['traces', 'search'].some(list => String(url).startsWith(`/api/v1/${list}?`))) {
            await new Promise(release => window.releases.push(release));
        }
        return response;
    };
    delete window.SharedWorker;
    window.EventSource = class extends EventSource {
        constructor(url) {
            super(url);
            this.addEventListener('open', () => { window.listens = true; });
            this.addEventListener('traces', event => { window.announced += event.data; });
        }
    };
})()";

/// Hides the events of faults, and keeps each response with faults until another event has arrived.
const DELAY_FAULTS: &str = "(() => {
    const releases = [], real = window.fetch;
    window.fetch = async (url, init) => {
        const response = await real(url, init);
        if (url === '/api/v1/faults') await new Promise(release => releases.push(release));
        return response;
    };
    delete window.SharedWorker;
    window.EventSource = class extends EventSource {
        constructor(url) {
            super(url);
            this.addEventListener('faults', event => event.stopImmediatePropagation());
            this.addEventListener('nodes', () => releases.splice(0).forEach(release => setTimeout(release)));
        }
    };
})()";

/// Scenario: a user injects a fault and ends it between two snapshots, so that no event tells of it.
#[test]
#[ignore = "needs browser"]
fn fault_without_an_event_ends_on_the_map() {
    let home = Home::with(&["currency"]).start();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.add_init_script(DELAY_FAULTS).await;
        page.goto(&home.url()).await;
        map::freeze_and_release(&mut page, "currency").await;
    });
}

/// A trace finishes while a list is fetched: when its page opens, and when the user lets go of it.
pub(super) async fn keep_new_traces(home: &Home) {
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    page.add_init_script(DELAY_LISTS).await;
    for path in ["/traces", "/"] {
        page.goto(&format!("{}{path}", home.url())).await;
        page.wait_until("the stream", "window.listens").await;
        let first = call_before_response(&mut page, home).await;
        page.wait_for(&row(&first)).await;

        page.press(&row(&first)).await;
        let missed = call_and_wait_for_event(&mut page, home).await;
        page.evaluate("window.delays = true").await;
        page.release((0.0, 0.0)).await;
        page.mouse("mouseMoved", (0.0, 0.0), 0).await;
        // The press has scrolled to the row, which also pauses the list.
        page.evaluate("scrollTo(0, 0)").await;
        let last = call_before_response(&mut page, home).await;
        page.wait_for(&row(&missed)).await;
        page.wait_for(&row(&last)).await;

        let listed = page.attributes("tr", "data-trace").await;
        assert_eq!(listed[..3], [last, missed, first], "{path}");
    }
    let complaints = page.take_console_errors().await;
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// Makes a call after the server has answered the request for a list, and only then lets the page read the response.
/// Returns the trace id.
async fn call_before_response(page: &mut Page, home: &Home) -> String {
    page.wait_until("a response with a list", "window.releases.length > 0")
        .await;
    let id = call_and_wait_for_event(page, home).await;
    page.evaluate("window.delays = false; window.releases.splice(0).forEach(release => release())")
        .await;
    id
}

async fn call_and_wait_for_event(page: &mut Page, home: &Home) -> String {
    let id = call(home);
    let is_announced = format!("window.announced.includes('{id}')");
    page.wait_until("the event of the trace", &is_announced).await;
    id
}

fn row(id: &str) -> String {
    format!("tr[data-trace='{id}']")
}
