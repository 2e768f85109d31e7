//! Benchmarks of the trace store: the cost of storing a span, and the latency of queries.
//!
//! `ingest` covers the whole path from a node's recorder and from batches of other nodes to SQLite, with traces of 25
//! spans like those of the shop. Its unit is a second of CPU time, so it does not depend on the number of cores. The
//! trace of a million spans has 20,000 requests of 50 spans below one root. Each query starts with nothing in memory.

pub mod spans;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::traces::FindQuery;
use cleave_protocol::{NodeName, Span, TraceId};
use cleave_spans::otlp::{self, Encoding, SpanConverter};
use cleave_traces::{Retention, TraceFile, Traces};
use tokio::runtime::Runtime;

use crate::table::{Bound, Row, format_rounded, quantile};
use crate::wire::cpu_seconds;

/// Number of spans for `ingest`, and spans per trace.
const INGESTED: u64 = 500_000;
/// Number of spans that are read from OTLP.
const RECEIVED: u64 = 200_000;
const TRACE_SPANS: u64 = 25;
/// Spans between two flushes. The recorder's channel has this capacity, so no span is dropped.
const FLUSH_EVERY: u64 = 25_000;
/// Id of the large trace.
const LARGE: u128 = 1 << 100;
const LARGE_SPANS: u64 = 1_000_000;
/// Number of queries for backlinks.
const BACKLINK_QUERIES: u128 = 2_000;
/// Load for the measurement of the live tail, and its duration.
const LIVE_SPANS_PER_S: u64 = 20_000;
const LIVE_FOR: Duration = Duration::from_secs(5);
/// Timeout for closing a store. It takes far less.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A store in its own directory.
struct Harness {
    traces: Traces,
    recorder: Arc<Recorder>,
    tasks: Tasks,
    _dir: tempfile::TempDir,
}

impl Harness {
    async fn open() -> Self {
        let dir = tempfile::tempdir().expect("a directory for traces");
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::system());
        let tasks = Tasks::new();
        let file = TraceFile::open(&dir.path().join("traces.db")).await;
        let file = file.expect("a fresh store opens");
        Self {
            traces: Traces::start(file, Retention::default(), Arc::clone(&recorder), spans, &tasks),
            recorder,
            tasks,
            _dir: dir,
        }
    }

    async fn flush(&self) {
        self.traces.flush().await.expect("the store writes");
    }
}

/// Runs all benchmarks of `traces`.
pub fn rows(executor: &Runtime) -> Vec<Row> {
    let mut rows = with_store(executor, ingest);
    rows.push(received());
    rows.extend(with_store(executor, large));
    rows.push(with_store(executor, backlinks));
    rows.push(with_store(executor, live));
    rows
}

/// Runs a benchmark with an empty store. Closes it afterwards, because its threads must not outlive the runtime.
fn with_store<T>(executor: &Runtime, measure: impl AsyncFnOnce(&Harness) -> T) -> T {
    executor.block_on(async {
        let harness = Harness::open().await;
        let result = measure(&harness).await;
        harness
            .tasks
            .drain(CLOSE_TIMEOUT)
            .await
            .expect("the store closes");
        result
    })
}

async fn ingest(harness: &Harness) -> Vec<Row> {
    let mut cpu = 0.0;
    let began = Instant::now();
    let mut made = Duration::ZERO;
    for from in (0..INGESTED).step_by(usize::try_from(FLUSH_EVERY).expect("it is small")) {
        let making = Instant::now();
        let traces =
            (from / TRACE_SPANS..(from + FLUSH_EVERY) / TRACE_SPANS).map(|id| spans::request(id.into()));
        let traces: Vec<Vec<Span>> = traces.collect();
        made += making.elapsed();
        let before = cpu_seconds();
        for (at, spans) in traces.into_iter().enumerate() {
            // Half of the traces arrive in batches of another node.
            if at % 2 == 0 {
                harness.traces.ingest(spans);
            } else {
                spans.into_iter().for_each(|span| harness.recorder.record(span));
            }
        }
        harness.flush().await;
        cpu += cpu_seconds() - before;
    }
    let wall = began.elapsed().saturating_sub(made).as_secs_f64();
    let counts = harness.traces.counts();
    let per_cpu_second = counts.recorded as f64 / cpu;
    let bytes = counts.stored_bytes as f64 / counts.stored_spans as f64;
    vec![
        Row {
            name: "ingest_spans_per_cpu_s",
            value: per_cpu_second,
            limit: Bound::AtLeast(50_000.0),
            target: 200_000.0,
            detail: format!(
                "{} ns of CPU time per span, {} spans/s of wall time, {} bytes per span",
                format_rounded(1e9 / per_cpu_second),
                format_rounded(counts.recorded as f64 / wall),
                format_rounded(bytes)
            ),
        },
        Row {
            name: "ingest_dropped",
            value: counts.dropped as f64,
            limit: Bound::AtMost(0.0),
            target: 0.0,
            detail: format!("of {INGESTED} spans"),
        },
    ]
}

