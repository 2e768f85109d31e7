//! Frames of the picture in the lab Gossip, while a rumour spreads among its fifty participants.
//!
//! `tests/it/browser/labs.rs` uses the same selectors.

use std::process::Command;

use cleave_chromium::Chromium;

use super::frames::{CATEGORIES, frame_times, save_trace};
use super::page_load::number;
use crate::process::{Process, program};
use crate::table::{Bound, Row, format_rounded, quantile};

const PARTICIPANTS: usize = 50;

/// Counts the frames of ten seconds. Returns their rate, and the largest number of messages in one of them.
const COUNT_FRAMES: &str = "(async () => {
    const frame = () => new Promise(requestAnimationFrame);
    const [links, paths] = [document.getElementsByClassName('stage-message'), document.querySelectorAll('.stage-swarm path')];
    const messages = () => [...paths].reduce((sum, path) => sum + path.getAttribute('d').split('M').length - 1, links.length);
    const start = await frame();
    let [now, frames, most] = [start, 0, 0];
    while (now - start < 10000) [now, frames, most] = [await frame(), frames + 1, Math.max(most, messages())];
    return [frames * 1000 / (now - start), most];
})()";

/// Starts the labs, and measures the first step.
pub async fn row(chromium: &mut Chromium) -> Row {
    let directory = tempfile::tempdir().expect("a directory for the labs");
    let mut export = Command::new(program("cleave"));
    let exported = export
        .args(["demo", "--labs", "--export"])
        .arg(directory.path())
        .output();
    assert!(
        exported.is_ok_and(|output| output.status.success()),
        "the labs are exported"
    );
    let home = Process::cleave(directory.path(), &["Cleave"]);
    let mut page = chromium.open_incognito().await;
    page.goto(&format!("{}/labs/gossip/1", home.url("Cleave"))).await;
    page.command("Network.disable", serde_json::json!({})).await;
    let are_there = format!("document.querySelectorAll('[data-participant]').length == {PARTICIPANTS}");
    page.wait_until("all participants", &are_there).await;
    page.click("[data-action='do-1']").await;
    page.click("[data-action='do-2']").await;
    page.evaluate("document.querySelector('.stage').scrollIntoView()")
        .await;
    let has_spread = "document.querySelectorAll('[data-state=\"tells it\"]').length >= 10";
    page.wait_until("the rumour", has_spread).await;
    let counted = page.evaluate(COUNT_FRAMES).await;
    // Tracing costs time, so it has its own seconds.
    page.start_tracing(CATEGORIES).await;
    page.evaluate(COUNT_FRAMES).await;
    let record = page.stop_tracing().await;
    save_trace("gossip", &record);
    page.close().await;
    let work: Vec<f64> = frame_times(&record).iter().map(|(own, _)| *own).collect();
    Row {
        name: "lab_frames_per_s",
        // A screen of 60 Hz has a little less or more.
        value: number(&counted[0]).round(),
        limit: Bound::AtLeast(60.0),
        target: 60.0,
        detail: format!(
            "{PARTICIPANTS} gossip participants, up to {} messages at a time; CPU time of the main thread per frame: p95 {} ms",
            counted[1],
            format_rounded(quantile(&work, 0.95)),
        ),
    }
}
