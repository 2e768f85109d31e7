//! Tests of heatmaps and facets with real files.

use cleave_protocol::api::facets::Facet;
use cleave_protocol::api::heatmap::HeatmapQuery;

use super::*;

/// Returns a trace of two nodes. `begun_ms` is relative to a common start time.
fn request(trace: u128, begun_ms: u64, duration_ms: u64, has_failed: bool) -> Vec<Span> {
    let root = Span {
        start_unix_ns: 1_790_000_000_000_000_000 + begun_ms * 1_000_000,
        duration_ns: duration_ms * 1_000_000,
        name: if duration_ms > 50 { "POST /cart/checkout" } else { "GET /" }.into(),
        ..span(trace, 1, None)
    };
    let call = Span {
        start_unix_ns: root.start_unix_ns + 10,
        handler: HandlerName::parse("checkout").unwrap(),
        node: NodeName::parse("checkout").unwrap(),
        duration_ns: 5,
        ..with_edge(span(trace, 2, Some(1)), "checkout -> shop:email/email")
    };
    vec![if has_failed { failed(root) } else { root }, call]
}

async fn populated_harness() -> Harness {
    let harness = Harness::new().await;
    for n in 0..40_u64 {
        let spans = request(
            u128::from(n) + 1,
            n * 1_500,
            if n % 4 == 0 { 90 } else { 3 },
            n % 8 == 0,
        );
        harness.store(spans).await;
    }
    harness.store(vec![span(99, 1, None)]).await;
    harness
}

fn text_query(text: &str) -> TraceQuery {
    TraceQuery {
        q: Some(text.to_owned()),
        ..TraceQuery::default()
    }
}

fn facet_values(facet: &Facet) -> Vec<(&str, u32)> {
    facet
        .values
        .iter()
        .map(|value| (value.value.as_str(), value.count))
        .collect()
}

#[tokio::test]
async fn heatmap_counts_match_trace_list() {
    let harness = populated_harness().await;
    let size = HeatmapQuery::default();
    let map = harness
        .traces
        .heatmap(&TraceQuery::default(), &size)
        .await
        .unwrap();
    assert_eq!((map.traces, map.failed, map.cut_unix_ms), (41, 5, None));
    assert_eq!((map.column_ms, map.columns), (1_000, 59));
    assert_eq!((map.p50_ns, map.max_ns), (3_000_000, 90_000_000));
    let slow = TraceQuery {
        min_us: Some(89_999),
        max_us: Some(90_000),
        from: Some(1_790_000_000_000),
        to: Some(1_790_000_030_000),
        ..TraceQuery::default()
    };
    for query in [
        slow,
        text_query("{ root.name = \"POST /cart/checkout\" && root.status = error }"),
    ] {
        let listed = harness
            .list(TraceQuery {
                limit: Some(500),
                ..query.clone()
            })
            .await;
        let map = harness.traces.heatmap(&query, &size).await.unwrap();
        assert!(!listed.is_empty());
        assert_eq!(
            map.cells.iter().map(|cell| cell.count as usize).sum::<usize>(),
            listed.len()
        );
        assert!(
            map.cells.iter().all(|cell| listed.contains(&cell.exemplar.0)),
            "{:?}",
            map.cells
        );
    }
    let none = harness
        .traces
        .heatmap(&text_query("handler = nobody"), &size)
        .await
        .unwrap();
    assert_eq!((none.traces, none.columns, none.cells.len()), (0, 0, 0));
}

#[tokio::test]
async fn facets_count_each_trace_once_for_each_value() {
    let harness = populated_harness().await;
    let facets = harness.traces.facets(&TraceQuery::default()).await.unwrap();
    assert_eq!((facets.traces, facets.opened, facets.is_cut), (41, 41, false));
    assert_eq!(facet_values(&facets.status), [("ok", 36), ("error", 5)]);
    assert_eq!(facet_values(&facets.handlers), [("cart", 41), ("checkout", 40)]);
    assert_eq!(
        facet_values(&facets.names),
        [
            ("GET /", 30),
            ("POST /cart/checkout", 10),
            ("shop:cart/cart.get", 1)
        ]
    );
    assert_eq!(facet_values(&facets.nodes), [("home", 41), ("checkout", 40)]);
    assert_eq!(
        facet_values(&facets.edges),
        [("checkout -> shop:email/email", 40)]
    );
    let failed = harness
        .traces
        .facets(&text_query("status = error"))
        .await
        .unwrap();
    assert_eq!(
        (failed.traces, facet_values(&failed.status)),
        (5, vec![("error", 5)])
    );
    let none = harness
        .traces
        .facets(&text_query("handler = nobody"))
        .await
        .unwrap();
    assert_eq!(none, Default::default());
}

#[tokio::test]
async fn heatmap_and_facets_reject_pagination_and_bad_sizes() {
    let harness = populated_harness().await;
    let paged = [
        TraceQuery {
            limit: Some(5),
            ..TraceQuery::default()
        },
        TraceQuery {
            before: Some("7".into()),
            ..TraceQuery::default()
        },
    ];
    for query in paged {
        let heat = harness
            .traces
            .heatmap(&query, &HeatmapQuery::default())
            .await
            .unwrap_err()
            .to_string();
        let facets = harness.traces.facets(&query).await.unwrap_err().to_string();
        assert!(heat.contains("omit the parameter"), "{heat}");
        assert_eq!(heat, facets);
    }
    for size in [
        (Some(0), None),
        (Some(241), None),
        (None, Some(0)),
        (None, Some(61)),
    ] {
        let size = HeatmapQuery {
            columns: size.0,
            rows: size.1,
        };
        let error = harness
            .traces
            .heatmap(&TraceQuery::default(), &size)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("is not a number from 1 to"), "{error}");
    }
    let fault = harness
        .traces
        .facets(&text_query("{ duration > 5 }"))
        .await
        .unwrap_err();
    assert!(
        fault
            .to_string()
            .starts_with("the query is not valid: at character 14"),
        "{fault}"
    );
}
