//! OTLP export: sends stored spans to another collector, as protobuf over HTTP or HTTPS.
//!
//! Promises: only this task waits for the collector. Failed requests are retried for some minutes with growing delays,
//! and `Retry-After` is respected. The number of waiting spans is bounded, and dropped ones are counted. Accepted spans
//! are never sent again. Each span is sent once, so that two nodes that export to each other do not exchange it
//! forever.
//!
//! `opentelemetry-otlp` is not used: it sends what its own SDK recorded, for one resource and from its own queue. Here
//! every span has its own resource and has already been recorded, sampled and stored.

mod environment;
mod recent_span_ids;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cleave_common::address::Address;
use cleave_common::backoff::Backoff;
use cleave_common::clock::Clock;
use cleave_common::connector::{Connector, TlsClient, TlsError};
use cleave_protocol::api::OtlpExport;
use cleave_protocol::{InvalidInput, Span, invalid};
use http::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{HeaderValue, Method, Request, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::TokioExecutor;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Encoding, encode, traces_data};
pub use environment::Environment;
use recent_span_ids::RecentSpanIds;

/// Maximum number of spans per request, well below the limits of collectors.
const BATCH_SPANS_MAX: usize = 1_000;
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pauses between attempts to send a batch.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// Time after which a batch is dropped.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Time to send the remaining spans when the node stops.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// Time to wait for further spans when the node stops.
const SHUTDOWN_IDLE_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum size of a response that is read, as OTLP specifies.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Maximum `Retry-After` that is respected.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);
/// User agent in the form that OTLP specifies: exporter, language, version.
const EXPORTER_USER_AGENT: &str = concat!("Cleave-OTLP-Exporter-Rust/", env!("CARGO_PKG_VERSION"));

/// Counters of exported and rejected spans. Spans that wait or were dropped before are counted by the store.
#[derive(Debug, Default)]
pub struct ExportStats {
    sent: AtomicU64,
    rejected: AtomicU64,
    error: Mutex<Option<String>>,
}

/// Sends spans to a collector.
#[derive(Debug)]
pub struct Exporter {
    endpoint: Uri,
    client: Client<Connector, Full<Bytes>>,
    environment: Environment,
    stats: Arc<ExportStats>,
    exported_ids: RecentSpanIds,
    /// End of the pause that the collector requested.
    paused_until: Instant,
}

/// Reason why a request failed.
enum ExportError {
    /// A retry can succeed. `after` is the delay that the collector requested.
    Transient { reason: String, after: Option<Duration> },
    /// A retry would fail too.
    Permanent(String),
}

/// Checks the address of a collector and returns the URL for its traces.
pub fn parse_endpoint(text: &str) -> Result<Uri, InvalidInput> {
    Address::refuse_credentials(text)?;
    let uri: Uri = text
        .parse()
        .map_err(|_| invalid!("not a URL; write http://HOST:PORT, such as http://127.0.0.1:4318"))?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
        return Err(invalid!(
            "spans are exported over HTTP; write http://HOST:PORT, or https://HOST:PORT for TLS"
        ));
    };
    let path = uri.path().trim_end_matches('/');
    let prefix = path.strip_suffix("/v1/traces").unwrap_or(path);
    format!("{scheme}://{authority}{prefix}/v1/traces")
        .parse()
        .map_err(|_| invalid!("not a URL"))
}

impl ExportStats {
    /// Returns the counters for the API. `waiting` and `dropped` come from the store.
    pub fn to_api(&self, endpoint: &Uri, waiting: u64, dropped: u64) -> OtlpExport {
        OtlpExport {
            to: endpoint.to_string(),
            sent: self.sent.load(Ordering::Relaxed),
            waiting,
            dropped: dropped + self.rejected.load(Ordering::Relaxed),
            error: self.error.lock().clone(),
        }
    }

    fn set_last_error(&self, error: Option<String>) {
        *self.error.lock() = error;
    }
}

impl Exporter {
    /// Creates an exporter. `endpoint` comes from [`parse_endpoint`]. `tls` is used if it begins with `https`.
    pub fn new(endpoint: Uri, tls: TlsClient) -> Self {
        let connector = Connector::new(tls, REQUEST_TIMEOUT);
        Self {
            endpoint,
            client: Client::builder(TokioExecutor::new()).build(connector),
            environment: Environment::default(),
            stats: Arc::default(),
            exported_ids: RecentSpanIds::default(),
            paused_until: Instant::now(),
        }
    }

    /// Adds the headers and resource attributes of the environment to each request.
    #[must_use]
    pub fn with_environment(self, environment: Environment) -> Self {
        Self { environment, ..self }
    }

    /// Returns the counters.
    pub fn stats(&self) -> Arc<ExportStats> {
        Arc::clone(&self.stats)
    }

    /// Exports spans until cancelled, then tries the remaining ones once. Calls `on_finished` with the number of spans
    /// that no longer wait.
    pub async fn run(
        mut self,
        mut spans: mpsc::Receiver<Vec<Span>>,
        on_finished: impl Fn(usize) + Send,
        cancelled: CancellationToken,
    ) {
        while let Some(Some(batch)) = cancelled.run_until_cancelled(spans.recv()).await {
            let count = batch.len();
            self.export_batch(batch, &cancelled).await;
            on_finished(count);
        }
        let deadline = Instant::now() + SHUTDOWN_FLUSH_TIMEOUT;
        while let Ok(Some(batch)) = tokio::time::timeout(SHUTDOWN_IDLE_TIMEOUT, spans.recv()).await {
            let count = batch.len();
            if tokio::time::timeout_at(deadline, self.export_batch(batch, &cancelled))
                .await
                .is_err()
            {
                break;
            }
            on_finished(count);
        }
    }

