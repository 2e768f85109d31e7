//! Tests for opening, migrating and refusing files, and for failed writes.

mod faults;
mod losses;
mod wal;

use super::*;

const FIRST: Migration = Migration {
    version: 2_026_010_101,
    sql: "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL) STRICT;",
};
const SECOND: Migration = Migration {
    version: 2_026_010_102,
    sql: "ALTER TABLE notes ADD COLUMN at INTEGER NOT NULL DEFAULT 0; CREATE INDEX notes_at ON notes (at);",
};

async fn open(path: &Path, migrations: &[Migration]) -> Result<(Db, Writer), Error> {
    Db::open(path, migrations, Synchronous::Full).await
}

fn wal_path(path: &Path) -> PathBuf {
    let mut wal = path.as_os_str().to_owned();
    wal.push("-wal");
    PathBuf::from(wal)
}

#[tokio::test]
async fn migration_keeps_rows() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, writer) = open(&path, &[FIRST]).await.unwrap();
    writer
        .connection()
        .execute_batch("INSERT INTO notes (text) VALUES ('kept')")
        .unwrap();
    db.close().await;
    writer.close().unwrap();

    let (db, writer) = open(&path, &[FIRST, SECOND]).await.unwrap();
    let row: (String, i64) = sqlx::query_as("SELECT text, at FROM notes")
        .fetch_one(db.readers())
        .await
        .unwrap();
    assert_eq!(row, ("kept".to_owned(), 0));
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn newer_file_is_refused_with_both_versions() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, writer) = open(&path, &[FIRST, SECOND]).await.unwrap();
    db.close().await;
    writer.close().unwrap();
    let error = open(&path, &[FIRST]).await.unwrap_err();
    assert!(matches!(
        error,
        Error::Newer {
            found: 2_026_010_102,
            known: 2_026_010_101,
            ..
        }
    ));
    let text = error.to_string();
    for part in ["notes.db", "2026010102", "2026010101", "another data directory"] {
        assert!(text.contains(part), "{text}");
    }
}

#[tokio::test]
async fn failed_migration_keeps_previous_version() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let broken = Migration {
        version: 2_026_010_102,
        sql: "CREATE TABLE extra (id INTEGER) STRICT; INSERT INTO nowhere VALUES (1);",
    };
    assert!(open(&path, &[FIRST, broken]).await.is_err());
    let (db, writer) = open(&path, &[FIRST]).await.unwrap();
    let extra: i64 = sqlx::query_scalar("SELECT count(*) FROM sqlite_schema WHERE name = 'extra'")
        .fetch_one(db.readers())
        .await
        .unwrap();
    assert_eq!(extra, 0);
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn non_database_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    std::fs::write(
        &path,
        "no database at all, only a long enough line of text to fill a header ".repeat(20),
    )
    .unwrap();
    let error = open(&path, &[FIRST]).await.unwrap_err();
    assert!(matches!(error, Error::NotADatabase { .. }), "{error}");
    assert!(std::fs::read_to_string(&path).unwrap().starts_with("no database"));
}

/// Creates a database like another program would, and closes it.
async fn create_foreign_database(path: &Path, statements: &'static str) {
    let options = SqliteConnectOptions::new().filename(path).create_if_missing(true);
    let mut connection = SqliteConnection::connect_with(&options).await.unwrap();
    sqlx::raw_sql(statements).execute(&mut connection).await.unwrap();
    connection.close().await.unwrap();
}

#[tokio::test]
async fn foreign_database_is_refused_and_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    for (name, statements) in [
        (
            "tables.db",
            "CREATE TABLE bookmarks (id INTEGER); INSERT INTO bookmarks VALUES (1);",
        ),
        (
            "version.db",
            "CREATE TABLE bookmarks (id INTEGER); PRAGMA user_version = 7;",
        ),
        (
            "marked.db",
            "PRAGMA application_id = 252006673; PRAGMA user_version = 10300;",
        ),
        // A file of another store, copied to the wrong name.
        (
            "copy.db",
            "CREATE TABLE messages (id INTEGER); PRAGMA user_version = 2026010101;",
        ),
    ] {
        let path = dir.path().join(name);
        create_foreign_database(&path, statements).await;
        let before = std::fs::read(&path).unwrap();
        let error = open(&path, &[FIRST, SECOND]).await.unwrap_err();
        assert!(matches!(error, Error::Foreign { .. }), "{name}: {error}");
        assert!(error.to_string().contains(name), "{error}");
        assert_eq!(std::fs::read(&path).unwrap(), before, "{name}");
    }
}

