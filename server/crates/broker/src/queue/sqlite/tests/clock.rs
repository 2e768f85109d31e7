//! Tests of clock changes: leases, delays, backoffs and dedupe keys keep their intended duration.

use super::*;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// A delay that is longer than the backoff of a failed message.
const DELAY: Duration = Duration::from_secs(10 * 60);
/// Small and large changes in both directions.
const CLOCK_ADJUSTMENTS_MS: [i64; 6] = [
    2 * HOUR_MS,
    -2 * HOUR_MS,
    3 * DAY_MS,
    -3 * DAY_MS,
    90_000,
    -90_000,
];

/// Start time, late enough that the clock can be set back.
const START_MS: u64 = 1_790_000_000_000;

/// Time that the queue remembers a dedupe key.
const DEDUPE_WINDOW: Duration = Duration::from_secs(5 * 60);

async fn harness() -> Harness {
    in_dir(tempfile::tempdir().unwrap(), Clock::test(START_MS)).await
}

async fn in_dir(dir: tempfile::TempDir, clock: Clock) -> Harness {
    let settings = QueueOptions {
        dedupe_window: DEDUPE_WINDOW,
        ..QueueOptions::default()
    };
    Harness::in_dir(dir, options_of(settings), clock).await
}

fn delayed(delay: Duration) -> NewMessage {
    NewMessage { delay, ..message() }
}

fn unique(key: &str) -> NewMessage {
    NewMessage {
        dedupe_key: Some(key.into()),
        ..message()
    }
}

#[tokio::test]
async fn clock_change_keeps_lease_duration() {
    for adjustment_ms in CLOCK_ADJUSTMENTS_MS {
        let harness = harness().await;
        harness.enqueue(message()).await;
        let lease = harness.lease_one().await;
        harness.clock.adjust(adjustment_ms);
        assert_eq!(
            harness.advance_and_sweep(MINUTE / 2).await.expired,
            0,
            "{adjustment_ms}"
        );
        assert!(harness.engine.extend(lease.fence(), MINUTE).await.unwrap());
        assert_eq!(
            harness.advance_and_sweep(MINUTE / 2).await.expired,
            0,
            "{adjustment_ms}"
        );
        assert_eq!(
            harness.advance_and_sweep(MINUTE / 2).await.expired,
            1,
            "{adjustment_ms}"
        );
    }
}

#[tokio::test]
async fn clock_correction_keeps_delay_and_backoff() {
    for adjustment_ms in CLOCK_ADJUSTMENTS_MS {
        let harness = harness().await;
        let old = harness.enqueue(message()).await;
        let lease = harness.lease_one().await;
        harness.fail(&lease, "no").await;
        let late = harness.enqueue(delayed(DELAY)).await;
        harness.clock.adjust(adjustment_ms);
        let before = harness.advance_and_sweep(Duration::ZERO).await;
        let due_ms = before.next_due_ms.expect("both wait");
        assert!(
            (1..=60_000).contains(&(due_ms - harness.clock.unix_ms())),
            "{adjustment_ms}"
        );
        harness.advance_and_sweep(DELAY - MINUTE).await;
        assert_eq!(harness.lease_one().await.id, old, "{adjustment_ms}");
        assert!(harness.lease(9).await.is_empty(), "{adjustment_ms}: too early");
        harness.advance_and_sweep(MINUTE).await;
        assert_eq!(harness.lease_one().await.id, late, "{adjustment_ms}");
    }
}

#[tokio::test]
async fn delay_continues_while_machine_sleeps() {
    let harness = harness().await;
    let late = harness.enqueue(delayed(DELAY)).await;
    harness.clock.sleep(DELAY / 2);
    // The clock is also set right after the sleep.
    harness.clock.adjust(-7 * HOUR_MS);
    harness.advance_and_sweep(DELAY / 2 - MINUTE).await;
    assert!(harness.lease(9).await.is_empty());
    harness.clock.sleep(MINUTE);
    harness.advance_and_sweep(Duration::ZERO).await;
    assert_eq!(harness.lease_one().await.id, late);
}

