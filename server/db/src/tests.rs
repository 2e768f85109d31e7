//! Tests for opening, migrating and refusing files, and for failed writes.

mod faults;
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
    let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    sqlx::query("INSERT INTO notes (text) VALUES ('kept')")
        .execute(writer.connection())
        .await
        .unwrap();
    db.close().await;
    writer.close().await.unwrap();

    let (db, writer) = open(&path, &[FIRST, SECOND]).await.unwrap();
    let row: (String, i64) = sqlx::query_as("SELECT text, at FROM notes")
        .fetch_one(db.readers())
        .await
        .unwrap();
    assert_eq!(row, ("kept".to_owned(), 0));
    db.close().await;
    writer.close().await.unwrap();
}

#[tokio::test]
async fn newer_file_is_refused_with_both_versions() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, writer) = open(&path, &[FIRST, SECOND]).await.unwrap();
    db.close().await;
    writer.close().await.unwrap();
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
    writer.close().await.unwrap();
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
    writer.close().await.unwrap();
}

#[tokio::test]
async fn damaged_page_is_found_on_open() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    let text = "x".repeat(900);
    for _ in 0..100 {
        let insert = sqlx::query("INSERT INTO notes (text) VALUES (?)").bind(&text);
        insert.execute(writer.connection()).await.unwrap();
    }
    db.close().await;
    writer.close().await.unwrap();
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
    writer.close().await.unwrap();
}

#[tokio::test]
async fn readers_are_read_only_and_writer_has_its_settings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    let refused = sqlx::query("INSERT INTO notes (text) VALUES ('no')")
        .execute(db.readers())
        .await;
    assert!(refused.is_err());
    let synchronous: i64 = sqlx::query_scalar("PRAGMA synchronous")
        .fetch_one(writer.connection())
        .await
        .unwrap();
    assert_eq!(synchronous, 2);
    let mode: String = sqlx::query_scalar("PRAGMA journal_mode")
        .fetch_one(writer.connection())
        .await
        .unwrap();
    assert_eq!(mode, "wal");
    db.close().await;
    writer.close().await.unwrap();
}

#[test]
fn versions_compare_by_number() {
    assert!(parse_version("3.51.3") >= Some(SQLITE_VERSION_MIN));
    assert!(parse_version("3.100.0") >= Some(SQLITE_VERSION_MIN));
    assert!(parse_version("3.51.2") < Some(SQLITE_VERSION_MIN));
    assert!(parse_version("three") < Some(SQLITE_VERSION_MIN));
}

/// Returns the number of pages that a writer has read from its files.
#[expect(unsafe_code, reason = "sqlx has no function for this")]
async fn cache_misses(writer: &mut Writer) -> i32 {
    use libsqlite3_sys::{SQLITE_DBSTATUS_CACHE_MISS, SQLITE_OK, sqlite3_db_status};
    let mut locked = writer.connection().lock_handle().await.unwrap();
    let database = locked.as_raw_handle().as_ptr();
    let (mut misses, mut highest) = (0, 0);
    let counter = SQLITE_DBSTATUS_CACHE_MISS;
    // SAFETY: the database is open while its handle is locked.
    let result = unsafe { sqlite3_db_status(database, counter, &raw mut misses, &raw mut highest, 0) };
    assert_eq!(result, SQLITE_OK);
    misses
}

#[tokio::test]
async fn busy_database_leaves_the_cache_of_another_one_alone() {
    async fn insert_megabytes(writer: &mut Writer, megabytes: i64) {
        let insert = "WITH RECURSIVE rows (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM rows WHERE n < ?) \
                      INSERT INTO notes (text) SELECT hex(zeroblob(500)) FROM rows";
        for _ in 0..megabytes * 10 {
            let inserted = sqlx::query(insert).bind(100).execute(writer.connection());
            inserted.await.unwrap();
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let (_quiet_db, mut quiet) = open(&dir.path().join("quiet.db"), &[FIRST]).await.unwrap();
    let (_busy_db, mut busy) = open(&dir.path().join("busy.db"), &[FIRST]).await.unwrap();
    insert_megabytes(&mut quiet, 1).await;
    let before = cache_misses(&mut quiet).await;
    // A cache has 2 MB.
    insert_megabytes(&mut busy, 8).await;

    let sum = sqlx::query_scalar("SELECT sum(length(text)) FROM notes");
    let bytes: i64 = sum.fetch_one(quiet.connection()).await.unwrap();
    assert_eq!(bytes, 1_000_000);
    assert_eq!(cache_misses(&mut quiet).await, before);
}
