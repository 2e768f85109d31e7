//! Tests of the trace list, its filters and pages, and of links between traces.

use std::collections::BTreeSet;

use cleave_call::telemetry::fields;
use cleave_protocol::api::traces::{TraceSort, TraceSummary};
use cleave_protocol::span::Value;

use super::*;
use crate::store::summary;

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "one scenario, read from top to bottom")]
async fn filters_work_alone_and_combined() {
    let harness = Harness::new().await;
    let edge = "checkout -> shop:email/email";
    let slow = |spans: Vec<Span>| -> Vec<Span> {
        let slow = |span| Span {
            duration_ns: 80_000_000,
            ..span
        };
        spans.into_iter().map(slow).collect()
    };
    harness.store(trace(1, 3)).await;
    harness
        .store(vec![
            failed(span(2, 1, None)),
            with_edge(span(2, 2, Some(1)), edge),
        ])
        .await;
    harness
        .store(slow(vec![
            Span {
                handler: handler("checkout"),
                ..span(3, 1, None)
            },
            with_edge(span(3, 2, Some(1)), edge),
        ]))
        .await;
    harness.store(slow(vec![failed(span(4, 1, None))])).await;

    let all = TraceQuery::default;
    let check = async |query: TraceQuery, expected: &[u128]| assert_eq!(harness.list(query).await, expected);
    check(all(), &[4, 3, 2, 1]).await;
    check(
        TraceQuery {
            handler: Some(handler("checkout")),
            ..all()
        },
        &[3],
    )
    .await;
    check(
        TraceQuery {
            handler: Some(handler("nobody")),
            ..all()
        },
        &[],
    )
    .await;
    check(
        TraceQuery {
            edge: Some(edge.into()),
            ..all()
        },
        &[3, 2],
    )
    .await;
    check(
        TraceQuery {
            edge: Some(edge.into()),
            handler: Some(handler("checkout")),
            ..all()
        },
        &[3],
    )
    .await;
    check(
        TraceQuery {
            min_ms: Some(80),
            ..all()
        },
        &[4, 3],
    )
    .await;
    check(
        TraceQuery {
            min_ms: Some(u64::MAX),
            ..all()
        },
        &[],
    )
    .await;
    check(
        TraceQuery {
            status: Some("error".into()),
            ..all()
        },
        &[4, 2],
    )
    .await;
    check(
        TraceQuery {
            status: Some("ok".into()),
            ..all()
        },
        &[3, 1],
    )
    .await;
    check(
        TraceQuery {
            status: Some("error".into()),
            min_ms: Some(80),
            ..all()
        },
        &[4],
    )
    .await;
    check(
        TraceQuery {
            status: Some("error".into()),
            edge: Some(edge.into()),
            ..all()
        },
        &[2],
    )
    .await;
}

#[tokio::test]
async fn invalid_query_error_names_field() {
    let harness = Harness::new().await;
    let all = TraceQuery::default;
    for (query, field) in [
        (
            TraceQuery {
                status: Some("bad".into()),
                ..all()
            },
            "`status`",
        ),
        (
            TraceQuery {
                limit: Some(0),
                ..all()
            },
            "`limit`",
        ),
        (
            TraceQuery {
                limit: Some(501),
                ..all()
            },
            "`limit`",
        ),
        (
            TraceQuery {
                before: Some("x".into()),
                ..all()
            },
            "`before`",
        ),
    ] {
        let error = harness.traces.list(&query).await.unwrap_err().to_string();
        assert!(error.contains(field), "{error}");
    }
}

#[tokio::test]
async fn pages_are_complete_without_duplicates_during_ingest() {
    let harness = Harness::new().await;
    for id in 1..=25 {
        harness.store(trace(id, 1)).await;
    }
    let mut query = TraceQuery {
        limit: Some(4),
        ..TraceQuery::default()
    };
    let mut seen = Vec::new();
    loop {
        let page = harness.traces.list(&query).await.unwrap();
        assert!(page.items.len() == 4 || page.next.is_none());
        seen.extend(page.items.iter().map(|trace| trace.trace_id.0));
        // Meanwhile, a new trace arrives, and a trace of a later page gets an earlier start.
        harness.store(trace(100 + seen.len() as u128, 1)).await;
        let early = Span {
            start_unix_ns: 5,
            ..span(3, 9, Some(1))
        };
        harness.store(vec![early]).await;
        query.before = page.next;
        if query.before.is_none() {
            break;
        }
    }
    assert_eq!(seen, (1..=25).rev().collect::<Vec<u128>>());
}

#[tokio::test]
async fn links_work_in_both_directions_with_wait_time() {
    let harness = Harness::new().await;
    // Trace 1 enqueues in its span 2, which ends 500 ns before the attempt (trace 2) begins.
    let enqueue = span(1, 2, Some(1));
    let attempt = Span {
        start_unix_ns: summary::end_unix_ns(&enqueue) + 500,
        name: "process checkout.email".into(),
        duration_ns: 7_000,
        handler: HandlerName::queue(),
        ..continuing(span(2, 1, None), 1, 2)
    };
    let below = failed(span(2, 2, Some(1)));
    // The spans of the consumer can arrive first.
    harness.store(vec![attempt, below]).await;
    assert!(harness.get(2).await.linked.is_empty());
    harness.store(vec![span(1, 1, None), enqueue]).await;

    let forward = harness.get(1).await.linked;
    assert_eq!(forward.len(), 1);
    let link = &forward[0];
    assert_eq!(
        (link.trace_id, link.here, link.follows),
        (TraceId(2), SpanId(2), true)
    );
    assert_eq!((link.wait_ns, link.duration_ns, link.errors), (500, 7_000, 1));
    assert_eq!(
        (link.name.as_str(), &link.handler),
        ("process checkout.email", &HandlerName::queue())
    );

    let back = harness.get(2).await.linked;
    assert_eq!(back.len(), 1);
    let link = &back[0];
    assert_eq!(
        (link.trace_id, link.here, link.follows),
        (TraceId(1), SpanId(1), false)
    );
    assert_eq!(link.wait_ns, 500);
}

