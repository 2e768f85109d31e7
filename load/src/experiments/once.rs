//! Sends the setup and each operation of a scenario one time, as the first user of a run does, and describes the steps.
//!
//! The description is short, and has no recognized secrets and no control characters. Other values are shown, because
//! its reader checks them. A secret of any step is hidden in all of them.
//! Secrets are hidden in the data before it becomes a line, because one can equal a word of the description.

use std::sync::LazyLock;
use std::time::Instant;

use cleave_common::characters::is_unsafe;
use cleave_load_generator::client::{Failure, describe_status};
use cleave_load_generator::session::Session;
use cleave_load_generator::transcript::{SentStep, Transcript};
use cleave_load_model::scenario::{Operation, Scenario};
use cleave_load_model::schedule::{Arrival, splitmix64};
use cleave_load_model::secrets::{REDACTED, Secrets, hide_in_json, is_secret_name};
use cleave_protocol::api::problem::Problem;
use cleave_report::format;
use http::{HeaderMap, HeaderValue};
use regex::{Captures, Regex};
use serde::Serialize;

use super::run::{Options, target_of, workload};

/// Longest line of a step that succeeded, in columns.
const WIDTH_MAX: usize = 200;
/// The same of a step that failed.
const FAILED_WIDTH_MAX: usize = 1_500;
/// Headers of a response that are shown.
const RESPONSE_HEADERS: [&str; 4] = ["content-type", "location", "retry-after", "set-cookie"];

const IGNORED_COOKIE: &str = "a browser would ignore a cookie of this response, and so does this user: its `Domain` needs \
     that name in --target or in a `Host` header, and `Secure` needs HTTPS";

/// What was sent and received.
#[derive(Debug, Serialize)]
pub struct OnceReport {
    pub steps: Vec<ShownStep>,
    /// What failed, if anything.
    pub error: Option<&'static str>,
}

/// One request with its result, as lines.
#[derive(Debug, Default, Serialize)]
pub struct ShownStep {
    pub step: String,
    /// Method and path, headers, and the body.
    pub request: Vec<String>,
    /// Status, some headers, and the body.
    pub response: Vec<String>,
    #[serde(skip)]
    has_body: bool,
    /// The reason in a response that is a problem document.
    #[serde(skip)]
    detail: Option<String>,
    /// `NAME: VALUE`.
    pub captures: Vec<String>,
    pub error: Option<String>,
}

impl OnceReport {
    /// Describes the first step that failed, with the body of its response.
    pub fn first_failure(&self) -> Option<String> {
        self.steps.iter().find_map(ShownStep::failure)
    }

    /// Does the same among the steps of one operation, and says which one it is.
    pub fn failure_of(&self, operation: &Operation) -> Option<String> {
        let is_own = |shown: &&ShownStep| {
            operation
                .steps
                .iter()
                .any(|step| one_line(&step.label) == shown.step)
        };
        let mut own = self.steps.iter().filter(is_own);
        let (shown, failure) = own.find_map(|shown| Some((shown, shown.failure()?)))?;

        Some(match operation.steps.len() {
            1 => format!("`{}` fails: {failure}", one_line(&operation.name)),
            _ => format!("{} fails: {failure}", shown.step),
        })
    }
}

impl ShownStep {
    fn failure(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        let body = self.response.last().filter(|_| self.has_body);
        let reason = self
            .detail
            .as_ref()
            .or(body)
            .map(|text| format!(": {}", format::truncated(text, 2 * WIDTH_MAX)));
        Some(format!("{error}{}", reason.unwrap_or_default()))
    }
}

/// Sends the steps. Fails if the reason is not one of them.
pub async fn run(options: Options) -> anyhow::Result<OnceReport> {
    run_on(options, None).await
}

