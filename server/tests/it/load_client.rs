//! The client of `cleave load` against a small application with a login: `--once`, shed and expired logins, and statuses.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use axum::http::{HeaderMap, Response, Uri};
use cleave_common::test_seed::seeded_command;
use parking_lot::Mutex;
use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::support::{CommandOutput, finish};

const PASSWORD: &str = "pelican <&> 7714";
const LOGIN: &str = r#"
headers = { Authorization = "Bearer {token}", X-Api-Key = "k9" }
[[setup]]
method = "POST"
path = "/login"
form = { password = "{env:PASSWORD}", pin = "x7" }
capture = { token = { json = "/value" } }
"#;
const RUN: &str = "--rate 20 --duration 1s --warmup 0s --users 1 --arrivals constant --no-save";

#[derive(Default)]
struct State {
    paths: Vec<String>,
    /// Number of logins that are still to be shed, and their `Retry-After`.
    shed: (u32, u32),
    /// Number of the valid token.
    logins: u32,
    /// Number of requests that the token is still valid for.
    uses: u32,
}

impl State {
    fn answer(&mut self, path: &str, headers: &HeaderMap) -> Response<String> {
        self.paths.push(path.to_owned());
        let response = Response::builder();
        let authorization = format!("Bearer heron-{}", self.logins);
        let (response, body) = match path {
            "/login" if self.shed.0 > 0 => {
                self.shed.0 -= 1;
                (
                    response.status(503).header("retry-after", self.shed.1),
                    String::new(),
                )
            }
            "/login" => {
                (self.logins, self.uses) = (self.logins + 1, 5);
                let body = json!({ "value": format!("heron-{}", self.logins), "you": PASSWORD, "refreshToken": "owl" });
                (
                    response.header("set-cookie", "visit=stork-55; Path=/"),
                    body.to_string(),
                )
            }
            "/visit" => (
                response.header("set-cookie", "csrf=0123456789abcdef-stork-55; Path=/"),
                "token=fedcba9876543210-stork-55".to_owned(),
            ),
            "/denied" => (response.status(401), String::new()),
            _ if self.uses == 0
                || headers
                    .get("authorization")
                    .is_none_or(|sent| *sent != authorization) =>
            {
                (response.status(401), String::new())
            }
            "/moved" => (response.status(303).header("location", "/page/17"), String::new()),
            "/file" => (response, "\0".repeat(17 << 20)),
            _ => {
                self.uses -= 1;
                let page =
                    format!("<h1>Hello\u{1b}[2J</h1><input value=\"hidden-crane\"> {headers:?} {PASSWORD}");
                (
                    response.header("content-type", "text/html"),
                    page + &" more".repeat(1_000),
                )
            }
        };
        response.body(body).expect("the test prepares this")
    }
}

struct Application {
    url: String,
    state: Arc<Mutex<State>>,
    folder: TempDir,
    _runtime: Runtime,
}

impl Application {
    fn start() -> Self {
        let runtime = Runtime::new().expect("the test prepares this");
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .expect("the test prepares this");
        let url = format!(
            "http://{}",
            listener.local_addr().expect("the test prepares this")
        );
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let answer = async move |uri: Uri, headers: HeaderMap| shared.lock().answer(uri.path(), &headers);
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        Self {
            url,
            state,
            folder: tempfile::tempdir().expect("the test prepares this"),
            _runtime: runtime,
        }
    }

    /// Runs `cleave load` with the login and one operation for each list of steps.
    fn load(&self, operations: &[&str], options: &str) -> CommandOutput {
        let mut scenario = LOGIN.to_owned();
        for (index, steps) in operations.iter().enumerate() {
            scenario += &format!("[[operations]]\nname = \"o{index}\"\nsteps = [{steps}]\n");
        }
        std::fs::write(self.folder.path().join("s.toml"), scenario).expect("the test prepares this");
        self.state.lock().paths.clear();
        finish(
            seeded_command(env!("CARGO_BIN_EXE_cleave"))
                .args([
                    "load",
                    "--scenario",
                    "s.toml",
                    "--target",
                    &self.url,
                    "--server",
                    &self.url,
                ])
                .args(options.split(' '))
                .current_dir(self.folder.path())
                .env("PASSWORD", PASSWORD)
                .env("XDG_STATE_HOME", self.stored())
                .stdin(Stdio::null()),
        )
    }

