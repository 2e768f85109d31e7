//! Performance of the pages in a real browser. The home node has traces of 10,000, 100,000 and a million spans.
//!
//! The page's own clock measures from the navigation to the frame after the response to a key. Each window is new and
//! shares no cache or compiled code with others. Browser, home node and this program run on the same machine.

mod frames;
mod gossip;
mod page_load;
pub mod seed;
mod tail;
mod watching;

use std::path::Path;

use cleave_chromium::{Chromium, Page};
use cleave_common::shutdown::Tasks;
use tokio::runtime::Runtime;

use self::frames::Frames;
use self::page_load::{PageLoad, api_summary, measure_loads, median, number};
use self::seed::{LARGE, PAIR, SMALL};
use crate::process::{Process, copy_components};
use crate::table::{Row, format_rounded, quantile};

/// Script that measures inside the page.
const PROBE: &str = include_str!("ui/probe.js");
/// Number of loads of each page. Loads after a restart of the home node are fewer.
const RUNS: usize = 7;
const COLD_RUNS: usize = 3;
/// Search terms and the number of searches.
const SEARCHES: [&str; 3] = [
    "charge",
    "{ log =~ \"payment was refused\" }",
    "{ .cleave.args.bytes > 900 }",
];
const RULES: &str =
    "[ingress]\nroot = \"frontend\"\n[traces]\nsampling = \"all\"\n[otlp]\nlisten = \"127.0.0.1:0\"\n";

/// A home node with a persistent directory, and a browser.
struct Harness<'a> {
    directory: &'a Path,
    home: Process,
    chromium: Chromium,
    tasks: Tasks,
}

/// Runs the benchmarks of `ui`, and returns the rows whose names begin with `only`.
pub fn rows(executor: &Runtime, only: &str) -> Vec<Row> {
    let mut rows = if only.starts_with("watch") { Vec::new() } else { browser_rows(executor) };
    rows.retain(|row| row.name.starts_with(only));
    rows.extend(executor.block_on(watching::rows(only)));
    rows
}

fn browser_rows(executor: &Runtime) -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    std::fs::write(directory.path().join("cleave.toml"), RULES).expect("home's rules");
    copy_components(directory.path());
    executor.block_on(async {
        seed::fill(&directory.path().join("data")).await;
        let mut harness = Harness {
            directory: directory.path(),
            home: home(directory.path()),
            chromium: Chromium::start(directory.path()).await,
            tasks: Tasks::new(),
        };
        let mut rows = vec![harness.first_load().await];
        rows.push(harness.small().await);
        rows.extend(harness.large().await);
        rows.extend(harness.diff().await);
        rows.push(harness.tail().await);
        harness.home.stop();
        rows.push(gossip::row(&mut harness.chromium).await);
        rows
    })
}

fn home(directory: &Path) -> Process {
    Process::cleave(directory, &["Cleave", "OTLP"])
}

