//! Tests of the limits of size and age.

use super::*;

const HOUR: Duration = Duration::from_secs(60 * 60);
/// Start time of test spans.
const START_MS: u64 = 1_790_000_000_000;
const MONTH_MS: i64 = 30 * 24 * 3_600_000;

#[tokio::test]
async fn size_limit_deletes_oldest_and_keeps_newest() {
    const LIMIT: u64 = RETENTION_BYTES_MIN;
    let harness = Harness::open(tempfile::tempdir().unwrap(), LIMIT).await;
    let mut last = 0;
    // About ten times the limit.
    for _ in 0..100 {
        for _ in 0..10 {
            last += 1;
            harness.traces.ingest(trace(last, 50));
        }
        harness.traces.flush().await.unwrap();
    }
    wait_until_within_limit(&harness, LIMIT).await;
    let file = std::fs::metadata(harness.dir.path().join("traces.db"))
        .unwrap()
        .len();
    assert!(file < 3 * LIMIT, "freed pages are used again: {file} bytes");

    let page = harness
        .list(TraceQuery {
            limit: Some(500),
            ..TraceQuery::default()
        })
        .await;
    let stored = page.len() as u128;
    assert!((10..500).contains(&stored), "{stored}");
    assert_eq!(
        page,
        ((last - stored + 1)..=last).rev().collect::<Vec<u128>>(),
        "the newest, without gaps"
    );
    assert_eq!(harness.get(last).await.spans.len(), 50);
    assert!(harness.traces.get(TraceId(1)).await.unwrap().is_none());
    // A late span of a deleted trace starts the trace again.
    harness.store(vec![span(1, 77, Some(1))]).await;
    assert_eq!(harness.get(1).await.summary.spans, 1);
    let counts = harness.traces.counts();
    assert_eq!((counts.recorded, counts.dropped), (50_001, 0));
    let cart = TraceQuery {
        handler: Some(handler("cart")),
        limit: Some(500),
        ..TraceQuery::default()
    };
    assert_eq!(
        harness.list(cart).await.len() as u128,
        stored + 1,
        "parts go with their traces"
    );
}

/// Waits until the store is within its limit.
pub(super) async fn wait_until_within_limit(harness: &Harness, limit: u64) {
    tokio::time::timeout(Duration::from_secs(60), async {
        while harness.traces.counts().stored_bytes > limit {
            harness.traces.flush().await.unwrap();
        }
    })
    .await
    .expect("the store comes down to its limit");
}

#[tokio::test]
async fn lower_size_limit_applies_after_restart_without_new_spans() {
    let harness = Harness::new().await;
    for id in 1..=1_000 {
        harness.traces.ingest(trace(id, 50));
    }
    harness.traces.flush().await.unwrap();
    assert!(harness.traces.counts().stored_bytes > RETENTION_BYTES_MIN);
    let harness = harness.reopen(RETENTION_BYTES_MIN).await;
    wait_until_within_limit(&harness, RETENTION_BYTES_MIN).await;
    assert_eq!(
        harness
            .list(TraceQuery {
                limit: Some(1),
                ..TraceQuery::default()
            })
            .await,
        [1_000]
    );
}

#[tokio::test]
async fn deletes_expired_traces_including_newest() {
    let clock = Clock::test(START_MS);
    let retention = Retention {
        age: HOUR,
        ..Retention::default()
    };
    let harness = Harness::with_retention(tempfile::tempdir().unwrap(), retention, clock.clone()).await;
    let assert_stored = async |expected: &[u128]| {
        let settled = async {
            loop {
                harness.traces.flush().await.unwrap();
                let found = harness.list(TraceQuery::default()).await;
                if found == expected {
                    break;
                }
            }
        };
        let settled = tokio::time::timeout(Duration::from_secs(60), settled).await;
        assert!(
            settled.is_ok(),
            "{expected:?}: {:?}",
            harness.list(TraceQuery::default()).await
        );
    };
    // More than one slice.
    for id in 1..=5 {
        harness.store(trace(id, 5_000)).await;
    }
    clock.advance(HOUR / 2);
    let mut late = trace(9, 2);
    for span in &mut late {
        span.start_unix_ns += (HOUR / 2).as_nanos() as u64;
    }
    harness.store(late).await;
    assert_stored(&[9, 5, 4, 3, 2, 1]).await;
    clock.advance(HOUR / 2);
    assert_stored(&[9, 5, 4, 3, 2, 1]).await;
    clock.advance(Duration::from_secs(10));
    assert_stored(&[9]).await;
    assert!(harness.traces.get(TraceId(1)).await.unwrap().is_none());
    clock.advance(HOUR);
    assert_stored(&[]).await;
    // New spans are still accepted.
    let mut newer = trace(10, 3);
    for span in &mut newer {
        span.start_unix_ns += (HOUR * 2).as_nanos() as u64;
    }
    harness.store(newer).await;
    assert_eq!(harness.get(10).await.spans.len(), 3);
    assert_eq!(harness.traces.counts().dropped, 0);
}

/// Returns the stored traces after expired ones were deleted.
async fn stored_traces(harness: &Harness) -> Vec<u128> {
    harness.traces.flush().await.unwrap();
    harness.list(TraceQuery::default()).await
}

/// Stops the store, and opens it with another clock.
async fn restart(harness: Harness, clock: &Clock) -> Harness {
    assert_eq!(harness.tasks.drain(Duration::from_secs(60)).await, Ok(()));
    Harness::with_retention(harness.dir, Retention::default(), clock.clone()).await
}

#[tokio::test]
async fn unconfirmed_clock_jump_deletes_no_trace() {
    let clock = Clock::test(START_MS);
    let retention = Retention::default();
    let harness = Harness::with_retention(tempfile::tempdir().unwrap(), retention, clock.clone()).await;
    harness.store(trace(1, 3)).await;
    clock.adjust(MONTH_MS);
    clock.advance(HOUR * 2);
    assert_eq!(stored_traces(&harness).await, [1], "while it is ahead");
    clock.adjust(-MONTH_MS);
    clock.advance(HOUR * 2);
    assert_eq!(stored_traces(&harness).await, [1], "after it was set right");

    let clock = Clock::test(START_MS + MONTH_MS.unsigned_abs());
    let harness = restart(harness, &clock).await;
    assert_eq!(
        stored_traces(&harness).await,
        [1],
        "after a start with a clock that is ahead"
    );
    clock.advance(HOUR * 25);
    assert!(stored_traces(&harness).await.is_empty(), "it was no mistake");
}

#[tokio::test]
async fn restart_neither_confirms_clock_nor_begins_again() {
    let mut clock = Clock::test(START_MS);
    let retention = Retention::default();
    let mut harness = Harness::with_retention(tempfile::tempdir().unwrap(), retention, clock.clone()).await;
    harness.store(trace(1, 3)).await;
    clock.adjust(MONTH_MS);
    clock.advance(HOUR * 2);
    // A trace with the wrong time does not prove that the time is right.
    let mut late = trace(2, 3);
    for span in &mut late {
        span.start_unix_ns += MONTH_MS.unsigned_abs() * 1_000_000;
    }
    harness.store(late).await;
    for _ in 0..2 {
        clock.advance(HOUR * 10);
        assert_eq!(stored_traces(&harness).await, [2, 1]);
        clock = Clock::test(clock.now_ms());
        harness = restart(harness, &clock).await;
        assert_eq!(stored_traces(&harness).await, [2, 1], "after a restart");
    }
    clock.advance(HOUR * 5);
    assert_eq!(stored_traces(&harness).await, [2], "the jump is a day old");
}
