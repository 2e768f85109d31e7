//! Tests of the trace store through its public API, with real files and the real writer.

mod awaited_roots;
mod blocks;
mod edges;
mod external_calls;
mod external_services;
#[cfg(test)]
mod golden;
mod heatmap;
mod list;
mod log_records;
mod outcomes;
mod request_samples;
mod retention;
mod scan;
mod search;
mod sides;
mod typical_stages;

use std::time::Duration;

use cleave_call::telemetry::SPAN_QUEUE_SIZE;
use cleave_common::clock::Clock;
use cleave_protocol::api::diff::DiffQuery;
use cleave_protocol::api::traces::{TraceDetail, TraceQuery};
use cleave_protocol::{HandlerName, SpanId, TraceId};
use proptest::prelude::*;
use tempfile::TempDir;

use super::test_harness::{any_trace, continuing, failed, span, with_edge};
use super::*;

/// A trace store in its own directory.
struct Harness {
    dir: TempDir,
    tasks: Tasks,
    recorder: Arc<Recorder>,
    traces: Traces,
}

impl Harness {
    async fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap(), Retention::default().bytes).await
    }

    async fn open(dir: TempDir, bytes: u64) -> Self {
        // Test spans have a fixed time, which can be long ago.
        let age = Duration::MAX;
        let keep = TailSamplingPolicy::default();
        Self::with_retention(
            dir,
            Retention {
                bytes,
                age,
                tail_sampling: keep,
            },
            Clock::system(),
        )
        .await
    }

    async fn with_retention(dir: TempDir, retention: Retention, clock: Clock) -> Self {
        let (recorder, spans) = Recorder::channel(NodeName::home(), clock);
        let tasks = Tasks::new();
        let file = TraceFile::open(&dir.path().join("traces.db")).await.unwrap();
        let traces = Traces::start(file, retention, Arc::clone(&recorder), spans, &tasks);
        Self {
            dir,
            tasks,
            recorder,
            traces,
        }
    }

    async fn reopen(self, bytes: u64) -> Self {
        assert_eq!(self.tasks.drain(Duration::from_secs(60)).await, Ok(()));
        Self::open(self.dir, bytes).await
    }

    /// Stores the spans as one batch from another node.
    async fn store(&self, spans: Vec<Span>) {
        self.traces.ingest(spans);
        self.traces.flush().await.unwrap();
    }

    async fn list(&self, query: TraceQuery) -> Vec<u128> {
        let page = self.traces.list(&query).await.unwrap();
        page.items.iter().map(|trace| trace.trace_id.0).collect()
    }

    async fn get(&self, trace: u128) -> TraceDetail {
        self.traces.get(TraceId(trace)).await.unwrap().unwrap()
    }
}

/// Returns a trace with this many spans, all of them below the first.
fn trace(id: u128, spans: u64) -> Vec<Span> {
    (1..=spans)
        .map(|at| span(id, at, (at > 1).then_some(1)))
        .collect()
}

fn handler(name: &str) -> HandlerName {
    HandlerName::parse(name).unwrap()
}

#[tokio::test]
async fn merges_local_and_remote_spans_into_one_trace() {
    let harness = Harness::new().await;
    let there = Span {
        node: NodeName::parse("catalog").unwrap(),
        handler: handler("catalog"),
        ..span(1, 3, Some(2))
    };
    harness.traces.ingest(vec![there]);
    harness.recorder.record(span(1, 2, Some(1)));
    harness.recorder.record(span(1, 1, None));
    harness.traces.flush().await.unwrap();

    let detail = harness.get(1).await;
    assert_eq!((detail.summary.spans, detail.summary.nodes), (3, 2));
    assert_eq!(detail.summary.handlers, [handler("cart"), handler("catalog")]);
    let rows: Vec<(u64, u32)> = detail
        .spans
        .iter()
        .map(|row| (row.span.span_id.0, row.depth))
        .collect();
    assert_eq!(rows, [(1, 0), (2, 1), (3, 2)]);
    assert_eq!((detail.truncated, detail.orphans), (0, 0));
    let critical: u64 = detail
        .spans
        .iter()
        .flat_map(|row| &row.critical)
        .map(|(from, to)| to - from)
        .sum();
    assert_eq!(critical, detail.spans[0].span.duration_ns);
    let counts = harness.traces.counts();
    assert_eq!((counts.finished, counts.recorded, counts.dropped), (2, 3, 0));
    assert!(counts.stored_bytes > 0);
    assert!(harness.traces.get(TraceId(2)).await.unwrap().is_none());
}

