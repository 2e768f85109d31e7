//! Tests of the limits of queues: numbers of messages, rates and retention.

use cleave_queue_engines::RatePerSecond;

use super::*;

#[tokio::test]
async fn concurrent_messages_never_exceed_the_maximum() {
    let harness = Harness::with_queue(QueueOptions {
        messages_max: 10,
        ..QueueOptions::default()
    })
    .await;
    let sent = (0..50).map(|_| harness.engine.enqueue(message()));
    let sent = futures_util::future::join_all(sent).await;
    assert_eq!(sent.iter().filter(|outcome| outcome.is_ok()).count(), 10);
    harness.check_counts().await;
}

#[tokio::test]
async fn there_is_a_maximum_number_of_queues() {
    let harness = Harness::new().await;
    let to = |number: usize| NewMessage {
        queue: name(&format!("queue-{number}")),
        ..message()
    };
    let sent = (0..QUEUES_MAX).map(|number| harness.engine.enqueue(to(number)));
    let sent = futures_util::future::join_all(sent).await;
    assert!(sent.iter().all(Result::is_ok));
    let refused = harness.engine.enqueue(to(QUEUES_MAX)).await.unwrap_err();
    assert!(matches!(
        refused,
        Error::Refused {
            reason: cleave_queue_engines::RejectReason::TooManyQueues(_),
            ..
        }
    ));
    assert!(harness.engine.enqueue(to(0)).await.is_ok());
    // An empty queue takes no place.
    harness.engine.delete(&Selection::all(to(0).queue)).await.unwrap();
    assert!(harness.engine.enqueue(to(QUEUES_MAX)).await.is_ok());
    assert!(harness.engine.enqueue(to(QUEUES_MAX + 1)).await.is_err());
}

#[tokio::test]
async fn rate_spreads_attempts_evenly() {
    let harness = Harness::with_queue(QueueOptions {
        rate: Some(RatePerSecond(5.0)),
        ..QueueOptions::default()
    })
    .await;
    for _ in 0..12 {
        harness.enqueue(message()).await;
    }
    let mut leased = Vec::new();
    for pause_ms in [199, 1, 5_000, 0, 0] {
        leased.push(harness.lease(9).await.len());
        harness.clock.advance(Duration::from_millis(pause_ms));
    }
    assert_eq!(leased, [1, 0, 1, 1, 0]);
}

#[tokio::test]
async fn key_rate_also_counts_messages_that_are_done() {
    let harness = Harness::with_queue(QueueOptions {
        key_rate: Some(RatePerSecond(0.1)),
        ..QueueOptions::default()
    })
    .await;
    harness.enqueue(keyed("a")).await;
    harness.finish(&harness.lease_one().await).await;
    let second = harness.enqueue(keyed("a")).await;
    let other = harness.enqueue(keyed("b")).await;
    assert_eq!(harness.leased_ids(9).await, [other]);
    let harness = harness.reopened().await;
    harness.clock.advance(Duration::from_millis(9_999));
    assert!(!harness.leased_ids(9).await.contains(&second));
    harness.clock.advance(Duration::from_millis(1));
    assert!(harness.leased_ids(9).await.contains(&second));
    harness.check_counts().await;
}

#[tokio::test]
async fn done_messages_are_kept_as_configured() {
    let harness = Harness::with(EngineOptions {
        queues: [
            (
                queue(),
                QueueOptions {
                    keep_done: 10 * MINUTE,
                    ..QueueOptions::default()
                },
            ),
            (
                name("forgetful"),
                QueueOptions {
                    keep_done: Duration::ZERO,
                    ..QueueOptions::default()
                },
            ),
        ]
        .into(),
        ..EngineOptions::default()
    })
    .await;
    for queue in [queue(), name("forgetful")] {
        harness
            .enqueue(NewMessage {
                queue: queue.clone(),
                ..message()
            })
            .await;
        let leases = harness.engine.lease(&queue, 1, MINUTE).await.unwrap();
        harness.finish(&leases[0]).await;
    }
    let forgotten = Selection::all(name("forgetful"));
    assert_eq!(harness.engine.count(&forgotten).await.unwrap(), 0);
    harness.advance_and_sweep(9 * MINUTE).await;
    assert_eq!(harness.ids(MessageState::Done).await.len(), 1);
    harness.advance_and_sweep(2 * MINUTE).await;
    assert_eq!(harness.ids(MessageState::Done).await.len(), 0);
    assert_eq!(harness.enqueue(message()).await, 3, "an id is never used again");
}

#[tokio::test]
async fn done_messages_are_bounded() {
    let harness = Harness::new().await;
    for _ in 0..3 {
        let sent = (0..6_000).map(|_| harness.enqueue(message()));
        futures_util::future::join_all(sent).await;
        loop {
            let leases = harness.lease(LEASES_MAX).await;
            if leases.is_empty() {
                break;
            }
            futures_util::future::join_all(leases.iter().map(|lease| harness.finish(lease))).await;
        }
        harness.clock.advance(MINUTE);
    }
    let done = harness.engine.count(&in_state(MessageState::Done)).await.unwrap();
    assert!((10_000..=11_024).contains(&done), "{done}");
    harness.check_counts().await;
}

#[tokio::test]
async fn dedupe_key_lasts_for_window_and_message_lifetime() {
    let harness = Harness::new().await;
    let window = QueueOptions::default().dedupe_window;
    let unique = || NewMessage {
        dedupe_key: Some("order-7".into()),
        ..message()
    };
    let (one, two) = tokio::join!(harness.enqueue(unique()), harness.enqueue(unique()));
    assert_eq!(one, two);
    harness.advance_and_sweep(window * 2).await;
    let harness = harness.reopened().await;
    assert_eq!(harness.enqueue(unique()).await, one, "it still waits");
    harness.finish(&harness.lease_one().await).await;
    let next = harness.enqueue(unique()).await;
    assert!(next > one);
    harness.finish(&harness.lease_one().await).await;
    harness.advance_and_sweep(window / 2).await;
    assert_eq!(
        harness.enqueue(unique()).await,
        next,
        "done, but within the window"
    );
    harness.advance_and_sweep(window).await;
    let left: i64 = sqlx::query_scalar("SELECT count(*) FROM dedupe_keys")
        .fetch_one(harness.engine.db.readers())
        .await
        .unwrap();
    assert_eq!(left, 0);
}

#[tokio::test]
async fn keys_of_waiting_messages_do_not_keep_others() {
    let harness = Harness::new().await;
    let to = |queue: &str, key: usize| NewMessage {
        queue: name(queue),
        dedupe_key: Some(key.to_string()),
        ..message()
    };
    // More keys than one step examines, which expire one after the other.
    let waiting = 2 * store::ROWS_MAX as usize;
    for part in 0..4 {
        let keys = (0..waiting / 4).map(|key| harness.enqueue(to("waiting", part * waiting + key)));
        futures_util::future::join_all(keys).await;
        harness.clock.advance(Duration::from_millis(1));
    }
    harness.enqueue(to("mail", 0)).await;
    harness.finish(&harness.lease_one().await).await;
    harness
        .advance_and_sweep(QueueOptions::default().dedupe_window * 2)
        .await;
    let left: i64 = sqlx::query_scalar("SELECT count(*) FROM dedupe_keys")
        .fetch_one(harness.engine.db.readers())
        .await
        .unwrap();
    assert_eq!(left, waiting as i64);
}