/// Does the same on the side with this token, if there is one.
pub(super) async fn run_on(mut options: Options, side: Option<&HeaderValue>) -> anyhow::Result<OnceReport> {
    options.scenario.retries = 0;
    let scenario = &options.scenario;
    let transcript = Transcript::default();
    let mut target = target_of(&options, side).await?;
    target.transcript = Some(transcript.clone());
    let error = match workload(&options, target).await {
        Ok(work) => {
            let mut session = Session::new(0);
            let mut samples = Vec::new();
            for operation in 0..scenario.operations.len() {
                let index = operation as u64;
                let arrival = Arrival {
                    index,
                    at_ns: 0,
                    operation,
                    draw: splitmix64(options.seed, index),
                };
                work.perform(&mut session, &arrival, Instant::now(), &mut samples)
                    .await;
            }
            let has_failed = samples.iter().any(|sample| sample.outcome.is_err());
            has_failed.then_some("not all operations succeeded; see the steps that FAILED")
        }
        Err(_)
            if transcript
                .lock()
                .last()
                .is_some_and(|last| last.failure.is_some()) =>
        {
            Some("the setup failed, so no operation was sent")
        }
        Err(error) => return Err(error),
    };
    let sent = transcript.lock();
    let mut secrets = Secrets::of(scenario);
    sent.iter().for_each(|sent| collect_secrets(sent, &mut secrets));
    let steps = sent.iter().map(|sent| show(sent, scenario, &secrets)).collect();
    Ok(OnceReport { steps, error })
}

/// Adds the values of secret variables, of cookies and of secret headers.
fn collect_secrets(sent: &SentStep, secrets: &mut Secrets) {
    for (index, value) in sent.values.iter().enumerate() {
        if secrets.has_variable(index) {
            secrets.add(&value.text);
        }
    }
    let request = sent.request.iter().flat_map(|request| request.headers());
    for (name, value) in request.chain(sent.response.iter().flat_map(|response| &response.headers)) {
        let value = String::from_utf8_lossy(value.as_bytes());
        let cookies = value
            .split(';')
            .filter_map(|pair| Some(pair.split_once('=')?.1.trim_matches('"')));
        match name.as_str() {
            "cookie" => cookies.for_each(|value| secrets.add(value)),
            "set-cookie" => cookies.take(1).for_each(|value| secrets.add(value)),
            name if is_secret_name(name) => secrets.add(&value),
            _ => {}
        }
    }
}

fn show(sent: &SentStep, scenario: &Scenario, secrets: &Secrets) -> ShownStep {
    let mut shown = ShownStep {
        step: one_line(&sent.step.label),
        error: sent
            .failure
            .as_ref()
            .map(|failure| match (failure, &sent.step.expect.statuses) {
                (Failure::Status(_), expected) if !expected.is_empty() => {
                    format!("{failure}, expected {expected:?}")
                }
                _ => failure.to_string(),
            }),
        ..ShownStep::default()
    };
    if let Some(request) = &sent.request {
        let headers = request.headers();
        let body = request.body();
        let target = hide(&request.uri().to_string(), secrets);
        shown.request.push(format!("{} {target}", request.method()));
        shown.request.extend(header_lines(headers, |_| true, secrets));
        shown
            .request
            .extend(body_line(headers, body, body.len() as u64, secrets));
    }
    if let Some(response) = &sent.response {
        let headers = &response.headers;
        let is_shown = |name: &str| RESPONSE_HEADERS.contains(&name);
        let problem = serde_json::from_slice::<Problem>(&sent.body).ok();
        shown.detail = problem.map(|problem| one_line(&hide(&problem.detail, secrets)));
        shown.has_body = response.body_bytes > 0;
        shown.response.push(describe_status(response.code()));
        shown.response.extend(header_lines(headers, is_shown, secrets));
        shown
            .response
            .extend(body_line(headers, &sent.body, response.body_bytes, secrets));
    }
    shown
        .response
        .extend(sent.has_ignored_cookie.then(|| IGNORED_COOKIE.to_owned()));
    for capture in sent.step.captures.iter().filter(|_| sent.failure.is_none()) {
        let index = capture.variable;
        let value = if secrets.has_variable(index) {
            REDACTED.to_owned()
        } else {
            hide(&sent.values[index].text, secrets)
        };
        shown
            .captures
            .push(format!("{}: {value}", scenario.variables[index].name));
    }
    let width = if sent.failure.is_some() { FAILED_WIDTH_MAX } else { WIDTH_MAX };
    for line in shown
        .request
        .iter_mut()
        .chain(&mut shown.response)
        .chain(&mut shown.captures)
    {
        *line = format::truncated(&one_line(line), width);
    }
    shown
}

