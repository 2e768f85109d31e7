//! Problems around an open page: a server restart, deleted data, a slow connection, a second tab and malicious names.
//!
//! Each scenario starts and ends with a working page, without a manual reload.

use cleave_chromium::{Chromium, Page, Theme};
use http::Method;
use serde_json::{Value, json};

use super::axe;
use super::cleave;
use super::screenshots_dir;
use crate::support::{Client, Home, Req, wait_for};

/// A mobile connection: 150 ms of latency, and 1.6 Mbit/s down and 750 kbit/s up in bytes per second.
const SLOW_NETWORK: [u64; 3] = [150, 200_000, 93_750];

/// Malicious names: markup, control characters and characters that change the text direction.
const NAMES: [&str; 4] = [
    "<img src=x onerror=\"window.pwned=1\">",
    "tab\tline\nbell\u{7}null\u{0}end",
    "turned\u{202e}desrever\u{2066}open",
    "دفع-الفاتورة",
];

/// Delays the first response about the placement until the test releases it. Later requests also get this response.
const DELAY_FIRST_RESPONSE: &str = "(() => {
    const real = window.fetch;
    const gate = new Promise(open => { window.letGo = open; });
    let first;
    window.fetch = async (url, init) => {
        if (String(url) !== '/api/v1/placement' || (init?.method ?? 'GET') !== 'GET') return real(url, init);
        if (first === undefined) {
            const answer = await real(url, init);
            first = await answer.clone().text();
            return answer;
        }
        window.held = true;
        await gate;
        setTimeout(() => { window.answered = true; });
        return new Response(first);
    };
})()";

/// Runs code that waits for the home node on another thread, so that it does not block the browser's.
pub(super) fn run_off_thread<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(act).join().expect("it says itself what failed"))
}

/// Makes a call and returns its trace id.
pub(super) fn call(home: &Home) -> String {
    run_off_thread(|| call_and_wait(home))
}

fn call_and_wait(home: &Home) -> String {
    let amount = json!({ "currency": "EUR", "units": 1, "nanos": 0 });
    let response = home.call("shop:currency/currency", "convert", &json!([amount, "USD"]));
    let response: Value = response.expect();
    let id = response["trace_id"]
        .as_str()
        .expect("a manual call is traced")
        .to_owned();
    wait_for("the trace", || {
        let response = home
            .api
            .send(Req::new(Method::GET, &format!("/api/v1/traces/{id}")));
        (response.status.as_u16() == 200)
            .then_some(())
            .ok_or_else(|| response.text())
    });
    id
}

/// The server restarts, finally with an empty store. The list and the trace show this and keep working.
pub(super) async fn restart(home: &mut Home) {
    let id = call(home);
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let [mut list, mut trace] = [chromium.open().await, chromium.open().await];
    list.goto(&format!("{}/traces", home.url())).await;
    list.wait_for(&format!("tr[data-trace='{id}']")).await;
    trace.goto(&format!("{}/traces/{id}", home.url())).await;
    trace.wait_for("[data-span]").await;
    for page in [&mut list, &mut trace] {
        page.evaluate("window.stayed = true").await;
        wait_connected(page).await;
    }
    run_off_thread(|| home.kill());
    for page in [&mut list, &mut trace] {
        wait_disconnected(page).await;
    }
    // The loaded data needs no server.
    trace.click("[data-span] .wf-name").await;
    trace.wait_for("[data-span][aria-selected='true']").await;
    run_off_thread(|| home.restart_on_same_ports());
    let second = call(home);
    for page in [&mut list, &mut trace] {
        wait_connected(page).await;
    }
    list.wait_for(&format!("tr[data-trace='{second}']")).await;
    trace.wait_for("[data-details] [data-stages]").await;

    // If the trace is deleted while it is open, the page says so and still shows the loaded data.
    run_off_thread(|| home.kill());
    wait_disconnected(&mut trace).await;
    for file in ["traces.db", "traces.db-wal", "traces.db-shm"] {
        // The last two files exist only if there was something left to write.
        let _ = std::fs::remove_file(home.data().join(file));
    }
    run_off_thread(|| home.restart_on_same_ports());
    wait_connected(&mut trace).await;
    trace.wait_for("[data-finding='gone']").await;
    trace.wait_for("[data-span]").await;
    axe::check(&mut trace, "trace-gone").await;
    wait_connected(&mut list).await;
    list.wait_until("no trace", "!document.querySelector('tr[data-trace]')")
        .await;
    let third = call(home);
    list.wait_for(&format!("tr[data-trace='{third}']")).await;
    // The link leads back to the existing traces.
    trace.click("[data-nav='traces']").await;
    trace.wait_for(&format!("tr[data-trace='{third}']")).await;
    for page in [&mut list, &mut trace] {
        assert_eq!(
            page.evaluate("window.stayed").await,
            true,
            "it was not loaded again"
        );
        let mut complaints = page.take_console_errors().await;
        // The browser itself reports the lost connection and the missing trace.
        complaints.retain(|complaint| !complaint.contains("net::ERR_") && !complaint.contains(" 404 "));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    }
}

