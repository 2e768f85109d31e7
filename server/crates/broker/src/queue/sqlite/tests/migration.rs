//! Opens a database that the first version of the schema wrote.

use cleave_queue_engines::{Backoff, Growth};

use super::*;

/// Rows as the previous version wrote them, 10 s before the clock of the tests. Message 6 waits for 4, which has the same
/// order key.
const OLD_ROWS: &str = r#"
INSERT INTO queues (name, kind, tries, paused, created_at) VALUES ('mail', 0, 3, 0, 1), ('shop.calls', 1, 5, 1, 2);
INSERT INTO messages (id, queue, state, priority, due_at, lease, attempt, tries, backoff_ms, timeout_ms, enqueued_at,
    caller, handler, interface, function, type_hash, order_key, trace, last_error, body) VALUES
    (3, 'mail', 0, 0, 990000, 0, 0, 3, 10000, 60000, 990000, 'shop', NULL, NULL, NULL, NULL, NULL,
        '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01', NULL, x'616263'),
    (4, 'mail', 2, 0, 1005000, 1, 1, 3, 10000, 60000, 990000, 'shop', NULL, NULL, NULL, NULL, 'k', NULL,
        '{"code":"err","message":"it said \"no\""}', x'64'),
    (5, 'shop.calls', 1, 0, 1020000, 2, 2, 5, 500, 7000, 990000, 'shop', 'email', 'shop:email/email@0.1.0', 'send',
        x'07070707070707070707070707070707', NULL, NULL, '{"code":"err","message":"first"}', x''),
    (6, 'mail', 3, 0, 990000, 0, 0, 3, 10000, 60000, 990000, 'shop', NULL, NULL, NULL, NULL, 'k', NULL, NULL, x'65'),
    (7, 'mail', 2, 9, 4600000, 0, 0, 3, 10000, 60000, 990000, 'shop', NULL, NULL, NULL, NULL, NULL, NULL, NULL, x'66'),
    (9, 'mail', 0, 0, 990000, 0, 0, 3, 10000, 60000, 990000, 'shop', NULL, NULL, NULL, NULL, NULL, NULL, NULL, x'00');
INSERT INTO settled (id, queue, state, priority, ended_at, lease, attempt, tries, backoff_ms, timeout_ms, enqueued_at,
    caller, last_error, body) VALUES
    (1, 'mail', 4, 0, 995000, 1, 1, 3, 10000, 60000, 990000, 'shop', NULL, x'67'),
    (2, 'mail', 5, 0, 995000, 3, 3, 3, 10000, 60000, 990000, 'shop', '{"code":"trapped","message":"dead"}', x'68');
DELETE FROM messages WHERE id = 9;
INSERT INTO dedupe_keys (queue, key, message_id, until_at) VALUES ('mail', 'once', 1, 1100000);
"#;

async fn with_old_database() -> Harness {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("queue.db");
    let (db, writer) = Db::open(&path, &store::MIGRATIONS[..1], Synchronous::Full)
        .await
        .unwrap();
    writer.connection().execute_batch(OLD_ROWS).unwrap();
    db.close().await;
    writer.close().unwrap();
    Harness::in_dir(dir, EngineOptions::default(), Clock::test(1_000_000)).await
}

#[tokio::test]
async fn old_messages_keep_their_state_and_content() {
    let harness = with_old_database().await;
    harness.check_counts().await;
    assert_eq!(harness.ids(MessageState::Ready).await, [3, 4, 6, 7]);
    assert_eq!(harness.ids(MessageState::Done).await, [1]);
    let dead = harness.stored(2).await;
    assert_eq!(dead.message.last_error, Some(error("dead")));
    assert_eq!((dead.message.attempt, dead.body.as_deref()), (3, Some(&b"h"[..])));
    let waiting = harness.stored(4).await;
    assert_eq!(waiting.attempts[0].error.message, "it said \"no\"");
    let unique = NewMessage {
        dedupe_key: Some("once".into()),
        ..message()
    };
    assert_eq!(harness.enqueue(unique).await, 1, "the dedupe key is remembered");
    assert_eq!(harness.enqueue(message()).await, 10, "an id is never used again");
}

#[tokio::test]
async fn old_messages_are_delivered_in_order() {
    let harness = with_old_database().await;
    let first = harness.lease(9).await;
    assert_eq!(first.iter().map(|lease| lease.id).collect::<Vec<_>>(), [3]);
    let lease = &first[0];
    assert_eq!((&*lease.body, lease.trace.is_some()), (&b"abc"[..], true));
    assert_eq!(lease.timeout, MINUTE);
    harness.clock.advance(Duration::from_secs(5));
    let second = harness.lease(9).await;
    assert_eq!((second.len(), second[0].id, second[0].attempt), (1, 4, 2));
    harness.finish(&second[0]).await;
    assert_eq!(harness.leased_ids(9).await, [6]);
    harness.clock.advance(HOUR);
    assert!(harness.leased_ids(9).await.contains(&7));
}

#[tokio::test]
async fn old_calls_keep_their_settings() {
    let harness = with_old_database().await;
    let calls = name("shop.calls");
    let watched = harness.engine.watch().borrow()[&calls].clone();
    assert_eq!((watched.calls, watched.paused, watched.tries), (true, true, 5));
    let stored = harness.engine.message(&calls, 5).await.unwrap().unwrap();
    let leases: Vec<u32> = stored
        .attempts
        .iter()
        .map(|attempt| attempt.lease_number)
        .collect();
    assert_eq!(
        leases,
        [1, 2],
        "the lease of the previous process is a failed attempt"
    );
    harness.engine.pause(&calls, false).await.unwrap();
    harness.clock.advance(Duration::from_millis(1_200));
    let lease = harness.engine.lease(&calls, 1, MINUTE).await.unwrap().remove(0);
    assert_eq!((lease.attempt, lease.timeout), (3, Duration::from_secs(7)));
    assert_eq!(lease.type_hash, Some(cleave_protocol::TypeHash([7; 16])));
    let function = lease.function.as_ref().map(ToString::to_string);
    assert_eq!(function.as_deref(), Some("shop:email/email.send"));
    let known = NewMessage {
        queue: calls.clone(),
        handler: lease.handler.clone(),
        function: lease.function.as_deref().cloned(),
        type_hash: lease.type_hash,
        backoff: Backoff {
            first: Duration::from_millis(500),
            growth: Growth::Exponential,
        },
        timeout: lease.timeout,
        ..message()
    };
    harness.enqueue(known).await;
    let types: i64 = sqlx::query_scalar("SELECT count(*) FROM message_types")
        .fetch_one(harness.engine.db.readers())
        .await
        .unwrap();
    assert_eq!(types, 2, "a new message of a known type adds none");
}