fn header_lines(headers: &HeaderMap, is_shown: fn(&str) -> bool, secrets: &Secrets) -> Vec<String> {
    let shown = headers.iter().filter(|(name, _)| is_shown(name.as_str()));
    let lines = shown.map(|(name, value)| {
        let value = String::from_utf8_lossy(value.as_bytes());
        // The names and attributes of cookies help to find a fault.
        let value = match name.as_str() {
            "cookie" => Vec::from_iter(value.split(';').map(hide_cookie)).join(";"),
            "set-cookie" => {
                let (cookie, attributes) = value.split_at(value.find(';').unwrap_or(value.len()));
                hide_cookie(cookie) + &hide(attributes, secrets)
            }
            name if is_secret_name(name) => REDACTED.to_owned(),
            _ => hide(&value, secrets),
        };
        format!("{name}: {value}")
    });
    lines.collect()
}

/// Hides the value of `NAME=VALUE`, unless it is empty.
fn hide_cookie(cookie: &str) -> String {
    match cookie.split_once('=') {
        Some((_, "" | "\"\"")) => cookie.to_owned(),
        Some((name, _)) => format!("{name}={REDACTED}"),
        None => REDACTED.to_owned(),
    }
}

/// Returns the size and the text of a body: none of binary data and uploads, and no markup of HTML.
fn body_line(headers: &HeaderMap, body: &[u8], bytes: u64, secrets: &Secrets) -> Option<String> {
    static MARKUP: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?is)<(?:script|style|title).*?(?:</script>|</style>|</title>|$)|<[a-z/!?][^>]*>?")
            .expect("the expression is valid")
    });
    let text = String::from_utf8_lossy(body);
    let text = match headers
        .get("content-type")
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
    {
        name if name.starts_with("multipart/") || body.contains(&0) => String::new(),
        // A secret can look like markup.
        name if name.contains("html") => {
            html_escape::decode_html_entities(&MARKUP.replace_all(&secrets.hide(&text, &[]), " "))
                .into_owned()
        }
        _ if text.trim_start().starts_with(['{', '[']) => hide_in_json(&text),
        _ => text.into_owned(),
    };
    (bytes > 0).then(|| format!("({}) {}", format::size(bytes), hide(&text, secrets)))
}

/// Hides the secrets in something that was sent or received. Each becomes one placeholder, even if several rules find
/// parts of it.
fn hide(data: &str, secrets: &Secrets) -> String {
    static PLACEHOLDERS: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?:\[redacted(?:[0-9a-f]{8})?\]){2,}").expect("the expression is valid")
    });
    let hidden = hide_fields(&secrets.hide(data, &[]));
    PLACEHOLDERS.replace_all(&hidden, REDACTED).into_owned()
}

/// Hides the values with a secret name in JSON, forms and queries, however short they are.
fn hide_fields(text: &str) -> String {
    static FIELD: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(([\w%-]+)(?:"\s*:\s*|=))("(?:[^"\\]|\\.)*"|[^\s&;,?"{}\[]+)"#)
            .expect("the expression is valid")
    });
    let hide = |field: &Captures<'_>| {
        // Forms encode the brackets of `user[pin]`.
        let is_secret = is_secret_name(&field[2].replace("%5B", "[").replace("%5D", "]"));
        field[1].to_owned() + if is_secret { REDACTED } else { &field[3] }
    };
    FIELD.replace_all(text, hide).into_owned()
}

fn one_line(text: &str) -> String {
    let words = text.split(|char| char == ' ' || is_unsafe(char));
    Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ")
}
