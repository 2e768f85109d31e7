//! Actions on a trace: collapsing, zooming, changing the view, following a message, comparing.

use cleave_chromium::Page;

use super::gallery::Gallery;

/// Uses every view of the open trace.
pub(super) async fn look_around(page: &mut Page, gallery: &Gallery) {
    fold(page).await;
    zoom(page).await;
    for mode in ["flame", "sequence", "waterfall"] {
        page.click(&format!("[data-look='{mode}']")).await;
        let pressed = format!("[data-look='{mode}'][aria-pressed='true']");
        page.wait_for(&pressed).await;
        match mode {
            "flame" => {
                let is_drawn = "document.querySelector('.flame-canvas').getBoundingClientRect().height > 60";
                page.wait_until("the flame", is_drawn).await;
                gallery.take(page, "trace-flame").await;
            }
            "sequence" => {
                page.wait_for(".seq .seq-call.seq-crosses").await;
                gallery.take(page, "trace-sequence").await;
            }
            _ => page.wait_for("[data-span]").await,
        }
    }
    page.wait_for("[data-journey] .journey-name[aria-current]").await;
    compare(page, gallery).await;
}

/// Collapses all rows below the first one by keyboard, and expands them again.
async fn fold(page: &mut Page) {
    let rows = page.attributes("[data-span]", "data-span").await.len();
    page.evaluate("document.querySelector('.wf-stage').focus()").await;
    for (key, count) in [("Home", rows), ("ArrowLeft", 1), ("ArrowRight", rows)] {
        page.send_key(key).await;
        let shown = format!(
            "document.querySelectorAll('.wf-row').length >= {count} && (document.querySelectorAll('.wf-row').length === {count} || {count} !== 1)"
        );
        page.wait_until(&format!("{count} rows after {key}"), &shown)
            .await;
    }
}

/// Zooms in, which changes the URL, and resets the zoom.
async fn zoom(page: &mut Page) {
    page.type_char('w').await;
    page.wait_until("a zoom in the address", "location.search.includes('zoom=')")
        .await;
    page.type_char('0').await;
    page.wait_until("no zoom in the address", "!location.search.includes('zoom=')")
        .await;
}

/// Compares the trace with another one of the same request.
async fn compare(page: &mut Page, gallery: &Gallery) {
    let trace = page.attributes("code", "data-trace-id").await;
    page.click("[data-action='compare']").await;
    page.click("[data-compare]").await;
    page.wait_for("main[data-page='compare'] tr[data-path]").await;
    let paths = page.attributes("tr", "data-path").await;
    assert!(paths.iter().any(|path| path == "payment charge"), "{paths:?}");
    gallery.take(page, "compare").await;
    // The latest change of this test: from together to apart.
    page.click("[data-divided] li:first-child a").await;
    page.wait_until(
        "the traces before and after the change",
        "location.search.includes('from%3D') && !!document.querySelector(\"main[data-page='compare'] tr[data-path]\")",
    )
    .await;
    page.evaluate(&format!(
        "history.pushState(null, '', '/traces/{}'); dispatchEvent(new PopStateEvent('popstate'))",
        trace[0]
    ))
    .await;
    page.wait_for("main[data-page='trace'] [data-span]").await;
}
