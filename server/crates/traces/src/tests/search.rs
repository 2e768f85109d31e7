//! Tests of searches over many traces and within one, and of tail sampling.

use cleave_protocol::SpanKind;
use cleave_protocol::api::traces::{FindQuery, TraceSort};
use cleave_protocol::span::{Log, Value};

use super::*;
use crate::query::search_api::search_run::SearchRun;
use crate::store::read::{Filter, Position};

fn text_query(text: &str) -> TraceQuery {
    TraceQuery {
        q: Some(text.to_owned()),
        ..TraceQuery::default()
    }
}

#[tokio::test]
async fn encoded_path_is_shown_decoded_and_found_in_both_forms() {
    let harness = Harness::new().await;
    let path = "/%E8%8C%B6%E5%A3%B6/%E2%80%AE";
    let request = Span {
        name: format!("GET {path}").into(),
        attributes: vec![
            ("url.path".into(), Value::Text(path.into())),
            ("cleave.span.resource.id".into(), Value::Int(7)),
        ],
        ..span(1, 1, None)
    };
    harness.store(vec![request, span(2, 1, None)]).await;
    for query in [
        "name =~ 茶壶",
        "name =~ \"%e8%8c%b6\"",
        &format!("name = \"GET {path}\""),
        ".url.path =~ \"/茶?/*\"",
        &format!(".url.path = \"{path}\""),
        "span.resource.id = 7",
    ] {
        let found = harness.traces.list(&text_query(query)).await.unwrap().items;
        let names: Vec<&str> = found.iter().map(|trace| trace.name.as_str()).collect();
        assert_eq!(names, ["GET /茶壶/%E2%80%AE"], "{query}");
    }
}

#[tokio::test]
async fn query_matches_any_span_of_trace() {
    let harness = Harness::new().await;
    let edge = "checkout -> shop:email/email";
    harness.store(trace(1, 3)).await;
    harness
        .store(vec![
            span(2, 1, None),
            failed(with_edge(span(2, 2, Some(1)), edge)),
        ])
        .await;
    let mut logged = span(3, 2, Some(1));
    logged.logs = vec![Log {
        unix_ns: 1,
        level: "warn".into(),
        message: "nothing left in stock".into(),
    }];
    logged.attributes = vec![("user.id".into(), Value::Int(7))];
    harness
        .store(vec![
            Span {
                duration_ns: 80_000_000,
                ..span(3, 1, None)
            },
            logged,
        ])
        .await;
    for (query, expected) in [
        ("", &[3, 2, 1][..]),
        ("{ }", &[3, 2, 1]),
        ("status = error", &[2]),
        ("{ status = error && kind = client }", &[2]),
        ("{ status = error && kind = server }", &[]),
        ("{ edge = \"checkout -> shop:email/email\" }", &[2]),
        ("{ handler = cart } && { log =~ stock }", &[3]),
        (".user.id = 7", &[3]),
        (".user.id = 8", &[]),
        ("duration > 50ms", &[3]),
        ("trace.duration < 50ms", &[2, 1]),
        ("handler = nobody", &[]),
        ("{ kind = server } >> { kind = client }", &[2]),
        ("trace.spans = 3", &[1]),
    ] {
        assert_eq!(harness.list(text_query(query)).await, expected, "{query}");
    }
    let both = TraceQuery {
        max_ms: Some(50),
        ..text_query("handler = cart")
    };
    assert_eq!(harness.list(both).await, [2, 1]);
    let error = harness
        .traces
        .list(&text_query("{ duration > 5 }"))
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "the query is not valid: at character 14: found `5`, expected a duration such as `5ms`"
    );
}

#[tokio::test]
async fn filters_by_time_and_placement() {
    let harness = Harness::new().await;
    let at = |trace: u128, ms: u64, placement: &str| {
        let mut span = span(trace, 1, None);
        span.start_unix_ns = ms * 1_000_000;
        span.attributes = vec![(
            cleave_call::telemetry::fields::PLACEMENT.into(),
            Value::Text(placement.into()),
        )];
        span
    };
    harness
        .store(vec![
            at(1, 1_000, "together"),
            at(2, 2_000, "apart"),
            at(3, 3_000, "together"),
        ])
        .await;
    let query = |from, to, placement: Option<&str>| TraceQuery {
        from,
        to,
        placement: placement.map(str::to_owned),
        ..TraceQuery::default()
    };
    assert_eq!(harness.list(query(Some(2_000), None, None)).await, [3, 2]);
    assert_eq!(harness.list(query(Some(1_000), Some(2_000), None)).await, [1]);
    assert_eq!(harness.list(query(None, None, Some("together"))).await, [3, 1]);
    assert_eq!(
        harness.list(query(None, Some(3_000), Some("together"))).await,
        [1]
    );
    assert_eq!(harness.list(query(None, None, Some("groups"))).await, [0u128; 0]);
    assert_eq!(harness.list(text_query("placement = apart")).await, [2]);
}

