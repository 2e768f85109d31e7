//! Compares the pages with the screenshots of the documentation, with fixed data and a fixed clock.
//!
//! The data are recorded responses of a home node (`frozen.json`, written by the tour if CLEAVE_UPDATE_FROZEN is `1`).
//! A screenshot fails if more than [`DIFFERENCE_MAX`] of its pixels differ. The new one is then in
//! `target/screenshots`; CLEAVE_UPDATE_DOCS=1 accepts it. Other browser versions render text differently, so
//! screenshots are compared only with the version that made them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chromium::{Chromium, Page, Theme};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::screenshots_dir;
use crate::support::Home;

/// Allowed share of different pixels, for a cursor or a rounding difference.
const DIFFERENCE_MAX: f64 = 0.002;
/// Window size of the documentation's screenshots.
const SIZE: (u32, u32) = (1280, 860);
const QUALITY: u32 = 62;

/// Name of the screenshot, path, and selector that shows that the page is ready. `A` and `B` are the two purchases.
const PAGES: [(&str, &str, &str); 15] = [
    ("map", "/", ".map-line.crossing"),
    ("traces", "/traces", "tr[data-trace]"),
    ("trace", "/traces/A", "[data-details] [data-stages='nine']"),
    ("flame", "/traces/A?view=flame", ".flame-canvas"),
    ("sequence", "/traces/A?view=sequence", ".seq-call"),
    ("compare", "/compare?a=B&b=A", "tr[data-path]"),
    ("edges", "/edges", "tr[data-edge]"),
    ("queues", "/queues", "tr[data-queue]"),
    ("queue", "/queues/checkout.email", "main h1"),
    ("handlers", "/handlers", "tr[data-handler]"),
    ("handler", "/handlers/currency", ".contract .interface"),
    ("logs", "/logs", ".log"),
    ("nodes", "/nodes", "[data-node='currency']"),
    ("load", "/load", ".load-form"),
    ("learn", "/learn/1", "[data-step='1']"),
];

/// Records the responses that the page receives.
const RECORD: &str = "(() => {
    window.kept = {};
    window.underWay = 0;
    window.lastNew = Date.now();
    const real = window.fetch;
    window.fetch = async (url, init) => {
        window.underWay++;
        if (!(String(url) in window.kept)) window.lastNew = Date.now();
        try {
            const answer = await real(url, init);
            const path = String(url);
            if (path.startsWith('/api/v1/') && answer.ok && (init?.method ?? 'GET') === 'GET')
                window.kept[path] = await answer.clone().text();
            return answer;
        } finally {
            window.underWay--;
        }
    };
})()";

/// Replays the recorded responses at the recorded time. There are no events.
const REPLAY: &str = "(() => {
    const FROZEN = {};
    const real = window.fetch;
    window.missing = [];
    window.fetch = async (url, init) => {
        const path = String(url);
        if (!path.startsWith('/api/v1/')) return real(url, init);
        const text = FROZEN.answers[path];
        if (text === undefined) window.missing.push(path);
        return new Response(text ?? '{}', { status: text === undefined ? 404 : 200 });
    };
    window.EventSource = class extends EventTarget { close() {} };
    const Clock = Date;
    window.Date = class extends Clock {
        constructor(...given) { super(...(given.length ? given : [FROZEN.now])); }
        static now() { return FROZEN.now; }
    };
})()";

/// Returns the share of pixels that differ between two images.
const DIFFERENCE: &str = "(async ([a, b]) => {
    const read = async text => {
        const bytes = Uint8Array.from(atob(text), letter => letter.charCodeAt(0));
        const picture = await createImageBitmap(new Blob([bytes], { type: 'image/webp' }));
        const canvas = new OffscreenCanvas(picture.width, picture.height);
        const context = canvas.getContext('2d');
        context.drawImage(picture, 0, 0);
        return context.getImageData(0, 0, picture.width, picture.height);
    };
    const [one, two] = [await read(a), await read(b)];
    if (one.width !== two.width || one.height !== two.height) return 1;
    let different = 0;
    for (let at = 0; at < one.data.length; at += 4)
        if ([0, 1, 2].some(channel => Math.abs(one.data[at + channel] - two.data[at + channel]) > 40)) different++;
    return different / (one.width * one.height);
})";

#[derive(Debug, Default, Serialize, Deserialize)]
struct RecordedResponses {
    /// Recorded time, in ms since the Unix epoch.
    now: u64,
    /// Traces of the two purchases: apart and together.
    a: String,
    b: String,
    /// Response bodies by path.
    answers: BTreeMap<String, String>,
}

