//! Writes synthetic traces for the pages into the store of a home node that is not running yet.
//!
//! The traces end at the time of writing, because the store deletes old ones.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::{NodeName, TraceId};
use cleave_traces::{Retention, TraceFile, Traces};

use crate::traces::spans;

/// Ids of the traces: one of ten thousand spans, one of a million, and two of a hundred thousand.
pub const SMALL: TraceId = TraceId(1 << 100);
pub const LARGE: TraceId = TraceId(2 << 100);
pub const PAIR: [TraceId; 2] = [TraceId(3 << 100), TraceId(4 << 100)];
/// Number of spans per request in a trace, and the duration of a request.
const PART_SPANS: u64 = 50;
const PART_NS: u64 = 3_000_000;
/// Spans per batch.
const BATCH_SPANS: usize = 20_000;
/// Timeout of the last writes. They take far less.
const CLOSE_WITHIN: Duration = Duration::from_secs(60);

/// Fills the store of a data directory.
pub async fn fill(data: &Path) {
    let now_ns = Clock::system().unix_ns();
    with_store(data, async |traces| {
        for (trace, count, percent) in [
            (SMALL, 10_000, 100),
            (LARGE, 1_000_000, 100),
            (PAIR[0], 100_000, 100),
            (PAIR[1], 100_000, 112),
        ] {
            write(traces, trace, count, (now_ns, percent)).await;
        }
    })
    .await;
}

/// Opens the store of a data directory, lets `add` write to it, and closes it.
pub async fn with_store(data: &Path, add: impl AsyncFnOnce(&Traces)) {
    std::fs::create_dir_all(data).expect("a folder for the store");
    let (recorder, ended) = Recorder::channel(NodeName::home(), Clock::system());
    let tasks = Tasks::new();
    let file = TraceFile::open(&data.join("traces.db")).await;
    let file = file.expect("a fresh store opens");
    let traces = Traces::start(file, Retention::default(), Arc::clone(&recorder), ended, &tasks);
    add(&traces).await;
    drop(traces);
    tasks.cancel();
    let ended = tasks.drain(CLOSE_WITHIN).await;
    ended.unwrap_or_else(|left| panic!("{left:?} did not end"));
}

/// Writes a trace that ends now. `percent` scales the durations of its spans.
async fn write(traces: &Traces, trace: TraceId, count: u64, (now_ns, percent): (u64, u64)) {
    let parts = count / PART_SPANS;
    let begin_ns = spans::large_trace_part(trace.0, 0)
        .first()
        .map_or(0, |root| root.start_unix_ns);
    let whole_ns = parts * PART_NS;
    let mut batch = Vec::new();
    for request in 0..parts {
        for mut span in spans::large_trace_part(trace.0, request) {
            span.start_unix_ns = now_ns - whole_ns + (span.start_unix_ns - begin_ns);
            span.duration_ns = span.duration_ns * percent / 100;
            if span.parent_id.is_none() {
                span.duration_ns = whole_ns;
            }
            batch.push(span);
        }
        if batch.len() >= BATCH_SPANS {
            traces.ingest(std::mem::take(&mut batch));
            traces.flush().await.expect("the store writes");
        }
    }
    traces.ingest(batch);
    traces.flush().await.expect("the store writes");
}
