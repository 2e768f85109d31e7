//! Predicts from the traces that Jaeger or Tempo has stored, through their documented HTTP APIs.
//!
//! Promises: time and memory are bounded. The token goes only to the given host, never in clear text over a network, and
//! is in no message. If the range has too many traces, its beginning is left out for all operations alike.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::Cursor;
use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use cleave_common::clock::Clock;
use cleave_common::connector::{Connector, TlsClient};
use cleave_load::format::{plural, truncated};
use cleave_load_generator::progress::{Event, Sink};
use cleave_protocol::api::predictions::{Prediction, PredictionRequest};
use cleave_protocol::{InvalidInput, TraceId, invalid};
use cleave_traces::otlp::SpanConverter;
use cleave_traces::otlp::files::{Documents, read_part};
use futures_util::{StreamExt, stream};
use http::header::{ACCEPT, AUTHORIZATION};
use http::{Request, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::files::Read;
use super::selection::Selection;

/// The environment variable with the bearer token.
pub const TOKEN_VARIABLE: &str = "CLEAVE_TRACES_TOKEN";
const RANGE_DEFAULT_MS: u64 = 60 * 60 * 1_000;
/// Number of traces that are enough for a prediction. Jaeger's UI asks for no more.
const TRACES_MAX: usize = 1_500;
/// Maximum number of traces in one search of Tempo. A node of Cleave returns no more.
const TEMPO_PAGE: usize = 500;
const PARALLEL_REQUESTS: usize = 4;
const ANSWER_BYTES_MAX: usize = 256 << 20;
const CONNECT_TIME: Duration = Duration::from_secs(10);
const ANSWER_TIME: Duration = Duration::from_secs(120);
const TOTAL_TIME: Duration = Duration::from_secs(600);
/// Services under which Jaeger traces its own work.
const JAEGER_SERVICES: [&str; 3] = ["jaeger", "jaeger-all-in-one", "jaeger-query"];

/// Answers a request from the Jaeger or Tempo at `url`. The error is an [`InvalidInput`] if the arguments are at fault.
pub async fn predict_url(
    url: &str,
    token: Option<String>,
    request: &PredictionRequest,
    sink: &Sink,
) -> anyhow::Result<Prediction> {
    let server = Server::new(url, token)?;
    let until_ms = request.until.unwrap_or_else(|| Clock::system().now_ms());
    let asked_ms = request
        .since
        .unwrap_or_else(|| until_ms.saturating_sub(RANGE_DEFAULT_MS));
    if asked_ms >= until_ms {
        bail!(invalid!("`--since` must be earlier than `--until`"));
    }
    let mut fetch = Fetch {
        server: &server,
        sink,
        read: Read::new(request)?,
        converter: SpanConverter::new(Clock::system()),
        seen: HashSet::new(),
        since_ms: asked_ms,
        until_ms,
    };
    let base = &server.base;
    fetch
        .all()
        .await
        .with_context(|| format!("cannot fetch traces from {base}"))?;
    let range = format!("from {} to {}", time(fetch.since_ms), time(until_ms));
    if fetch.read.count == 0 {
        let reason = fetch
            .read
            .rejection
            .as_deref()
            .unwrap_or("choose another range with `--since` and `--until`");
        bail!("found no traces at {base} {range}: {reason}");
    }
    fetch.read.spans.selection = Selection::new(&PredictionRequest {
        since: Some(fetch.since_ms),
        ..request.clone()
    })?;
    let mut prediction = fetch.read.predict(sink)?;
    if fetch.since_ms > asked_ms {
        prediction.notes.push(format!(
            "The range has too many traces to fetch. Only those {range} are used, so that the mix of operations stays \
             true. `--until` selects earlier ones."
        ));
    }
    Ok(prediction)
}

fn time(unix_ms: u64) -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms))
}

/// Jaeger or Tempo.
struct Server {
    client: Client<Connector, Empty<Bytes>>,
    /// The URL before `/api`.
    base: String,
    /// The service in a search URL of Jaeger's UI.
    service: Option<String>,
    token: Option<String>,
    deadline: Instant,
}

