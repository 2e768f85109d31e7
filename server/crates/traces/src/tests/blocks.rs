//! Tests of traces in blocks: large traces, growing traces and files of the first store format.

use sqlx::Connection;

use super::*;

/// Returns the columns and all spans of a trace, in order of arrival.
async fn read_all_spans(harness: &Harness, trace: u128) -> (Arc<SpanColumns>, Vec<Span>) {
    let columns = harness
        .traces
        .span_columns(TraceId(trace))
        .await
        .unwrap()
        .unwrap();
    let all: Vec<usize> = (0..columns.len()).collect();
    let spans = harness.traces.spans_at(&columns, &all).await.unwrap();
    (columns, spans)
}

/// Returns the number of blocks in the store.
async fn count_blocks(harness: &Harness) -> i64 {
    sqlx::query_scalar("SELECT count(*) FROM blocks")
        .fetch_one(harness.traces.0.db.readers())
        .await
        .unwrap()
}

fn varied_span(id: u64) -> Span {
    let mut span = span(1, id, (id > 1).then_some(id / 2));
    if id.is_multiple_of(3) {
        span = with_edge(span, "cart -> state:store");
    }
    if id.is_multiple_of(5) {
        span = failed(span);
    }
    span.name = format!("name {}", id % 7).into();
    span
}

#[tokio::test]
async fn span_columns_match_spans_and_keep_indices_on_growth() {
    let harness = Harness::new().await;
    let mut stored = Vec::new();
    let mut before: Option<Arc<SpanColumns>> = None;
    // Enough spans to be cached, in batches of different sizes.
    for (round, size) in [1_500u64, 1, 2, 900, 40, 3_000].into_iter().enumerate() {
        let from = stored.len() as u64;
        let piece: Vec<Span> = (from + 1..=from + size).map(varied_span).collect();
        harness.store(piece.clone()).await;
        stored.extend(piece);
        let (columns, spans) = read_all_spans(&harness, 1).await;
        assert_eq!(spans, stored, "round {round}");
        for (at, span) in spans.iter().enumerate() {
            assert_eq!(columns.id[at], span.span_id.0);
            assert_eq!(columns.parent[at], span.parent_id.map_or(0, |id| id.0));
            assert_eq!(columns.start_ns[at], span.start_unix_ns);
            assert_eq!(
                columns.string(columns.name[at]).map(AsRef::as_ref),
                Some(&*span.name)
            );
            let edge = span.text_attribute(cleave_call::telemetry::fields::EDGE);
            assert_eq!(columns.string(columns.edge[at]), edge);
            assert_eq!(
                columns.has_failed(at),
                matches!(span.status, cleave_protocol::SpanStatus::Failed { .. })
            );
        }
        if let Some(before) = before {
            assert_eq!(columns.id[..before.len()], before.id);
        }
        before = Some(columns);
    }
    let (columns, _) = read_all_spans(&harness, 1).await;
    let some = harness
        .traces
        .spans_at(&columns, &[4_000, 3, 1_501])
        .await
        .unwrap();
    let ids: Vec<u64> = some.iter().map(|span| span.span_id.0).collect();
    assert_eq!(ids, [4_001, 4, 1_502]);
    assert!(harness.traces.spans_at(&columns, &[columns.len()]).await.is_err());
}

#[tokio::test]
async fn merges_small_blocks_and_stale_columns_stay_readable() {
    let harness = Harness::new().await;
    let mut early = None;
    for id in 1..=300 {
        harness.store(vec![varied_span(id)]).await;
        if id == 15 {
            early = harness.traces.span_columns(TraceId(1)).await.unwrap();
        }
    }
    assert!(
        count_blocks(&harness).await <= 30,
        "{}",
        count_blocks(&harness).await
    );
    let (_, spans) = read_all_spans(&harness, 1).await;
    assert_eq!(spans, (1..=300).map(varied_span).collect::<Vec<_>>());
    let early = early.unwrap();
    let found = harness.traces.spans_at(&early, &[14]).await.unwrap();
    assert_eq!(found, [varied_span(15)]);
    // After a restart, the last blocks are loaded again.
    let harness = harness.reopen(Retention::default().bytes).await;
    for id in 301..=340 {
        harness.store(vec![varied_span(id), varied_span(1)]).await;
    }
    assert!(count_blocks(&harness).await <= 30);
    assert_eq!(read_all_spans(&harness, 1).await.1.len(), 340);
}

#[tokio::test]
async fn reading_deleted_trace_returns_deleted_error() {
    let harness = Harness::new().await;
    harness.store(trace(1, 20)).await;
    let columns = harness.traces.span_columns(TraceId(1)).await.unwrap().unwrap();
    let harness = harness.delete_first_trace(1).await;
    let error = harness.traces.spans_at(&columns, &[0]).await.unwrap_err();
    assert!(matches!(error, Error::Deleted(TraceId(1))), "{error}");
    assert!(harness.traces.span_columns(TraceId(1)).await.unwrap().is_none());
    // A new trace with the same id is not confused with the old one.
    harness.store(vec![span(1, 77, None)]).await;
    assert!(harness.traces.spans_at(&columns, &[0]).await.is_err());
}

