//! Sessions with real SQLite files and a real Postgres server.

mod commits;
mod migrations;
mod store_id;

use std::time::Duration;

use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_queue_engines::conformance::servers::{self, Server};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::*;
use crate::migrations::Migrations;

fn settings(address: String) -> DatabaseSettings {
    DatabaseSettings {
        name: "orders".to_owned(),
        address,
        connections_max: 1,
        result_bytes_max: 64 << 10,
        file_bytes_max: 256 << 10,
        is_privileged: false,
    }
}

async fn migrate(settings: &DatabaseSettings, files: &[(&str, &[u8])]) -> Result<(), String> {
    migrate_from(None, settings, files).await
}

async fn migrate_from(
    baseline: Option<&str>,
    settings: &DatabaseSettings,
    files: &[(&str, &[u8])],
) -> Result<(), String> {
    let folder = tempfile::tempdir().expect("there is a temporary folder");
    for (name, text) in files {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.with_file_name("")).expect("the folder is writable");
        std::fs::write(path, text).expect("the folder is writable");
    }
    let migrations =
        Migrations::read(folder.path(), baseline.map(str::to_owned)).map_err(|error| error.to_string())?;
    let applied = migrations.apply(settings, &|_| {}).await;
    applied.map_err(|error| error.to_string())
}

const TABLE: (&str, &[u8]) = ("1_t.sql", b"CREATE TABLE t (id bigint PRIMARY KEY,\nv text);");

async fn sqlite() -> (TempDir, Database) {
    let folder = tempfile::tempdir().expect("there is a temporary folder");
    let settings = settings(folder.path().join("databases/orders.db").display().to_string());
    migrate(&settings, &[TABLE]).await.expect("the table is created");
    (folder, Pools::default().open(&settings))
}

/// Returns a session of the superuser.
fn administrator(server: &Server) -> Session {
    let settings = DatabaseSettings {
        is_privileged: true,
        ..settings(server.url())
    };
    Session::new(Pools::default().open(&settings))
}

async fn postgres() -> (Server, Database) {
    let server = servers::postgres(&[]);
    let mut administrator = administrator(&server);
    let roles = ["CREATE ROLE reader", "CREATE USER app IN ROLE reader"];
    for text in roles.into_iter().chain(["GRANT ALL ON SCHEMA public TO app"]) {
        let statement = Statement::new(text, System::Postgres);
        administrator.execute(&statement, Vec::new()).await.expect(text);
    }
    let settings = settings(server.url().replace("postgres@", "app@"));
    migrate(&settings, &[TABLE]).await.expect("the table is created");
    (server, Pools::default().open(&settings))
}

/// A session that knows the kind of its database.
struct Client(Session, System);

impl Client {
    fn new(database: &Database) -> Self {
        Self(Session::new(database.clone()), database.system())
    }

    async fn run(&mut self, text: &str, parameters: &[Value]) -> Result<Rows, Error> {
        let statement = Statement::new(text, self.1);
        Box::pin(self.0.execute(&statement, parameters.to_vec())).await
    }

