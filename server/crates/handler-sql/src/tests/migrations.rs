//! Migrations that succeed, fail and wait.

use sqlx::migrate::Migrate as _;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _};

use super::*;

#[tokio::test]
async fn sqlite_migration_waits_for_writers_and_keeps_rows_that_refer_to_a_rebuilt_table() {
    let (_folder, database) = sqlite().await;
    let children = "BEGIN; CREATE TABLE c (id REFERENCES t ON DELETE CASCADE); INSERT INTO t VALUES (1, 'a');
        INSERT INTO c VALUES (1); COMMIT; PRAGMA foreign_keys = on";
    let rebuild =
        "PRAGMA foreign_keys = off; CREATE TABLE n (id PRIMARY KEY); INSERT INTO n SELECT id FROM t;
        DROP TABLE t; ALTER TABLE n RENAME TO t -- done";
    let files = [("2_a.sql", children.as_bytes()), ("3_b.sql", rebuild.as_bytes())];
    migrate(database.settings(), &files).await.unwrap();
    let mut writer = Client::new(&database);
    writer.ok("BEGIN IMMEDIATE").await;
    let orphans = [("4_c.sql", &b"SELECT * FROM t; DELETE FROM t"[..])];
    let (refused, _) = tokio::join!(migrate(database.settings(), &orphans), async {
        sleep(Duration::from_millis(300)).await;
        writer.ok("COMMIT").await
    });
    assert!(
        refused.as_ref().unwrap_err().contains("violate a foreign key"),
        "{refused:?}"
    );
    assert_eq!(
        writer.value("SELECT count(*) FROM c JOIN t USING (id)").await,
        Value::Integer(1)
    );
}

#[tokio::test]
async fn migrations_run_once_and_name_their_problems() {
    let (_folder, database) = sqlite().await;
    let settings = database.settings();
    let windows = (
        "1_t.sql",
        &b"\xef\xbb\xbfCREATE TABLE t (id bigint PRIMARY KEY,\r\nv text);"[..],
    );
    let second = ("V10__b.sql", &b"UPDATE t SET v = v || 'b';"[..]);
    let first = ("2_a.up.sql", &b"INSERT INTO t VALUES (1, 'a');"[..]);
    let files = [
        windows,
        second,
        first,
        ("2_a.down.sql", b"DROP TABLE t"),
        ("README.md", b"#"),
    ];
    for _ in 0..2 {
        migrate(settings, &files).await.unwrap();
    }
    for (file, named) in [
        (("1_t.sql", &b"SELECT 1"[..]), "`1_t.sql` was changed"),
        (
            ("11_c.sql", b"DELETE FROM t; oops"),
            "`11_c.sql` of the database `orders` has failed",
        ),
        (
            ("12_d.sql", b"-- migrate:down\nDROP TABLE t"),
            "only statements that revert",
        ),
        (("2027/12_d.sql", b""), "is in a subfolder"),
        (("init.sql", b""), "has no number"),
        (("2_other.sql", b"SELECT 1"), "has the number of another one"),
        (("12_d.sql", b"SELECT 1;\0 SELECT 2"), "has a NUL character"),
        (("10_c.sql", b""), "the same number"),
    ] {
        let error = migrate(settings, &[second, file]).await.unwrap_err();
        assert!(error.contains(named), "{error}");
    }
    assert_eq!(Client::new(&database).value("SELECT v FROM t").await, text("ab"));
}

/// Runs a statement as an operator would.
async fn run_by_hand(database: &Database, text: &str) {
    let address = &database.settings().address;
    let text = AssertSqlSafe(text.to_owned());
    if database.system() == System::Sqlite {
        let connection = sqlx::SqliteConnection::connect(address).await;
        connection.unwrap().execute(text).await.unwrap();
    } else {
        let connection = sqlx::PgConnection::connect(address).await;
        connection.unwrap().execute(text).await.unwrap();
    }
}

