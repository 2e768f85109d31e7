//! Asserts the layout of every page in the DOM, with fixed data and a fixed clock, and makes the documentation's
//! pictures.
//!
//! The data are recorded responses of a home node (`frozen.json`, written by the tour if CLEAVE_UPDATE_FROZEN is `1`).
//! Pixels are not compared, because each browser version renders text differently. CLEAVE_UPDATE_DOCS=1 writes the
//! pictures to `docs/pages`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use cleave_chromium::{Chromium, Page, Theme};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::gallery::WIDTHS;
use super::{is_set, screenshots_dir};
use crate::support::Home;

/// Window size of the documentation's screenshots.
const SIZE: (u32, u32) = (1280, 860);
const QUALITY: u32 = 62;

/// Name of the picture, path, and selector of the main content. `A` and `B` are the two purchases.
const PAGES: [(&str, &str, &str); 15] = [
    ("map", "/", ".map-line.crossing"),
    ("traces", "/traces", "tr[data-trace]"),
    ("trace", "/traces/A", "[data-span]"),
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

/// Replays the recorded responses at the recorded time. There are no events, and no page polls, however slow the
/// machine is.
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
    delete window.SharedWorker;
    window.setInterval = () => 0;
    window.EventSource = class extends EventTarget { close() {} };
    const Clock = Date;
    window.Date = class extends Clock {
        constructor(...given) { super(...(given.length ? given : [FROZEN.now])); }
        static now() { return FROZEN.now; }
    };
})()";

/// Lists the parts that are not visible, neighbours that overlap although the normal flow places them, and columns
/// without an explanation.
const PROBLEMS: &str = "(parts => {
    const isVisible = element => {
        const box = element.getBoundingClientRect();
        return element.checkVisibility({ opacityProperty: true, visibilityProperty: true }) && box.width + box.height > 0;
    };
    const problems = parts.filter(part => !Array.from(document.querySelectorAll(part)).some(isVisible))
        .map(part => '`' + part + '` is not visible');
    const isInFlow = element => {
        const style = getComputedStyle(element);
        return element instanceof HTMLElement && isVisible(element) && style.display !== 'inline'
            && style.float === 'none' && !['absolute', 'fixed'].includes(style.position);
    };
    const name = element => `${element.localName}.${element.className}`;
    for (const parent of document.querySelectorAll('body, body *')) {
        const boxes = Array.from(parent.children).filter(isInFlow).map(child => [child, child.getBoundingClientRect()]);
        boxes.forEach(([one, a], index) => boxes.slice(index + 1).forEach(([other, b]) => {
            const width = Math.min(a.right, b.right) - Math.max(a.left, b.left);
            const height = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
            // Borders may be shared, and positions are rounded.
            if (width > 2 && height > 2) problems.push(`${name(one)} overlaps ${name(other)}`);
        }));
    }
    for (const header of document.querySelectorAll('thead th'))
        if (header.textContent.trim() && !header.title) problems.push(`the column ${header.textContent} has no explanation`);
    return Array.from(new Set(problems));
})";

/// Returns the theme that the colour of the page's background belongs to.
const SHOWN_THEME: &str = "(() => {
    const context = new OffscreenCanvas(1, 1).getContext('2d');
    context.fillStyle = getComputedStyle(document.documentElement).backgroundColor;
    context.fillRect(0, 0, 1, 1);
    return context.getImageData(0, 0, 1, 1).data[1] < 128 ? 'dark' : 'light';
})()";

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

/// Checks every page in both themes, in desktop and phone size.
pub(super) async fn check(home: &Home) {
    let text = std::fs::read_to_string(file()).expect("what was recorded");
    let frozen: RecordedResponses = serde_json::from_str(&text).expect("what was recorded");
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    page.add_init_script(&REPLAY.replace("const FROZEN = {}", &format!("const FROZEN = {text}")))
        .await;
    page.command("Emulation.setTimezoneOverride", json!({ "timezoneId": "UTC" }))
        .await;
    let mut found = Vec::new();
    for theme in [Theme::Light, Theme::Dark] {
        page.set_theme(theme).await;
        for (name, address, content) in PAGES {
            page.set_viewport(SIZE.0, SIZE.1, 1.0).await;
            open(&mut page, &home.url(), &frozen, address, content).await;
            assert_eq!(
                page.evaluate("window.missing").await,
                json!([]),
                "{name} asks for what was not recorded: CLEAVE_UPDATE_FROZEN=1"
            );
            assert_eq!(page.evaluate(SHOWN_THEME).await, theme.name(), "{name}");
            let name = format!("{name}-{}", theme.name());
            if is_set("CLEAVE_UPDATE_DOCS") {
                save_picture(&mut page, &name).await;
            }
            for (width, height) in WIDTHS {
                page.set_viewport(width, height, 1.0).await;
                page.wait_until_idle().await;
                page.wait_for(content).await;
                let mut all = problems(&mut page, &["[data-nav]", "main h1", content]).await;
                all.extend(page.horizontal_overflow().await);
                found.extend(all.iter().map(|problem| format!("{name} at {width}: {problem}")));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Returns the problems of the current layout. Each of the selectors in `parts` must match a visible element.
pub(super) async fn problems(page: &mut Page, parts: &[&str]) -> Vec<String> {
    let found = page.evaluate(&format!("{PROBLEMS}({})", json!(parts))).await;
    serde_json::from_value(found).expect("a list of texts")
}

async fn save_picture(page: &mut Page, name: &str) {
    let format = json!({ "format": "webp", "quality": QUALITY });
    let picture = page.command("Page.captureScreenshot", format).await;
    let picture = BASE64_STANDARD.decode(picture["data"].as_str().expect("a picture"));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/pages/{name}.webp"));
    std::fs::write(file, picture.expect("base64")).expect("a picture can be written");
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

fn file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/browser/frozen.json")
}