/// Waits until the banner shows a lost connection.
async fn wait_disconnected(page: &mut Page) {
    page.wait_for("[data-banner='lost']:not([hidden])").await;
}

/// Waits until the page receives events again.
async fn wait_connected(page: &mut Page) {
    page.wait_until("the stream", "document.querySelector(\"[data-banner='lost']\")?.hidden && !!document.querySelector('.version')?.innerText")
        .await;
}

/// The response to a page's request after a placement change arrives later than newer events.
pub(super) async fn stale_response(home: &Home) {
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    page.command(
        "Page.addScriptToEvaluateOnNewDocument",
        json!({ "source": DELAY_FIRST_RESPONSE }),
    )
    .await;
    page.goto(&home.url()).await;
    page.wait_for("[data-settled='true']").await;
    cleave::place_apart(&mut page, 1).await;
    page.wait_until("the page to have asked", "window.held === true")
        .await;
    page.evaluate("window.letGo()").await;
    page.wait_until("its answer", "window.answered === true").await;
    page.wait_until_idle().await;
    assert_eq!(
        page.attributes("[data-action='apart']", "aria-pressed").await,
        ["true"],
        "what is shown is newer than the answer"
    );
}

/// Two tabs of one browser: both are live and share what is stored in the browser.
pub(super) async fn two_tabs(home: &Home) {
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let [mut first, mut other] = [chromium.open().await, chromium.open().await];
    for page in [&mut first, &mut other] {
        page.goto(&format!("{}/traces", home.url())).await;
        page.wait_for("[data-face='empty']").await;
    }
    let id = call(home);
    for page in [&mut first, &mut other] {
        page.wait_for(&format!("tr[data-trace='{id}']")).await;
    }
    // Pausing one tab does not pause the other.
    first.click("[data-action='pause']").await;
    let second = call(home);
    other.wait_for(&format!("tr[data-trace='{second}']")).await;
    first
        .wait_until(
            "what is missed to be counted",
            "document.querySelector('[data-action=pause]').innerText.includes('1 new')",
        )
        .await;
    for theme in ["light", "dark", "system"] {
        first.click("[data-action='theme']").await;
        for page in [&mut first, &mut other] {
            page.wait_for(&format!("html[data-theme='{theme}']")).await;
        }
    }
    // Steps that are completed in one tab are completed in the other.
    first
        .evaluate("localStorage.setItem('cleave.learn.done', '1,2')")
        .await;
    other.click("[data-nav='learn']").await;
    other.wait_for("[data-step='3']").await;
    for page in [&mut first, &mut other] {
        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    }
}