#[tokio::test]
async fn every_order_has_complete_pages_with_and_without_a_query() {
    let harness = Harness::new().await;
    for id in 1..=30 {
        // Equal values, so that pages end between traces with the same key.
        let mut spans = trace(id, 1 + id as u64 % 4);
        spans[0].duration_ns = 2_000_000 + id as u64 % 5 * 1_000_000;
        if id % 3 == 0 {
            spans[0] = failed(spans[0].clone());
        }
        harness.store(spans).await;
    }
    for sort in TraceSort::ALL {
        for q in [None, Some("{ handler = cart }".to_owned())] {
            let mut query = TraceQuery {
                sort: Some(sort),
                limit: Some(7),
                q,
                ..TraceQuery::default()
            };
            let mut items = Vec::new();
            loop {
                let page = harness.traces.list(&query).await.unwrap();
                items.extend(page.items);
                match page.next {
                    Some(next) => query.before = Some(next),
                    None => break,
                }
            }
            let key = |trace: &TraceSummary| match sort {
                TraceSort::Newest => trace.trace_id.0 as u64,
                TraceSort::Duration => trace.duration_ns,
                TraceSort::Errors => trace.errors.into(),
                TraceSort::Spans => trace.spans.into(),
            };
            assert!(items.is_sorted_by(|a, b| key(a) >= key(b)), "{sort:?}");
            let ids: BTreeSet<_> = items.iter().map(|trace| trace.trace_id).collect();
            assert_eq!((items.len(), ids.len()), (30, 30), "{sort:?}");
        }
    }
    let other_order = TraceQuery {
        sort: Some(TraceSort::Duration),
        before: Some("12".to_owned()),
        ..TraceQuery::default()
    };
    let error = harness.traces.list(&other_order).await.unwrap_err().to_string();
    assert!(error.contains("`before`"), "{error}");
}

#[tokio::test]
async fn http_status_of_the_root_survives_a_restart_and_later_spans() {
    let harness = Harness::new().await;
    let mut root = span(1, 1, None);
    root.attributes
        .push((fields::HTTP_RESPONSE_STATUS_CODE.into(), Value::Int(502)));
    harness.store(vec![root]).await;
    let harness = harness.reopen(1 << 30).await;
    harness.store(vec![span(1, 2, Some(1))]).await;
    let page = harness.traces.list(&TraceQuery::default()).await.unwrap();
    assert_eq!((page.items[0].http_status, page.items[0].spans), (Some(502), 2));
}

#[tokio::test]
async fn http_status_is_also_read_from_its_legacy_attribute() {
    let harness = Harness::new().await;
    let mut root = span(1, 1, None);
    root.attributes.push(("http.status_code".into(), Value::Int(404)));

    harness.store(vec![root]).await;

    let page = harness.traces.list(&TraceQuery::default()).await.unwrap();
    assert_eq!(page.items[0].http_status, Some(404));
}

#[tokio::test]
async fn list_and_tree_agree_on_duration_of_trace_with_clock_skew() {
    let harness = Harness::new().await;
    let client = Span {
        kind: cleave_protocol::SpanKind::Client,
        duration_ns: 50,
        ..span(1, 1, None)
    };
    let server = Span {
        kind: cleave_protocol::SpanKind::Server,
        node: NodeName::parse("cart").unwrap(),
        start_unix_ns: client.start_unix_ns + 410,
        duration_ns: 30,
        ..span(1, 2, Some(1))
    };
    harness.store(vec![server]).await;
    harness.store(vec![client.clone()]).await;
    let listed = harness.traces.list(&TraceQuery::default()).await.unwrap().items;
    assert_eq!(
        (listed[0].start_unix_ns, listed[0].duration_ns),
        (client.start_unix_ns, 50)
    );
    let detail = harness.traces.get(client.trace_id).await.unwrap().unwrap();
    assert_eq!(detail.summary, listed[0]);
    let moves: Vec<_> = detail.spans.iter().map(|row| row.moved_ns).collect();
    assert_eq!(moves, [None, Some(-400)]);
}

#[tokio::test]
async fn list_shows_returned_error_apart_from_failures() {
    let harness = Harness::new().await;
    let rejected = Span {
        status: cleave_protocol::SpanStatus::Err,
        ..span(2, 2, Some(1))
    };
    harness.store(trace(1, 2)).await;
    harness.store(vec![span(2, 1, None), rejected]).await;
    let harness = harness.reopen(Retention::default().bytes).await;
    harness
        .store(vec![span(2, 3, Some(1)), failed(span(3, 1, None))])
        .await;

    let listed = harness.traces.list(&TraceQuery::default()).await.unwrap().items;
    let outcomes = Vec::from_iter(
        listed
            .iter()
            .map(|trace| (trace.errors, trace.has_returned_error)),
    );
    assert_eq!(outcomes, [(1, false), (0, true), (0, false)]);
}