/// Measures OTLP from the body of a request to spans for the store.
fn received() -> Row {
    let intake = SpanConverter::new(Clock::system());
    let mut cpu = 0.0;
    let mut taken = 0;
    for from in (0..RECEIVED).step_by(usize::try_from(TRACE_SPANS * 40).expect("it is small")) {
        let ids = from / TRACE_SPANS..from / TRACE_SPANS + 40;
        let spans: Vec<Span> = ids.flat_map(|id| spans::request(id.into())).collect();
        let mut data = otlp::traces_data(&spans);
        let groups = data.resource_spans.iter_mut().flat_map(|of| &mut of.scope_spans);
        // Spans of an external library, which keep all their attributes.
        groups
            .filter_map(|group| group.scope.as_mut())
            .for_each(|scope| scope.name = "other".to_owned());
        let body = otlp::encode(&data, Encoding::Protobuf);
        let before = cpu_seconds();
        let decoded = otlp::decode(body.into(), Encoding::Protobuf).expect("it was just written");
        taken += intake.convert(&decoded.data).spans.len();
        cpu += cpu_seconds() - before;
    }
    let per_cpu_second = taken as f64 / cpu;
    Row {
        name: "otlp_spans_per_cpu_s",
        value: per_cpu_second,
        limit: Bound::AtLeast(50_000.0),
        target: 200_000.0,
        detail: format!(
            "{} ns of CPU time per span, in bodies of 1,000 spans",
            format_rounded(1e9 / per_cpu_second)
        ),
    }
}

async fn large(harness: &Harness) -> Vec<Row> {
    let mut batch = Vec::new();
    for request in 0..LARGE_SPANS / 50 {
        batch.extend(spans::large_trace_part(LARGE, request));
        if batch.len() >= 20_000 {
            harness.traces.ingest(std::mem::take(&mut batch));
            harness.flush().await;
        }
    }
    harness.traces.ingest(batch);
    harness.flush().await;
    let began = Instant::now();
    let columns = harness
        .traces
        .span_columns(TraceId(LARGE))
        .await
        .expect("it reads");
    let heads_ms = ms(began);
    assert!(columns.is_some(), "the large trace is there");
    let mut rows = vec![Row::at_most(
        "open_heads_1m_ms",
        heads_ms,
        (600.0, 300.0),
        "the columns of all spans, from SQLite",
    )];
    for (name, query, what) in [
        (
            "find_name_1m_ms",
            "{ name =~ charge && duration > 2ms }",
            "by name and duration",
        ),
        (
            "find_text_1m_ms",
            "{ log =~ \"payment was refused\" }",
            "by text in logs",
        ),
        (
            "find_attribute_1m_ms",
            "{ .cleave.args.bytes > 900 }",
            "by an attribute",
        ),
        (
            "find_below_1m_ms",
            "{ handler = checkout } >> { status = error }",
            "below another span",
        ),
    ] {
        let query = FindQuery {
            q: query.to_owned(),
            ..FindQuery::default()
        };
        let mut taken = Vec::new();
        let mut total = 0;
        for _ in 0..5 {
            let began = Instant::now();
            let found = harness
                .traces
                .find_spans(TraceId(LARGE), &query)
                .await
                .expect("it finds");
            taken.push(ms(began));
            total = found.map_or(0, |found| found.total);
        }
        let what = format!("{what}: {total} found");
        rows.push(Row::at_most(name, quantile(&taken, 0.5), (600.0, 300.0), &what));
    }
    rows
}

async fn backlinks(harness: &Harness) -> Row {
    for id in 0..40_000 {
        harness.traces.ingest(spans::request(id));
        harness.traces.ingest(spans::attempt(id));
        // Each request has 26 spans, and the channel takes at most `FLUSH_EVERY`.
        if id % 500 == 0 {
            harness.flush().await;
        }
    }
    harness.flush().await;
    let mut taken = Vec::new();
    for at in 0..BACKLINK_QUERIES {
        let id = at * 7_919 % 40_000;
        let span = spans::sender(id);
        let began = Instant::now();
        let linked = harness
            .traces
            .linked_traces(TraceId(id + 1), Some(span))
            .await
            .expect("it reads");
        taken.push(ms(began));
        let linked = linked.map(|linked| linked.len());
        assert_eq!(linked, Some(1), "trace {id} is there, with its attempt");
    }
    Row::at_most(
        "backlinks_p99_ms",
        quantile(&taken, 0.99),
        (20.0, 5.0),
        &format!(
            "of one span among 40,000 traces; p50 {} ms",
            format_rounded(quantile(&taken, 0.5))
        ),
    )
}

async fn live(harness: &Harness) -> Row {
    let mut follower = harness.traces.subscribe();
    let clock = harness.recorder.clock().clone();
    let recorder = Arc::clone(&harness.recorder);
    let (done, mut fed) = tokio::sync::oneshot::channel();
    harness.tasks.spawn("feeder", async move {
        let began = Instant::now();
        let mut id = 1_000_000u128;
        while began.elapsed() < LIVE_FOR {
            let due = began.elapsed().as_secs_f64() * LIVE_SPANS_PER_S as f64;
            while ((id - 1_000_000) as f64) * (TRACE_SPANS as f64) < due {
                let now_ns = recorder.clock().unix_ns();
                // The request ends when it is recorded.
                for mut span in spans::request(id) {
                    span.start_unix_ns = now_ns.saturating_sub(span.duration_ns);
                    recorder.record(span);
                }
                id += 1;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        // The live tail is read until this point.
        let _ = done.send(());
    });
    let mut waits = Vec::new();
    while fed.try_recv() == Err(tokio::sync::oneshot::error::TryRecvError::Empty) {
        let Ok(Ok(batch)) = tokio::time::timeout(Duration::from_millis(500), follower.recv()).await else {
            continue;
        };
        let now_ns = clock.unix_ns();
        waits.extend(batch.iter().map(|trace| {
            let ended = trace.start_unix_ns + trace.duration_ns;
            now_ns.saturating_sub(ended) as f64 / 1e6
        }));
    }
    let dropped = harness.traces.counts().dropped;
    Row::at_most(
        "live_p95_ms",
        quantile(&waits, 0.95),
        (500.0, 250.0),
        &format!(
            "from the end of a span to a subscriber, {LIVE_SPANS_PER_S} spans/s, {} traces received, {dropped} spans dropped; the event \
             stream adds up to 100 ms",
            waits.len()
        ),
    )
}

fn ms(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1e3
}
