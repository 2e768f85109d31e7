//! The probe of the UI benchmark (`benches/benchmarks/ui/probe.js`) on every page that the benchmark opens.
//!
//! The benchmark runs rarely. This test fails as soon as a page no longer has what the probe needs.

use cleave_chromium::Chromium;

use super::malformed_trace::TRACE;
use super::{resilience, screenshots_dir};
use crate::support::Home;

const PROBE: &str = include_str!("../../../benches/benchmarks/ui/probe.js");

/// Calls every function of the probe. Each one fails with the name of what is missing.
pub(super) async fn call_all(home: &Home) {
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    page.add_init_script(PROBE).await;
    for (path, probe) in [
        ("/".to_owned(), "map"),
        (format!("/compare?a={TRACE}&b={TRACE}"), "compare"),
        (format!("/traces/{TRACE}"), "trace"),
    ] {
        page.goto(&format!("{}{path}", home.url())).await;
        let times = page.evaluate(&format!("probe.{probe}()")).await;
        assert!(times["answered"].is_number(), "{path}: {times}");
    }
    let bars = page.evaluate("probe.bars()").await;
    let is_visible = |length: usize| bars[length].as_f64().is_some_and(|px| px > 100.0);
    assert!(is_visible(2) && is_visible(3), "{bars}");
    for (text, result) in [("zzzz", "no matches"), ("deeper", "span 1 of ")] {
        let found = page.evaluate(&format!("probe.search('{text}')")).await;
        let found = found["result"].as_str().unwrap_or_default();
        assert!(found.starts_with(result), "{text}: {found}");
    }
    let windows = page.evaluate("probe.windows(6)").await;
    assert!(windows[1].as_u64().is_some_and(|count| count > 0), "{windows}");
    let memory = page.evaluate("probe.wasmBytes()").await;
    assert!(memory.as_u64().is_some_and(|bytes| bytes > 0), "{memory}");

    page.goto(&format!("{}/traces", home.url())).await;
    page.evaluate("probe.tail()").await;
    resilience::call(home);
    page.wait_until("the new trace in the list", "probe.delays.length > 0")
        .await;
}
