//! Tests of the sweeper, the schema, transactions, the outbox and query plans.

use cleave_protocol::TraceId;
use cleave_queue_engines::CommitOutcome;

use super::*;
use crate::transactions::Transactions;

/// Opens an engine with the system clock.
async fn with_system_clock() -> Harness {
    let dir = tempfile::tempdir().unwrap();
    Harness::in_dir(dir, EngineOptions::default(), Clock::system()).await
}

#[tokio::test]
async fn sweeper_ends_delays_after_restart() {
    let harness = with_system_clock().await;
    harness
        .enqueue(NewMessage {
            delay: Duration::from_millis(500),
            ..message()
        })
        .await;
    let harness = harness.reopened().await;
    harness.engine.spawn_sweeper(&harness.tasks);
    let lease = async {
        loop {
            if let Some(lease) = harness.lease(1).await.pop() {
                return lease;
            }
            harness.engine.ready(&queue()).await;
        }
    };
    assert!(tokio::time::timeout(WATCHDOG, lease).await.is_ok());
}

#[tokio::test]
async fn newer_schema_is_refused() {
    let dir = Harness::new().await.close().await;
    let path = dir.path().join("queue.db");
    let newer = db::Migration {
        version: i32::MAX,
        sql: "CREATE TABLE later (id INTEGER) STRICT;",
    };
    let migrations = [store::MIGRATIONS, &[newer]].concat();
    let (db, writer) = Db::open(&path, &migrations, Synchronous::Full).await.unwrap();
    db.close().await;
    writer.close().unwrap();
    let opened = SqliteEngine::open(&path, EngineOptions::default(), Clock::test(0), &Tasks::new()).await;
    let refused = opened.unwrap_err().to_string();
    assert!(refused.contains("newer version"), "{refused}");
}

/// Stops the engine and opens the writer's connection without its task.
async fn open_writer(harness: Harness) -> (tempfile::TempDir, Db, Writer) {
    let dir = harness.close().await;
    let path = dir.path().join("queue.db");
    let (db, writer) = Db::open(&path, store::MIGRATIONS, Synchronous::Full)
        .await
        .unwrap();
    (dir, db, writer)
}

#[tokio::test]
async fn interrupted_settlement_changes_nothing() {
    let harness = Harness::new().await;
    let id = harness.enqueue(message()).await;
    harness.lease_one().await;
    let clock = harness.clock.clone();
    let (dir, db, writer) = open_writer(harness).await;
    // Simulates a crash: the message is deleted, but the transaction is not committed.
    writer.connection().execute_batch("BEGIN IMMEDIATE").unwrap();
    store::delete(writer.connection(), &[id], &[id]).unwrap();
    drop(writer);
    db.close().await;
    let harness = Harness::in_dir(dir, EngineOptions::default(), clock).await;
    assert_eq!(harness.ids(MessageState::Ready).await, [id]);
    harness.check_counts().await;
}