#[tokio::test]
async fn late_spans_update_summary_and_duplicates_are_ignored() {
    let harness = Harness::new().await;
    harness
        .store(vec![span(1, 2, Some(1)), span(1, 3, Some(1))])
        .await;
    assert_eq!(harness.get(1).await.orphans, 2);
    harness.store(vec![span(1, 2, Some(1)), span(1, 1, None)]).await;
    harness
        .store(vec![failed(span(1, 4, Some(2))), span(1, 1, None)])
        .await;
    let detail = harness.get(1).await;
    assert_eq!((detail.summary.spans, detail.summary.errors), (4, 1));
    assert_eq!((detail.spans.len(), detail.orphans), (4, 0));
    assert_eq!(harness.traces.counts().recorded, 4);
}

#[tokio::test]
async fn comparison_of_searches_leaves_out_incomplete_traces() {
    let harness = Harness::new().await;
    harness.store(vec![span(1, 1, None), span(2, 2, Some(1))]).await;
    let query = DiffQuery {
        a: String::new(),
        b: String::new(),
    };

    let diff = harness.traces.diff(&query, |_| Some(TraceQuery::default())).await;

    assert_eq!(diff.unwrap().a.traces, 1);
}

#[tokio::test]
async fn traces_survive_restart_and_keep_growing() {
    let harness = Harness::new().await;
    harness
        .store(vec![with_edge(span(1, 2, Some(1)), "cart -> state:store")])
        .await;
    // Not flushed: the span is written when the tasks end.
    harness.recorder.record(span(1, 3, Some(1)));
    let harness = harness.reopen(Retention::default().bytes).await;
    harness
        .store(vec![span(1, 1, None), span(1, 3, Some(1)), span(2, 1, None)])
        .await;
    let detail = harness.get(1).await;
    assert_eq!((detail.summary.spans, detail.orphans), (3, 0));
    assert_eq!(harness.list(TraceQuery::default()).await, [2, 1]);
    let along = TraceQuery {
        edge: Some("cart -> state:store".into()),
        ..TraceQuery::default()
    };
    assert_eq!(harness.list(along).await, [1]);
}

#[tokio::test]
async fn subscribers_see_traces_when_root_ends_and_on_growth() {
    let harness = Harness::new().await;
    let mut live = harness.traces.subscribe();
    harness.store(vec![span(1, 2, Some(1))]).await;
    assert!(live.try_recv().is_err(), "its root has not ended");
    harness.store(vec![span(1, 1, None), span(2, 1, None)]).await;
    let batch = live.try_recv().unwrap();
    let seen: Vec<(u128, u32)> = batch
        .iter()
        .map(|trace| (trace.trace_id.0, trace.spans))
        .collect();
    assert_eq!(seen, [(1, 2), (2, 1)]);
    harness.store(vec![span(1, 3, Some(2))]).await;
    assert_eq!(live.try_recv().unwrap()[0].spans, 3);
}

#[tokio::test]
async fn drops_and_counts_spans_beyond_queue_limit_except_failed_ones() {
    let harness = Harness::new().await;
    let mut too_many = trace(1, SPAN_QUEUE_SIZE as u64 + 2);
    too_many
        .last_mut()
        .unwrap()
        .set_error(&cleave_protocol::CallError::shed("too late"));
    harness.traces.ingest(too_many);
    harness.store(trace(2, 5)).await;
    let counts = harness.traces.counts();
    assert_eq!((counts.recorded, counts.dropped), (6, SPAN_QUEUE_SIZE as u64 + 1));
}

