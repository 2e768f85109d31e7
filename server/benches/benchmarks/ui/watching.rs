//! CPU time of a node while one page is open, against that of a node without any page.
//!
//! Three shops get the same requests at the same time, so the browser and other programs disturb them equally. Two have a
//! page open, and they take turns to be the third. The row `watch_nothing` opens no page, and so shows the noise.
//! Equal shops differ by some percent, so each is first compared with the third while no page is open.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cleave_chromium::{Chromium, Page};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::process::{Process, program};
use crate::table::{Row, format_rounded};

/// Time for which a page is measured. It is the longest interval in which a page repeats a request.
const DURATION: Duration = Duration::from_secs(30);
/// Time for the first requests of a page, which are not measured.
const OPENING: Duration = Duration::from_secs(2);
const SHOPS: usize = 3;

/// A row, and the page that is open for it. `TRACE` stands for the id of the newest trace.
struct View {
    row: &'static str,
    path: Option<&'static str>,
}

const fn view(row: &'static str, path: &'static str) -> View {
    View {
        row,
        path: Some(path),
    }
}

const VIEWS: [View; 18] = [
    view("watch_map", "/"),
    view("watch_edges", "/edges"),
    view("watch_map_edge", "/?show=frontend..currency"),
    view("watch_edges_period", "/edges?minutes=15"),
    view("watch_traces", "/traces"),
    view("watch_traces_search", "/traces?q={name=~\"cart\"}"),
    view("watch_trace", "/traces/TRACE"),
    view("watch_compare", "/compare"),
    view("watch_handlers", "/handlers"),
    view("watch_handler", "/handlers/frontend"),
    view("watch_queues", "/queues"),
    view("watch_queue", "/queues/checkout.email"),
    view("watch_logs", "/logs"),
    view("watch_nodes", "/nodes"),
    view("watch_load", "/load"),
    view("watch_learn", "/learn"),
    view("watch_labs", "/labs"),
    View {
        row: "watch_nothing",
        path: None,
    },
];

/// A shop in one process.
struct Shop {
    home: Process,
    _directory: TempDir,
}

/// A load generator. Dropping it stops the process.
struct Load(Child);

impl Drop for Load {
    fn drop(&mut self) {
        // Both fail only if it has already ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Shop {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory for home");
        Self {
            home: Process::shop(directory.path()),
            _directory: directory,
        }
    }

    fn send(&self, rate: &str, duration: &str) -> Load {
        let generator = Command::new(program("cleave"))
            .args([
                "load",
                "--target",
                self.home.url("ingress"),
                "--server",
                self.home.url("Cleave"),
            ])
            .args(["--rate", rate, "--duration", duration])
            .args(["--warmup", "0s", "--seed", "7", "--no-save"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Load(generator.expect("the load starts"))
    }

    async fn open(&self, chromium: &mut Chromium, path: &str) -> Page {
        let ui = self.home.url("Cleave");
        let mut page = chromium.open_incognito().await;
        let mut url = format!("{ui}{path}");
        if path.contains("TRACE") {
            page.goto(ui).await;
            let newest = "fetch('/api/v1/traces?limit=1').then(answer => answer.json()).then(page => page.items[0].trace_id)";
            url = url.replace(
                "TRACE",
                page.evaluate(newest).await.as_str().expect("a stored trace"),
            );
        }

        page.goto(&url).await;
        // Hidden pages ask for less.
        page.wait_until(
            "a visible page",
            "!document.hidden && !!document.querySelector('h1, h2')",
        )
        .await;
        page
    }
}

/// Measures the rows whose names begin with `only`.
pub(super) async fn rows(only: &str) -> Vec<Row> {
    let views: Vec<&View> = VIEWS.iter().filter(|view| view.row.starts_with(only)).collect();
    if views.is_empty() {
        return Vec::new();
    }
    let directory = tempfile::tempdir().expect("a directory for the browser");
    let mut chromium = Chromium::start(directory.path()).await;
    let mut shops: [Shop; SHOPS] = std::array::from_fn(|_| Shop::start());

    // The pages need stored traces of all edges.
    for mut load in shops.each_ref().map(|shop| shop.send("50", "8s")) {
        load.0.wait().expect("the load ends");
    }
    let mut loads = shops.each_ref().map(|shop| shop.send("10", "30m"));

    let mut rows = Vec::new();
    for views in views.chunks(SHOPS - 1) {
        rows.extend(measure(&mut chromium, &shops, views).await);
        shops.rotate_left(1);
    }
    assert!(
        loads.iter_mut().all(|load| matches!(load.0.try_wait(), Ok(None))),
        "the loads ran all the time"
    );
    rows
}

/// Opens each view in one of the first shops, and compares them with the last shop.
async fn measure(chromium: &mut Chromium, shops: &[Shop; SHOPS], views: &[&View]) -> Vec<Row> {
    let closed = cpu_ms_per_s(shops).await;

    let mut pages = Vec::new();
    for (shop, view) in shops.iter().zip(views) {
        if let Some(path) = view.path {
            pages.push(shop.open(chromium, path).await);
        }
    }
    sleep(OPENING).await;

    let open = cpu_ms_per_s(shops).await;
    for page in pages {
        page.close().await;
    }

    let drift = open[SHOPS - 1] / closed[SHOPS - 1];
    let row = |(shop, view): (usize, &&View)| {
        let unwatched = closed[shop] * drift;
        let detail = format!(
            "{} ms of CPU time per second with {}, {} ms without a page",
            format_rounded(open[shop]),
            view.path.unwrap_or("no page"),
            format_rounded(unwatched)
        );
        Row::at_most(view.row, open[shop] / unwatched, (1.2, 1.05), &detail)
    };
    views.iter().enumerate().map(row).collect()
}

/// Measures the CPU time of each shop.
async fn cpu_ms_per_s(shops: &[Shop; SHOPS]) -> [f64; SHOPS] {
    let before = shops.each_ref().map(|shop| shop.home.cpu_ns());
    sleep(DURATION).await;
    std::array::from_fn(|shop| (shops[shop].home.cpu_ns() - before[shop]) / 1e6 / DURATION.as_secs_f64())
}
