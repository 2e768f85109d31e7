//! Work of the main thread per frame while a trace is panned, zoomed and hovered, from the browser's trace. Also
//! measures the memory of the page afterwards.

use std::collections::HashMap;

use cleave_chromium::Page;
use serde_json::{Value, json};

use super::page_load::number;
use crate::table::quantile;

pub const CATEGORIES: &str = "devtools.timeline,disabled-by-default-devtools.timeline,devtools.timeline.frame,\
     disabled-by-default-devtools.timeline.frame";
/// Distance of one wheel event in px, and the modifier key for zooming.
const WHEEL: f64 = 100.0;
const CTRL: u32 = 2;
/// Number of distant parts of the trace that are requested.
const WINDOWS: usize = 60;

/// Work per frame in ms, as CPU time of the thread and as elapsed time, which includes other threads.
pub struct Frames {
    pub by_interaction: Vec<(&'static str, Vec<(f64, f64)>)>,
}

impl Frames {
    /// Records frames while it moves around in the open trace.
    pub async fn record(page: &mut Page) -> Self {
        let bars = page.evaluate("probe.bars()").await;
        let [left, top, width, height] = [0, 1, 2, 3].map(|at| number(&bars[at]));
        let point = |x: f64, y: f64| (left + width * x, top + height * y);
        let mut by_hand = Vec::new();
        for hand in ["hover", "scroll", "zoom", "pan"] {
            page.start_tracing(CATEGORIES).await;
            match hand {
                "hover" => hover(page, point).await,
                "scroll" => scroll(page, point(0.6, 0.5)).await,
                "zoom" => zoom(page, point(0.6, 0.5)).await,
                _ => pan(page, point).await,
            }
            let record = page.stop_tracing().await;
            save_trace(hand, &record);
            by_hand.push((hand, frame_times(&record)));
        }
        Self {
            by_interaction: by_hand,
        }
    }

    /// Returns a quantile over all frames, as CPU time and as elapsed time.
    pub fn quantile(&self, q: f64) -> (f64, f64) {
        let all = || self.by_interaction.iter().flat_map(|(_, frames)| frames);
        let own: Vec<f64> = all().map(|(own, _)| *own).collect();
        let gone: Vec<f64> = all().map(|(_, gone)| *gone).collect();
        (quantile(&own, q), quantile(&gone, q))
    }
}

/// Saves the browser's trace next to the results, for the browser's own tools.
pub fn save_trace(hand: &str, record: &[Value]) {
    let folder = crate::directory();
    let file = folder.join(format!("ui-{hand}.json"));
    let written = std::fs::create_dir_all(&folder)
        .and_then(|()| std::fs::write(&file, json!({ "traceEvents": record }).to_string()));
    written.unwrap_or_else(|error| panic!("write `{}`: {error}", file.display()));
}

async fn hover(page: &mut Page, point: impl Fn(f64, f64) -> (f64, f64)) {
    for step in 0..240 {
        let at = f64::from(step) / 240.0;
        page.mouse("mouseMoved", point(at, (at * 7.0).fract()), 0).await;
    }
}

/// Scrolls down through many windows of rows and back.
async fn scroll(page: &mut Page, at: (f64, f64)) {
    for step in 0..240 {
        let by = if step < 180 { WHEEL * 2.0 } else { -WHEEL * 3.0 };
        wheel(page, at, by, 0).await;
    }
}

/// Zooms in until a span fills the width, and out again.
async fn zoom(page: &mut Page, at: (f64, f64)) {
    for step in 0..160 {
        wheel(page, at, if step < 80 { -WHEEL } else { WHEEL }, CTRL).await;
    }
}

/// Zooms in and drags the time axis in both directions.
async fn pan(page: &mut Page, point: impl Fn(f64, f64) -> (f64, f64)) {
    for _ in 0..20 {
        wheel(page, point(0.6, 0.5), -WHEEL, CTRL).await;
    }
    for drag in 0..4 {
        let (from, to) = if drag % 2 == 0 { (0.9, 0.4) } else { (0.4, 0.9) };
        page.mouse("mousePressed", point(from, 0.5), 1).await;
        for step in 0..60 {
            let at = from + (to - from) * f64::from(step) / 60.0;
            page.mouse("mouseMoved", point(at, 0.5), 1).await;
        }
        page.mouse("mouseReleased", point(to, 0.5), 1).await;
    }
}

async fn wheel(page: &mut Page, (x, y): (f64, f64), by: f64, modifiers: u32) {
    let event =
        json!({ "type": "mouseWheel", "x": x, "y": y, "deltaX": 0, "deltaY": by, "modifiers": modifiers });
    page.command("Input.dispatchMouseEvent", event).await;
}

/// Sums the tasks of the page's main thread between the starts of two frames, in ms.
pub fn frame_times(events: &[Value]) -> Vec<(f64, f64)> {
    let thread = |event: &Value| (event["pid"].as_u64(), event["tid"].as_u64());
    let at = |event: &Value| number(&event["ts"]);
    let begins = |event: &&Value| event["name"] == "BeginMainThreadFrame";
    let mut counts: HashMap<_, u32> = HashMap::new();
    for event in events.iter().filter(begins) {
        *counts.entry(thread(event)).or_default() += 1;
    }
    // Other windows draw nothing in the meantime.
    let main = counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .map(|(thread, _)| thread);
    let main = main.expect("the record has frames");
    let mut frames: Vec<f64> = events
        .iter()
        .filter(begins)
        .filter(|event| thread(event) == main)
        .map(at)
        .collect();
    frames.sort_by(f64::total_cmp);
    let mut work = vec![(0.0, 0.0); frames.len()];
    let tasks = events
        .iter()
        .filter(|event| event["name"] == "RunTask" && event["ph"] == "X");
    for task in tasks.filter(|task| thread(task) == main) {
        let end = at(task) + number(&task["dur"]);
        // A frame starts within the task that draws it. A task therefore belongs to the frame in which it ends.
        let frame = frames.partition_point(|begin| *begin <= end);
        if let Some(frame) = frame.checked_sub(1) {
            let gone = number(&task["dur"]);
            work[frame].0 += task["tdur"].as_f64().unwrap_or(gone) / 1e3;
            work[frame].1 += gone / 1e3;
        }
    }
    work
}

/// Returns the memory of the page's scripts and of its module, in MB.
pub async fn memory(page: &mut Page) -> (f64, f64) {
    page.command("Performance.enable", json!({})).await;
    let metrics = page.command("Performance.getMetrics", json!({})).await;
    let used = metrics["metrics"]
        .as_array()
        .and_then(|metrics| metrics.iter().find(|metric| metric["name"] == "JSHeapUsedSize"))
        .map(|metric| number(&metric["value"]));
    let module = number(&page.evaluate("probe.wasmBytes()").await);
    (used.expect("the browser knows its heap") / 1e6, module / 1e6)
}

/// Requests many distant parts of the trace. Returns the size of the largest response and the number of responses.
pub async fn largest_window(page: &mut Page) -> (f64, usize) {
    let largest_and_count = page.evaluate(&format!("probe.windows({WINDOWS})")).await;
    (
        number(&largest_and_count[0]),
        number(&largest_and_count[1]) as usize,
    )
}
