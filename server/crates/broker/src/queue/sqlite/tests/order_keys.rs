//! Tests of order keys together with delays, priorities and deletions.

use super::*;

#[tokio::test]
async fn priority_does_not_overtake_order_key() {
    let harness = Harness::new().await;
    let first = harness.enqueue(keyed("a")).await;
    let second = harness
        .enqueue(NewMessage {
            priority: 9,
            ..keyed("a")
        })
        .await;
    let urgent = harness
        .enqueue(NewMessage {
            priority: 5,
            ..keyed("b")
        })
        .await;
    let leases = harness.lease(9).await;
    let ids: Vec<MessageId> = leases.iter().map(|lease| lease.id).collect();
    assert_eq!(ids, [urgent, first]);
    harness.finish(&leases[1]).await;
    assert_eq!(harness.leased_ids(9).await, [second]);
    harness.check_counts().await;
}

#[tokio::test]
async fn priority_has_an_effect_behind_many_messages() {
    let harness = Harness::new().await;
    // More than can wait without an entry in the index of order keys.
    for number in 0..60 {
        harness.enqueue(keyed(&format!("key-{}", number % 30))).await;
    }
    let urgent = |order_key: &str| NewMessage {
        priority: 9,
        ..keyed(order_key)
    };
    let free = harness.enqueue(urgent("free")).await;
    harness.enqueue(urgent("key-29")).await;
    assert_eq!(harness.leased_ids(2).await, [free, 1]);
    let mut leased = harness.leased_ids(LEASES_MAX).await;
    leased.sort_unstable();
    assert_eq!(
        leased,
        (2..=30).collect::<Vec<MessageId>>(),
        "the first message of each key"
    );
    harness.check_counts().await;
}

#[tokio::test]
async fn delayed_message_holds_up_only_its_key() {
    let harness = Harness::new().await;
    let delayed = harness
        .enqueue(NewMessage {
            delay: HOUR,
            ..keyed("a")
        })
        .await;
    let next = harness.enqueue(keyed("a")).await;
    let other = harness.enqueue(keyed("b")).await;
    assert_eq!(harness.leased_ids(9).await, [other]);
    let harness = harness.reopened().await;
    harness.clock.advance(HOUR);
    let first = harness.lease(9).await;
    assert!(first.iter().any(|lease| lease.id == delayed));
    assert!(!first.iter().any(|lease| lease.id == next));
    for lease in &first {
        harness.finish(lease).await;
    }
    assert_eq!(harness.leased_ids(9).await, [next]);
}

#[tokio::test]
async fn busy_key_does_not_hold_up_many_messages_behind_it() {
    let harness = Harness::new().await;
    for _ in 0..300 {
        harness.enqueue(keyed("busy")).await;
    }
    let free = harness.enqueue(keyed("free")).await;
    let leases = harness.lease(2).await;
    assert_eq!(leases[1].id, free);
    harness.check_counts().await;
    let status = harness.engine.status().await.unwrap()[&queue()];
    assert_eq!((status.ready, status.waiting, status.leased), (0, 299, 2));
}

#[tokio::test]
async fn edited_message_keeps_its_turn() {
    let harness = Harness::new().await;
    let first = harness.enqueue(keyed("a")).await;
    let second = harness.enqueue(keyed("a")).await;
    let edit = Edit {
        priority: Some(7),
        ..Edit::default()
    };
    assert!(harness.engine.edit(&queue(), second, edit).await.unwrap());
    let lease = harness.lease(9).await.remove(0);
    assert_eq!(lease.id, first);
    let delay = Edit {
        delay: Some(MINUTE),
        ..Edit::default()
    };
    assert!(harness.engine.edit(&queue(), second, delay).await.unwrap());
    harness.finish(&lease).await;
    assert!(harness.lease(9).await.is_empty(), "it is delayed");
    harness.clock.advance(MINUTE);
    assert_eq!(harness.leased_ids(9).await, [second]);
    harness.check_counts().await;
}

#[tokio::test]
async fn key_places_are_used_in_order() {
    let harness = Harness::with_queue(QueueOptions {
        key_concurrency: 2,
        ..QueueOptions::default()
    })
    .await;
    let delayed = harness
        .enqueue(NewMessage {
            delay: MINUTE,
            ..keyed("a")
        })
        .await;
    let second = harness.enqueue(keyed("a")).await;
    let third = harness.enqueue(keyed("a")).await;
    assert!(harness.lease(9).await.is_empty(), "the first one has not started");
    harness.clock.advance(MINUTE);
    assert_eq!(harness.leased_ids(9).await, [delayed]);
    assert_eq!(harness.leased_ids(9).await, [second]);
    assert!(harness.lease(9).await.is_empty(), "both places are taken");
    let selection = Selection::all(queue()).with_id(delayed);
    assert_eq!(harness.engine.delete(&selection).await.unwrap(), 1);
    assert_eq!(harness.leased_ids(9).await, [third]);
    harness.check_counts().await;
}
