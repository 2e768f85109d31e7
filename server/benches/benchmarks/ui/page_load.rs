//! Time until a page is painted and responds to input, and the files that it loads. Each load uses a new window without
//! cache, so everything is fetched and compiled again.

use cleave_chromium::{Chromium, Page};
use serde_json::Value;

use super::{PROBE, frames};
use crate::table::{format_rounded, quantile};

/// One page load.
pub struct PageLoad {
    /// Times at which the page was painted and had responded to input, in ms.
    pub painted_ms: f64,
    pub ready_ms: f64,
    /// Resources that were fetched until then.
    pub resources: Vec<ResourceTiming>,
}

/// A fetched resource.
#[derive(serde::Deserialize)]
pub struct ResourceTiming {
    pub path: String,
    pub start: f64,
    pub end: f64,
    /// Bytes on the network, including headers.
    pub transferred: f64,
}

impl PageLoad {
    /// Opens a page in a new window. `probe` is the call that returns when the page is ready.
    pub async fn new(chromium: &mut Chromium, url: &str, probe: &str) -> (Self, Page) {
        let mut page = chromium.open_incognito().await;
        let result = open(&mut page, url, probe).await;
        let opened = Self {
            painted_ms: number(&result["drawn"]),
            ready_ms: number(&result["answered"]),
            resources: serde_json::from_value(result["answers"].clone()).expect("the probe's answers"),
        };
        (opened, page)
    }

    /// Returns the duration of the last API response with this path.
    pub fn response_ms(&self, end_of_path: &str) -> f64 {
        let found = self
            .resources
            .iter()
            .rfind(|resource| resource.path.ends_with(end_of_path));
        found.map_or(0.0, |resource| resource.end - resource.start)
    }

    /// Returns the transferred bytes of all files of the page, without API responses.
    pub fn total_transfer_bytes(&self) -> f64 {
        let files = self
            .resources
            .iter()
            .filter(|resource| !resource.path.starts_with("/api/"));
        files.map(|file| file.transferred).sum()
    }
}

/// Opens a page and returns the times of the probe. Panics with the reason if the page does not become ready.
async fn open(page: &mut Page, url: &str, probe: &str) -> Value {
    page.add_init_script(&format!("{PROBE}\nprobe.opened = probe.{probe};"))
        .await;
    page.start_navigation(url).await;
    page.wait_until("the probe", "!!window.probe?.opened").await;
    page.evaluate("probe.opened").await
}

/// Opens a page once more and saves the browser's trace.
pub async fn record(chromium: &mut Chromium, url: &str, probe: &str) {
    let mut page = chromium.open_incognito().await;
    page.start_tracing(frames::CATEGORIES).await;
    open(&mut page, url, probe).await;
    let record = page.stop_tracing().await;
    frames::save_trace("open", &record);
    page.close().await;
}

/// Opens a page several times. The last window stays open.
pub async fn measure_loads(
    times: usize,
    chromium: &mut Chromium,
    (url, probe): (&str, &str),
    mut before: impl AsyncFnMut() -> Option<String>,
) -> (Vec<PageLoad>, Page) {
    let mut all = Vec::with_capacity(times);
    loop {
        let address = before().await.unwrap_or_else(|| url.to_owned());
        let (opened, page) = PageLoad::new(chromium, &address, probe).await;
        all.push(opened);
        if all.len() == times {
            return (all, page);
        }
        page.close().await;
    }
}

/// Returns the median time until the pages responded, and a summary of the other values.
pub fn median(all: &[PageLoad]) -> (f64, String) {
    let ready: Vec<f64> = all.iter().map(|opened| opened.ready_ms).collect();
    let drawn: Vec<f64> = all.iter().map(|opened| opened.painted_ms).collect();
    let words = format!(
        "median of {}, worst {} ms; painted at {} ms",
        all.len(),
        format_rounded(quantile(&ready, 1.0)),
        format_rounded(quantile(&drawn, 0.5)),
    );
    (quantile(&ready, 0.5), words)
}

/// Summarizes the time of the API responses.
pub fn api_summary(all: &[PageLoad], end_of_path: &str) -> String {
    let taken: Vec<f64> = all.iter().map(|opened| opened.response_ms(end_of_path)).collect();
    format!(
        "`{}` {} ms",
        end_of_path.trim_start_matches('/'),
        format_rounded(quantile(&taken, 0.5))
    )
}

pub fn number(value: &Value) -> f64 {
    value
        .as_f64()
        .unwrap_or_else(|| panic!("{value} is not a number"))
}