/// A delay outlives a restart with a wrong clock that is corrected afterwards.
#[tokio::test]
async fn delay_survives_restart_with_wrong_clock() {
    for error_ms in CLOCK_ADJUSTMENTS_MS {
        let harness = harness().await;
        let late = harness.enqueue(delayed(4 * DELAY)).await;
        harness.clock.advance(DELAY);
        // Shows that the first delay has begun.
        let next = harness.enqueue(message()).await;
        let now_ms = harness.clock.unix_ms();
        let clock = Clock::test((now_ms + error_ms).unsigned_abs());
        let harness = in_dir(harness.close().await, clock).await;
        harness.clock.advance(DELAY);
        harness.clock.adjust(-error_ms);
        harness.advance_and_sweep(2 * DELAY - MINUTE).await;
        // With a clock that is far ahead, the delay seems to have ended while the program was stopped.
        let is_early = error_ms > (3 * DELAY).as_millis() as i64;
        let ids: BTreeSet<MessageId> = harness.lease(9).await.iter().map(|lease| lease.id).collect();
        let expected = if is_early { vec![late, next] } else { vec![next] };
        assert_eq!(ids, BTreeSet::from_iter(expected), "{error_ms}");
        harness.advance_and_sweep(MINUTE).await;
        assert_eq!(harness.lease(9).await.len(), usize::from(!is_early), "{error_ms}");
    }
}

#[tokio::test]
async fn clock_change_keeps_dedupe_window() {
    for adjustment_ms in CLOCK_ADJUSTMENTS_MS {
        let harness = harness().await;
        let first = harness.enqueue(unique("order-1")).await;
        let lease = harness.lease_one().await;
        harness.finish(&lease).await;
        harness.clock.adjust(adjustment_ms - 7_000);
        harness.advance_and_sweep(Duration::ZERO).await;
        harness.clock.adjust(7_000);
        harness.advance_and_sweep(DEDUPE_WINDOW / 2).await;
        assert_eq!(
            harness.enqueue(unique("order-1")).await,
            first,
            "{adjustment_ms}: dropped"
        );
        harness.advance_and_sweep(DEDUPE_WINDOW / 2).await;
        assert_ne!(
            harness.enqueue(unique("order-1")).await,
            first,
            "{adjustment_ms}: taken again"
        );
    }
}

#[tokio::test]
async fn restart_corrects_times_of_fast_clock() {
    let harness = harness().await;
    harness.clock.adjust(3 * DAY_MS);
    let first = harness.enqueue(unique("order-1")).await;
    let lease = harness.lease_one().await;
    harness.finish(&lease).await;
    let late = harness.enqueue(delayed(MINUTE * 5)).await;
    let correct_clock = Clock::test(START_MS);
    let harness = in_dir(harness.close().await, correct_clock).await;
    assert_eq!(harness.enqueue(unique("order-1")).await, first);
    harness.advance_and_sweep(MINUTE * 4).await;
    assert!(harness.lease(9).await.is_empty());
    harness.advance_and_sweep(MINUTE).await;
    assert_eq!(harness.lease_one().await.id, late);
    assert_ne!(harness.enqueue(unique("order-1")).await, first);
}

#[tokio::test]
async fn dedupe_key_survives_restart_with_slow_clock() {
    let harness = harness().await;
    let first = harness.enqueue(unique("order-1")).await;
    let lease = harness.lease_one().await;
    harness.finish(&lease).await;
    let slow_clock = Clock::test(START_MS - HOUR_MS.unsigned_abs());
    let harness = in_dir(harness.close().await, slow_clock).await;
    harness.clock.adjust(HOUR_MS);
    assert_eq!(harness.enqueue(unique("order-1")).await, first);
}

#[tokio::test]
async fn restart_after_clock_change_ends_leases() {
    let harness = harness().await;
    harness.enqueue(message()).await;
    harness.lease_one().await;
    harness.clock.adjust(HOUR_MS);
    let harness = harness.reopened().await;
    harness.advance_and_sweep(MINUTE * 5).await;
    harness.lease_one().await;
}
