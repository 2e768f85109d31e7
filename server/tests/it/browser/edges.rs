//! Actions on the edges page: reading the activity of an edge and choosing the period of the figures.

use cleave_chromium::Page;

const PERIOD: &str = "[data-action='period']";

/// Reads rate, errors, latency and a typical trace of the open edge.
pub(super) async fn read_activity(page: &mut Page) {
    page.wait_for(".costs-activity [data-example='typical']").await;
    let charts = page
        .texts(".costs-activity .activity-chart figcaption span:first-child")
        .await;
    assert_eq!(charts, ["calls", "errors, except returned ones", "p99"]);
}

/// Chooses the last hour, then two times, and returns to the newest requests. The address names the period, and the edge
/// stays open.
pub(super) async fn choose_period(page: &mut Page) {
    page.select_option(PERIOD, "60").await;
    page.wait_until(
        "the figures of the last hour",
        "location.search.includes('minutes=60') && /[1-9][\\d,]* requests? of this period/.test(document.querySelector('.top p').innerText)",
    )
    .await;
    page.wait_for(".costs-detail .steps tbody tr").await;
    page.select_option(PERIOD, "between").await;
    page.wait_until(
        "two times",
        "document.querySelectorAll('.period input').length === 2",
    )
    .await;
    page.wait_until("both in the address", "/from=\\d+&to=\\d+/.test(location.search)")
        .await;
    page.select_option(PERIOD, "").await;
    page.wait_until(
        "the newest requests",
        "location.search.startsWith('?edge=') && document.querySelector('.top p').innerText.startsWith('Rates')",
    )
    .await;
}
