//! Tests of outcomes in the store and its views, and of the search by the start of an id.

use cleave_call::telemetry::fields;
use cleave_protocol::api::rows::RowsQuery;
use cleave_protocol::span::{UNSAMPLED, Value};
use cleave_protocol::{Outcome, SpanKind, Transport};

use super::*;

fn with_outcome(mut span: Span, outcome: Outcome) -> Span {
    span.set_outcome(outcome);
    span
}

fn call(trace: u128, id: u64) -> Span {
    Span {
        kind: SpanKind::Client,
        ..span(trace, id, Some(1))
    }
}

#[tokio::test]
async fn outcomes_survive_a_restart_and_later_spans() {
    let harness = Harness::new().await;
    let attempt = with_outcome(failed(call(1, 2)), Outcome::Retried);
    let trap = failed(span(1, 3, Some(2)));
    harness.store(vec![attempt, trap]).await;
    let harness = harness.reopen(Retention::default().bytes).await;
    harness.store(vec![span(1, 1, None), call(1, 4)]).await;

    let summary = harness.get(1).await.summary;
    assert_eq!(
        (summary.outcome, summary.call_outcome),
        (Outcome::Succeeded, Outcome::Retried)
    );
    let rows = harness.traces.rows(TraceId(1), &RowsQuery::default()).await;
    let row = rows.unwrap().unwrap().rows.swap_remove(1);
    assert_eq!(row.outcome, Outcome::Retried);
    assert_eq!(row.reason.unwrap(), "trapped: it divided by zero");
}

#[tokio::test]
async fn failed_call_or_delivery_is_found_by_its_callee() {
    let to_email = |trace, kind, transport| {
        let mut made = with_edge(call(trace, 2), "cart -> shop:email/email");
        made.attributes
            .push((fields::PLACEMENT.into(), Value::Text("apart".into())));
        Span {
            kind,
            transport: Some(transport),
            peer: Some(handler("email")),
            stages: None,
            ..made
        }
    };
    let refused = |span| with_outcome(failed(span), Outcome::Refused);
    let harness = Harness::new().await;
    harness
        .store(vec![
            refused(to_email(1, SpanKind::Client, Transport::Quic)),
            refused(to_email(2, SpanKind::Client, Transport::Queue)),
            refused(to_email(3, SpanKind::Consumer, Transport::Queue)),
            // The peer of a server span is its caller, and a stored message has a trace of its own.
            failed(to_email(4, SpanKind::Server, Transport::Quic)),
            to_email(5, SpanKind::Client, Transport::Queue),
        ])
        .await;

    // The summaries are made again from the stored blocks.
    let harness = harness.reopen(Retention::default().bytes).await;
    harness
        .store(Vec::from_iter((1..=5).map(|trace| span(trace, 1, None))))
        .await;

    let by_filter = TraceQuery {
        handler: Some(handler("email")),
        ..TraceQuery::default()
    };
    let by_query = TraceQuery {
        q: Some("{ handler = email && status = error }".to_owned()),
        ..TraceQuery::default()
    };
    for query in [by_filter, by_query] {
        let mut found = harness.list(query).await;
        found.sort_unstable();
        assert_eq!(found, [1, 2, 3]);
    }
    assert_eq!(
        harness.get(1).await.summary.handlers,
        [handler("cart"), handler("email")]
    );
}

#[tokio::test]
async fn traces_of_the_previous_version_have_the_outcomes_of_their_statuses() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("traces.db");
    let previous = &store::MIGRATIONS[..6];
    let (db, writer) = Db::open(&file, previous, db::Synchronous::Normal).await.unwrap();
    let connection = writer.connection();
    let words = "INSERT INTO words (id, text) VALUES (1, 'ingress'), (2, 'home')";
    connection.execute(words, ()).unwrap();
    for (id, errors, error) in [
        (1_u32, 0_u32, None),
        (2, 1, None),
        (3, 1, Some("trapped: on purpose")),
    ] {
        let row = "INSERT INTO traces (id, trace_id, start_at, end_at, spans, errors, nodes, root_span, root_name, \
                   root_handler, root_node, root_ns, root_error, handlers, received_at) \
                   VALUES (?, ?, 1, 2, 2, ?, 1, 1, 'GET /', 1, 2, 1, ?, x'', 1 << 62)";
        let trace_id = u128::from(id).to_be_bytes().to_vec();
        connection.execute(row, (id, trace_id, errors, error)).unwrap();
    }
    db.close().await;
    writer.close().unwrap();

    let harness = Harness::open(dir, Retention::default().bytes).await;
    let listed = harness.traces.list(&TraceQuery::default()).await.unwrap().items;
    let described = Vec::from_iter(listed.iter().map(|trace| trace.describe_outcome()));
    assert_eq!(
        described,
        [Some("failed".into()), Some("a call failed".into()), None]
    );
}

#[tokio::test]
async fn comparison_counts_the_traces_that_it_leaves_out() {
    let harness = Harness::new().await;
    let mut spans = vec![span(1, 1, None), failed(span(2, 1, None))];
    for trace in 3..6 {
        let mut unsampled = with_edge(failed(call(trace, 2)), "cart -> state:store");
        unsampled.attributes.push((UNSAMPLED.into(), Value::Bool(true)));
        spans.extend([failed(span(trace, 1, None)), unsampled]);
    }
    harness.store(spans).await;
    let query = DiffQuery {
        a: String::new(),
        b: String::new(),
    };

    let diff = harness.traces.diff(&query, |_| Some(TraceQuery::default())).await;

    let side = diff.unwrap().a;
    assert_eq!((side.traces, side.failed), (2, 1));
    assert_eq!((side.left_out, side.left_out_failed), (3, 3));
}

#[tokio::test]
async fn trace_is_found_by_the_start_of_its_id() {
    let harness = Harness::new().await;
    let ids = [0xa_bcd0 << 108, (0xa_bce0 << 108) - 1, 0xa_bce0 << 108, 0xabcd];
    harness.store(ids.map(|id| span(id, 1, None)).to_vec()).await;

    for (query, expected) in [
        (r#"trace.id =~ "ABCD*""#.to_owned(), vec![ids[1], ids[0]]),
        (r#"trace.id =~ "abce*" || name = none"#.to_owned(), vec![ids[2]]),
        (r#"trace.id =~ "*abcd""#.to_owned(), vec![ids[3]]),
        (format!(r#"trace.id = "{}""#, TraceId(ids[2])), vec![ids[2]]),
    ] {
        let search = TraceQuery {
            q: Some(query.clone()),
            ..TraceQuery::default()
        };
        assert_eq!(harness.list(search).await, expected, "{query}");
    }
}