impl Harness<'_> {
    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.home.url("Cleave"))
    }

    /// Restarts the home node with the same store, so that nothing is cached in memory.
    fn restart(&mut self) {
        // Only one process can open the store.
        self.home.stop();
        self.home = home(self.directory);
    }

    async fn first_load(&mut self) -> Row {
        let url = self.url("/");
        // The first handlers are compiled during this load.
        let (_, page) = PageLoad::new(&mut self.chromium, &url, "map()").await;
        page.close().await;
        let (opened, page) = measure_loads(RUNS, &mut self.chromium, (&url, "map()"), async || None).await;
        page.close().await;
        let (ready_ms, words) = median(&opened);
        let transferred: Vec<f64> = opened.iter().map(PageLoad::total_transfer_bytes).collect();
        let kilobytes = format_rounded(quantile(&transferred, 1.0) / 1_000.0);
        Row::at_most(
            "first_load_ms",
            ready_ms,
            (1_200.0, 800.0),
            &format!("the map, until it responds to a key: {words}; {kilobytes} KB of files, with headers"),
        )
    }

    async fn small(&mut self) -> Row {
        let url = self.url(&format!("/traces/{SMALL}"));
        let (opened, page) = measure_loads(RUNS, &mut self.chromium, (&url, "trace()"), async || None).await;
        page.close().await;
        page_load::record(&mut self.chromium, &url, "trace()").await;
        let (ready_ms, words) = median(&opened);
        Row::at_most(
            "open_10k_ms",
            ready_ms,
            (800.0, 400.0),
            &format!("{words}; {}", api_summary(&opened, "/rows")),
        )
    }

    async fn large(&mut self) -> Vec<Row> {
        let mut cold = Vec::new();
        for _ in 0..COLD_RUNS {
            self.restart();
            let url = self.url(&format!("/traces/{LARGE}"));
            let (opened, page) = PageLoad::new(&mut self.chromium, &url, "trace()").await;
            page.close().await;
            cold.push(opened);
        }
        let url = self.url(&format!("/traces/{LARGE}"));
        let (warm, mut page) =
            measure_loads(RUNS, &mut self.chromium, (&url, "trace()"), async || None).await;
        let mut rows = Vec::new();
        for (name, opened, what) in [
            ("open_1m_ms", &cold, "after a restart"),
            ("open_1m_again_ms", &warm, "opened before"),
        ] {
            let (ready_ms, words) = median(opened);
            let parts = format!(
                "{}, {}",
                api_summary(opened, "/rows"),
                api_summary(opened, "/overview")
            );
            rows.push(Row::at_most(
                name,
                ready_ms,
                (2_000.0, 1_000.0),
                &format!("{what}: {words}; {parts}"),
            ));
        }
        rows.extend(interact(&mut page).await);
        rows.push(search(&mut page).await);
        page.close().await;
        rows
    }

    async fn diff(&mut self) -> Vec<Row> {
        let [a, b] = PAIR;
        self.restart();
        let url = self.url(&format!("/compare?a={a}&b={b}"));
        let (cold, mut page) = PageLoad::new(&mut self.chromium, &url, "compare()").await;
        let mut taken = Vec::new();
        for _ in 0..RUNS {
            let ask = format!(
                "(async () => {{
                    const began = performance.now();
                    await (await fetch('/api/v1/diff?a={a}&b={b}')).text();
                    return performance.now() - began;
                }})()"
            );
            taken.push(number(&page.evaluate(&ask).await));
        }
        page.close().await;
        let (warm, page) = measure_loads(RUNS, &mut self.chromium, (&url, "compare()"), async || None).await;
        page.close().await;
        let (ready_ms, words) = median(&warm);
        vec![
            Row::at_most(
                "diff_100k_ms",
                cold.response_ms("/diff"),
                (1_000.0, 500.0),
                &format!(
                    "the API's answer, after a restart; {} ms again",
                    format_rounded(quantile(&taken, 0.5))
                ),
            ),
            Row::at_most(
                "diff_100k_page_ms",
                cold.ready_ms,
                (1_000.0, 500.0),
                &format!(
                    "a fresh window to the drawn page, after a restart; again {} ms: {words}",
                    format_rounded(ready_ms)
                ),
            ),
        ]
    }

    async fn tail(&mut self) -> Row {
        let mut page = self.chromium.open_incognito().await;
        page.add_init_script(PROBE).await;
        page.goto(&self.url("/traces")).await;
        // The network events are not needed here.
        page.command("Network.disable", serde_json::json!({})).await;
        let seen = tail::watch(&mut page, self.home.url("OTLP"), &self.tasks).await;
        let dropped = page
            .evaluate(
                "fetch('/api/v1/status').then(answer => answer.json()).then(status => status.spans.dropped)",
            )
            .await;
        page.close().await;
        Row::at_most(
            "live_page_p95_ms",
            quantile(&seen.delays_ms, 0.95),
            (500.0, 250.0),
            &format!(
                "from the end of a span to its row, {} spans sent over OTLP at 20,000/s, {} traces shown, p50 {} ms; {} rejected, \
                 {dropped} dropped; the page's clock {:+.2} ms, to {:.2} ms",
                seen.sent,
                seen.delays_ms.len(),
                format_rounded(quantile(&seen.delays_ms, 0.5)),
                seen.rejected,
                seen.clock.0,
                seen.clock.1,
            ),
        )
    }
}

async fn interact(page: &mut Page) -> Vec<Row> {
    let frames = Frames::record(page).await;
    let by_hand: Vec<String> = frames
        .by_interaction
        .iter()
        .map(|(hand, work)| {
            let own: Vec<f64> = work.iter().map(|(own, _)| *own).collect();
            format!(
                "{hand} {} ms of {}",
                format_rounded(quantile(&own, 0.95)),
                work.len()
            )
        })
        .collect();
    let p95 = frames.quantile(0.95);
    let most = frames.quantile(1.0);
    let (bytes, windows) = frames::largest_window(page).await;
    let (scripts, module) = frames::memory(page).await;
    vec![
        Row::at_most(
            "frame_p95_ms",
            p95.0,
            (16.0, 8.0),
            &format!(
                "CPU time of the main thread per frame in a million spans, at most {} ms; elapsed time including waits for the \
                 processor {} ms; p95 of the frames of {}",
                format_rounded(most.0),
                format_rounded(p95.1),
                by_hand.join(", ")
            ),
        ),
        Row::at_most(
            "window_kb",
            bytes / 1_024.0,
            (256.0, 128.0),
            &format!("the largest of {windows} windows, KiB decoded"),
        ),
        Row::at_most(
            "heap_mb",
            scripts + module,
            (250.0, 150.0),
            &format!(
                "scripts {} MB, module {} MB, after all measurements",
                format_rounded(scripts),
                format_rounded(module)
            ),
        ),
    ]
}

async fn search(page: &mut Page) -> Row {
    let mut medians: Vec<(f64, String)> = Vec::new();
    for text in SEARCHES {
        let mut taken = Vec::new();
        for _ in 0..COLD_RUNS {
            // A different search text in between forces a new request.
            page.evaluate("probe.search('zzzz')").await;
            let found = page
                .evaluate(&format!("probe.search({})", serde_json::json!(text)))
                .await;
            let result = found["result"].as_str().unwrap_or_default();
            assert!(
                result.contains(" of "),
                "the search for `{text}` found no spans: {result}"
            );
            taken.push(number(&found["ms"]));
        }
        medians.push((quantile(&taken, 0.5), text.to_owned()));
    }
    let worst = medians.iter().map(|(ms, _)| *ms).fold(0.0, f64::max);
    let words: Vec<String> = medians
        .iter()
        .map(|(ms, text)| format!("{text} {} ms", format_rounded(*ms)))
        .collect();
    Row::at_most(
        "page_find_1m_ms",
        worst,
        (600.0, 300.0),
        &format!(
            "from typing to the result, including the 220 ms pause after typing: {}",
            words.join("; ")
        ),
    )
}