#[tokio::test]
async fn hot_statements_use_their_indexes() {
    let (_dir, db, writer) = open_writer(Harness::new().await).await;
    let plans = [
        (
            "SELECT id FROM messages WHERE queue = 1 AND state = 2 ORDER BY priority DESC, id LIMIT 9",
            "messages_queue (queue=? AND state=?)",
        ),
        (
            "SELECT id FROM messages WHERE queue = 1 AND state = 2 AND priority = 0 AND id < 9 ORDER BY id DESC LIMIT 9",
            "messages_queue (queue=? AND state=? AND priority=? AND rowid<?)",
        ),
        (
            "SELECT max(priority) FROM messages WHERE queue = 1 AND state = 2 AND priority < 5",
            "COVERING INDEX messages_queue (queue=? AND state=? AND priority<?)",
        ),
        (
            "SELECT id FROM messages WHERE state = 4 AND due_at <= 9 ORDER BY due_at LIMIT 9",
            "messages_waiting (state=? AND due_at<?)",
        ),
        (
            "SELECT id FROM messages INDEXED BY messages_lane WHERE queue = 1 AND order_key = 'k' AND in_lane = 1 \
             AND id < 9 AND state <> 3 ORDER BY id LIMIT 1",
            "messages_lane (queue=? AND order_key=? AND rowid<?)",
        ),
        (
            "UPDATE messages SET due_at = 1 WHERE id BETWEEN 1 AND 9",
            "messages USING INTEGER PRIMARY KEY",
        ),
    ];
    for (sql, index) in plans {
        let explain = sqlx::query(sqlx::AssertSqlSafe(format!("EXPLAIN QUERY PLAN {sql}")));
        let rows = explain.fetch_all(db.readers()).await.unwrap();
        let plan: Vec<String> = rows.iter().map(|row| row.get(3)).collect();
        let plan = plan.join("; ");
        assert!(
            plan.contains(index) && !plan.contains("TEMP B-TREE"),
            "{sql}: {plan}"
        );
    }
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn failed_write_does_not_fail_its_batch() {
    let harness = Harness::new().await;
    let first = harness.enqueue(message()).await;
    let clock = harness.clock.clone();
    let (dir, db, writer) = open_writer(harness).await;
    writer
        .connection()
        .execute_batch(
            "CREATE TRIGGER refuse BEFORE INSERT ON contents WHEN NEW.body = x'ff' \
         BEGIN SELECT RAISE(ABORT, 'refused by the test'); END",
        )
        .unwrap();
    db.close().await;
    writer.close().unwrap();
    let harness = Harness::in_dir(dir, EngineOptions::default(), clock).await;
    let enqueued = futures_util::future::join_all((0..9).map(|number| {
        let body = Bytes::from_static(if number == 4 { b"\xff" } else { b"fine" });
        harness.engine.enqueue(NewMessage { body, ..message() })
    }))
    .await;
    let failed: Vec<bool> = enqueued.iter().map(Result::is_err).collect();
    assert_eq!(failed.iter().filter(|failed| **failed).count(), 1);
    assert!(failed[4]);
    let ids: BTreeSet<_> = enqueued.into_iter().flatten().chain([first]).collect();
    assert_eq!(ids, harness.ids(MessageState::Ready).await.into_iter().collect());
    harness.check_counts().await;
}

#[tokio::test]
async fn list_by_state_has_no_message_that_has_just_left_that_state() {
    let harness = Harness::new().await;
    harness.enqueue(message()).await;

    let lease_and_release = async {
        for _ in 0..200 {
            let fence = harness.lease_one().await.fence();
            let released = harness.engine.settle(fence, Settlement::Released(Duration::ZERO));
            released.await.unwrap();
        }
    };
    let list = async {
        let ready = in_state(MessageState::Ready);
        loop {
            for stored in harness.engine.messages(&ready, None, 10).await.unwrap() {
                assert_eq!(stored.message.state, MessageState::Ready);
            }
        }
    };
    tokio::select! {
        () = lease_and_release => {}
        () = list => {}
    }
}

#[tokio::test]
async fn lists_merge_priorities_and_states() {
    let harness = Harness::new().await;
    let mut sent = Vec::new();
    for priority in [0, 7, -2, 7, 0, 3] {
        sent.push(
            harness
                .enqueue(NewMessage {
                    priority,
                    ..message()
                })
                .await,
        );
    }
    harness.lease_one().await;
    let delay = Edit {
        delay: Some(HOUR),
        ..Edit::default()
    };
    assert!(harness.engine.edit(&queue(), sent[4], delay).await.unwrap());
    sent.reverse();
    for limit in [1, 4, 100] {
        let mut listed = Vec::new();
        let mut before = None;
        loop {
            let everything = Selection::all(queue());
            let page = harness.engine.messages(&everything, before, limit).await.unwrap();
            let Some(last) = page.last() else { break };
            before = Some(last.message.id);
            listed.extend(page.iter().map(|stored| stored.message.id));
        }
        assert_eq!(listed, sent, "in pages of {limit}");
    }
}

#[tokio::test]
async fn period_selects_messages_by_their_time() {
    let harness = Harness::new().await;
    let mut sent = Vec::new();
    for _ in 0..20 {
        sent.push(harness.enqueue(message()).await);
        harness.clock.advance(MINUTE);
    }
    let start_ms = 1_000_000;
    for (since, until) in [(0, 20), (3, 9), (7, 7), (19, 50), (20, 50)] {
        let selection = Selection {
            since_ms: Some(start_ms + since * 60_000),
            until_ms: Some(start_ms + until * 60_000),
            ..Selection::all(queue())
        };
        let expected = (until.min(20) - since).max(0);
        assert_eq!(
            harness.engine.count(&selection).await.unwrap(),
            expected as u64,
            "{since} to {until}"
        );
    }
}

/// Ends an attempt that sends a message to another engine.
async fn send_out(harness: &Harness, dedupe_key: &str) -> CommitOutcome {
    let transaction = Transactions::default().begin(TraceId(1), None);
    let message = NewMessage {
        dedupe_key: Some(dedupe_key.into()),
        ..message()
    };
    let attempt = Commit {
        fence: None,
        effects: Arc::new(transaction.finish()),
        messages: Vec::new(),
        publications: Vec::new(),
        outgoing: vec![(false, message)],
    };
    harness.engine.commit(attempt).await.unwrap()
}

#[tokio::test]
async fn message_that_waits_for_long_does_not_fill_the_outbox() {
    let harness = Harness::new().await;
    assert_eq!(send_out(&harness, "first").await, CommitOutcome::Stored);
    let clock = harness.clock.clone();
    let (dir, db, writer) = open_writer(harness).await;
    // As after two million messages that were sent in the meantime.
    writer.connection().execute_batch(
        "INSERT INTO outbox SELECT 2000000, is_topic, destination, is_refused, tries, due_at, priority, 'later', \
         order_key, envelope, body FROM outbox",
    )
    .unwrap();
    db.close().await;
    writer.close().unwrap();
    let harness = Harness::in_dir(dir, EngineOptions::default(), clock).await;
    assert_eq!(send_out(&harness, "last").await, CommitOutcome::Stored);
    assert_eq!(harness.engine.outbox_length().await.unwrap(), 3);
}