#[tokio::test]
async fn error_names_corrupt_block() {
    let harness = Harness::new().await;
    harness.store(trace(1, 20)).await;
    harness.store(trace(2, 20)).await;
    let harness = harness
        .run_sql_while_closed("UPDATE blocks SET head = substr(head, 1, 40) WHERE id >> 20 = 1")
        .await;
    let error = harness.traces.get(TraceId(1)).await.unwrap_err().to_string();
    assert!(
        error.contains("block 0 of trace 1 is damaged: its head"),
        "{error}"
    );
    assert_eq!(harness.get(2).await.spans.len(), 20);
}

#[tokio::test]
async fn migrates_v1_file_on_open() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("traces.db");
    let old = db::Migration {
        version: 2_026_112_201,
        sql: include_str!("../../../../../migrations/traces/2026112201_create_spans.sql"),
    };
    let (db, writer) = Db::open(&file, &[old], db::Synchronous::Normal).await.unwrap();
    // Two traces. The second one continues a span of the first.
    let rows = "
        INSERT INTO words VALUES (1, 'cart'), (2, 'home'), (3, 'cart -> state:store'), (4, 'together'), (5, 'queue');
        INSERT INTO traces VALUES
            (7, x'00000000000000000000000000000001', 1000, 2000, 2, 1, 1, 1, 'GET /', 1, 2, 1000, NULL, 4, x'01000000'),
            (8, x'00000000000000000000000000000002', 3000, 4000, 1, 0, 1, -9, 'process', 5, 2, 1000, NULL, NULL, x'05000000');
        INSERT INTO parts VALUES (1, 7), (3, 7), (5, 8);
        INSERT INTO spans (trace, span_id, parent_id, kind, handler, node, name, start_at, duration_ns, status, message,
            peer, transport, cold, edge, placement, link_trace, link_span, lift_ns, send_ns, travel_ns, lower_ns,
            total_ns, decode_ns, wait_ns, run_ns, outgoing_ns, encode_ns)
        VALUES
            (7, 1, NULL, 1, 1, 2, 'GET /', 1000, 1000, 0, NULL, NULL, NULL, NULL, NULL, 4, NULL, NULL,
                NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
            (7, -2, 1, 2, 1, 2, 'shop:cart/cart.get', 1100, 500, 4, 'it trapped', 5, 1, NULL, 3, NULL, NULL, NULL,
                1, 2, 3, 4, 5, 6, 7, 8, 9, 10),
            (8, -9, NULL, 4, 5, 2, 'process', 3000, 1000, 0, NULL, NULL, 2, NULL, NULL, NULL,
                x'00000000000000000000000000000001', -2, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);";
    writer.connection().execute_batch(rows).unwrap();
    db.close().await;
    writer.close().unwrap();

    let harness = Harness::open(dir, Retention::default().bytes).await;
    assert_eq!(harness.list(TraceQuery::default()).await, [2, 1]);
    let detail = harness.get(1).await;
    let call = &detail.spans[1].span;
    assert_eq!(
        (call.span_id.0, &*call.name),
        (-2i64 as u64, "shop:cart/cart.get")
    );
    let Some(cleave_protocol::span::Stages::Caller(stages)) = &call.stages else {
        panic!("{call:?}");
    };
    assert_eq!((stages.lift, stages.callee.encode), (1, 10));
    // The call was answered, but the callee's span is missing.
    assert_eq!(harness.get(2).await.linked[0].wait_ns, 1_400);
    assert_eq!(detail.summary.missing, 1);
    let left: i64 = sqlx::query_scalar("SELECT count(*) FROM sqlite_schema WHERE name = 'spans'")
        .fetch_one(harness.traces.0.db.readers())
        .await
        .unwrap();
    assert_eq!(left, 0);
    harness.store(vec![span(1, 3, Some(-2i64 as u64))]).await;
    assert_eq!(harness.get(1).await.summary.missing, 0);
}

#[tokio::test]
async fn trace_list_is_readable_with_sqlite() {
    let harness = Harness::new().await;
    harness.store(vec![failed(span(1, 1, None))]).await;
    let row: (String, String, String, f64, String) =
        sqlx::query_as("SELECT trace_id, started, handler, ms, error FROM trace_list")
            .fetch_one(harness.traces.0.db.readers())
            .await
            .unwrap();
    assert_eq!(row.0, "00000000000000000000000000000001");
    assert!(row.1.starts_with("2026-09-21 "), "{}", row.1);
    assert_eq!((row.2.as_str(), row.3), ("cart", 1.0));
    assert!(row.4.contains("it divided by zero"));
}

impl Harness {
    /// Reopens the store after running a statement on the closed file.
    async fn run_sql_while_closed(self, statement: &'static str) -> Self {
        assert_eq!(self.tasks.drain(Duration::from_secs(60)).await, Ok(()));
        let options = sqlx::sqlite::SqliteConnectOptions::new().filename(self.dir.path().join("traces.db"));
        let mut connection = sqlx::SqliteConnection::connect_with(&options).await.unwrap();
        sqlx::raw_sql(statement).execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
        Self::open(self.dir, Retention::default().bytes).await
    }

    /// Reopens the store without its first trace.
    async fn delete_first_trace(self, trace: u128) -> Self {
        assert_eq!(trace, 1, "the first");
        self.run_sql_while_closed("DELETE FROM blocks WHERE id >> 20 = 1; DELETE FROM traces WHERE id = 1;")
            .await
    }
}
