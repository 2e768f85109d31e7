//! Tests for the write-ahead log: what is in its file after a commit, and how large it gets.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::simulated_disk::SimulatedDisk;

/// Length of a note that fills a page.
const NOTE_BYTES: usize = 4_000;

/// Writes the notes with these ids in one transaction. Their text is one repeated letter.
fn write(writer: &mut Writer, ids: impl IntoIterator<Item = i64>, letter: char) -> Result<(), SqlError> {
    let text = letter.to_string().repeat(NOTE_BYTES);
    let rows = ids.into_iter().map(|id| (id, &text));
    writer.write(Synchronous::Full, |connection| {
        connection.execute_each("REPLACE INTO notes VALUES (?, ?)", rows)
    })
}

/// Returns the letters of all notes, by id.
async fn letters(db: &Db) -> String {
    let texts = sqlx::query_scalar("SELECT text FROM notes ORDER BY id").fetch_all(db.readers());
    let texts: Vec<String> = texts.await.unwrap();
    assert!(texts.iter().all(|text| *text == text[..1].repeat(NOTE_BYTES)));
    texts.iter().map(|text| &text[..1]).collect()
}

/// Returns the letters that a new process finds if this one is killed now.
async fn recovered_letters(path: &Path) -> String {
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("copy.db");
    std::fs::copy(path, &copy).unwrap();
    std::fs::copy(wal_path(path), wal_path(&copy)).unwrap();
    letters(&open(&copy, &[FIRST]).await.unwrap().0).await
}

#[tokio::test]
async fn commit_without_a_sync_is_complete_in_the_file() {
    const NOTES: i64 = 80;
    // With a small cache, SQLite writes pages early, overwrites them, and corrects their checksums after the commit frame.
    for cache in ["PRAGMA cache_size = 500", "PRAGMA cache_size = 10"] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notes.db");
        let (db, mut writer) = Db::open(&path, &[FIRST], Synchronous::Normal).await.unwrap();
        writer.connection().execute_batch(cache).unwrap();
        write(&mut writer, 0..NOTES, 'a').unwrap();
        let mut expected = ['a'; NOTES as usize];
        let mut random = StdRng::seed_from_u64(7);
        for letter in ('b'..='z').chain('A'..='Z') {
            let count = 1 << random.random_range(0..9);
            let ids: Vec<i64> = (0..count).map(|_| random.random_range(0..NOTES)).collect();
            ids.iter().for_each(|id| expected[*id as usize] = letter);
            write(&mut writer, ids, letter).unwrap();
            assert_eq!(letters(&db).await, String::from_iter(expected), "{cache}");
            assert_eq!(
                recovered_letters(&path).await,
                String::from_iter(expected),
                "{cache}"
            );
            writer.checkpoint_if_due().unwrap();
        }
    }
}

#[tokio::test]
async fn failure_of_any_write_fails_its_commit() {
    let mut succeeded = Vec::new();
    for changes in 0..20 {
        let disk = SimulatedDisk::new(1, Synchronous::Normal);
        let path = disk.path("notes.db");
        let (_db, mut writer) = open(&path, &[FIRST]).await.unwrap();
        disk.cut_after(changes);
        let is_stored = write(&mut writer, 0..3, 'a').is_ok();
        assert_eq!(
            recovered_letters(&path).await.len(),
            if is_stored { 3 } else { 0 }
        );
        succeeded.push(is_stored);
    }
    // Each page needs at least one write.
    assert!(
        succeeded.is_sorted() && !succeeded[3] && succeeded[19],
        "{succeeded:?}"
    );
}

/// Adds 12 MB in small commits. Returns the length of the log's file after each.
fn fill(writer: &mut Writer, first_id: i64) -> Vec<u64> {
    let mut lengths = Vec::new();
    for id in (first_id..).step_by(15).take(200) {
        write(writer, id..id + 15, 'a').unwrap();
        writer.checkpoint_if_due().unwrap();
        lengths.push(file_len(&wal_path(writer.path())));
    }
    lengths
}

#[tokio::test]
async fn log_is_checkpointed_and_keeps_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (_db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    let lengths = fill(&mut writer, 0);
    assert!(
        lengths.is_sorted() && lengths.last() < Some(&(5 << 20)),
        "{lengths:?}"
    );
    assert!(file_len(&path) > 8 << 20);
}

#[tokio::test]
async fn log_shrinks_after_a_long_reader() {
    let dir = tempfile::tempdir().unwrap();
    let (db, mut writer) = open(&dir.path().join("notes.db"), &[FIRST]).await.unwrap();
    let mut reader = db.readers().begin().await.unwrap();
    sqlx::query("SELECT count(*) FROM notes")
        .execute(&mut *reader)
        .await
        .unwrap();
    assert!(fill(&mut writer, 0).last() > Some(&12_000_000));
    reader.rollback().await.unwrap();
    assert_eq!(fill(&mut writer, 10_000).last(), Some(&WAL_KEPT_BYTES));
}

#[tokio::test]
async fn writes_outside_of_transactions_are_checkpointed_too() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (_db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    for is_due in [false, true] {
        writer
            .connection()
            .execute("INSERT INTO notes (text) VALUES (?)", ["x".repeat(3 << 20)])
            .unwrap();
        writer.checkpoint_if_due().unwrap();
        assert_eq!(file_len(&path) > 1 << 20, is_due);
    }
}

#[tokio::test]
async fn large_wal_is_checkpointed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    let text = "x".repeat(64 << 10);
    for _ in 0..200 {
        let insert =
            |connection: &Connection| connection.execute("INSERT INTO notes (text) VALUES (?)", [&text]);
        writer.write(Synchronous::Full, insert).unwrap();
        writer.checkpoint_if_due().unwrap();
    }
    // 12.5 MiB were written with a log of at most 4 MiB plus the pages of one commit.
    assert!(file_len(&wal_path(&path)) < 5 << 20);
    assert!(file_len(&path) > 8 << 20);
    db.close().await;
    writer.close().unwrap();
}