    async fn ok(&mut self, text: &str) -> Rows {
        self.run(text, &[])
            .await
            .unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    async fn value(&mut self, text: &str) -> Value {
        self.ok(text).await.rows.remove(0).remove(0)
    }

    async fn error(&mut self, text: &str) -> String {
        self.run(text, &[]).await.expect_err(text).to_string()
    }
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

async fn check_transactions_and_limits(database: &Database, many_rows: &str) {
    let count = async || Client::new(database).value("SELECT count(*) FROM t").await;
    for (end, is_open, rows) in [
        ("SELECT 1", true, 0),
        ("ROLLBACK TO a", true, 0),
        ("COMMIT", false, 1),
    ] {
        let mut client = Client::new(database);
        for statement in [
            "/* first */ begin",
            "INSERT INTO t VALUES (1, 'a')",
            "SAVEPOINT a",
            end,
        ] {
            client.ok(statement).await;
        }
        assert_eq!(client.0.is_in_transaction(), is_open, "{end}");
        drop(client);
        assert_eq!(count().await, Value::Integer(rows), "{end}");
    }
    let mut client = Client::new(database);
    let empty = client.ok("SELECT id, v AS w FROM t WHERE id = 2").await;
    let names: Vec<&str> = empty.columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!((names, empty.rows.len()), (vec!["id", "w"], 0));
    assert_eq!(client.ok("UPDATE t SET v = 'b'").await.changes, 1);
    let duplicate = client.run("INSERT INTO t VALUES (1, 'a')", &[]).await;
    assert!(matches!(duplicate, Err(Error::Refused(_))), "{duplicate:?}");
    assert!(client.error("SELECT $1").await.contains("needs 1"));
    assert!(
        client
            .error("DELETE FROM \"_sqlx_migrations\"")
            .await
            .contains("belongs to Cleave")
    );
    assert!(
        client
            .error(many_rows)
            .await
            .contains("`result_size` in [database.orders]")
    );

    client.ok("BEGIN").await;
    client.error(many_rows).await;
    let after_loss = client.error("INSERT INTO t VALUES (2, 'a')").await;
    assert!(after_loss.contains("has ended the transaction"), "{after_loss}");
    client.ok("ROLLBACK").await;
    client.ok("SELECT 1").await;
    drop(client);
    assert_eq!(count().await, Value::Integer(1));
}

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

#[tokio::test]
async fn sqlite_rolls_back_and_limits_results() {
    let (_folder, database) = sqlite().await;
    check_transactions_and_limits(&database, &format!("{ENDLESS} SELECT i FROM n")).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_rolls_back_and_limits_results() {
    let (_server, database) = postgres().await;
    check_transactions_and_limits(&database, "SELECT generate_series(1, 1000000000)").await;
}

#[tokio::test]
async fn sqlite_reaches_only_its_own_file_and_keeps_no_setting() {
    let (folder, database) = sqlite().await;
    let other = folder.path().join("other.db");
    let mut client = Client::new(&database);
    for statement in [
        format!("ATTACH '{}' AS other", other.display()),
        format!("SELECT 1; VACUUM INTO '{}'", other.display()),
        "PRAGMA max_page_count = 1000000".to_owned(),
        format!("ATTACH '{}' || '' AS other", other.display()),
        "PRAGMA hard_heap_limit = 1".to_owned(),
        "DELETE FROM '_sqlx_migrations'".to_owned(),
    ] {
        let outcome = client.run(&statement, &[]).await;
        assert!(
            matches!(outcome, Err(Error::Denied(_))),
            "{statement}: {outcome:?}"
        );
    }
    assert!(!other.exists());
    client.error("SELECT load_extension('x')").await;
    client
        .ok("PRAGMA journal_mode = off; PRAGMA busy_timeout = 1; ANALYZE; PRAGMA optimize")
        .await;
    assert_eq!(client.value("PRAGMA journal_mode").await, text("wal"));
    client
        .ok("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('red lamp')")
        .await;
    assert_eq!(
        client.value("SELECT sqrt(4) FROM f WHERE f MATCH 'lamp'").await,
        Value::Float(2.0)
    );
    client
        .ok("PRAGMA foreign_keys = off; CREATE TEMP TABLE mine (a)")
        .await;
    assert_eq!(client.value("PRAGMA foreign_keys").await, Value::Integer(0));
    drop(client);
    let mut next = Client::new(&database);
    assert_eq!(next.value("PRAGMA foreign_keys").await, Value::Integer(1));
    assert!(next.error("SELECT * FROM mine").await.contains("no such table"));
}

#[tokio::test]
async fn sqlite_returns_its_values_and_recovers_from_a_full_file() {
    let (_folder, database) = sqlite().await;
    let mut client = Client::new(&database);
    let values = [
        Value::Null,
        Value::Integer(i64::MIN),
        Value::Float(0.5),
        text("表"),
        Value::Bytes(vec![0, 255]),
    ];
    let echo = client.run("SELECT :a, :b, ?, ?4, $e", &values).await.unwrap();
    assert_eq!(echo.rows, [values]);
    let mut id = 0;
    let full = loop {
        id += 1;
        let row = [Value::Integer(id), text(&"x".repeat(30_000))];
        match client.run("INSERT INTO t VALUES (?, ?)", &row).await {
            Ok(inserted) => assert_eq!(inserted.last_insert_id, id),
            Err(error) => break error,
        }
        assert!(id < 9, "256 KiB have room for 8 rows");
    };
    assert!(
        matches!(&full, Error::Full(reason) if reason.contains("256KiB")),
        "{full:?}"
    );
    client.ok("BEGIN").await;
    client.error("INSERT INTO t VALUES (100, zeroblob(60000))").await;
    assert!(
        client
            .error("DELETE FROM t")
            .await
            .contains("has ended the transaction")
    );
    client.ok("ROLLBACK").await;
    client.ok("DELETE FROM t").await;
    client.ok("INSERT INTO t VALUES (1, zeroblob(30000))").await;
    drop(client);
    let next = Client::new(&database).ok("SELECT last_insert_rowid()").await;
    assert_eq!(
        (&next.rows[0][0], next.last_insert_id, next.changes),
        (&Value::Integer(0), 0, 0)
    );
}

#[tokio::test]
async fn sqlite_notices_changed_columns_and_a_lost_file() {
    let (folder, database) = sqlite().await;
    Client::new(&database).ok("INSERT INTO t VALUES (1, 'a')").await;
    for (number, (change, expected)) in [
        ("SELECT 1", "id v"),
        ("ALTER TABLE t ADD w", "id v w"),
        ("ALTER TABLE t RENAME w TO x", "id v x"),
        ("ALTER TABLE t DROP v", "id x"),
    ]
    .into_iter()
    .enumerate()
    {
        let file = format!("1{number}.sql");
        migrate(database.settings(), &[(&file, change.as_bytes())])
            .await
            .unwrap();
        let result = Client::new(&database).ok("SELECT * FROM t").await;
        let names: Vec<&str> = result.columns.iter().map(|column| column.name.as_str()).collect();
        assert_eq!(
            (names.join(" ").as_str(), result.rows[0].len()),
            (expected, names.len())
        );
    }
    let present = folder.path().join("databases");
    let away = folder.path().join("away");
    std::fs::rename(&present, &away).unwrap();
    for _ in 0..2 {
        let lost = Client::new(&database).error("DELETE FROM t").await;
        assert!(lost.contains("check `databases/orders.db`"), "{lost}");
    }
    std::fs::rename(&away, &present).unwrap();
    assert_eq!(
        Client::new(&database).value("SELECT count(*) FROM t").await,
        Value::Integer(1)
    );
}

#[tokio::test]
async fn dropped_statements_of_sqlite_end_and_change_nothing() {
    let (_folder, database) = sqlite().await;
    let other_handler = Pools::default().open(database.settings());
    let mut writer = Client::new(&database);
    let endless = format!("INSERT INTO t {ENDLESS} SELECT max(i), 'a' FROM n");
    writer.ok("BEGIN IMMEDIATE").await;
    let mut waiting = Client::new(&other_handler);
    let pause = Duration::from_millis(200);
    waiting.ok("SELECT 1").await;
    timeout(pause, waiting.ok("INSERT INTO t VALUES (1, 'a')"))
        .await
        .unwrap_err();
    timeout(pause, writer.ok(&endless)).await.unwrap_err();
    // This needs the lock that the endless statement had.
    let mut next = Client::new(&database);
    next.ok("INSERT INTO t VALUES (2, 'b')").await;
    assert_eq!(next.value("SELECT group_concat(v) FROM t").await, text("b"));
}

#[tokio::test]
async fn each_handler_has_its_own_connections() {
    let (_folder, database) = sqlite().await;
    let pools = Pools::default();
    let caller = pools.open(database.settings());
    let callee = pools.open(database.settings());
    let mut first = Client::new(&caller);
    first.ok("SELECT 1").await;
    Client::new(&callee).ok("SELECT 1").await;
    let mut second = Client::new(&caller);
    tokio::time::pause();
    assert!(
        second
            .error("SELECT 1")
            .await
            .contains("`connections` in [database.orders]")
    );
    tokio::time::resume();
    drop(first);
    second.ok("SELECT 1").await;
}

/// Returns types of Postgres, each with a literal and its value.
fn literals() -> Vec<(&'static str, &'static str, Value)> {
    let range = |lower, upper| Value::Range(Box::new([lower, upper]));
    let decimals = "0 0.00 -12345.6700 0.000001234 100000000 99999999999999999999999999999.5 NaN".split(' ');
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    let others = [
        ("bool", "true", Value::Boolean(true)),
        ("int2", "-32768", Value::Integer(-32_768)),
        ("int4", "7", Value::Integer(7)),
        ("int8", "9223372036854775807", Value::Integer(i64::MAX)),
        ("float4", "0.25", Value::Float(0.25)),
        ("float8", "-1e300", Value::Float(-1e300)),
        ("varchar", "表", text("表")),
        ("char(2)", "ab", text("ab")),
        ("mood", "glad", text("glad")),
        ("uuid", uuid, text(uuid)),
        ("bytea", "\\x00ff", Value::Bytes(vec![0, 255])),
        ("jsonb", "[1]", Value::Bytes(b"[1]".into())),
        ("date", "1999-02-28", Value::Date((1999, 2, 28))),
        ("time", "23:59:58.000001", Value::Time((23, 59, 58, 1_000))),
        (
            "timestamp",
            "1969-12-31 01:02:03.5",
            Value::DateTime((1969, 12, 31), (1, 2, 3, 500_000_000)),
        ),
        (
            "timestamptz",
            "2024-03-01 01:00+02",
            Value::DateTime((2024, 2, 29), (23, 0, 0, 0)),
        ),
        (
            "interval",
            "1 year 2 days 3 s",
            Value::Interval {
                micros: 3_000_000,
                days: 2,
                months: 12,
            },
        ),
        (
            "int4[]",
            "{1,NULL}",
            Value::Array(vec![Value::Integer(1), Value::Null]),
        ),
        ("varchar[]", "{}", Value::Array(Vec::new())),
        ("numeric[]", "{1.5}", Value::Array(vec![text("1.5")])),
        ("int8range", "[1,)", range(Some((Value::Integer(1), true)), None)),
        (
            "int4range",
            "empty",
            range(Some((Value::Integer(0), true)), Some((Value::Integer(0), false))),
        ),
        (
            "numrange",
            "(1.5,2]",
            range(Some((text("1.5"), false)), Some((text("2"), true))),
        ),
    ];
    decimals
        .map(|number| ("numeric", number, text(number)))
        .chain(others)
        .collect()
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_values_equal_their_literals() {
    let (_server, database) = postgres().await;
    let mut client = Client::new(&database);
    let dump = b"SELECT set_config('search_path', '', false); CREATE TYPE public.mood AS ENUM ('glad');";
    migrate(database.settings(), &[("2_dump.sql", dump)])
        .await
        .unwrap();
    assert!(
        Client::new(&database)
            .error("COPY t FROM STDIN")
            .await
            .contains("do not use `COPY`")
    );
    for (ty, literal, value) in literals() {
        let query = format!("SELECT '{literal}'::{ty}, $1::{ty}::text = '{literal}'::{ty}::text, $2::{ty}");
        let result = client.run(&query, &[value.clone(), Value::Null]).await;
        assert_eq!(
            result.unwrap().rows,
            [[value, Value::Boolean(true), Value::Null]],
            "{query}"
        );
    }
    for (ty, literal) in [
        ("bool", "false"),
        ("int2", "-3"),
        ("int8", "9223372036854775807"),
        ("float8", "2.5e-3"),
        ("date", "2024-02-29"),
        ("time", "23:59:58.5"),
        ("timestamp", "2024-02-29 10:30"),
        ("timestamp", "2024-02-29T10:30:00.123Z"),
        ("timestamptz", "2024-03-01T01:00:00+02:00"),
    ] {
        let query = format!("SELECT $1::{ty} = '{literal}'::{ty}");
        let result = client.run(&query, &[text(literal)]).await;
        assert_eq!(result.unwrap().rows, [[Value::Boolean(true)]], "{query}");
    }
    let in_tokyo = [text("2024-03-01T09:00[Asia/Tokyo]")];
    let zoned = client
        .run("SELECT $1 = '2024-03-01T00:00Z'::timestamptz", &in_tokyo)
        .await;
    assert_eq!(zoned.unwrap().rows, [[Value::Boolean(true)]]);
    let unix = client
        .run("SELECT $1::timestamptz", &[Value::UnixTime(86_401)])
        .await;
    assert_eq!(
        unix.unwrap().rows,
        [[Value::DateTime((1970, 1, 2), (0, 0, 1, 0))]]
    );
    for (ty, value) in [
        ("int2", Value::Integer(1 << 15)),
        ("int8", Value::Float(1.0)),
        ("float4", Value::Float(1e300)),
        ("uuid", text("a")),
        ("int2", text("32768")),
        ("int4", text("1.5")),
        ("date", text("2023-02-29")),
        ("date", text("01/02/2024")),
        ("timestamptz", text("2024-03-01T09:00[Asia/Nowhere]")),
    ] {
        let refused = client.run(&format!("SELECT $1::{ty}"), &[value]).await;
        assert!(matches!(refused, Err(Error::Parameter(_))), "{refused:?}");
    }
    for value in [
        "'infinity'::date",
        "'infinity'::timestamp",
        "'24:00'::time",
        "'{{1},{2}}'::int4[]",
    ] {
        assert!(
            client
                .error(&format!("SELECT {value} AS a"))
                .await
                .contains("`a::text`")
        );
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_session_leaves_nothing_on_its_connection() {
    let (_server, database) = postgres().await;
    let state = "SELECT concat_ws(' ', pg_backend_pid(), current_user, current_setting('search_path'), \
                 to_regclass('pg_temp.mine'), (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'), \
                 current_setting('client_connection_check_interval'))";
    let mut client = Client::new(&database);
    let clean = client.value(state).await;
    client.ok("SELECT * FROM t").await;
    client.ok("ALTER TABLE t ADD w int").await;
    let query = "SELECT id FROM t WHERE w = $1";
    let large = [Value::Integer(1 << 40)];
    client.run(query, &large).await.unwrap_err();
    client.ok("ALTER TABLE t ALTER w TYPE bigint").await;
    client.run(query, &large).await.unwrap();
    client.ok("SELECT * FROM t").await;
    client.ok("ALTER TABLE t ALTER w TYPE int").await;
    assert_eq!(
        client.ok("SELECT * FROM t").await.columns.len(),
        3,
        "the statement is prepared again"
    );
    for statement in [
        "CREATE TEMP TABLE mine (a int)",
        "SELECT pg_advisory_lock(1), set_config('search_path', 'other', false)",
        "SET client_connection_check_interval = 0",
        "SET ROLE reader",
    ] {
        client.ok(statement).await;
    }
    assert_ne!(client.value(state).await, clean);
    assert_eq!(client.value("SHOW tcp_keepalives_idle").await, text("5"));
    drop(client);
    assert_eq!(
        Client::new(&database).value(state).await,
        clean,
        "the same connection is clean"
    );
    let after_reset = Client::new(&database).value("SHOW tcp_keepalives_idle").await;
    assert_eq!(after_reset, text("5"));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_ends_dropped_statements_and_is_used_again_after_a_restart() {
    let (mut server, database) = postgres().await;
    let mut observer = Client(administrator(&server), System::Postgres);
    let mut wait_for_sleepers = async |count| {
        let sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        while observer.value(sleepers).await != Value::Integer(count) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let mut client = Client::new(&database);
    tokio::select! {
        ended = client.ok("SELECT pg_sleep(3600)") => panic!("{ended:?}"),
        () = wait_for_sleepers(1) => {}
    }
    timeout(Duration::from_secs(60), wait_for_sleepers(0))
        .await
        .unwrap();

    client.ok("SELECT 1").await;
    server.kill();
    assert!(client.error("SELECT 1").await.contains("`orders` was lost"));
    assert!(client.error("SELECT 1").await.contains("cannot be reached"));
    server.restart();
    assert_eq!(client.value("SELECT count(*) FROM t").await, Value::Integer(0));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_user_with_wider_rights_is_refused() {
    let (server, database) = postgres().await;
    let refusal = migrate(&settings(server.url()), &[]).await.unwrap_err();
    assert!(
        refusal.contains("is a superuser") && refusal.contains("`privileged = true`"),
        "{refusal}"
    );
    let mut administrator = Client(administrator(&server), System::Postgres);
    administrator.ok("CREATE SCHEMA cleave").await;
    Client::new(&database).ok("SELECT 1").await;
    for (grant, named) in [
        ("GRANT USAGE ON SCHEMA cleave TO reader", "own queues"),
        ("GRANT pg_read_server_files TO reader", "files of the server"),
    ] {
        administrator.ok(grant).await;
        let refusal = migrate(database.settings(), &[]).await.unwrap_err();
        assert!(refusal.contains(named), "{refusal}");
    }
}