/// Checks that each form of a file takes effect at most once. `fault` fails, at the latest at the end of a file.
async fn check_failed_files(database: &Database, fault: &str) {
    let add = "UPDATE t SET id = id + 1;";
    let id = async || Client::new(database).value("SELECT id FROM t").await;
    Client::new(database).ok("INSERT INTO t VALUES (0, 'a')").await;
    let apply = async |text: &str| migrate(database.settings(), &[("2_a.sql", text.as_bytes())]).await;
    for text in [
        format!("{add} {fault}"),
        format!("BEGIN; {add} {fault} COMMIT;"),
        format!("BEGIN TRANSACTION; {add} {fault} END TRANSACTION;"),
    ] {
        let error = apply(&text).await.unwrap_err();
        assert!(error.contains("has failed") && !error.contains("undo"), "{error}");
        assert_eq!(id().await, Value::Integer(0), "{text}");
    }
    let in_parts = format!("BEGIN; {add} COMMIT; BEGIN; DROP TABLE missing; COMMIT;");
    for text in [format!("-- no-transaction\n{in_parts}"), in_parts] {
        for _ in 0..2 {
            let error = apply(&text).await.unwrap_err();
            assert_eq!(id().await, Value::Integer(1), "{text}");
            assert!(
                error.contains("`2_a.sql`") && error.contains("undo that"),
                "{error}"
            );
        }
        let error = apply(&text).await.unwrap_err();
        let advice = error.split('`').find(|part| part.starts_with("DELETE")).unwrap();
        run_by_hand(database, &format!("UPDATE t SET id = 0; {advice}")).await;
    }
    for _ in 0..2 {
        apply(&format!("BEGIN; {add} COMMIT; {add}")).await.unwrap();
        assert_eq!(id().await, Value::Integer(2));
    }

    // A file that was completed by hand can be corrected for other databases.
    let apply = async |text: &str| migrate(database.settings(), &[("9_z.sql", text.as_bytes())]).await;
    let error = apply(&format!("-- no-transaction\n{add} DROP TABLE missing;"))
        .await
        .unwrap_err();
    let advice = error.split('`').find(|part| part.starts_with("UPDATE")).unwrap();
    run_by_hand(database, advice).await;
    apply(&format!("-- no-transaction\n{add}")).await.unwrap();
    assert_eq!(id().await, Value::Integer(3));
}

