//! A headless browser with its own profile, for browser tests and benchmarks.
//!
//! Uses `$CHROME`, or else the first known name on `PATH`. The browser can reach only loopback addresses. Dropping it
//! removes the process and its profile. If it does not start, the error contains its log. This crate is only for tests,
//! so it panics with a reason when it cannot continue.
//! Not here: actions in a page (`page.rs`).

mod connection;
mod page;

use std::collections::VecDeque;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::oneshot;

use self::connection::Connection;
pub use self::page::{Page, Theme};

/// Timeout of every wait. Nothing here takes this long, even on a loaded machine.
pub const WATCHDOG: Duration = Duration::from_secs(120);

const NAMES: [&str; 5] = [
    // The headless shell needs less CPU time. Debian's script on PATH starts it as a child, which would survive a kill.
    "/usr/lib/chromium/chromium-headless-shell",
    "chromium",
    "chromium-browser",
    "google-chrome",
    "google-chrome-stable",
];

const FLAGS: [&str; 11] = [
    "--headless",
    // Tests run as root in containers, where the sandbox does not work.
    "--no-sandbox",
    "--disable-gpu",
    // Containers have a small `/dev/shm`.
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-proxy-server",
    "--hide-scrollbars",
    "--force-color-profile=srgb",
    "--remote-debugging-port=0",
];

/// Number of log lines in error messages.
const LOG_LINES: usize = 20;

type Log = Arc<Mutex<VecDeque<String>>>;

/// A running browser.
pub struct Chromium {
    process: Child,
    connection: Connection,
    /// Address of the form `ws://127.0.0.1:PORT`.
    address: String,
    /// Folder for the screenshot of a page whose wait timed out.
    screenshots_dir: PathBuf,
    /// Dropped last, because the process writes to it.
    _profile: TempDir,
}

impl Chromium {
    /// Starts a browser. If a wait in one of its pages times out, `failure.png` is written to this folder.
    pub async fn start(pictures: impl Into<PathBuf>) -> Self {
        let profile = tempfile::Builder::new()
            .prefix("cleave-chromium-")
            .tempdir()
            .expect("a folder for a profile");
        let program = program();
        let mut process = Command::new(&program)
            .args(FLAGS)
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start `{}`: {error}", program.display()));
        let log = Log::default();
        let url = read_log(process.stderr.take().expect("its log is piped"), log.clone());
        let url = match tokio::time::timeout(WATCHDOG, url).await {
            Ok(Ok(url)) => url,
            _ => {
                let _ = process.kill();
                let log: Vec<String> = log.lock().drain(..).collect();
                panic!("`{}` did not start:\n{}", program.display(), log.join("\n"));
            }
        };
        let address = url.split("/devtools/").next().unwrap_or_default().to_owned();
        Self {
            process,
            connection: Connection::open(&url).await,
            address,
            screenshots_dir: pictures.into(),
            _profile: profile,
        }
    }

    /// Opens a window. Each page has its own, so none is in the background, where timers are throttled.
    pub async fn open(&mut self) -> Page {
        self.window(None).await
    }

    /// Opens a window that shares no cache, compiled code or storage with others.
    pub async fn open_incognito(&mut self) -> Page {
        let context = self.command("Target.createBrowserContext", json!({})).await;
        self.window(context["browserContextId"].as_str()).await
    }

    async fn window(&mut self, context: Option<&str>) -> Page {
        let mut target = json!({ "url": "about:blank", "newWindow": true });
        if let Some(context) = context {
            target["browserContextId"] = json!(context);
        }
        let target = self.command("Target.createTarget", target).await;
        let id = target["targetId"].as_str().unwrap_or_default();
        let url = format!("{}/devtools/page/{id}", self.address);
        Page::attach(&url, self.screenshots_dir.clone()).await
    }

    async fn command(&mut self, method: &str, params: Value) -> Value {
        match self.connection.command(method, params).await {
            Ok(result) => result,
            Err(reason) => panic!("{method}: {reason}"),
        }
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        // Fails only if the process has already ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn program() -> PathBuf {
    if let Some(named) = std::env::var_os("CHROME").filter(|named| !named.is_empty()) {
        return named.into();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .flat_map(|folder| NAMES.map(|name| folder.join(name)))
        .find(|file| file.is_file());
    found.expect("no Chromium or Chrome found: set CHROME, or put one on PATH")
}

/// Reads the browser's log to its end, because a full pipe would block the browser. Sends the address from the log.
fn read_log(log: ChildStderr, last_lines: Log) -> oneshot::Receiver<String> {
    let (found, url) = oneshot::channel();
    let mut found = Some(found);
    let read = move || {
        for line in BufReader::new(log).lines().map_while(Result::ok) {
            if let Some(url) = line.strip_prefix("DevTools listening on ")
                && let Some(found) = found.take()
            {
                // The receiver is gone if the start timed out.
                let _ = found.send(url.trim().to_owned());
            }
            let mut last_lines = last_lines.lock();
            if last_lines.len() == LOG_LINES {
                last_lines.pop_front();
            }
            last_lines.push_back(line);
        }
    };
    std::thread::Builder::new()
        .name("chromium-log".to_owned())
        .spawn(read)
        .expect("a thread for its log");
    url
}
