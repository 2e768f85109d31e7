//! A query by primary key from a handler, compared with the same query with sqlx in native code.
//!
//! It counts the CPU time of the client's process, without that of a Postgres server. The queries of a measurement are in
//! one call, so the cost of the request does not count. They use one connection, or each takes one from the pool.

use std::hint::black_box;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use cleave_queue_engines::conformance::servers::{self, Program};
use sqlx::{Connection as _, PgConnection, PgPool, SqliteConnection, SqlitePool};
use tokio::runtime::Runtime;

use crate::process::{Process, read_component, write_file};
use crate::table::{Bound, Row, measure_paired};
use crate::wire::cpu_seconds;

/// Number of measurements of each side.
const ROUNDS: usize = 9;
/// Queries per measurement.
const QUERIES: u32 = 4_000;
const QUERY: &str = "SELECT id, name, price FROM items WHERE id = $1";
const KEY: i64 = 500;
pub const MIGRATION: &str = "
    CREATE TABLE items (id bigint PRIMARY KEY, name text NOT NULL, price bigint NOT NULL);
    INSERT INTO items WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)
        SELECT i, 'item number ' || i, i FROM n";

pub type Item = (i64, String, i64);

/// Measures one kind of database with its types of connection and pool. Returns the rows with these two names.
macro_rules! compare {
    ($executor:expr, $cleave:expr, $open:literal, $url:expr, $connection:ty, $pool:ty, $names:expr) => {{
        let [on_connection, from_pool] = $names;
        let url: &str = $url;
        let mut connection = $executor
            .block_on(<$connection>::connect(url))
            .expect("a connection");
        let pool = $executor.block_on(<$pool>::connect(url)).expect("a pool");
        let query = || sqlx::query_as::<_, Item>(QUERY).bind(KEY);
        let held = row(
            on_connection,
            $cleave,
            &format!("{}\nrepeat {QUERIES}", $open),
            || native_us($executor, async || query().fetch_one(&mut connection).await),
        );
        let pooled = row(from_pool, $cleave, &format!("reopen {QUERIES} {}", $open), || {
            native_us($executor, async || query().fetch_one(&pool).await)
        });
        $executor.block_on(pool.close());
        [held, pooled]
    }};
}

/// Runs all benchmarks of `sql`.
pub fn rows(executor: &Runtime) -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let server = Program::Postgres.is_installed().then(|| servers::postgres(&[]));
    let url = server.as_ref().map(servers::Server::url);
    let cleave = start(directory.path(), url.as_deref());
    let file = format!("sqlite://{}/data/databases/file.db", directory.path().display());
    let names = ["sqlite_vs_sqlx", "sqlite_pool_vs_sqlx"];
    let sqlite = compare!(
        executor,
        &cleave,
        "sqlite file",
        &file,
        SqliteConnection,
        SqlitePool,
        names
    );
    let names = ["postgres_vs_sqlx", "postgres_pool_vs_sqlx"];
    let postgres = match &url {
        Some(url) => compare!(
            executor,
            &cleave,
            "postgres server",
            url,
            PgConnection,
            PgPool,
            names
        ),
        None => names.map(|name| Row::not_compared(name, "Postgres is not installed")),
    };
    sqlite.into_iter().chain(postgres).collect()
}

/// Starts Cleave with the guest `sql-client`, and returns when that serves.
fn start(directory: &Path, url: Option<&str>) -> Process {
    let component = read_component("guests/sql-client");
    let server = url.map_or_else(String::new, |url| format!("url = \"{url}\"\nprivileged = true"));
    let rules = format!(
        "[ingress]\nroot = \"client\"\ntimeout = \"60s\"\n[traces]\nsampling = \"off\"\n\
         [handler.client]\ndatabases = [\"file\", \"server\"]\n[database.file]\nmigrations = \"migrations\"\n\
         [database.server]\nmigrations = \"migrations\"\n{server}"
    );
    for (path, content) in [
        ("data/handlers/client.wasm", component.as_slice()),
        ("migrations/1_items.sql", MIGRATION.as_bytes()),
        ("cleave.toml", rules.as_bytes()),
    ] {
        write_file(directory, path, content);
    }
    let cleave = Process::cleave(directory, &["ingress"]);
    let serves = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        post(&cleave, "").starts_with("HTTP/1.1 200")
    });
    assert!(serves, "the handler serves");
    cleave
}

fn post(cleave: &Process, body: &str) -> String {
    let address = cleave
        .url("ingress")
        .trim_start_matches("http://")
        .trim_end_matches('/');
    let head = format!(
        "POST / HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {}",
        body.len()
    );
    let mut stream = std::net::TcpStream::connect(address).expect("the ingress listens");
    let mut response = String::new();
    let sent = write!(stream, "{head}\r\n\r\n{body}");
    sent.and_then(|()| stream.read_to_string(&mut response))
        .expect("the ingress answers");
    response
}

/// Compares the query after `command` of the guest with native code.
fn row(name: &'static str, cleave: &Process, command: &str, native_us: impl FnMut() -> f64) -> Row {
    let handler_us = || {
        let before = cleave.cpu_ns();
        let response = post(cleave, &format!("{command} {QUERY} | {KEY}"));
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        (cleave.cpu_ns() - before) / 1e3 / f64::from(QUERIES)
    };
    let measured = measure_paired(ROUNDS, handler_us, native_us);
    measured.row(name, Bound::AtMost(2.0), 1.3, ("handler", "sqlx", "µs"))
}

/// Returns the CPU time of this process per query.
fn native_us(executor: &Runtime, mut query: impl AsyncFnMut() -> sqlx::Result<Item>) -> f64 {
    let before = cpu_seconds();
    executor.block_on(async {
        for _ in 0..QUERIES {
            assert_eq!(black_box(query().await.expect("the row exists")).0, KEY);
        }
    });
    (cpu_seconds() - before) * 1e6 / f64::from(QUERIES)
}
