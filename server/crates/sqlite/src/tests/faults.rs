//! Tests for failed writes, with faults that SQLite detects itself: a file that cannot grow, a lock of another
//! connection, and a transaction that SQLite ends by itself.

use std::time::Duration;

use super::*;

const WATCHDOG: Duration = Duration::from_secs(60);

fn insert(writer: &mut Writer, bytes: usize) -> Result<(), SqlError> {
    writer.write(Synchronous::Full, |connection| {
        connection.execute("INSERT INTO notes (text) VALUES (?)", ["x".repeat(bytes)])
    })
}

async fn count(db: &Db) -> i64 {
    sqlx::query_scalar("SELECT count(*) FROM notes")
        .fetch_one(db.readers())
        .await
        .unwrap()
}

/// Limits the growth of the file for this connection. At the limit, SQLite reports a full disk.
fn limit_pages(writer: &Writer, pages: u32) {
    writer
        .connection()
        .execute_batch(&format!("PRAGMA max_page_count = {pages}"))
        .unwrap();
}

/// Probes like the writer task until a write succeeds.
async fn wait_until_healthy(db: &Db, writer: &mut Writer) {
    let probed = async {
        while let Some(pause) = writer.until_probe() {
            tokio::time::sleep(pause).await;
            writer.probe_if_due();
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
    insert(&mut writer, 10).unwrap();
    for _ in 0..3 {
        limit_pages(&writer, 1);
        assert!(insert(&mut writer, 100_000).is_err());
        let fault = db.health().fault().expect("the reason is known");
        assert!(fault.contains("full"), "{fault}");
        limit_pages(&writer, 1_000);
        insert(&mut writer, 100_000).expect("there is room again");
    }
    assert_eq!(count(&db).await, 4);
    wait_until_healthy(&db, &mut writer).await;
    assert_eq!(
        std::fs::read_dir(dir.path()).unwrap().count(),
        3,
        "the file, its log and its index"
    );
    db.close().await;
    writer.close().unwrap();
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
        writer
            .connection()
            .execute_batch("PRAGMA busy_timeout = 1")
            .unwrap();
        assert!(insert(&mut writer, 10).is_err());
        let fault = db.health().fault().expect("the reason is known");
        assert!(fault.contains("locked"), "{fault}");
        sqlx::raw_sql("ROLLBACK").execute(&mut other).await.unwrap();
        insert(&mut writer, 10).expect("the lock is gone");
    }
    other.close().await.unwrap();
    wait_until_healthy(&db, &mut writer).await;
    assert_eq!(count(&db).await, 2);
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn connection_recovers_after_implicit_rollback() {
    let dir = tempfile::tempdir().unwrap();
    let (db, mut writer) = open(&dir.path().join("notes.db"), &[FIRST]).await.unwrap();
    let trigger = "CREATE TRIGGER refuse BEFORE INSERT ON notes WHEN new.text = 'xx' \
                   BEGIN SELECT RAISE(ROLLBACK, 'no'); END";
    writer.connection().execute_batch(trigger).unwrap();
    for bytes in [2, 3, 2, 4] {
        assert_eq!(insert(&mut writer, bytes).is_ok(), bytes != 2, "{bytes}");
        assert_eq!(db.health().fault(), None, "it is the statement's own fault");
    }
    assert_eq!(count(&db).await, 2);
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn read_only_connection_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (db, mut writer) = open(&dir.path().join("notes.db"), &[FIRST]).await.unwrap();
    writer
        .connection()
        .execute_batch("PRAGMA query_only = ON")
        .unwrap();
    assert!(insert(&mut writer, 10).is_err());
    let fault = db.health().fault().expect("the reason is known");
    assert!(fault.contains("read-only"), "{fault}");
    insert(&mut writer, 10).expect("the new connection can write");
    assert_eq!(count(&db).await, 1);
}
