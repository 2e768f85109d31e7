//! Reads the report that a page shows in a frame.
//!
//! The browser shows the beginning of a report before it has parsed the rest, and the page loads the report again when
//! its test ends. So every look at it waits for a complete document.

use cleave_chromium::{Chromium, Page};
use serde_json::Value;

use super::screenshots_dir;

/// Waits until the end of a load test opens its report, which takes longer than a usual wait.
pub(super) async fn wait_for_frame(page: &mut Page) {
    const TURNS_MAX: usize = 4;
    for _ in 0..TURNS_MAX {
        let ended = "(async () => { for (let at = 0; at < 250; at++) {
            if (document.querySelector('iframe, [data-load=failed]')) break;
            await new Promise(go => setTimeout(go, 100)); } return true })()";
        page.evaluate(ended).await;
    }
    page.wait_for("iframe").await;
}

/// Waits until an expression about the document `report` is truthy, and returns its value.
pub(super) async fn wait_until(page: &mut Page, what: &str, expression: &str) -> Value {
    let on_complete_report = format!(
        "(report => report.readyState === 'complete' && ({expression}))
            (document.querySelector('iframe').contentDocument)"
    );
    page.wait_until(what, &on_complete_report).await
}

/// Waits until an element of the report contains a text. A failure quotes the element and the page.
pub(super) async fn wait_for_text(page: &mut Page, selector: &str, text: &str) {
    let found = format!("report.querySelector({selector:?}).innerText");
    let has_text = format!(
        "{found}.includes({text:?}) || (() => {{ throw {found} + document.querySelector('main').innerText }})()"
    );
    wait_until(page, text, &has_text).await;
}

/// Waits for a matching element of the report, and returns the texts of all.
pub(super) async fn texts(page: &mut Page, selector: &str) -> Vec<String> {
    let all = format!("Array.from(report.querySelectorAll({selector:?}), found => found.innerText)");
    let what = format!("`{selector}` in the report");
    let found = wait_until(page, &what, &format!("{all}.length && {all}")).await;
    serde_json::from_value(found).unwrap()
}

#[tokio::test]
#[ignore = "needs browser"]
async fn half_of_a_report_is_not_read() {
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    let write_in_two_parts = "{
        const report = document.body.appendChild(document.createElement('iframe')).contentDocument;
        report.write('<h2>first</h2>');
        setTimeout(() => { report.write('<h2>second</h2>'); report.close() }, 500);
    }";
    page.evaluate(write_in_two_parts).await;

    assert_eq!(texts(&mut page, "h2").await, ["first", "second"]);
}
