//! One browser window, used like a person would use it.
//!
//! A click waits until the element is visible and not covered. Every wait is for a condition and ends within the
//! watchdog. A failed wait writes `failure.png` and the text of the page. A navigation during a wait restarts the wait.
//! Not here: the pages of the product.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::WATCHDOG;
use crate::connection::{Connection, exception};

/// Duration of one check inside the page, in ms. The watchdog is checked in between.
const CHECK_MS: u32 = 1_000;

/// Interval in which a check evaluates its condition, in ms.
const CHECK_INTERVAL_MS: u32 = 30;
/// Precedes a scroll. After going back, a page keeps returning to its old position until the user acts.
const AS_USER: &str = "dispatchEvent(new WheelEvent('wheel'))";
const WATCH_CLICK: &str = include_str!("aim.js");

/// Chunk size for reading a browser trace.
const TRACE_CHUNK_BYTES: u32 = 4 << 20;

/// Largest height of a screenshot in CSS pixels.
const HEIGHT_MAX: f64 = 4_000.0;

/// Colour scheme of the system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Theme {
    Light,
    Dark,
}

impl Theme {
    /// Returns the name in style sheets.
    pub fn name(self) -> &'static str {
        match self {
            Self::Light => "light",
            Self::Dark => "dark",
        }
    }
}

/// A browser window.
pub struct Page {
    connection: Connection,
    /// Folder for the screenshot of a failed wait.
    screenshots_dir: PathBuf,
}

impl Page {
    pub(crate) async fn attach(url: &str, pictures: PathBuf) -> Self {
        let mut page = Self {
            connection: Connection::open(url).await,
            screenshots_dir: pictures,
        };
        for domain in ["Page", "Runtime", "Log", "Network", "Audits"] {
            page.command(&format!("{domain}.enable"), json!({})).await;
        }
        page.set_viewport(1280, 800, 1.0).await;
        page.set_theme(Theme::Light).await;
        page
    }

    /// Runs a script in every new document before its own scripts.
    pub async fn add_init_script(&mut self, script: &str) {
        self.command(
            "Page.addScriptToEvaluateOnNewDocument",
            json!({ "source": script }),
        )
        .await;
    }

    /// Starts a navigation without waiting for it.
    pub async fn start_navigation(&mut self, url: &str) {
        let response = self.command("Page.navigate", json!({ "url": url })).await;
        if let Some(error) = response["errorText"].as_str() {
            panic!("cannot open {url}: {error}");
        }
    }

    /// Loads a page with all its resources.
    pub async fn goto(&mut self, url: &str) {
        self.start_navigation(url).await;
        self.wait_until("the page to be loaded", "document.readyState === 'complete'")
            .await;
    }

    /// Sets the inner size of the window in CSS pixels, and the number of device pixels per CSS pixel.
    pub async fn set_viewport(&mut self, width: u32, height: u32, scale: f64) {
        // Not `mobile`: the layout of a phone grows with overflowing content, which would hide the overflow.
        let metrics =
            json!({ "width": width, "height": height, "deviceScaleFactor": scale, "mobile": false });
        self.command("Emulation.setDeviceMetricsOverride", metrics).await;
    }

    /// Sets the colour scheme of the system.
    pub async fn set_theme(&mut self, theme: Theme) {
        let features = json!([{ "name": "prefers-color-scheme", "value": theme.name() }]);
        self.command("Emulation.setEmulatedMedia", json!({ "features": features }))
            .await;
    }

    /// Waits until an element exists.
    pub async fn wait_for(&mut self, selector: &str) {
        let what = format!("`{selector}`");
        self.wait_until(&what, &format!("!!{}", query(selector))).await;
    }