#[tokio::test]
async fn search_pages_are_complete_without_duplicates() {
    let harness = Harness::new().await;
    let mut expected = Vec::new();
    for id in 1..=300u128 {
        let mut spans = trace(id, 2);
        if id % 3 == 0 {
            spans[1] = failed(spans[1].clone());
            expected.push(id);
        }
        harness.traces.ingest(spans);
    }
    harness.traces.flush().await.unwrap();
    expected.reverse();
    // All traces have the same number of spans, so both orders are the same.
    for sort in [TraceSort::Newest, TraceSort::Spans] {
        let mut query = TraceQuery {
            limit: Some(7),
            sort: Some(sort),
            ..text_query("{ status = error } || { name = nothing }")
        };
        let mut seen = Vec::new();
        loop {
            let page = harness.traces.list(&query).await.unwrap();
            seen.extend(page.items.iter().map(|trace| trace.trace_id.0));
            query.before = page.next;
            if query.before.is_none() {
                break;
            }
        }
        assert_eq!(seen, expected, "{sort:?}");
    }
}

#[tokio::test]
async fn search_advances_when_its_time_is_spent() {
    let harness = Harness::new().await;
    (1..=200).for_each(|id| harness.traces.ingest(trace(id, 1)));
    harness.traces.flush().await.unwrap();
    let inner = &harness.traces.0;
    let mut connection = inner.db.readers().acquire().await.unwrap();
    for sort in TraceSort::ALL {
        let mut filter = Filter {
            sort,
            limit: 50,
            ..Filter::default()
        };
        let mut pages = 0;
        loop {
            let query = Query::parse("name = nothing").unwrap();
            let mut run = SearchRun::new(inner, query, filter.clone());
            run.time_max = Duration::ZERO;
            let page = run.run(&mut connection).await.unwrap();
            pages += 1;
            let Some(next) = page.next else { break };
            filter.after = Position::parse(&next, sort);
        }
        // Each page searches a group of 64 traces.
        assert_eq!(pages, 4, "{sort:?}");
    }
}

#[tokio::test]
async fn pages_of_found_spans_are_sorted_by_start() {
    let harness = Harness::new().await;
    let mut spans: Vec<Span> = trace(1, 3_000);
    for span in spans.iter_mut().filter(|span| span.span_id.0.is_multiple_of(10)) {
        span.attributes
            .push(("rank".into(), Value::Int(span.span_id.0.cast_signed())));
        span.kind = SpanKind::Internal;
    }
    spans.reverse();
    harness.store(spans).await;
    let find = async |q: &str, after: Option<String>| {
        let query = FindQuery {
            q: q.to_owned(),
            after,
            limit: Some(100),
        };
        harness
            .traces
            .find_spans(TraceId(1), &query)
            .await
            .unwrap()
            .unwrap()
    };
    let first = find(".rank > 1000", None).await;
    let ids: Vec<u64> = first.spans.iter().map(|span| span.span_id.0).collect();
    assert_eq!(ids, (101..=200).map(|at| at * 10).collect::<Vec<u64>>());
    let second = find(".rank > 1000", first.next).await;
    assert_eq!((second.total, second.spans.len()), (200, 100));
    assert_eq!((second.spans[0].span_id, second.next), (SpanId(2_010), None));
    assert_eq!(find("kind = internal && .rank = nil", None).await.total, 0);
    assert_eq!(find("name =~ *cart.get", None).await.total, 3_000);
    let none = harness
        .traces
        .find_spans(TraceId(9), &FindQuery::default())
        .await
        .unwrap();
    assert!(none.is_none());
}

#[tokio::test]
async fn tail_sampling_keeps_matches_and_counts_the_rest() {
    let keep = TailSamplingPolicy {
        errors: true,
        slower_than: Some(SlowThreshold::Fixed(Duration::from_millis(50))),
        sample_ppm: 0,
    };
    let retention = Retention {
        age: Duration::MAX,
        tail_sampling: keep,
        ..Retention::default()
    };
    let harness = Harness::with_retention(tempfile::tempdir().unwrap(), retention, Clock::system()).await;
    let slow = Span {
        duration_ns: 60_000_000,
        ..span(3, 1, None)
    };
    let spans = [
        trace(1, 3),
        vec![span(2, 1, None), failed(span(2, 2, Some(1)))],
        vec![slow],
        // Its root has not ended. The span is buffered, and written at the end.
        vec![span(4, 2, Some(1))],
    ];
    harness.store(spans.concat()).await;
    assert_eq!(harness.list(TraceQuery::default()).await.len(), 2);
    let counts = harness.traces.counts();
    assert_eq!((counts.recorded, counts.dropped), (3, 0));
    assert_eq!((counts.sampled_out_spans, counts.sampled_out_traces), (3, 1));
    let harness = harness.reopen(Retention::default().bytes).await;
    let mut trace_ids = harness.list(TraceQuery::default()).await;
    trace_ids.sort_unstable();
    assert_eq!(trace_ids, [2, 3, 4]);
}

#[tokio::test]
async fn reports_stored_counts_and_retention_limits() {
    let harness = Harness::new().await;
    harness.store([trace(1, 3), trace(2, 4)].concat()).await;
    let counts = harness.traces.counts();
    assert_eq!((counts.stored_traces, counts.stored_spans), (2, 7));
    assert_eq!(counts.oldest_unix_ns, span(1, 1, None).start_unix_ns);
    assert_eq!(counts.retention_bytes, Retention::default().bytes);
    assert!(counts.stored_bytes > 0);
    let harness = harness.reopen(Retention::default().bytes).await;
    harness.store(vec![span(2, 9, Some(1))]).await;
    let counts = harness.traces.counts();
    assert_eq!((counts.stored_traces, counts.stored_spans), (2, 8));
}
