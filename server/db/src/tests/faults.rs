//! Tests for failed writes, with faults that SQLite detects itself: a file that cannot grow, a lock of another
//! connection, and a transaction that SQLite ends by itself.

use std::time::Duration;

use super::*;

const WATCHDOG: Duration = Duration::from_secs(60);

async fn insert(writer: &mut Writer, bytes: usize) -> Result<(), sqlx::Error> {
    let outcome = async {
        let mut transaction = writer.begin().await?;
        sqlx::query("INSERT INTO notes (text) VALUES (?)")
            .bind("x".repeat(bytes))
            .execute(&mut *transaction)
            .await?;
        transaction.commit().await
    };
    let outcome = outcome.await;
    writer.finish_write(outcome).await
}

async fn count(db: &Db) -> i64 {
    sqlx::query_scalar("SELECT count(*) FROM notes")
        .fetch_one(db.readers())
        .await
        .unwrap()
}

/// Stops the file from growing. SQLite then reports a full disk. The limit applies to this connection only.
async fn forbid_growth(writer: &mut Writer) {
    sqlx::raw_sql("PRAGMA max_page_count = 1")
        .execute(writer.connection())
        .await
        .unwrap();
}

/// Probes like the writer task until a write succeeds.
async fn wait_until_healthy(db: &Db, writer: &mut Writer) {
    let probed = async {
        while let Some(pause) = writer.until_probe() {
            tokio::time::sleep(pause).await;
            writer.probe_if_due().await;
        }
    };
    tokio::time::timeout(WATCHDOG, probed)
        .await
        .expect("it can be written");
    assert_eq!(db.health().fault(), None);
}

#[tokio::test]
async fn writes_recover_after_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (db, mut writer) = open(&dir.path().join("notes.db"), &[FIRST]).await.unwrap();
    insert(&mut writer, 10).await.unwrap();
    for _ in 0..3 {
        forbid_growth(&mut writer).await;
        assert!(insert(&mut writer, 100_000).await.is_err());
        let fault = db.health().fault().expect("the reason is known");
        assert!(fault.contains("full"), "{fault}");
        insert(&mut writer, 100_000).await.expect("there is room again");
    }
    assert_eq!(count(&db).await, 4);
    wait_until_healthy(&db, &mut writer).await;
    assert_eq!(
        std::fs::read_dir(dir.path()).unwrap().count(),
        3,
        "the file, its log and its index"
    );
    db.close().await;
    writer.close().await.unwrap();
}

#[tokio::test]
async fn writes_recover_after_foreign_lock() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    let options = SqliteConnectOptions::new().filename(&path);
    let mut other = SqliteConnection::connect_with(&options).await.unwrap();
    for _ in 0..2 {
        sqlx::raw_sql("BEGIN EXCLUSIVE")
            .execute(&mut other)
            .await
            .unwrap();
        // Shorter than the default, to keep the test fast.
        sqlx::raw_sql("PRAGMA busy_timeout = 1")
            .execute(writer.connection())
            .await
            .unwrap();
        assert!(insert(&mut writer, 10).await.is_err());
        let fault = db.health().fault().expect("the reason is known");
        assert!(fault.contains("locked"), "{fault}");
        sqlx::raw_sql("ROLLBACK").execute(&mut other).await.unwrap();
        insert(&mut writer, 10).await.expect("the lock is gone");
    }
    other.close().await.unwrap();
    wait_until_healthy(&db, &mut writer).await;
    assert_eq!(count(&db).await, 2);
    db.close().await;
    writer.close().await.unwrap();
}

#[tokio::test]
async fn connection_recovers_after_implicit_rollback() {
    let dir = tempfile::tempdir().unwrap();
    let (db, mut writer) = open(&dir.path().join("notes.db"), &[FIRST]).await.unwrap();
    let trigger = "CREATE TRIGGER refuse BEFORE INSERT ON notes WHEN new.text = 'xx' \
                   BEGIN SELECT RAISE(ROLLBACK, 'no'); END";
    sqlx::raw_sql(trigger).execute(writer.connection()).await.unwrap();
    for bytes in [2, 3, 2, 4] {
        assert_eq!(insert(&mut writer, bytes).await.is_ok(), bytes != 2, "{bytes}");
        assert_eq!(db.health().fault(), None, "it is the statement's own fault");
    }
    assert_eq!(count(&db).await, 2);
    db.close().await;
    writer.close().await.unwrap();
}