#[tokio::test]
async fn node_span_counts_survive_node_restart() {
    let harness = Harness::new().await;
    let cart = NodeName::parse("cart").unwrap();
    harness.traces.record_node_counts(&cart, 1, 100, 5);
    harness.traces.record_node_counts(&cart, 1, 120, 5);
    harness.traces.record_node_counts(&cart, 2, 10, 1);
    harness.traces.record_node_counts(&cart, 1, 130, 9);
    let counts = harness.traces.counts();
    assert_eq!((counts.finished, counts.dropped), (130, 6));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_hundred_thousand_spans_without_drops() {
    const TRACES: u128 = 5_000;
    const SPANS: u64 = 20;
    let harness = Harness::new().await;
    for id in 1..=TRACES {
        let mut spans = trace(id, SPANS);
        // Half of the spans come from another node, and the root arrives last.
        let there = spans.split_off(SPANS as usize / 2);
        harness.traces.ingest(there);
        spans
            .into_iter()
            .rev()
            .for_each(|span| harness.recorder.record(span));
        if id % 1_000 == 0 {
            harness.traces.flush().await.unwrap();
        }
    }
    let all = TRACES as u64 * SPANS;
    let counts = harness.traces.counts();
    assert_eq!((counts.recorded, counts.dropped), (all, 0));
    assert_eq!(harness.get(TRACES / 2).await.spans.len(), SPANS as usize);
    let bytes = counts.stored_bytes / all;
    assert!((20..200).contains(&bytes), "{bytes} bytes a span");
}

#[tokio::test]
async fn truncated_trace_reports_omitted_spans() {
    let harness = Harness::new().await;
    let max = cleave_protocol::api::traces::SPANS_MAX;
    harness.store(trace(1, max as u64 + 3)).await;
    let detail = harness.get(1).await;
    assert_eq!((detail.spans.len(), detail.truncated), (max, 3));
    assert_eq!(detail.spans[0].span.parent_id, None);
    assert_eq!(detail.summary.spans as usize, max + 3);
}

#[tokio::test]
async fn rejects_corrupt_or_newer_file_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("traces.db");
    let text = "no database at all, only a long enough line of text to fill a header ".repeat(20);
    std::fs::write(&file, &text).unwrap();
    let open = || TraceFile::open(&file);
    assert!(matches!(
        open().await,
        Err(Error::Db(db::Error::NotADatabase { .. }))
    ));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), text);

    std::fs::remove_file(&file).unwrap();
    let newer = db::Migration {
        version: i32::MAX,
        sql: "CREATE TABLE later (id INTEGER) STRICT;",
    };
    let (db, writer) = Db::open(&file, &[newer], db::Synchronous::Normal).await.unwrap();
    db.close().await;
    writer.close().unwrap();
    assert!(matches!(open().await, Err(Error::Db(db::Error::Newer { .. }))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Whatever the order and the batches of the spans, the summary equals that of all spans at once, and the spans are
    /// read back unchanged.
    #[test]
    fn stored_traces_equal_ingested_spans(
        first in any_trace(1),
        second in any_trace(2),
        pieces in prop::collection::vec(1usize..9, 1..20),
        restart in any::<bool>(),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut harness = Harness::new().await;
            let mut mixed: Vec<Span> = first.iter().chain(&second).cloned().collect();
            mixed.sort_by_key(|span| span.span_id.0 % 17);
            let mut pieces = pieces.into_iter().cycle();
            while !mixed.is_empty() {
                let rest = mixed.split_off(pieces.next().unwrap().min(mixed.len()));
                harness.store(std::mem::replace(&mut mixed, rest)).await;
                if restart {
                    harness = harness.reopen(Retention::default().bytes).await;
                }
            }
            for (id, spans) in [(1, first), (2, second)] {
                let mut expected = test_harness::summary(&spans);
                let tree = view::tree::Tree::build(&test_harness::span_columns(&spans), Some(expected.root.span_id.0));
                expected.start_unix_ns = tree.start_unix_ns.unsigned_abs();
                expected.end_unix_ns = expected.start_unix_ns + tree.length_ns;
                let detail = harness.get(id).await;
                let missing = detail.summary.missing;
                assert_eq!(Some(detail.summary), expected.to_trace_summary(TraceId(id), missing, test_harness::string));
                let mut found: Vec<Span> = detail.spans.into_iter().map(|row| row.span).collect();
                found.sort_by_key(|span| std::cmp::Reverse(span.span_id.0));
                assert_eq!(found, spans);
            }
        });
    }
}

#[tokio::test]
async fn failed_batch_is_dropped_and_next_one_is_stored() {
    use sqlx::Connection as _;
    let harness = Harness::new().await;
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(harness.dir.path().join("traces.db"));
    let mut other = sqlx::sqlite::SqliteConnection::connect_with(&options)
        .await
        .unwrap();
    // The first batch has new strings. Each batch is rejected by another table.
    for (id, table) in [(1, "words"), (2, "blocks"), (3, "parts"), (4, "traces")] {
        let refuse = format!(
            "CREATE TRIGGER refuse BEFORE INSERT ON {table} BEGIN SELECT RAISE(ROLLBACK, 'disk full'); END"
        );
        sqlx::raw_sql(sqlx::AssertSqlSafe(refuse))
            .execute(&mut other)
            .await
            .unwrap();
        harness.store(trace(id, 3)).await;
        let refused = harness.traces.counts();
        sqlx::raw_sql("DROP TRIGGER refuse")
            .execute(&mut other)
            .await
            .unwrap();
        harness.store(trace(id, 3)).await;
        let stored = harness.traces.counts();
        assert_eq!(stored.recorded, refused.recorded + 3, "{table}");
        assert_eq!(
            (refused.dropped, stored.dropped),
            (3 * id as u64, 3 * id as u64),
            "{table}"
        );
        assert_eq!(harness.get(id).await.spans.len(), 3, "{table}");
    }
    other.close().await.unwrap();
}
