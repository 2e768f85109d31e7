//! Delay of the live tail: from the end of a span, sent by another program over OTLP, until its trace is visible as a
//! row.
//!
//! A trace id starts with the end time of the trace on this program's clock. The page's clock is compared with that
//! clock by the fastest of several requests, and the difference is subtracted.

use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_chromium::Page;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::Span;
use cleave_spans::otlp::{Encoding, encode, traces_data};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::page_load::number;
use crate::traces::spans;

const SPANS_PER_S: f64 = 20_000.0;
const DURATION: Duration = Duration::from_secs(8);
const SEND_INTERVAL: Duration = Duration::from_millis(20);
const CLOCK_SAMPLES: usize = 40;

/// Result of the measurement.
pub struct LiveTailResult {
    /// Time from the end of each trace to the frame that shows it, in ms.
    pub delays_ms: Vec<f64>,
    pub sent: u64,
    pub rejected: u64,
    /// Offset of the page's clock and its uncertainty, in ms.
    pub clock: (f64, f64),
}

/// Sends spans to a listener while the page shows the list of traces.
pub async fn watch(page: &mut Page, url: &str, tasks: &Tasks) -> LiveTailResult {
    // This also waits for the first rows.
    page.evaluate("probe.tail()").await;
    let clock = Clock::system();
    let ahead = clock_offset(page, &clock).await;
    let (sent, rejected) = Sender::to(url, tasks).send(&clock).await;
    let delays = page
        .wait_until(
            "new traces in the list",
            "probe.delays.length > 0 && probe.delays",
        )
        .await;
    let delays_ms = delays
        .as_array()
        .into_iter()
        .flatten()
        .map(|delay| number(delay) - ahead.0)
        .collect();
    LiveTailResult {
        delays_ms,
        sent,
        rejected,
        clock: ahead,
    }
}

/// Returns the offset of the page's clock, based on the fastest response.
async fn clock_offset(page: &mut Page, clock: &Clock) -> (f64, f64) {
    let mut best = (0.0, f64::INFINITY);
    for _ in 0..CLOCK_SAMPLES {
        let before = clock.unix_ns() as f64 / 1e6;
        let there = number(&page.evaluate("performance.timeOrigin + performance.now()").await);
        let after = clock.unix_ns() as f64 / 1e6;
        if after - before < best.1 {
            best = (there - f64::midpoint(before, after), after - before);
        }
    }
    best
}

/// Another program with one connection to the listener at a time.
struct Sender<'a> {
    connection: Option<SendRequest<Full<Bytes>>>,
    path: String,
    host: String,
    tasks: &'a Tasks,
}

impl<'a> Sender<'a> {
    fn to(url: &str, tasks: &'a Tasks) -> Self {
        let address = url.strip_prefix("http://").unwrap_or(url);
        let (host, path) = address.split_once('/').unwrap_or((address, "v1/traces"));
        Self {
            connection: None,
            path: format!("/{path}"),
            host: host.to_owned(),
            tasks,
        }
    }

    async fn connect(&self) -> SendRequest<Full<Bytes>> {
        let stream = TcpStream::connect(&self.host).await.expect("the door is open");
        let connected = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (connection, driver) = connected.expect("it speaks HTTP");
        self.tasks.spawn("sender", async move {
            let _ = driver.await;
        });
        connection
    }

    /// Sends at a fixed rate. Returns the number of spans that were sent, and of those that were rejected.
    async fn send(mut self, clock: &Clock) -> (u64, u64) {
        let began = Instant::now();
        let mut sent = 0;
        let mut rejected = 0;
        let mut counter = 0;
        let mut beat = tokio::time::interval(SEND_INTERVAL);
        while began.elapsed() < DURATION {
            beat.tick().await;
            let due = began.elapsed().as_secs_f64() * SPANS_PER_S;
            let mut batch = Vec::new();
            while ((sent as usize + batch.len()) as f64) < due {
                counter += 1;
                batch.extend(request_ending_at(clock.unix_ns(), counter));
            }
            let count = batch.len() as u64;
            sent += count;
            if !self.post(&batch).await {
                rejected += count;
            }
        }
        (sent, rejected)
    }

    /// Sends a batch and returns true if it was accepted. After a rejection, the server closes the connection.
    async fn post(&mut self, spans: &[Span]) -> bool {
        let body = encode(&traces_data(spans), Encoding::Protobuf);
        let request = http::Request::post(&self.path)
            .header("host", &self.host)
            .header("content-type", "application/x-protobuf")
            .body(Full::new(Bytes::from(body)))
            .expect("a request");
        let mut connection = match self.connection.take() {
            Some(connection) if !connection.is_closed() => connection,
            _ => self.connect().await,
        };
        if connection.ready().await.is_err() {
            return false;
        }
        let Ok(response) = connection.send_request(request).await else {
            return false;
        };
        let is_accepted = response.status().is_success();
        let is_complete = response.into_body().collect().await.is_ok();
        self.connection = is_complete.then_some(connection);
        is_accepted
    }
}

/// Returns the spans of a request that ends at `now_ns`. Its trace id starts with this time.
fn request_ending_at(now_ns: u64, counter: u64) -> Vec<Span> {
    let id = u128::from(now_ns) << 64 | u128::from(counter);
    let mut spans = spans::request(id - 1);
    let end = spans
        .iter()
        .map(|span| span.start_unix_ns + span.duration_ns)
        .max()
        .unwrap_or(0);
    for span in &mut spans {
        span.start_unix_ns = now_ns - (end - span.start_unix_ns);
    }
    spans
}