    /// Waits until an expression is truthy and returns its value. It may return a promise. An exception counts as
    /// false.
    pub async fn wait_until(&mut self, what: &str, expression: &str) -> Value {
        let script = format!(
            "(async () => {{
                const end = Date.now() + {CHECK_MS};
                let error = null;
                do {{
                    try {{
                        const value = await ({expression});
                        if (value) return {{ value }};
                        error = null;
                    }} catch (thrown) {{ error = String(thrown); }}
                    await new Promise(go => setTimeout(go, {CHECK_INTERVAL_MS}));
                }} while (Date.now() < end);
                return {{ error }};
            }})()"
        );
        let deadline = Instant::now() + WATCHDOG;
        let mut last = String::new();
        while Instant::now() < deadline {
            match self.try_evaluate(&script).await {
                Ok(mut found) if !found["value"].is_null() => return found["value"].take(),
                Ok(found) => last = found["error"].as_str().unwrap_or_default().to_owned(),
                Err(reason) => last = reason,
            }
        }
        self.fail_wait(what, &last).await
    }

    /// Evaluates an expression once.
    pub async fn evaluate(&mut self, expression: &str) -> Value {
        match self.try_evaluate(expression).await {
            Ok(value) => value,
            Err(reason) => panic!("`{expression}`: {reason}"),
        }
    }

    /// Waits for an element and returns its visible text, trimmed.
    pub async fn text(&mut self, selector: &str) -> String {
        let expression = format!("{}.innerText.trim()", query(selector));
        let text = self
            .wait_until(&format!("a text in `{selector}`"), &expression)
            .await;
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Returns the texts of all matching elements.
    pub async fn texts(&mut self, selector: &str) -> Vec<String> {
        self.all(selector, "element.innerText.trim()").await
    }

    /// Returns an attribute of all matching elements that have it.
    pub async fn attributes(&mut self, selector: &str, name: &str) -> Vec<String> {
        self.all(
            &format!("{selector}[{name}]"),
            &format!("element.getAttribute('{name}')"),
        )
        .await
    }

    async fn all(&mut self, selector: &str, each: &str) -> Vec<String> {
        let all = json!(selector);
        let expression = format!("Array.from(document.querySelectorAll({all}), element => {each})");
        serde_json::from_value(self.evaluate(&expression).await).expect("a list of texts")
    }

    /// Scrolls the window to a position, as a user does.
    pub async fn scroll_to(&mut self, y: u32) {
        self.evaluate(&format!("{AS_USER}; scrollTo(0, {y})")).await;
    }

    /// Clicks the first matching element with the mouse, exactly once. A response can move the element after its place
    /// was found, so the mouse then aims again.
    pub async fn click(&mut self, selector: &str) {
        let deadline = Instant::now() + WATCHDOG;
        while Instant::now() < deadline {
            let at = self.aim(selector).await;
            self.evaluate(&format!("({WATCH_CLICK})({})", json!(selector)))
                .await;
            self.mouse("mousePressed", at, 1).await;
            self.release(at).await;

            // A click that opens another document leaves nothing to ask.
            if self.try_evaluate("endClick()").await != Ok(json!("missed")) {
                return;
            }
        }
        self.fail_wait(&format!("a click on `{selector}`"), "it moves away")
            .await
    }

    /// Presses the mouse button on the first matching element, as soon as it is visible, not moving and not covered.
    /// Returns the point of the window for [`Page::release`].
    pub async fn press(&mut self, selector: &str) -> (f64, f64) {
        let at = self.aim(selector).await;
        self.mouse("mousePressed", at, 1).await;
        at
    }

    /// Moves the mouse onto an element that stands still, and returns that point.
    async fn aim(&mut self, selector: &str) -> (f64, f64) {
        let element = query(selector);
        let point = format!(
            "(async () => {{
                const place = () => {{
                    const element = {element};
                    if (element.disabled) return null;
                    {AS_USER};
                    element.scrollIntoView({{ block: 'center', inline: 'nearest', behavior: 'instant' }});
                    const box = element.getClientRects()[0];
                    const [x, y] = [box.left + box.width / 2, box.top + box.height / 2];
                    return element.contains(document.elementFromPoint(x, y)) ? [x, y] : null;
                }};
                const before = place();
                await new Promise(go => setTimeout(go, {CHECK_INTERVAL_MS}));
                const after = place();
                return before && after && before[0] === after[0] && before[1] === after[1] && after;
            }})()"
        );
        let point = self
            .wait_until(&format!("`{selector}` to be visible and not moving"), &point)
            .await;
        let axis = |index: usize| point[index].as_f64().expect("a coordinate");
        let at = (axis(0), axis(1));
        self.mouse("mouseMoved", at, 0).await;
        at
    }

    /// Releases the mouse button at a point of the window.
    pub async fn release(&mut self, at: (f64, f64)) {
        self.mouse("mouseReleased", at, 0).await;
    }

    /// Drags from the centre of an element to the point that `to` returns, in ten steps. Waits until `meanwhile` is
    /// true before it releases the button.
    pub async fn drag(&mut self, selector: &str, to: &str, meanwhile: &str) {
        let from = format!(
            "(box => box && [box.left + box.width / 2, box.top + box.height / 2])({}?.getBoundingClientRect())",
            query(selector)
        );
        let from = self.wait_until(&format!("`{selector}`"), &from).await;
        let to = self.wait_until("a place to drop it", to).await;
        let at = |part: f64| {
            let axis = |index: usize| {
                let a = from[index].as_f64().unwrap_or_default();
                let b = to[index].as_f64().unwrap_or_default();
                a + (b - a) * part
            };
            (axis(0), axis(1))
        };
        self.mouse("mouseMoved", at(0.0), 0).await;
        self.mouse("mousePressed", at(0.0), 1).await;
        for step in 1..=10 {
            self.mouse("mouseMoved", at(f64::from(step) / 10.0), 1).await;
        }
        self.wait_until("what is said while it is dragged", meanwhile)
            .await;
        self.release(at(1.0)).await;
    }

    /// Moves the pointer, or presses or releases the left button, at a point of the window. `buttons` is 1 while the
    /// button is down.
    pub async fn mouse(&mut self, kind: &str, (x, y): (f64, f64), buttons: u32) {
        let button = if kind == "mouseMoved" && buttons == 0 { "none" } else { "left" };
        let event =
            json!({ "type": kind, "x": x, "y": y, "button": button, "buttons": buttons, "clickCount": 1 });
        self.command("Input.dispatchMouseEvent", event).await;
    }

    /// Presses a key that types no character, such as `Enter` or `ArrowLeft`.
    pub async fn press_key(&mut self, key: &str, code: u32) {
        for kind in ["rawKeyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code });
            self.command("Input.dispatchKeyEvent", event).await;
        }
    }

    /// Replaces the text of a field.
    pub async fn type_into(&mut self, selector: &str, text: &str) {
        self.click(selector).await;
        self.evaluate(&format!("{}.select()", query(selector))).await;
        self.command("Input.insertText", json!({ "text": text })).await;
    }

    /// Selects an option of a `select` element.
    pub async fn select_option(&mut self, selector: &str, value: &str) {
        self.wait_for(selector).await;
        let element = query(selector);
        let value = json!(value);
        let choose = format!(
            "(element => {{ element.focus(); element.value = {value};
                for (const kind of ['input', 'change']) element.dispatchEvent(new Event(kind, {{ bubbles: true }}));
                return element.value; }})({element})"
        );
        assert_eq!(
            self.evaluate(&choose).await,
            value,
            "`{selector}` has this option"
        );
    }

    /// Presses a key that types a character.
    pub async fn type_char(&mut self, key: char) {
        let key = key.to_string();
        self.command(
            "Input.dispatchKeyEvent",
            json!({ "type": "keyDown", "key": key, "text": key }),
        )
        .await;
        self.command("Input.dispatchKeyEvent", json!({ "type": "keyUp", "key": key }))
            .await;
    }

    /// Presses a key that has another effect than typing: `Tab`, `Enter`.
    pub async fn send_key(&mut self, name: &str) {
        let text = if name == "Enter" { "\r" } else { "" };
        let code = match name {
            "Enter" => 13,
            "Tab" => 9,
            _ => 0,
        };
        for kind in ["keyDown", "keyUp"] {
            let text = if kind == "keyDown" { text } else { "" };
            let event = json!({ "type": kind, "key": name, "code": name, "text": text, "windowsVirtualKeyCode": code });
            self.command("Input.dispatchKeyEvent", event).await;
        }
    }

    /// Presses Tab until an element has the focus, then Enter, like a person without a mouse.
    pub async fn press_by_keyboard(&mut self, selector: &str) {
        const STOPS_MAX: usize = 200;
        self.wait_for(&format!("{selector}:not([disabled])")).await;
        for _ in 0..STOPS_MAX {
            let is_there = format!("document.activeElement === {}", query(selector));
            if self.evaluate(&is_there).await == json!(true) {
                return self.send_key("Enter").await;
            }
            self.send_key("Tab").await;
        }
        panic!("`{selector}` does not get the focus within {STOPS_MAX} presses of Tab");
    }

    /// Selects a file for a file field.
    pub async fn choose_file(&mut self, selector: &str, file: &Path) {
        self.wait_for(selector).await;
        let document = self.command("DOM.getDocument", json!({})).await;
        let root = &document["root"]["nodeId"];
        let found = self
            .command(
                "DOM.querySelector",
                json!({ "nodeId": root, "selector": selector }),
            )
            .await;
        // Pages must not read files whose path contains `..`.
        let file = file.canonicalize().expect("the file exists");
        let files = json!({ "nodeId": found["nodeId"], "files": [file] });
        self.command("DOM.setFileInputFiles", files).await;
    }

    /// Returns the elements that make the page scroll horizontally. Empty if it does not scroll.
    pub async fn horizontal_overflow(&mut self) -> Vec<String> {
        let elements = self.evaluate(
            "document.scrollingElement.scrollWidth <= innerWidth ? [] :
             [`page ${document.scrollingElement.scrollWidth} of ${innerWidth}`].concat(
                Array.from(document.querySelectorAll('body *'))
                    .filter(element => element.getBoundingClientRect().right > innerWidth + 0.5)
                    .map(element => `${element.tagName.toLowerCase()}.${element.getAttribute('class') ?? ''}`
                        + ` to ${Math.round(element.getBoundingClientRect().right)}`)
                    .slice(0, 8))",
        );
        serde_json::from_value(elements.await).expect("a list of texts")
    }

    /// Starts a browser trace with these event categories.
    pub async fn start_tracing(&mut self, categories: &str) {
        let params = json!({ "categories": categories, "transferMode": "ReturnAsStream" });
        self.command("Tracing.start", params).await;
    }

    /// Stops the browser trace and returns its events.
    pub async fn stop_tracing(&mut self) -> Vec<Value> {
        self.command("Tracing.end", json!({})).await;
        let ended = self.connection.event("Tracing.tracingComplete").await;
        let mut text = String::new();
        loop {
            let params = json!({ "handle": ended["stream"], "size": TRACE_CHUNK_BYTES });
            let part = self.command("IO.read", params).await;
            text.push_str(part["data"].as_str().unwrap_or_default());
            if part["eof"] == json!(true) {
                break;
            }
        }
        self.command("IO.close", json!({ "handle": ended["stream"] }))
            .await;
        let mut record: Value = serde_json::from_str(&text).expect("a record is JSON");
        match record["traceEvents"].take() {
            Value::Array(events) => events,
            other => panic!("a record without events: {other}"),
        }
    }

    /// Closes the window.
    pub async fn close(mut self) {
        self.command("Page.close", json!({})).await;
    }

    /// Adds a problem of the page.
    pub fn add_console_error(&mut self, what: String) {
        self.connection.add_console_error(what);
    }

    /// Returns the problems since the last call: errors, exceptions and violations of the content security policy.
    pub async fn take_console_errors(&mut self) -> Vec<String> {
        // The response arrives after all earlier events.
        self.evaluate("0").await;
        self.connection.take_console_errors()
    }

    /// Waits until images are loaded and finite animations have ended.
    pub async fn wait_until_idle(&mut self) {
        self.wait_until(
            "pictures and movements",
            "new Promise(go => requestAnimationFrame(() => requestAnimationFrame(go)))
             .then(() => !document.querySelector('[data-stale=true]') && Array.from(document.images).every(image => image.complete || image.loading === 'lazy')
                && document.getAnimations().every(movement => movement.playState !== 'running'
                    || movement.effect.getComputedTiming().endTime === Infinity)
                && document.fonts.ready)
             .then(ready => !!ready)",
        )
        .await;
    }

    /// Saves a screenshot of the whole page when nothing moves.
    pub async fn screenshot(&mut self, file: &Path) {
        self.evaluate("scrollTo(0, 0)").await;
        self.wait_until_idle().await;
        let size = self
            .evaluate("[innerWidth, Math.max(innerHeight, document.documentElement.scrollHeight)]")
            .await;
        let height = size[1].as_f64().unwrap_or_default().min(HEIGHT_MAX);
        let clip = json!({ "x": 0, "y": 0, "width": size[0], "height": height, "scale": 1 });
        self.capture(
            file,
            json!({ "format": "png", "captureBeyondViewport": true, "clip": clip }),
        )
        .await;
    }

    async fn capture(&mut self, file: &Path, params: Value) {
        let picture = self.command("Page.captureScreenshot", params).await;
        let picture = BASE64_STANDARD
            .decode(picture["data"].as_str().unwrap_or_default())
            .expect("base64");
        std::fs::create_dir_all(file.parent().expect("a folder")).expect("the folder of the screenshots");
        std::fs::write(file, picture).expect("a screenshot can be written");
    }

    /// Sends a command of the protocol. Panics if it fails.
    pub async fn command(&mut self, method: &str, params: Value) -> Value {
        match self.connection.command(method, params).await {
            Ok(result) => result,
            Err(reason) => panic!("{method}: {reason}"),
        }
    }

    /// Returns the value or the error. Evaluation fails during a navigation.
    async fn try_evaluate(&mut self, expression: &str) -> Result<Value, String> {
        let params = json!({
            "expression": expression, "awaitPromise": true, "returnByValue": true, "userGesture": true,
        });
        let mut response = self.connection.command("Runtime.evaluate", params).await?;
        match &response["exceptionDetails"] {
            Value::Null => Ok(response["result"]["value"].take()),
            details => Err(exception(details)),
        }
    }

    async fn fail_wait(&mut self, what: &str, last: &str) -> ! {
        let file = self.screenshots_dir.join("failure.png");
        self.capture(&file, json!({ "format": "png" })).await;
        let seen = self
            .try_evaluate("`${location.href}\n${document.title}\n${document.body.innerText.slice(0, 3000)}`")
            .await
            .unwrap_or_else(|reason| reason.into());
        panic!(
            "timed out after {WATCHDOG:?} while waiting for {what} ({last})\nscreenshot: {}\nproblems: {:#?}\npage: {}",
            file.display(),
            self.connection.take_console_errors(),
            seen.as_str().unwrap_or_default(),
        );
    }
}

fn query(selector: &str) -> String {
    format!("document.querySelector({})", json!(selector))
}
