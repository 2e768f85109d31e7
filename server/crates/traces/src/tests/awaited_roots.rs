//! Tests of the lists while the root of a trace is on its way from another node.

use cleave_protocol::api::heatmap::HeatmapQuery;

use super::*;
use crate::store::awaited_roots::ROOT_WAIT;

/// Returns a store in which the test spans have just ended, and its clock.
async fn harness() -> (Harness, Clock) {
    let clock = Clock::test(span(1, 1, None).start_unix_ns / 1_000_000 + 10);
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::with_retention(dir, Retention::default(), clock.clone()).await;
    (harness, clock)
}

/// Checks the list with and without a query, and the search, in pages of one trace.
async fn assert_listed(harness: &Harness, expected: &[u128]) {
    for (q, is_search) in [(None, false), (Some("{ handler = cart }"), false), (None, true)] {
        let mut query = TraceQuery {
            q: q.map(str::to_owned),
            limit: Some(1),
            ..TraceQuery::default()
        };
        let mut listed = Vec::new();
        loop {
            let page = if is_search {
                let size = HeatmapQuery::default();
                harness.traces.search(&query, &size).await.unwrap().page
            } else {
                harness.traces.list(&query).await.unwrap()
            };
            listed.extend(page.items.iter().map(|trace| trace.trace_id.0));
            query.before = page.next;
            if query.before.is_none() {
                break;
            }
        }
        assert_eq!(listed, expected, "{q:?}, search: {is_search}");
    }
}

#[tokio::test]
async fn trace_is_listed_in_its_place_when_its_root_arrives() {
    let (harness, _) = harness().await;
    harness
        .store(vec![span(1, 1, None), span(2, 2, Some(1)), span(3, 1, None)])
        .await;
    assert_listed(&harness, &[3, 1]).await;
    assert_eq!(harness.get(2).await.summary.missing, 1);

    harness.store(vec![span(2, 1, None)]).await;
    assert_listed(&harness, &[3, 2, 1]).await;
}

#[tokio::test]
async fn growing_trace_without_root_is_listed_and_announced_after_the_wait() {
    let (harness, clock) = harness().await;
    let mut live = harness.traces.subscribe();
    harness.store(vec![span(1, 2, Some(1))]).await;
    clock.advance(ROOT_WAIT / 2);
    harness.store(vec![span(1, 3, Some(1))]).await;
    assert_listed(&harness, &[]).await;
    assert!(live.is_empty());

    clock.advance(ROOT_WAIT / 2);
    harness.traces.flush().await.unwrap();
    assert_listed(&harness, &[1]).await;
    let announced = live.try_recv().unwrap();
    assert_eq!((announced[0].trace_id, announced[0].missing), (TraceId(1), 1));

    harness.store(vec![span(1, 4, Some(1))]).await;
    assert_listed(&harness, &[1]).await;
}

#[tokio::test]
async fn remote_parents_and_old_spans_are_listed_at_once() {
    let (harness, clock) = harness().await;
    let entry = Span {
        handler: HandlerName::ingress(),
        ..span(1, 1, Some(99))
    };
    harness.store(vec![entry, span(1, 2, Some(1))]).await;
    assert_listed(&harness, &[1]).await;

    clock.advance(Duration::from_secs(3_600));
    harness.store(vec![span(2, 2, Some(1))]).await;
    assert_listed(&harness, &[2, 1]).await;
}

#[tokio::test]
async fn restart_ends_the_wait() {
    let (harness, _) = harness().await;
    harness.store(vec![span(1, 2, Some(1))]).await;

    let harness = harness.reopen(Retention::default().bytes).await;

    assert_listed(&harness, &[1]).await;
}