#[tokio::test]
async fn sqlite_never_repeats_a_part_of_a_failed_file() {
    let (_folder, database) = sqlite().await;
    let orphan = "CREATE TABLE c (id REFERENCES t); INSERT INTO c VALUES (9);";
    check_failed_files(&database, orphan).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_never_repeats_a_part_of_a_failed_file() {
    let (_server, database) = postgres().await;
    check_failed_files(&database, "DROP TABLE missing;").await;
    Client::new(&database).ok("INSERT INTO t VALUES (4, 'a')").await;
    // The failure leaves an invalid index, which a second run would take for a complete one.
    let index = b"-- no-transaction\nCREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS i ON t (v)";
    for _ in 0..2 {
        let outcome = migrate(database.settings(), &[("3_index.sql", index)]).await;
        assert!(outcome.unwrap_err().contains("undo that"));
    }
}

#[tokio::test]
async fn applied_file_is_unchanged_with_other_line_ends() {
    let name = "2_a.sql";
    let line_ends = |windows: &str| {
        [
            windows.to_owned(),
            windows.replace('\r', ""),
            windows.replacen('\r', "", 1),
        ]
    };
    let texts = line_ends("INSERT INTO t\r\nVALUES (1, 'a');\r\n");
    for applied in &texts {
        let (_folder, by_cleave) = sqlite().await;
        for found in [applied].into_iter().chain(&texts) {
            migrate(by_cleave.settings(), &[(name, found.as_bytes())])
                .await
                .unwrap();
        }
    }

    // The unclear comments would matter only if the file were new.
    let [windows, unix, mixed] =
        &line_ends("INSERT INTO t\r\nVALUES (1, 'a');\r\n-- Rollback\r\nSELECT 1;\r\n-- Down\r\nSELECT 2;");
    for (applied, found) in [
        (windows, windows),
        (windows, unix),
        (unix, windows),
        (mixed, mixed),
    ] {
        let (_folder, by_sqlx) = sqlite().await;
        let files = tempfile::tempdir().unwrap();
        std::fs::write(files.path().join(name), applied).unwrap();
        let mut migrator = sqlx::migrate::Migrator::new(files.path()).await.unwrap();
        let mut connection = sqlx::SqliteConnection::connect(&by_sqlx.settings().address)
            .await
            .unwrap();
        migrator
            .set_ignore_missing(true)
            .run(&mut connection)
            .await
            .unwrap();
        migrate(by_sqlx.settings(), &[(name, found.as_bytes())])
            .await
            .unwrap();
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_serves_reads_while_a_migration_waits_and_then_uses_the_new_types() {
    let (server, database) = postgres().await;
    let id = [text("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11")];
    let mut client = Client::new(&database);
    let query = "SELECT id FROM t WHERE v = $1";
    client.run(query, &id).await.unwrap();
    let mut dump = Client(administrator(&server), System::Postgres);
    dump.ok("BEGIN").await;
    dump.ok("LOCK t IN ACCESS SHARE MODE").await;
    let change = [(
        "2_uuid.sql",
        &b"ALTER TABLE t ALTER v TYPE uuid USING v::uuid"[..],
    )];
    let reads = async {
        while dump
            .value("SELECT count(*) FROM pg_locks WHERE NOT granted")
            .await
            != Value::Integer(1)
        {
            sleep(Duration::from_millis(20)).await;
        }
        client.run(query, &id).await.unwrap();
        dump.ok("COMMIT").await;
    };
    let both = async { tokio::join!(migrate(database.settings(), &change), reads).0 };
    timeout(Duration::from_secs(60), Box::pin(both))
        .await
        .unwrap()
        .unwrap();
    client.run(query, &id).await.unwrap();
}

#[tokio::test]
async fn down_files_and_sections_never_run() {
    let (_folder, database) = sqlite().await;
    let add = &b"-- Up\r\nINSERT INTO t SELECT count(*), 'a' FROM t;\r\n-- Down\r\nDROP TABLE t;\r\n"[..];
    let pairs = [
        ("2_a.up.sql", "2_a.DOWN.SQL"),
        ("V3__a.sql", "U3__a.sql"),
        ("4.a.sql", "4.a.rollback.sql"),
        ("5.do.a.sql", "5.undo.a.sql"),
        ("6-a-up.sql", "6-a-down.sql"),
        ("7_scale_down.sql", "7_scale_down_rollback.sql"),
        ("8_a.sql", "down/8_a.sql"),
        ("2026-01-02-030405_a/up.sql", "2026-01-02-030405_a/down.sql"),
        ("20260203040506_a/migration.sql", "20260203040506_a/down.sql"),
    ];
    let files = pairs.map(|(up, down)| [(up, add), (down, &b"DROP TABLE t"[..])]);
    for _ in 0..2 {
        migrate(database.settings(), files.as_flattened()).await.unwrap();
        let count = Client::new(&database).value("SELECT count(*) FROM t").await;
        assert_eq!(count, Value::Integer(9));
    }
}

#[tokio::test]
async fn dated_folders_run_by_their_time_and_files_keep_their_numbers() {
    let (_folder, database) = sqlite().await;
    let names = [
        "9_a/up.sql",
        "20_240313_b/up.sql",
        "2025-03-13_170000_c.sql",
        "20250313_170000_d.sql",
        "2024-03-06-170000_e/up.sql",
        "2024-03-13_170000_f/up.sql",
        "2024_03_13_180000_g/up.sql",
        "2024-03-14_2fa/up.sql",
        "2024-03-15-120000-0000_h/up.sql",
        "2024-03-15-120000-0001_i/up.sql",
        "20240316_j/migration.sql",
        "2024-03-17-120000_1_k/up.sql",
    ];
    let texts = names.map(|name| format!("UPDATE t SET v = v || '{name}'"));
    let files = Vec::from_iter(names.into_iter().zip(texts.iter().map(String::as_bytes)));
    Client::new(&database).ok("INSERT INTO t VALUES (0, '')").await;
    migrate(database.settings(), &files).await.unwrap();
    assert_eq!(
        Client::new(&database).value("SELECT v FROM t").await,
        text(&names.concat())
    );

    let connection = rusqlite::Connection::open(&database.settings().address).unwrap();
    let first = "SELECT group_concat(version) FROM (SELECT version FROM _sqlx_migrations ORDER BY 1 LIMIT 5)";
    let numbers: String = connection.query_row(first, (), |row| row.get(0)).unwrap();
    assert_eq!(numbers, "1,9,20,2025,20250313");
}

#[tokio::test]
async fn unclear_comment_matters_only_until_its_file_is_applied() {
    let (_folder, database) = sqlite().await;
    let settings = database.settings();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("2_a.sql"), "SELECT 1;\n-- Rollback\nSELECT 2;").unwrap();
    let read = || Migrations::read(folder.path(), None).unwrap();
    read().pending(settings).await.unwrap_err();

    // Earlier releases have run and recorded the whole file, as sqlx does.
    let mut migrator = sqlx::migrate::Migrator::new(folder.path()).await.unwrap();
    let mut connection = sqlx::SqliteConnection::connect(&settings.address).await.unwrap();
    migrator
        .set_ignore_missing(true)
        .run(&mut connection)
        .await
        .unwrap();

    std::fs::write(folder.path().join("3_b.sql"), "SELECT 3").unwrap();
    assert_eq!(read().pending(settings).await.unwrap().files, ["3_b.sql"]);
    read().apply(settings, &|_| {}).await.unwrap();
}

#[tokio::test]
async fn renumbered_file_does_not_run_again() {
    let (_folder, database) = sqlite().await;
    let settings = database.settings();
    let id = async || Client::new(&database).value("SELECT id FROM t").await;
    Client::new(&database).ok("INSERT INTO t VALUES (5, 'a')").await;
    let cents = &b"UPDATE t SET id = id * 100"[..];
    migrate(settings, &[("2_cents.sql", cents)]).await.unwrap();

    let merged = [("2_other.sql", &b"SELECT 1"[..]), ("3_prices.sql", cents)];
    let edited = [("3_cents.sql", &b"-- 3\nUPDATE t SET id = id * 100"[..])];
    for files in [&merged[..], &merged[1..], &edited[..]] {
        let error = migrate(settings, files).await.unwrap_err();
        assert!(
            error.contains("renumbered") && error.contains("number 2"),
            "{error}"
        );
    }

    let error = migrate(settings, &merged).await.unwrap_err();
    let advice = error.split('`').find(|part| part.starts_with("UPDATE")).unwrap();
    run_by_hand(&database, advice).await;
    migrate(settings, &merged).await.unwrap();
    assert_eq!(id().await, Value::Integer(500));

    // Beside its original, a copy is meant to run.
    migrate(settings, &[merged[1], ("4_prices.sql", cents)])
        .await
        .unwrap();
    assert_eq!(id().await, Value::Integer(50_000));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_builds_an_index_while_another_node_waits_for_the_lock_of_sqlx() {
    let (server, database) = postgres().await;
    let mut other = sqlx::PgConnection::connect(&database.settings().address)
        .await
        .unwrap();
    other.lock().await.unwrap();
    let mut observer = Client(administrator(&server), System::Postgres);
    let build = async {
        let waiting =
            "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND query LIKE '%advisory_lock(%'";
        while observer.value(waiting).await != Value::Integer(2) {
            sleep(Duration::from_millis(20)).await;
        }
        other
            .execute("CREATE INDEX CONCURRENTLY i ON t (v)")
            .await
            .unwrap();
        other.unlock().await.unwrap();
    };

    // It fails unless it waits for its turn.
    let file = b"-- migrate:up transaction:false\nDROP INDEX CONCURRENTLY i;\n-- migrate:down\nDROP TABLE t;";
    let files = [("2_index.sql", &file[..])];
    let both = async { tokio::join!(migrate(database.settings(), &files), build).0 };
    timeout(Duration::from_secs(60), Box::pin(both))
        .await
        .unwrap()
        .unwrap();
}

/// Checks a database whose table `t` has come from another tool.
async fn check_adoption(database: &Database) {
    let settings = database.settings();
    let id = async || Client::new(database).value("SELECT id FROM t").await;
    let cents = ("2_cents.sql", &b"UPDATE t SET id = id * 100"[..]);
    let files = [TABLE, cents, ("3_more.sql", b"UPDATE t SET id = id + 1")];

    for (baseline, expected) in [("2_cents.sql", 501), ("0003", 500)] {
        let reset = "DROP TABLE _sqlx_migrations; DELETE FROM t; INSERT INTO t VALUES (500, 'a')";
        run_by_hand(database, reset).await;
        for (wrong, named) in [(None, "baseline = \"FILE\""), (Some("4"), "not among")] {
            let error = migrate_from(wrong, settings, &files).await.unwrap_err();
            assert!(error.contains(named), "{error}");
        }
        for given in [Some(baseline), Some("none"), None] {
            migrate_from(given, settings, &files).await.unwrap();
            assert_eq!(id().await, Value::Integer(expected), "{baseline} {given:?}");
        }
    }

    run_by_hand(database, "DROP TABLE _sqlx_migrations").await;
    migrate_from(Some("none"), settings, &[cents]).await.unwrap();
    assert_eq!(id().await, Value::Integer(50_000));

    // An empty database needs all files, whatever the baseline says.
    run_by_hand(database, "DROP TABLE _sqlx_migrations; DROP TABLE t").await;
    migrate_from(Some("3"), settings, &files).await.unwrap();
    assert_eq!(
        Client::new(database).value("SELECT count(*) FROM t").await,
        Value::Integer(0)
    );
}

#[tokio::test]
async fn refused_sqlite_file_keeps_its_bytes() {
    let (folder, database) = sqlite().await;
    let file = folder.path().join("other.db");
    let other = rusqlite::Connection::open(&file).unwrap();
    other.execute_batch("CREATE TABLE t (id)").unwrap();
    let before = std::fs::read(&file).unwrap();

    let settings = DatabaseSettings {
        address: file.display().to_string(),
        ..database.settings().clone()
    };
    let error = migrate(&settings, &[TABLE]).await.unwrap_err();
    assert!(error.contains("no record of migrations"), "{error}");
    assert!(std::fs::read(&file).unwrap() == before);
}

#[tokio::test]
async fn sqlite_with_tables_but_without_records_needs_a_baseline() {
    let (_folder, database) = sqlite().await;
    check_adoption(&database).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_with_tables_but_without_records_needs_a_baseline() {
    let (_server, database) = postgres().await;
    check_adoption(&database).await;
}

#[tokio::test]
async fn empty_file_runs_when_it_has_got_its_statements() {
    let (_folder, database) = sqlite().await;
    for text in ["", "-- Add the migration here\n", "INSERT INTO t VALUES (1, 'a')"] {
        migrate(database.settings(), &[("2_a.sql", text.as_bytes())])
            .await
            .unwrap();
    }
    assert_eq!(Client::new(&database).value("SELECT v FROM t").await, text("a"));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_keeps_its_records_when_a_new_schema_comes_first_in_the_search_path() {
    let (server, database) = postgres().await;
    Client(administrator(&server), System::Postgres)
        .ok("GRANT CREATE ON DATABASE postgres TO app")
        .await;
    let files = [
        TABLE,
        (
            "2_schema.sql",
            b"CREATE SCHEMA IF NOT EXISTS app; INSERT INTO public.t VALUES (5, 'a')",
        ),
        ("3_cents.sql", b"UPDATE public.t SET id = id * 100"),
    ];
    for count in [2, 3, 3] {
        migrate(database.settings(), &files[..count]).await.unwrap();
    }
    assert_eq!(
        Client::new(&database).value("SELECT id FROM t").await,
        Value::Integer(500)
    );
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_builds_several_indexes_of_one_file_concurrently() {
    let (_server, database) = postgres().await;
    let file = b"-- +goose Up\n-- +goose NO TRANSACTION\nCREATE INDEX CONCURRENTLY a ON t (v);\n\
                 CREATE INDEX CONCURRENTLY b ON t (id, v); -- done";
    migrate(database.settings(), &[("2_indexes.sql", file)])
        .await
        .unwrap();
    let count = "SELECT count(*) FROM pg_indexes WHERE indexname IN ('a', 'b')";
    assert_eq!(Client::new(&database).value(count).await, Value::Integer(2));
}
