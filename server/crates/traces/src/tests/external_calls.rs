//! Tests of spans whose callee is a database.

use cleave_protocol::api::rows::RowsQuery;
use cleave_protocol::{SpanKind, Transport};

use super::*;

fn statement(trace: u128, id: u64, parent: u64) -> Span {
    Span {
        kind: SpanKind::Client,
        name: "SELECT orders".into(),
        duration_ns: 800_000,
        peer: "db:shop".parse().ok(),
        transport: Some(Transport::External),
        cold: None,
        stages: None,
        ..span(trace, id, Some(parent))
    }
}

#[tokio::test]
async fn file_of_the_previous_version_takes_statements_and_is_then_refused_by_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("traces.db");
    let previous = &store::MIGRATIONS[..4];
    let (db, writer) = Db::open(&file, previous, db::Synchronous::Normal).await.unwrap();
    db.close().await;
    writer.close().unwrap();

    let harness = Harness::open(dir, Retention::default().bytes).await;
    harness.store(vec![span(1, 1, None), statement(1, 2, 1)]).await;
    let detail = harness.get(1).await;
    assert_eq!(
        (&detail.spans[1].span, detail.summary.missing),
        (&statement(1, 2, 1), 0)
    );
    let refused = Db::open(&file, previous, db::Synchronous::Normal)
        .await
        .unwrap_err();
    let newest = store::MIGRATIONS.last().unwrap().version.to_string();
    assert!(refused.to_string().contains(&newest), "{refused}");
}

#[tokio::test]
async fn statement_belongs_to_its_database_and_to_no_node() {
    let harness = Harness::new().await;
    let without_transport = Span {
        transport: None,
        ..span(2, 1, None)
    };
    harness
        .store(vec![
            span(1, 1, None),
            statement(1, 2, 1),
            without_transport,
            statement(3, 2, 1),
        ])
        .await;
    assert_eq!(
        harness.get(3).await.summary.missing,
        1,
        "its parent has not arrived"
    );
    let query = TraceQuery {
        q: Some("{ transport = external && root.name =~ \"shop*\" }".to_owned()),
        ..TraceQuery::default()
    };
    assert_eq!(harness.list(query).await, [1]);
    let query = RowsQuery {
        head: Some(true),
        ..RowsQuery::default()
    };
    let rows = harness.traces.rows(TraceId(1), &query).await.unwrap().unwrap();
    let word = |at: u32| rows.words[at as usize].as_str();
    assert_eq!(
        [rows.rows[1].handler, rows.rows[1].node].map(word),
        ["db:shop", ""]
    );
    let largest = &rows.head.as_ref().unwrap().shares[0];
    assert_eq!((largest.handler.as_str(), largest.ns), ("db:shop", 800_000));
}
