//! Predicts from the traces that Jaeger or Tempo has stored, through their documented HTTP APIs.
//!
//! Promises: time and memory are bounded. If the range has too many traces, its beginning is left out for all operations
//! alike. `server` makes the requests, and `windows` chooses their times.

mod server;
mod windows;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::Cursor;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail};
use bytes::Bytes;
use cleave_common::clock::Clock;
use cleave_load_generator::progress::{Event, Sink};
use cleave_protocol::api::predictions::{Prediction, PredictionRequest};
use cleave_protocol::{TraceId, invalid};
use cleave_report::format::plural;
use cleave_spans::otlp::files::{Documents, read_part};
use cleave_spans::otlp::{Ingested, SpanConverter};
use cleave_spans::service_calls::service_name;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

pub use self::server::Credentials;
use self::server::{ANSWER_BYTES_MAX, Server};
use self::windows::{Hit, PAGE, Windows};
use super::files::Read;
use super::selection::Selection;

const HOUR_MS: u64 = 60 * 60 * 1_000;
const PARALLEL_REQUESTS: usize = 4;
/// Services under which Jaeger traces its own work.
const JAEGER_SERVICES: [&str; 3] = ["jaeger", "jaeger-all-in-one", "jaeger-query"];

/// Answers a request from the Jaeger or Tempo at `url`. The error is an `InvalidInput` if the arguments are at fault.
pub async fn predict_url(
    url: &str,
    credentials: &Credentials,
    request: &PredictionRequest,
    sink: &Sink,
) -> anyhow::Result<Prediction> {
    let server = Server::new(url, credentials)?;
    let until_ms = request.until.unwrap_or_else(|| Clock::system().now_ms());
    let asked_ms = request.since.unwrap_or_else(|| until_ms.saturating_sub(HOUR_MS));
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
        is_partial: false,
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
    if fetch.is_partial {
        prediction.warnings.push(format!(
            "Even the shortest search has over {PAGE} traces, so the server has chosen among them, and the mix of \
             operations may be wrong. Export files for a fair sample."
        ));
    } else if fetch.since_ms > asked_ms {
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
    /// True if even the shortest search was full.
    is_partial: bool,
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
        let mut windows = Windows::new(self.since_ms..self.until_ms, 1);
        while let Some(window) = windows.current() {
            // Each parameter under its present name, and under those of earlier versions.
            let parameters: [(&[&str], String); 4] = [
                (&["serviceName", "service_name"], service.to_owned()),
                (
                    &["startTimeMin", "start_time_min"],
                    time(window.start).to_string(),
                ),
                (&["startTimeMax", "start_time_max"], time(window.end).to_string()),
                (&["searchDepth", "search_depth", "num_traces"], PAGE.to_string()),
            ];
            let pairs = parameters
                .iter()
                .flat_map(|(names, value)| names.iter().map(move |name| (format!("query.{name}"), value)));
            let query = form_urlencoded::Serializer::new(String::new())
                .extend_pairs(pairs)
                .finish();
            let parts = self.decode(self.server.get(&format!("v3/traces?{query}")).await?)?;

            // A storage can have found a trace by any span of the service.
            let mut latest: HashMap<TraceId, Option<u64>> = HashMap::new();
            for span in parts.iter().flat_map(|part| &part.spans) {
                let start_ms = span.start_unix_ns / 1_000_000;
                let known = latest.entry(span.trace_id).or_default();
                *known = (*known)
                    .max((service_name(span) == service && start_ms <= window.end).then_some(start_ms));
            }
            let hits = Vec::from_iter(latest.into_iter().map(|(id, time_ms)| Hit { id: id.0, time_ms }));
            if windows.accept(&hits) {
                self.add(parts);
            }
        }
        self.finish(&windows);
        Ok(())
    }

    async fn tempo(&mut self) -> anyhow::Result<()> {
        let server = self.server;
        let mut windows = Windows::new(self.since_ms..self.until_ms, 1_000);
        while let Some(window) = windows.current() {
            let (start, end) = (window.start / 1_000, window.end / 1_000);
            let answer = server
                .json(&format!("search?q=%7B%7D&start={start}&end={end}&limit={PAGE}"))
                .await?;
            if answer.get("traces").or_else(|| answer.get("metrics")).is_none() {
                bail!(
                    "it is neither Jaeger nor Tempo; pass the URL of Jaeger's UI or of Tempo's HTTP API, with its base \
                     path, such as `/jaeger`"
                );
            }
            let traces = answer["traces"].as_array().into_iter().flatten();
            windows.accept(&Vec::from_iter(traces.take(PAGE).filter_map(hit_of_tempo)));
        }
        self.finish(&windows);

        let traces = plural(windows.found.len() as u64, "trace", "traces");
        (self.sink)(&Event::Phase(format!("fetching {traces} from Tempo")));
        // Without times, Tempo would look into all its blocks. A block can have been written some time after its spans.
        let (start, end) = (
            self.since_ms.saturating_sub(HOUR_MS) / 1_000,
            (self.until_ms + HOUR_MS) / 1_000,
        );
        let mut answers = stream::iter(windows.found)
            .map(|id| async move {
                server
                    .get(&format!("traces/{id:032x}?start={start}&end={end}"))
                    .await
            })
            .buffered(PARALLEL_REQUESTS);
        while let Some(answer) = answers.next().await {
            self.add(self.decode(answer?)?);
        }
        Ok(())
    }

    fn finish(&mut self, windows: &Windows) {
        self.since_ms = self.since_ms.max(windows.complete_since_ms());
        self.is_partial |= windows.is_partial;
    }

    fn decode(&self, answer: Option<Bytes>) -> anyhow::Result<Vec<Ingested>> {
        let answer = Cursor::new(answer.unwrap_or_default());
        let mut documents = Documents::open(Box::new(answer), ANSWER_BYTES_MAX as u64)?;
        let parts = std::iter::from_fn(|| read_part(&mut documents)).map(|part| match part.damage {
            Some(damage) => bail!(
                "its response cannot be read: {}",
                self.server.quote(&damage.error.to_string())
            ),
            None => Ok(self.converter.convert(&part.data)),
        });
        parts.collect()
    }

    /// Adds the traces that no earlier answer had.
    fn add(&mut self, mut parts: Vec<Ingested>) {
        for part in &mut parts {
            part.spans.retain(|span| !self.seen.contains(&span.trace_id));
            self.read.add(part, self.sink, || "fetching".to_owned());
        }
        self.seen.extend(
            parts
                .iter()
                .flat_map(|part| &part.spans)
                .map(|span| span.trace_id),
        );
    }
}

/// Tempo finds a trace if any part of it lies in the window, so its end counts.
fn hit_of_tempo(trace: &Value) -> Option<Hit> {
    let start_ns = trace["startTimeUnixNano"]
        .as_str()
        .and_then(|text| text.parse::<u64>().ok());
    let duration_ms = trace["durationMs"].as_u64().unwrap_or(0);
    Some(Hit {
        id: u128::from_str_radix(trace["traceID"].as_str()?, 16).ok()?,
        time_ms: start_ns.map(|ns| (ns / 1_000_000).saturating_add(duration_ms)),
    })
}