#[tokio::test]
async fn empty_database_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    create_foreign_database(&path, "CREATE TABLE gone (id INTEGER); DROP TABLE gone;").await;
    let (db, writer) = open(&path, &[FIRST]).await.unwrap();
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn damaged_page_is_found_on_open() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, writer) = open(&path, &[FIRST]).await.unwrap();
    let text = "x".repeat(900);
    for _ in 0..100 {
        writer
            .connection()
            .execute("INSERT INTO notes (text) VALUES (?)", [&text])
            .unwrap();
    }
    db.close().await;
    writer.close().unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let page = 4_096;
    assert!(bytes.len() > 8 * page);
    bytes[5 * page..6 * page].fill(0xa5);
    std::fs::write(&path, &bytes).unwrap();

    let error = open(&path, &[FIRST]).await.unwrap_err();
    assert!(matches!(error, Error::Damaged { .. }), "{error}");
    for part in ["notes.db", "damaged", "move it away"] {
        assert!(error.to_string().contains(part), "{error}");
    }
    assert_eq!(std::fs::read(&path).unwrap(), bytes);
}

#[tokio::test]
async fn directory_at_path_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let error = open(dir.path(), &[FIRST]).await.unwrap_err();
    assert!(
        error.to_string().contains(&dir.path().display().to_string()),
        "{error}"
    );
}

#[cfg(unix)]
#[tokio::test]
async fn file_and_wal_are_private() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, writer) = open(&path, &[FIRST]).await.unwrap();
    for file in [path.clone(), wal_path(&path)] {
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{}", file.display());
    }
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn readers_are_read_only_and_writer_has_its_settings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, writer) = open(&path, &[FIRST]).await.unwrap();
    let refused = sqlx::query("INSERT INTO notes (text) VALUES ('no')")
        .execute(db.readers())
        .await;
    assert!(refused.is_err());
    let synchronous: i64 = writer.connection().value("PRAGMA synchronous", ()).unwrap();
    assert_eq!(synchronous, 2);
    let mode: String = writer.connection().value("PRAGMA journal_mode", ()).unwrap();
    assert_eq!(mode, "wal");
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn statement_is_compiled_once_for_all_values() {
    let dir = tempfile::tempdir().unwrap();
    let (_db, writer) = open(&dir.path().join("notes.db"), &[FIRST]).await.unwrap();
    let sql = "SELECT value FROM json_each('[7, 8, 9]') LIMIT ?";
    for limit in 0..=3 {
        let rows: Vec<i64> = writer.connection().values(sql, [limit]).unwrap();
        assert_eq!(rows, Vec::from_iter(7..7 + limit));
    }
    let statement = writer.connection().inner.prepare_cached(sql).unwrap();
    assert_eq!(statement.get_status(rusqlite::StatementStatus::Run), 4);
    assert_eq!(statement.get_status(rusqlite::StatementStatus::RePrepare), 0);
}

#[tokio::test]
async fn insertion_stores_any_number_of_rows_in_order() {
    static NOTES: Insertion = Insertion::new("INSERT OR FAIL INTO notes (id, text)", "(?, ?)");
    let dir = tempfile::tempdir().unwrap();
    let (_db, writer) = open(&dir.path().join("notes.db"), &[FIRST]).await.unwrap();
    let connection = writer.connection();
    for count in [0, 1, 4, 64, 151] {
        let texts: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        connection.execute("DELETE FROM notes", ()).unwrap();
        connection
            .insert(&NOTES, &texts, |rows, text| rows.add(params![None::<i64>, text]))
            .unwrap();
        let stored: Vec<String> = connection
            .values("SELECT text FROM notes ORDER BY id", ())
            .unwrap();
        assert_eq!(stored, texts);
    }
}

/// Returns the number of pages that a writer has read from its files.
#[expect(unsafe_code, reason = "rusqlite has no function for this")]
fn cache_misses(writer: &Writer) -> i32 {
    use libsqlite3_sys::{SQLITE_DBSTATUS_CACHE_MISS, SQLITE_OK, sqlite3_db_status};
    // SAFETY: the handle is only used to read a counter.
    let database = unsafe { writer.connection().inner.handle() };
    let mut misses = 0;
    let mut highest = 0;
    let counter = SQLITE_DBSTATUS_CACHE_MISS;
    // SAFETY: the database is open while the writer is borrowed.
    let result = unsafe { sqlite3_db_status(database, counter, &raw mut misses, &raw mut highest, 0) };
    assert_eq!(result, SQLITE_OK);
    misses
}

#[tokio::test]
async fn busy_database_leaves_the_cache_of_another_one_alone() {
    fn insert_megabytes(writer: &Writer, megabytes: i64) {
        let insert = "WITH RECURSIVE rows (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM rows WHERE n < ?) \
                      INSERT INTO notes (text) SELECT hex(zeroblob(500)) FROM rows";
        for _ in 0..megabytes * 10 {
            writer.connection().execute(insert, [100]).unwrap();
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let (_quiet_db, quiet) = open(&dir.path().join("quiet.db"), &[FIRST]).await.unwrap();
    let (_busy_db, busy) = open(&dir.path().join("busy.db"), &[FIRST]).await.unwrap();
    insert_megabytes(&quiet, 1);
    let before = cache_misses(&quiet);
    // A cache has 2 MB.
    insert_megabytes(&busy, 8);

    let sum = "SELECT sum(length(text)) FROM notes";
    let bytes: i64 = quiet.connection().value(sum, ()).unwrap();
    assert_eq!(bytes, 1_000_000);
    assert_eq!(cache_misses(&quiet), before);
}