    async fn export_batch(&mut self, mut batch: Vec<Span>, cancelled: &CancellationToken) {
        batch.retain(|span| self.exported_ids.insert(span));
        for chunk in batch.chunks(BATCH_SPANS_MAX) {
            let mut data = traces_data(chunk);
            self.environment.add_resource(&mut data);
            let body = Bytes::from(encode(&data, Encoding::Protobuf));
            let count = chunk.len() as u64;
            let rejected = match self.send_with_retry(body, cancelled).await {
                Ok(rejected) => rejected.min(count),
                Err(reason) => {
                    tracing::warn!(spans.dropped = count, to = %self.endpoint, "exporting spans failed: {reason}");
                    count
                }
            };
            self.stats.sent.fetch_add(count - rejected, Ordering::Relaxed);
            self.stats.rejected.fetch_add(rejected, Ordering::Relaxed);
        }
    }

    /// Sends a body until it is accepted, rejected, or too old. Returns the number of rejected spans.
    async fn send_with_retry(&mut self, body: Bytes, cancelled: &CancellationToken) -> Result<u64, String> {
        // A pause that the collector requested for the previous batch also applies to this one, except at shutdown.
        let pause_end = tokio::time::sleep_until(self.paused_until);
        if !cancelled.is_cancelled() && cancelled.run_until_cancelled(pause_end).await.is_none() {
            return Err("the node stopped during a pause that the collector had requested".to_owned());
        }
        let give_up = Instant::now() + RETRY_TIMEOUT;
        let mut pauses = RETRY_PAUSES;
        loop {
            let (reason, after) = match self.send(body.clone()).await {
                Ok(rejected) => {
                    self.stats.set_last_error(None);
                    return Ok(rejected);
                }
                Err(ExportError::Permanent(reason)) => {
                    self.stats.set_last_error(Some(reason.clone()));
                    return Err(reason);
                }
                Err(ExportError::Transient { reason, after }) => (reason, after),
            };
            self.stats.set_last_error(Some(reason.clone()));
            let now = Instant::now();
            let delay = pauses.next_pause().max(after.unwrap_or_default());
            let is_too_late = match after {
                // After a pause that the collector requested, the batch gets one more try, however long the pause was.
                Some(_) => {
                    self.paused_until = now + delay;
                    now > give_up
                }
                None => now + delay > give_up,
            };
            if is_too_late || cancelled.is_cancelled() {
                return Err(reason);
            }
            if cancelled
                .run_until_cancelled(tokio::time::sleep(delay))
                .await
                .is_none()
            {
                return Err(reason);
            }
        }
    }

    async fn send(&self, body: Bytes) -> Result<u64, ExportError> {
        let transient = |reason: String| ExportError::Transient { reason, after: None };
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(self.endpoint.clone())
            .header(CONTENT_TYPE, "application/x-protobuf")
            .header(USER_AGENT, EXPORTER_USER_AGENT)
            .body(Full::new(body))
            .map_err(|error| ExportError::Permanent(error.to_string()))?;
        request.headers_mut().extend(self.environment.headers.clone());
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let timed_out = |_| transient(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
        let response = tokio::time::timeout_at(deadline, self.client.request(request))
            .await
            .map_err(timed_out)?
            .map_err(|error| transient(describe_failure(error)))?;
        let (parts, body) = response.into_parts();
        let body = tokio::time::timeout_at(deadline, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        let status = parts.status;
        if status.is_success() {
            // The spans were accepted, even if the rest of the response cannot be read.
            let body = body.ok().and_then(Result::ok);
            let (rejected, reason) = body
                .map(|body| partial_success(body.to_bytes()))
                .unwrap_or_default();
            if rejected > 0 || !reason.is_empty() {
                tracing::warn!(spans.dropped = rejected, to = %self.endpoint, "the collector objects to spans: {reason}");
            }
            return Ok(rejected);
        }
        let reason = format!("{} returned {status}", self.endpoint);
        // The statuses that OTLP defines as retryable.
        let is_retryable = [429, 502, 503, 504].contains(&status.as_u16());
        if !is_retryable {
            return Err(ExportError::Permanent(reason));
        }
        let after = parts
            .headers
            .get(RETRY_AFTER)
            .and_then(|after| retry_after(after, Clock::system().unix_ns()));
        Err(ExportError::Transient { reason, after })
    }
}

fn describe_failure(error: legacy::Error) -> String {
    let error = anyhow::Error::from(error);
    let cause = error.root_cause();
    format!("{cause}{}", cause.downcast_ref().map_or("", TlsError::remedy))
}

/// Parses `Retry-After`: a number of seconds or a date.
fn retry_after(header: &HeaderValue, now_ns: u64) -> Option<Duration> {
    let text = header.to_str().ok()?.trim();
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = httpdate::parse_http_date(text)
                .ok()?
                .duration_since(UNIX_EPOCH)
                .ok()?;
            date.saturating_sub(Duration::from_nanos(now_ns))
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

/// Returns the number of rejected spans in a response, and the reason. A reason without such spans is a warning.
fn partial_success(body: Bytes) -> (u64, String) {
    let response = ExportTraceServiceResponse::decode(body).unwrap_or_default();
    let partial = response.partial_success.unwrap_or_default();
    let rejected = u64::try_from(partial.rejected_spans).unwrap_or_default();
    (rejected, partial.error_message)
}

#[cfg(test)]
mod tests;
