//! Everyday jobs, each without a detour: find the slowest checkout, find out why a request failed, measure a split, and
//! find anything by name.

use cleave_chromium::Page;
use serde_json::json;

use super::gallery::Gallery;
use super::{cleave, report};

/// Sorts the checkouts by duration, opens the slowest one, and reads what its longest call did.
pub(super) async fn find_slowest_checkout(page: &mut Page) {
    cleave::visit(page, "traces").await;
    page.type_into("[data-query]", "POST /cart/checkout").await;
    page.send_key("Enter").await;
    page.wait_until(
        "only checkouts",
        "(rows => rows.length > 0 && rows.every(row => row.innerText.includes('/cart/checkout')))([...document.querySelectorAll('tr[data-trace]')])",
    )
    .await;
    page.select_option("[data-action='sort']", "duration").await;
    page.wait_until(
        "the order in the address",
        "location.search.includes('sort=duration')",
    )
    .await;
    page.wait_for("tr[data-trace] .row-link").await;
    page.click("tr[data-trace] .row-link").await;
    page.click("[data-action='show-cause']").await;
    page.wait_for("main[data-page='trace'] [data-details]").await;
    // The details are visible without scrolling.
    let is_visible = "(box => box.top < innerHeight && box.bottom > 0)(document.querySelector('[data-details]').getBoundingClientRect())";
    page.wait_until("visible details", is_visible).await;
}

/// Opens a failed request and reads its status and the log line with the reason.
pub(super) async fn explain_failure(page: &mut Page) {
    cleave::visit(page, "traces").await;
    page.type_into("[data-query]", "{ status = error }").await;
    page.send_key("Enter").await;
    page.wait_for("tr[data-trace].failing .row-link").await;
    page.click("tr[data-trace].failing .row-link").await;
    page.wait_until(
        "the status in the title",
        "/returned 5\\d\\d|failed/.test(document.querySelector('main h1')?.innerText ?? '')",
    )
    .await;
    let line = page.text("[data-logs='trace'] .log-error .log-text").await;
    assert!(line.contains("page failed: "), "{line}");
}

/// Compares together with apart on the load page, and opens the report.
pub(super) async fn measure_split(page: &mut Page, gallery: &Gallery) {
    cleave::visit(page, "load").await;
    page.select_option("[name='subject']", "current-together").await;
    page.wait_until(
        "a command that writes the current placement",
        "document.querySelector('[data-command]')?.innerText.includes('cat > load-test/together-variant.toml')",
    )
    .await;
    page.select_option("[name='subject']", "together-apart").await;
    page.type_into("[name='rate']", "many").await;
    page.click("[data-action='start-load']").await;
    page.wait_for(".load-form [role='alert']").await;
    page.type_into("[name='rate']", "30").await;
    page.type_into("[name='seconds']", "20").await;
    page.wait_until(
        "the equivalent command",
        "document.querySelector('[data-command]')?.innerText.includes('--compare=together,apart --rate=30')",
    )
    .await;
    page.click("[data-action='start-load']").await;
    page.wait_for("[data-load='running'] .activity-chart").await;
    gallery.take(page, "load-running").await;
    report::wait_for_frame(page).await;
    report::wait_for_text(page, "body", "apart").await;
    gallery.take(page, "load-report").await;
}

/// Opens a queue through the search over everything.
pub(super) async fn search_everything(page: &mut Page) {
    page.evaluate(
        "dispatchEvent(new KeyboardEvent('keydown', { key: 'k', ctrlKey: true, cancelable: true }))",
    )
    .await;
    page.wait_for(".search-dialog[open] input").await;
    page.type_into("[data-global-search]", "checkout.email").await;
    page.wait_for("[data-found='queue'][aria-selected='true']").await;
    page.send_key("Enter").await;
    page.wait_for("main[data-page='queue']").await;
    assert_eq!(
        page.evaluate("location.pathname").await,
        json!("/queues/checkout.email")
    );
}