    fn stored(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    fn count(&self, path: &str) -> usize {
        self.state
            .lock()
            .paths
            .iter()
            .filter(|sent| *sent == path)
            .count()
    }
}

#[test]
fn once_shows_each_step_without_secrets() {
    let application = Application::start();
    let operations = [
        r#"{ path = "/moved", capture = { id = { header = "location", regex = '\d+' } } }, { path = "/page/{id}" }"#,
        r#"{ path = "/file" }"#,
    ];
    let text = application.load(&operations, "--once").ok().stdout;
    assert_eq!(
        application.state.lock().paths,
        ["/login", "/moved", "/page/17", "/file"]
    );
    for expected in [
        "> POST /login",
        "captured token: [redacted]",
        "< status 303",
        "captured id: 17",
        "> cookie: visit=[redacted]",
        "> x-api-key: [redacted]",
        "Hello",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(text.len() < 2_000, "{text}");
    let json = application.load(&operations, "--once --json").ok();
    assert_eq!(json.json()["steps"][2]["request"][0], "GET /page/17");
    assert_eq!(json.json()["error"], json!(null));
    for secret in [
        "pelican", "7714", "x7", "heron", "stork", "owl", "crane", "\u{1b}", "u001b",
    ] {
        assert!(
            !text.contains(secret) && !json.stdout.contains(secret),
            "{secret}: {text}"
        );
    }
    assert!(!application.stored().exists());
}

#[test]
fn once_hides_secrets_only_in_the_data_and_only_once() {
    let application = Application::start();
    let form = r#"{ key = "status", pin = "POST", otp = "cookie", pwd = "place" }"#;
    let steps = format!(
        r#"{{ method = "POST", path = "/visit", form = {form} }},
           {{ path = "/moved", capture = {{ place = {{ header = "location" }} }} }}"#
    );
    let text = application.load(&[&steps], "--once").ok().stdout;
    for expected in [
        "> POST /visit",
        ") key=[redacted]&",
        "< status 200",
        "< set-cookie: csrf=[redacted]; Path=/",
        ") token=[redacted]\n",
        "captured place: /page/17",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn once_fails_with_a_step_and_refuses_options_of_a_measurement() {
    let application = Application::start();
    let operations = [r#"{ path = "/denied" }"#, r#"{ path = "/file", contains = "x" }"#];
    let text = application.load(&operations, "--once").failed(1).stdout;
    assert!(
        text.contains("FAILED: status 401") && text.contains("above 16 MiB"),
        "{text}"
    );
    assert_eq!(application.count("/login"), 1);
    for option in ["--rate=5", "--html=a.html", "--faults", "--name=a"] {
        let refused = application
            .load(&operations, &format!("--once {option}"))
            .failed(2);
        assert!(
            refused.stderr.contains("cannot be used with"),
            "{}",
            refused.stderr
        );
    }
}

#[test]
fn shed_setup_is_repeated_within_a_bound() {
    let application = Application::start();
    let page = [r#"{ path = "/page" }"#];
    application.state.lock().shed = (2, 0);
    application.load(&page, "--once").ok();
    assert_eq!(application.count("/login"), 3);

    application.state.lock().shed = (2, 3_600);
    let error = application.load(&page, RUN).failed(1).stderr;
    assert!(
        error.contains("status 503") && error.contains("--once"),
        "{error}"
    );
    assert_eq!(application.count("/login"), 1);
    let shown = application.load(&page, "--once").failed(1).stdout;
    assert!(shown.contains("< retry-after: 3600"), "{shown}");
}

#[test]
fn user_logs_in_again_after_401_unless_that_does_not_help() {
    let application = Application::start();
    let text = application
        .load(&[r#"{ path = "/page" }"#], &format!("{RUN} --json a.json"))
        .stdout;
    let report = std::fs::read(application.folder.path().join("a.json")).expect("the test prepares this");
    let report: serde_json::Value = serde_json::from_slice(&report).expect("the test prepares this");
    let result = &report["placements"]["target"];
    assert_eq!(result["statuses"], json!({ "200": result["requests"] }));
    assert_eq!(result["errors"], 0);
    assert!(result["logins"].as_u64() > Some(1), "{result}");
    assert_eq!(result["logins"], application.count("/login") - 1);
    assert!(text.contains("Statuses:") && text.contains("again"), "{text}");

    let report = application
        .load(&[r#"{ path = "/denied" }"#], &format!("{RUN} --json"))
        .json();
    let result = &report["placements"]["target"];
    assert_eq!(result["statuses"], json!({ "401": result["errors"] }));
    assert_eq!(application.count("/login"), 2);
}