/// Records the responses for each page if CLEAVE_UPDATE_FROZEN is set.
pub(super) async fn record(page: &mut Page, url: &str, a: &str, b: &str) {
    if !is_set("CLEAVE_UPDATE_FROZEN") {
        return;
    }
    let script = json!({ "source": RECORD });
    page.command("Page.addScriptToEvaluateOnNewDocument", script)
        .await;
    page.set_viewport(SIZE.0, SIZE.1, 1.0).await;
    let mut frozen = RecordedResponses {
        a: a.to_owned(),
        b: b.to_owned(),
        ..RecordedResponses::default()
    };
    for (_, address, ready) in PAGES {
        open(page, url, &frozen, address, ready).await;
        // A page can ask for more when it has got an answer.
        let is_quiet = "window.underWay === 0 && Date.now() - window.lastNew > 700";
        page.wait_until("every answer", is_quiet).await;
        frozen.now = page.evaluate("Date.now()").await.as_u64().expect("a time");
        let recorded = page.evaluate("window.kept").await;
        let recorded: BTreeMap<String, String> = serde_json::from_value(recorded).expect("texts");
        frozen.answers.extend(recorded);
    }
    let text = serde_json::to_string_pretty(&frozen).expect("texts");
    std::fs::write(file(), text + "\n").expect("the source can be written");
}

/// Compares every page in both themes with its screenshot.
pub(super) async fn compare(home: &Home) {
    let text = std::fs::read_to_string(file()).expect("what was recorded");
    let frozen: RecordedResponses = serde_json::from_str(&text).expect("what was recorded");
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    let mut judge = chromium.open().await;
    let browser = page.command("Browser.getVersion", json!({})).await["product"].clone();
    let browser = browser.as_str().expect("a name").to_owned();
    let update = is_set("CLEAVE_UPDATE_DOCS");
    let made_by = std::fs::read_to_string(folder().join("browser.txt")).unwrap_or_default();
    if !update && made_by.trim() != browser {
        eprintln!(
            "the pictures were made by `{}`, this is `{browser}`: nothing is compared",
            made_by.trim()
        );
        return;
    }
    let script = REPLAY.replace("const FROZEN = {}", &format!("const FROZEN = {text}"));
    page.command(
        "Page.addScriptToEvaluateOnNewDocument",
        json!({ "source": script }),
    )
    .await;
    page.command("Emulation.setTimezoneOverride", json!({ "timezoneId": "UTC" }))
        .await;
    page.set_viewport(SIZE.0, SIZE.1, 1.0).await;
    let mut different = Vec::new();
    for theme in [Theme::Light, Theme::Dark] {
        page.set_theme(theme).await;
        for (name, address, ready) in PAGES {
            open(&mut page, &home.url(), &frozen, address, ready).await;
            let missing = page.evaluate("window.missing").await;
            assert_eq!(
                missing,
                json!([]),
                "{name} asks for what was not recorded: CLEAVE_UPDATE_FROZEN=1"
            );
            page.wait_until_idle().await;
            let picture = page
                .command(
                    "Page.captureScreenshot",
                    json!({ "format": "webp", "quality": QUALITY }),
                )
                .await;
            let picture = picture["data"].as_str().expect("a picture").to_owned();
            let file = format!("{name}-{}.webp", theme.name());
            let expected = folder().join(&file);
            let to = if update {
                expected.clone()
            } else {
                screenshots_dir().join(&file)
            };
            write(&to, &BASE64_STANDARD.decode(&picture).expect("base64"));
            let before = BASE64_STANDARD.encode(std::fs::read(&expected).unwrap_or_default());
            let script = format!("{DIFFERENCE}({})", json!([before, picture]));
            let share = judge.evaluate(&script).await;
            if share.as_f64().is_none_or(|share| share > DIFFERENCE_MAX) {
                different.push(format!("{file} ({share})"));
            }
        }
    }
    if update {
        write(&folder().join("browser.txt"), format!("{browser}\n").as_bytes());
    }
    assert!(
        different.is_empty(),
        "these look different: {different:?}; see {}, and keep them with CLEAVE_UPDATE_DOCS=1",
        screenshots_dir().display()
    );
}

async fn open(page: &mut Page, url: &str, frozen: &RecordedResponses, address: &str, ready: &str) {
    let address = address.replace('A', &frozen.a).replace('B', &frozen.b);
    page.goto(&format!("{url}{address}")).await;
    page.wait_for(ready).await;
    page.wait_until(
        "nothing to be loading",
        "!document.querySelector('main .skeleton, main .sequence-wait, main .details-wait')",
    )
    .await;
    page.wait_until_idle().await;
}

fn write(file: &Path, bytes: &[u8]) {
    std::fs::create_dir_all(file.parent().expect("a folder")).expect("a folder for pictures");
    std::fs::write(file, bytes).expect("a picture can be written");
}

fn is_set(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| value == "1")
}

fn file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/browser/frozen.json")
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/pages")
}