impl Server {
    fn new(url: &str, token: Option<String>) -> Result<Self, InvalidInput> {
        // The URL is not repeated, because it may have a password.
        let refused = |reason: &str| invalid!("the URL of `--traces` {reason}");
        let invalid = || refused("is invalid; an example is http://localhost:16686");
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let (scheme, authority) = uri.scheme_str().zip(uri.authority()).ok_or_else(invalid)?;
        if authority.as_str().contains('@') {
            return Err(refused(&format!(
                "has credentials; remove them, and put a token into {TOKEN_VARIABLE}"
            )));
        }
        let host = authority.host().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        if token.is_some() && scheme != "https" && !is_local {
            return Err(refused(&format!(
                "would get the token in clear text; use https, or unset {TOKEN_VARIABLE}"
            )));
        }
        let path = uri.path().trim_end_matches('/').trim_end_matches("/search");
        let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        Ok(Self {
            client: Client::builder(TokioExecutor::new())
                .build(Connector::new(TlsClient::default(), CONNECT_TIME)),
            base: format!("{scheme}://{authority}{path}"),
            service: query
                .find(|(key, _)| key == "service")
                .map(|(_, name)| name.into_owned()),
            token,
            deadline: Instant::now() + TOTAL_TIME,
        })
    }

    /// Returns the answer for a path below `/api`, or `None` if it is not found.
    async fn get(&self, path: &str) -> anyhow::Result<Option<Bytes>> {
        let mut request =
            Request::get(format!("{}/api/{path}", self.base)).header(ACCEPT, "application/json");
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request
            .body(Empty::new())
            .with_context(|| format!("{TOKEN_VARIABLE} is not a token"))?;
        let exchange = async {
            let response = self.client.request(request).await.map_err(|error| {
                anyhow!(
                    "{}; check the URL, and that the server runs",
                    anyhow!(error).root_cause()
                )
            })?;
            let status = response.status();
            let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX)
                .collect()
                .await;
            let body =
                body.map_err(|error| anyhow!("its answer cannot be read: {error}; try a shorter `--since`"))?;
            anyhow::Ok((status, body.to_bytes()))
        };
        let answer = timeout_at(self.deadline.min(Instant::now() + ANSWER_TIME), exchange).await;
        let (status, body) = answer.map_err(|_| anyhow!("it takes too long; try a shorter `--since`"))??;
        match status.as_u16() {
            200..=299 => Ok(Some(body)),
            404 => Ok(None),
            401 | 403 => bail!("it answers {status}; put a token that may read traces into {TOKEN_VARIABLE}"),
            300..=399 => bail!("it answers {status}, and redirects are not followed; pass the final URL"),
            _ => bail!(
                "it answers {status}: {}",
                self.quote(&String::from_utf8_lossy(&body))
            ),
        }
    }

    /// Returns an answer as JSON, which is `null` if there is none or it has another format.
    async fn json(&self, path: &str) -> anyhow::Result<Value> {
        let body = self.get(path).await?.unwrap_or_default();
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Shortens a text of the server, and removes the token from it.
    fn quote(&self, text: &str) -> String {
        let text = self
            .token
            .as_ref()
            .map_or_else(|| text.to_owned(), |token| text.replace(token, "…"));
        truncated(text.trim(), 300)
    }
}

/// A download in progress.
struct Fetch<'a> {
    server: &'a Server,
    sink: &'a Sink,
    read: Read,
    converter: SpanConverter,
    seen: HashSet<TraceId>,
    /// Beginning of the range whose traces are all fetched.
    since_ms: u64,
    until_ms: u64,
}

