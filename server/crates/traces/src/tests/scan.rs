//! Tests of searches that are kept while the store changes.

use cleave_call::telemetry::fields;
use cleave_protocol::api::heatmap::HeatmapQuery;
use cleave_protocol::api::search::{SearchCoverage, SearchResult, TRACES_MAX};
use cleave_protocol::api::traces::TraceSort;
use cleave_protocol::span::Value;

use super::*;

impl Harness {
    /// Searches to the end, and checks that the parts of each answer agree.
    async fn search_all(&self, query: &TraceQuery) -> SearchResult {
        loop {
            let result = self.traces.search(query, &HeatmapQuery::default()).await.unwrap();
            let by_status: u32 = result.facets.status.values.iter().map(|value| value.count).sum();
            let in_cells: u32 = result.heatmap.cells.iter().map(|cell| cell.count).sum();
            let unfinished = result.summary.unfinished as u32;
            assert_eq!(
                [
                    result.facets.traces,
                    result.facets.opened,
                    by_status,
                    in_cells + unfinished
                ],
                [result.summary.traces as u32; 4]
            );

            if result.summary.coverage != SearchCoverage::Searching {
                return result;
            }
        }
    }

    /// Takes the shortest step of a search, and returns the number of traces that it has read.
    async fn step(&self, query: &TraceQuery) -> usize {
        let inner = &self.traces.0;
        let mut scan = inner.scans.open(&inner.select(query).unwrap()).await;
        scan.advance(inner, Duration::ZERO).await.unwrap()
    }
}

/// Returns traces of one span, which takes as many µs as its id says.
fn roots(ids: RangeInclusive<u64>) -> Vec<Span> {
    ids.map(|id| Span {
        duration_ns: id * 1_000,
        ..span(id.into(), 1, None)
    })
    .collect()
}

#[tokio::test]
async fn search_reads_a_trace_again_only_if_it_has_grown() {
    let harness = Harness::new().await;
    let query = TraceQuery {
        q: Some("trace.errors = 0".to_owned()),
        ..TraceQuery::default()
    };
    harness.store(roots(1..=100)).await;
    assert_eq!(harness.step(&query).await, 64);

    // The search has passed one of these, and has not reached the other.
    harness
        .store(vec![failed(span(100, 2, Some(1))), failed(span(1, 2, Some(1)))])
        .await;
    assert_eq!(harness.step(&query).await, 1 + 36);
    assert_eq!(harness.step(&query).await, 0);

    harness.store(roots(101..=103)).await;
    assert_eq!(harness.step(&query).await, 3);
    let summary = harness.search_all(&query).await.summary;
    assert_eq!(
        [summary.traces, summary.p50_ns, summary.p99_ns, summary.max_ns],
        [101, 52_000, 102_000, 103_000]
    );
}

#[tokio::test]
async fn trace_has_no_duration_until_its_root_arrives() {
    let short = |id, parent| Span {
        duration_ns: 10,
        ..span(1_000, id, Some(parent))
    };
    let failed_side = |id, parent| Span {
        stages: None,
        ..failed(short(id, parent))
    };
    let mut failed_call = with_edge(failed_side(2, 1), "cart -> state:store");
    let placement = (fields::PLACEMENT.into(), Value::Text("together".into()));
    failed_call.attributes.push(placement);

    for inner_spans in [
        vec![short(2, 1)],
        vec![short(2, 1), short(3, 1)],
        vec![failed_call.clone()],
        vec![failed_call, failed_side(3, 2)],
    ] {
        let harness = Harness::new().await;
        let figures = async || {
            let SearchResult { summary, heatmap, .. } = harness.search_all(&TraceQuery::default()).await;
            assert_eq!(heatmap.p50_ns, summary.p50_ns);
            [summary.traces, summary.unfinished, summary.p50_ns, summary.max_ns]
        };

        harness.store(inner_spans).await;
        assert_eq!(figures().await, [1, 1, 0, 0]);

        harness.store(roots(100..=100)).await;
        assert_eq!(figures().await, [2, 1, 100_000, 100_000]);

        // A lost span within the root does not change the duration.
        harness.store(roots(1_000..=1_000)).await;
        harness.store(vec![short(5, 4)]).await;
        assert_eq!(figures().await, [2, 0, 550_000, 1_000_000]);
    }
}

#[tokio::test]
async fn pages_of_a_kept_search_are_those_of_the_store() {
    let harness = Harness::new().await;
    let filters = [
        TraceQuery::default(),
        TraceQuery {
            status: Some("error".to_owned()),
            ..TraceQuery::default()
        },
        TraceQuery {
            status: Some("ok".to_owned()),
            handler: Some(handler("cart")),
            ..TraceQuery::default()
        },
    ];

    for round in 0..3 {
        harness.store(roots(round * 40 + 1..=round * 40 + 40)).await;
        harness
            .store(vec![failed(span(u128::from(round) + 5, 2, Some(1)))])
            .await;

        for (filter, sort) in filters
            .iter()
            .flat_map(|filter| TraceSort::ALL.map(|sort| (filter, sort)))
        {
            let mut query = TraceQuery {
                sort: Some(sort),
                ..filter.clone()
            };
            loop {
                let page = harness.search_all(&query).await.page;
                assert_eq!(page, harness.traces.list(&query).await.unwrap(), "{query:?}");
                let Some(next) = page.next else { break };
                query.before = Some(next);
            }
        }
    }
}

#[tokio::test]
async fn full_search_moves_on_with_new_traces() {
    let harness = Harness::new().await;
    let query = TraceQuery::default();
    let limit = TRACES_MAX as u64;
    assert_eq!(harness.search_all(&query).await, SearchResult::default());

    // The first batch is more than the change log keeps.
    for ids in [1..=limit + 100, limit + 101..=limit + 110] {
        let newest = *ids.end();
        harness.store(roots(ids)).await;

        let summary = harness.search_all(&query).await.summary;
        assert_eq!(summary.coverage, SearchCoverage::Limited);
        assert_eq!(
            [summary.traces, summary.p50_ns, summary.max_ns],
            [limit, (newest - limit / 2) * 1_000 + 500, newest * 1_000]
        );
    }
}

#[tokio::test]
async fn search_forgets_deleted_traces() {
    let harness = Harness::open(tempfile::tempdir().unwrap(), RETENTION_BYTES_MIN).await;
    let query = TraceQuery {
        limit: Some(500),
        ..TraceQuery::default()
    };
    for batch in 0..6 {
        harness
            .store((1..=100).flat_map(|id| trace(batch * 100 + id, 50)).collect())
            .await;
        harness.search_all(&query).await;
    }
    retention::wait_until_within_limit(&harness, RETENTION_BYTES_MIN).await;

    let result = harness.search_all(&query).await;
    assert!(result.summary.traces < 600);
    assert_eq!(result.page, harness.traces.list(&query).await.unwrap());
}
