//! Tests of temporary write failures: a message that was not stored is never confirmed, and later writes succeed.

use sqlx::Connection;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use super::*;

/// Opens a second connection to the file. Its triggers make SQLite roll back the writer's transactions, as on a full
/// disk.
async fn interfering_connection(harness: &Harness) -> SqliteConnection {
    let options = SqliteConnectOptions::new().filename(harness.dir.path().join("queue.db"));
    SqliteConnection::connect_with(&options).await.unwrap()
}

async fn refuse_inserts(other: &mut SqliteConnection, table: &str) {
    let refuse = format!(
        "CREATE TRIGGER refuse BEFORE INSERT ON {table} BEGIN SELECT RAISE(ROLLBACK, 'disk full'); END"
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(refuse))
        .execute(other)
        .await
        .unwrap();
}

async fn accept_inserts(other: &mut SqliteConnection) {
    sqlx::raw_sql("DROP TRIGGER refuse").execute(other).await.unwrap();
}

#[tokio::test]
async fn failed_write_is_rolled_back_and_next_succeeds() {
    let harness = Harness::new().await;
    let mut other = interfering_connection(&harness).await;
    let first = harness.enqueue(message()).await;
    for table in ["messages", "contents", "queues", "dedupe_keys"] {
        refuse_inserts(&mut other, table).await;
        let queue = name(&format!("new-{}", table.replace('_', "-")));
        let new_message = NewMessage {
            queue: queue.clone(),
            dedupe_key: Some("once".into()),
            ..message()
        };
        for _ in 0..2 {
            let refused = harness.engine.enqueue(new_message.clone()).await;
            assert!(
                matches!(refused, Err(Error::Failed { .. })),
                "{table}: {refused:?}"
            );
        }
        assert!(!harness.engine.watch().borrow().contains_key(&queue), "{table}");
        accept_inserts(&mut other).await;
        let id = harness.enqueue(new_message.clone()).await;
        assert_eq!(harness.enqueue(new_message).await, id, "{table}: remembered");
        let stored = harness.engine.count(&Selection::all(queue)).await.unwrap();
        assert_eq!(stored, 1, "{table}: stored once");
    }
    assert_eq!(harness.lease_one().await.id, first);
    harness.check_counts().await;
    other.close().await.unwrap();
}

#[tokio::test]
async fn failed_settlement_can_be_repeated() {
    let harness = Harness::new().await;
    let mut other = interfering_connection(&harness).await;
    harness.enqueue(message()).await;
    let lease = harness.lease_one().await;
    refuse_inserts(&mut other, "attempts").await;
    let settlement = || Settlement::Failed(error("no"));
    assert!(harness.engine.settle(lease.fence(), settlement()).await.is_err());
    accept_inserts(&mut other).await;
    let settled = harness.engine.settle(lease.fence(), settlement()).await.unwrap();
    assert!(matches!(settled, Settled::Retry { .. }));
    harness.check_counts().await;
    other.close().await.unwrap();
}