/// A slow connection: content appears early, the layout does not jump, and nothing is fetched twice.
pub(super) async fn slow_network(home: &Home) {
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    let [latency, down, up] = SLOW_NETWORK;
    page.command(
        "Network.emulateNetworkConditions",
        json!({ "offline": false, "latency": latency, "downloadThroughput": down, "uploadThroughput": up }),
    )
    .await;
    // The map refreshes its figures every few seconds, which on a slow machine would count as fetching twice.
    page.add_init_script("window.setInterval = () => 0").await;
    page.goto(&home.url()).await;
    page.wait_for(".map-handler").await;
    let seen = page
        .evaluate(
            "(async () => {
                const shifts = [];
                new PerformanceObserver(list => shifts.push(...list.getEntries().map(entry => [entry.value, entry.sources.map(source => `${source.node?.className} ${source.node?.parentElement?.className} ${JSON.stringify(source.previousRect)} ${JSON.stringify(source.currentRect)}`)])))
                    .observe({ type: 'layout-shift', buffered: true });
                await new Promise(go => setTimeout(go, 100));
                const resources = performance.getEntriesByType('resource');
                return {
                    shift: shifts.reduce((sum, one) => sum + one[0], 0),
                    shifts,
                    paint: performance.getEntriesByName('first-contentful-paint')[0].startTime,
                    shell: resources.find(entry => /app-.*wasm$/.test(entry.name)).responseEnd,
                    names: resources.map(entry => entry.name),
                };
            })()",
        )
        .await;
    let number = |key: &str| seen[key].as_f64().expect("a number");
    assert!(
        number("paint") < number("shell"),
        "a face before the module: {seen}"
    );
    assert!(
        number("shift") < 0.02,
        "things jump by {}: {seen}",
        number("shift")
    );
    let mut names: Vec<&str> = seen["names"]
        .as_array()
        .expect("names")
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let all = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), all, "fetched twice: {seen}");
    // Opening the next page needs no request.
    page.click("[data-nav='learn']").await;
    page.wait_for("main[data-page='learn'] h1").await;
    let complaints = page.take_console_errors().await;
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// The page reports a module that cannot be loaded, and loads it at the second attempt.
pub(super) async fn module_load_failure(home: &Home) {
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    let blocked = |patterns: Value| json!({ "urls": patterns });
    page.command("Network.setBlockedURLs", blocked(json!(["*/assets/app-*.wasm"])))
        .await;
    page.goto(&format!("{}/nodes", home.url())).await;
    page.wait_for("#boot[data-face='error']").await;
    page.screenshot(&screenshots_dir().join("module-lost.png")).await;
    axe::check(&mut page, "module-lost").await;
    page.command("Network.setBlockedURLs", blocked(json!([]))).await;
    page.click("[data-action='retry']").await;
    page.wait_for("main[data-page='nodes'] [data-node='home']").await;
    let mut complaints = page.take_console_errors().await;
    complaints.retain(|complaint| !complaint.contains("net::ERR_"));
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// Spans of another program with malicious names. One of them has a missing parent.
pub(super) async fn odd_names(home: &Home) {
    let id = run_off_thread(|| send_odd_spans(home));
    let mut chromium = Chromium::start(screenshots_dir()).await;
    let mut page = chromium.open().await;
    let trace = format!("/traces/{id}");
    for (name, address) in [
        ("traces", "/traces".to_owned()),
        ("trace", trace.clone()),
        ("span", format!("{trace}?span=00000000000000a1")),
        ("flame", format!("{trace}?view=flame")),
        ("sequence", format!("{trace}?view=sequence")),
        ("compare", format!("/compare?a={id}&b={id}")),
        ("edges", "/edges".to_owned()),
        ("map", "/".to_owned()),
        ("nodes", "/nodes".to_owned()),
        ("handlers", "/handlers".to_owned()),
    ] {
        page.goto(&format!("{}{address}", home.url())).await;
        // The list has its heading before its rows.
        page.wait_for(if name == "traces" { "tr[data-trace]" } else { "main h1" })
            .await;
        let file = format!("names-{name}-1280.png");
        page.screenshot(&screenshots_dir().join(&file)).await;
        axe::check(&mut page, &file).await;
        let wide = page.horizontal_overflow().await;
        assert!(wide.is_empty(), "{name} scrolls sideways: {wide:#?}");
        assert_eq!(
            page.evaluate("window.pwned ?? document.querySelector('main img[src]')")
                .await,
            Value::Null
        );
        if name == "trace" {
            page.wait_for("[data-span='00000000000000a3']").await;
            let orphans = page.text("main header").await;
            assert!(orphans.contains("1 span with a missing parent"), "{orphans}");
        }
        if matches!(name, "trace" | "traces") {
            let text = page.evaluate("document.querySelector('main').innerText").await;
            let text = text.as_str().expect("a text");
            assert!(text.contains(NAMES[0]), "{text}");
            let turns = ['\u{202e}', '\u{2066}'];
            assert!(
                !text.contains(turns),
                "signs that are not seen turn what stands around them: {text:?}"
            );
        }
    }
    page.set_theme(Theme::Light).await;
    cleave::visit(&mut page, "traces").await;
    let complaints = page.take_console_errors().await;
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// Sends the spans as a chain of parents; the parent of the last one is missing. Returns the trace id.
fn send_odd_spans(home: &Home) -> &'static str {
    let otlp = home.api.get::<Value>("/api/v1/status")["otlp"]["listen"].clone();
    let otlp = Client::new(otlp.as_str().expect("the listener is open"));
    let id = "0af7651916cd43dd8448eb211c80319c";
    // The home node started a moment ago.
    let now = std::fs::metadata(home.rules_file()).and_then(|file| file.modified());
    let now = now.expect("the rules are there");
    let now = now
        .duration_since(std::time::UNIX_EPOCH)
        .expect("now is after 1970")
        .as_nanos();
    let services = NAMES.iter().enumerate().map(|(index, name)| {
        let start = now - 9_000_000 + index as u128 * 1_000_000;
let end = now - index as u128 * 1_000_000;
        let parent = match index {
            0 => String::new(),
            3 => "00000000000000ff".to_owned(),
            _ => format!("00000000000000a{}", index - 1),
        };
        json!({
            "resource": { "attributes": [{ "key": "service.name", "value": { "stringValue": name } }] },
            "scopeSpans": [{ "spans": [{
                "traceId": id, "spanId": format!("00000000000000a{index}"), "parentSpanId": parent, "name": name,
                "kind": 2, "startTimeUnixNano": start.to_string(), "endTimeUnixNano": end.to_string(),
                "attributes": [{ "key": name, "value": { "stringValue": name } }],
                "status": { "code": 2, "message": name },
                "events": [{ "timeUnixNano": end.to_string(), "name": name }],
            }] }],
        })
    });
    let body = json!({ "resourceSpans": services.collect::<Vec<_>>() });
    let response = otlp.send(Req::new(Method::POST, "/v1/traces").json(&body));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    wait_for("the spans", || {
        let response = home
            .api
            .send(Req::new(Method::GET, &format!("/api/v1/traces/{id}")));
        let all = response.text().matches("00000000000000a3").count() > 0;
        all.then_some(()).ok_or_else(|| response.text())
    });
    id
}