impl Fetch<'_> {
    async fn all(&mut self) -> anyhow::Result<()> {
        let answer = self.server.json("v3/services").await?;
        // Protobuf's JSON leaves out an empty list.
        if answer.get("services").is_none() && answer != json!({}) {
            return self.tempo().await;
        }
        if let Some(service) = &self.server.service {
            return self.jaeger(service).await;
        }
        let services = answer["services"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        for service in BTreeSet::from_iter(services.filter(|name| !JAEGER_SERVICES.contains(name))) {
            self.jaeger(service).await?;
        }
        Ok(())
    }

    /// Fetches the traces of one service. Jaeger has no search over all of them.
    async fn jaeger(&mut self, service: &str) -> anyhow::Result<()> {
        (self.sink)(&Event::Phase(format!(
            "fetching the traces of {service} from Jaeger"
        )));
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("query.service_name", service)
            .append_pair("query.start_time_min", &time(self.since_ms).to_string())
            .append_pair("query.start_time_max", &time(self.until_ms).to_string())
            // The old and the new name of the limit.
            .append_pair("query.num_traces", &TRACES_MAX.to_string())
            .append_pair("query.search_depth", &TRACES_MAX.to_string())
            .finish();
        let answer = self.server.get(&format!("v3/traces?{query}")).await?;
        let starts_ms = self.add(answer)?;
        // A full search has the newest traces.
        if starts_ms.len() >= TRACES_MAX {
            self.since_ms = self.since_ms.max(starts_ms.into_values().min().unwrap_or(0));
        }
        Ok(())
    }

    /// Searches backwards in time. A full search of Tempo has arbitrary traces, so it is repeated for a shorter time.
    async fn tempo(&mut self) -> anyhow::Result<()> {
        let server = self.server;
        let first = self.since_ms / 1_000;
        let mut end = self.until_ms.div_ceil(1_000);
        let mut seconds = end - first;
        let mut ids = BTreeSet::new();
        while end > first && ids.len() < TRACES_MAX {
            let start = end.saturating_sub(seconds).max(first);
            let answer = server
                .json(&format!(
                    "search?q=%7B%7D&start={start}&end={end}&limit={TEMPO_PAGE}"
                ))
                .await?;
            if answer.get("traces").or_else(|| answer.get("metrics")).is_none() {
                bail!(
                    "it is neither Jaeger nor Tempo; pass the URL of Jaeger's UI or of Tempo's HTTP API, with its base \
                     path, such as `/jaeger`"
                );
            }
            let found = answer["traces"].as_array().map_or(&[][..], Vec::as_slice);
            if found.len() >= TEMPO_PAGE && end - start > 1 {
                seconds = (end - start) / 2;
                continue;
            }
            let id = |trace: &Value| u128::from_str_radix(trace["traceID"].as_str()?, 16).ok();
            ids.extend(found.iter().take(TEMPO_PAGE).filter_map(id));
            seconds = 2 * (end - start);
            end = start;
        }
        self.since_ms = self.since_ms.max(end * 1_000);
        let traces = plural(ids.len() as u64, "trace", "traces");
        (self.sink)(&Event::Phase(format!("fetching {traces} from Tempo")));
        let mut answers = stream::iter(ids)
            .map(|id| async move { server.get(&format!("traces/{id:032x}")).await })
            .buffered(PARALLEL_REQUESTS);
        while let Some(answer) = answers.next().await {
            self.add(answer?)?;
        }
        Ok(())
    }

    /// Adds the traces that no earlier answer had. Returns the start of each trace in this one.
    fn add(&mut self, answer: Option<Bytes>) -> anyhow::Result<HashMap<TraceId, u64>> {
        let mut starts_ms = HashMap::new();
        let answer = Cursor::new(answer.unwrap_or_default());
        let mut documents = Documents::open(Box::new(answer), ANSWER_BYTES_MAX as u64)?;
        while let Some(part) = read_part(&mut documents) {
            if let Some(damage) = part.damage {
                bail!(
                    "its answer cannot be read: {}",
                    self.server.quote(&damage.error.to_string())
                );
            }
            let mut part = self.converter.convert(&part.data);
            for span in &part.spans {
                let start_ms = starts_ms.entry(span.trace_id).or_insert(u64::MAX);
                *start_ms = (span.start_unix_ns / 1_000_000).min(*start_ms);
            }
            part.spans.retain(|span| !self.seen.contains(&span.trace_id));
            self.read.add(&part, self.sink, || "fetching".to_owned());
        }
        self.seen.extend(starts_ms.keys());
        Ok(starts_ms)
    }
}
