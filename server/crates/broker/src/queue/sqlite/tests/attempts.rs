//! Tests of stored attempts and backoffs.

use cleave_queue_engines::{Backoff, Growth};

use super::*;

#[tokio::test]
async fn dead_message_keeps_its_newest_attempts() {
    let harness = Harness::new().await;
    let id = harness
        .enqueue(NewMessage {
            tries: 25,
            backoff: Backoff {
                first: Duration::ZERO,
                growth: Growth::Fixed,
            },
            ..message()
        })
        .await;
    for number in 1..=25 {
        let lease = harness.lease_one().await;
        harness.fail(&lease, &format!("failure {number}")).await;
    }
    let stored = harness.stored(id).await;
    assert_eq!(stored.message.state, MessageState::Dead);
    let errors: Vec<&str> = stored
        .attempts
        .iter()
        .map(|attempt| attempt.error.message.as_str())
        .collect();
    let expected: Vec<String> = (6..=25).map(|number| format!("failure {number}")).collect();
    assert_eq!(errors, expected);
    let everything = Selection::all(queue());
    assert_eq!(harness.engine.delete(&everything).await.unwrap(), 1);
    let left: i64 = sqlx::query_scalar("SELECT count(*) FROM attempts")
        .fetch_one(harness.engine.db.readers())
        .await
        .unwrap();
    assert_eq!(left, 0);
}

#[tokio::test]
async fn backoff_survives_restart() {
    let harness = Harness::new().await;
    let id = harness.enqueue(message()).await;
    harness.fail(&harness.lease_one().await, "one").await;
    let harness = harness.reopened().await;
    assert!(harness.lease(1).await.is_empty());
    harness.clock.advance(Duration::from_secs(12));
    let lease = harness.lease_one().await;
    let Settled::Retry { due_ms } = harness.fail(&lease, "two").await else {
        panic!("one try is left")
    };
    let wait_ms = due_ms - harness.clock.unix_ms();
    assert!((20_000..=24_000).contains(&wait_ms), "{wait_ms}");
    harness.clock.advance(Duration::from_millis(wait_ms as u64 - 1));
    assert!(harness.lease(1).await.is_empty(), "never early");
    harness.clock.advance(Duration::from_millis(1));
    assert_eq!(harness.lease_one().await.id, id);
}

#[tokio::test]
async fn long_error_is_truncated_between_characters() {
    let harness = Harness::new().await;
    let id = harness.enqueue(message()).await;
    harness
        .fail(&harness.lease_one().await, &"ä".repeat(100_000))
        .await;
    let stored = harness.stored(id).await;
    assert_eq!(stored.attempts[0].error.message, "ä".repeat(2_048));
}
