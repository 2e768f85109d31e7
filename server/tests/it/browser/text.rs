//! Text in any script, the browser's translation, the way back to a list, and many tabs.

use cleave_chromium::{Chromium, Page};
use cleave_common::clock::Clock;
use http::Method;
use serde_json::{Value, json};

use super::resilience::run_off_thread;
use super::{run_scenario, screenshots_dir};
use crate::support::{Home, Req};

const TRACES: u64 = 150;
const STACK_TRACE: &str = "Traceback:\n  File \"库存.py\", line 7\nKeyError";

/// Replaces every text by `<font>` elements, as the translator of Chrome does, also texts that appear later. Accessible
/// names are translated too, because they must contain the visible text.
pub(super) const TRANSLATE: &str = "(() => {
    const translate = () => {
        const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
        const nodes = [];
        while (walker.nextNode()) nodes.push(walker.currentNode);
        for (const node of nodes.filter(node => node.data.trim() && !node.parentElement.closest('font, [translate=no]'))) {
            const font = document.createElement('font');
            font.textContent = `译${node.data}`;
            node.before(font);
            node.parentNode.removeChild(node);
        }
        for (const element of document.querySelectorAll('[aria-label]:not([aria-label^=译])'))
            element.ariaLabel = `译${element.ariaLabel}`;
    };
    translate();
    setInterval(translate, 50);
})()";

/// Scenario: a user of Chinese searches a trace with an input method, and reads translated pages in many tabs.
#[test]
#[ignore = "needs browser; slow"]
fn works_in_chinese_and_in_many_tabs() {
    let home = Home::with(&[]).start();
    import(&home, 1..=TRACES);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{}/traces", home.url())).await;
        return_to_list(&mut page).await;
        search_with_input_method(&mut page).await;
        read_stack_trace(&mut page).await;

        // A browser has six connections to a server. All these windows are visible.
        let mut others = Vec::new();
        for _ in 0..6 {
            let mut other = chromium.open().await;
            other.goto(&format!("{}/traces", home.url())).await;
            other.wait_for("tr[data-trace]").await;
            others.push(other);
        }
        page.close().await;
        let mut page = others.pop().unwrap();
        page.evaluate(TRANSLATE).await;
        run_off_thread(|| import(&home, TRACES + 1..=TRACES + 1));
        others[0]
            .wait_for(&format!("tr[data-trace='{:032x}']", TRACES + 1))
            .await;
        let headline = "document.querySelector('h1').innerText";
        page.wait_until(
            "a live figure",
            &format!("{headline} === '译151 traces, none failed'"),
        )
        .await;
        page.click("[data-nav='logs']").await;
        page.wait_until("another page", &format!("{headline} === '译Logs'"))
            .await;
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Imports traces of one span. The first one has an encoded path and an exception.
fn import(home: &Home, numbers: std::ops::RangeInclusive<u64>) {
    let text = |key: &str, text: &str| json!({ "key": key, "value": { "stringValue": text } });
    let now = Clock::system().unix_ns() - 1_000_000_000;
    let span = |number: u64| {
        let mut span = json!({
            "traceId": format!("{number:032x}"), "spanId": format!("{number:016x}"), "name": "GET /", "kind": 2,
            "startTimeUnixNano": (now + number).to_string(), "endTimeUnixNano": (now + 1_000_000).to_string(),
        });
        if number == 1 {
            span["name"] = json!("GET /product/%E8%8C%B6%E5%A3%B6");
            span["events"] =
                json!([{ "name": "exception", "attributes": [text("exception.stacktrace", STACK_TRACE)] }]);
        }
        span
    };
    let body = json!({ "resourceSpans": [{
        "resource": { "attributes": [text("service.name", "库存服务")] },
        "scopeSpans": [{ "spans": numbers.map(span).collect::<Vec<Value>>() }],
    }] });
    let response = home
        .api
        .send(Req::new(Method::POST, "/api/v1/traces/import").json(&body));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
}

async fn return_to_list(page: &mut Page) {
    page.wait_for("tr[data-trace]").await;
    page.wait_until("a long list", "(scrollTo(0, 3000), scrollY === 3000)")
        .await;
    page.evaluate("window.left = scrollY; document.querySelector('tr[data-trace] a').click()")
        .await;
    page.wait_for("main[data-page='trace'] [data-span]").await;
    page.evaluate("history.back()").await;
    // The browser corrects the position by a few pixels when content above arrives, so the unit is a row.
    let rows_off = "Math.abs(scrollY - left) / document.querySelector('tr[data-trace]').offsetHeight";
    page.wait_until("the old position", &format!("left > 2000 && {rows_off} < 0.5"))
        .await;
}

async fn search_with_input_method(page: &mut Page) {
    page.click("[data-query]").await;
    let unfinished = json!({ "text": "chahu", "selectionStart": 5, "selectionEnd": 5 });
    page.command("Input.imeSetComposition", unfinished).await;
    let enter = json!({ "type": "rawKeyDown", "key": "Enter", "windowsVirtualKeyCode": 229 });
    page.command("Input.dispatchKeyEvent", enter).await;
    page.command("Input.insertText", json!({ "text": "茶壶" })).await;
    assert_eq!(page.evaluate("location.search").await, "");
    page.send_key("Enter").await;
    page.wait_until(
        "one trace",
        "document.querySelectorAll('tr[data-trace]').length === 1",
    )
    .await;
    assert_eq!(page.text("tr[data-trace] .row-link").await, "GET /product/茶壶");
}

async fn read_stack_trace(page: &mut Page) {
    page.click("tr[data-trace] .row-link").await;
    page.click("[data-action='show-cause']").await;
    page.wait_for(".stack-trace [data-action='copy']").await;
    assert_eq!(page.text(".stack-trace pre").await, STACK_TRACE);
}
