//! SQL databases of handlers, with SQLite files and a real Postgres server.

use std::path::Path;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::{Span, SpanStatus, Transport};
use cleave_queue_engines::conformance::servers;
use http::Method;
use serde_json::json;
use tempfile::TempDir;

use crate::experiments::TestLease;
use crate::support::{Home, Req, Response, wait_for};

const TABLE: &str = "CREATE TABLE items (id bigint PRIMARY KEY, name text);";

fn migrations() -> TempDir {
    let folder = tempfile::tempdir().expect("there is a temporary folder");
    std::fs::write(folder.path().join("1_items.sql"), TABLE).expect("the folder is writable");
    folder
}

/// Starts `front`, `back`, `slow` and `sql-async` with the database `orders`, and `stranger` without it.
fn start(migrations: &Path, keys: &str) -> Home {
    let granted = ["front", "back", "sql-async", "slow"];
    let grants = granted.map(|handler| format!("[handler.{handler}]\ndatabases = [\"orders\"]\n"));
    let rules = format!(
        "[database.orders]\nmigrations = {migrations:?}\nconnections = 1\n{keys}\n{}timeout = \"2s\"\n",
        grants.concat()
    );
    Home::with(&["guests/sql-async"])
        .copies("guests/sql-client", &["front", "back", "slow", "stranger"])
        .more_rules(&rules)
        .start()
}

fn send(home: &Home, handler: &str, lines: &[&str]) -> Response {
    let request = Req::new(Method::POST, &format!("/~{handler}/"));
    home.ingress.send(request.body("text/plain", lines.join("\n")))
}

fn run(home: &Home, lines: &[&str]) -> String {
    send(home, "front", lines).text()
}

fn wait_for_answer(home: &Home, lines: &[&str], expected: &str) {
    wait_for(expected, || {
        let answer = run(home, lines);
        if answer == expected { Ok(()) } else { Err(answer) }
    });
}

fn run_async(home: &Home, function: &str, statements: &[&str]) -> String {
    let args = json!(["orders", statements]);
    let reply = home.call("test:sql-async/statements@0.1.0", function, &args);
    let reply: serde_json::Value = reply.expect();
    let text = reply["result"].as_str().unwrap_or_else(|| panic!("{reply}"));
    text.replace("DbValue::", "").replace("Value::", "")
}

/// Returns the spans of a response's statements, once there are so many.
fn statements(home: &Home, response: &Response, count: usize) -> Vec<Span> {
    let path = format!("/api/v1/traces/{}", response.header("x-trace-id"));
    wait_for("the spans of the statements", || {
        let found = home.api.send(Req::get(&path));
        let rows = found
            .status
            .is_success()
            .then(|| found.expect::<TraceDetail>().spans);
        let spans = rows.into_iter().flatten().map(|row| row.span);
        let mut spans: Vec<Span> = spans
            .filter(|span| span.transport == Some(Transport::External))
            .collect();
        spans.sort_by_key(|span| span.start_unix_ns);
        if spans.len() == count { Ok(spans) } else { Err(format!("{spans:?}")) }
    })
}

/// Checks what both kinds of databases have in common. `open` opens `orders`, and `endless` never ends.
fn check_transactions(home: &Home, open: &str, endless: &str) {
    let count = "SELECT count(*) FROM items";
    let assert_empty = |after: &str| {
        let text = run(home, &[open, "DELETE FROM items", count]);
        assert!(
            text.contains("changes 0") && text.ends_with("(0)]]"),
            "after {after}: {text}"
        );
    };
    let insert = "INSERT INTO items VALUES (1, 'lamp')";
    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        // The guest keeps this connection.
        assert!(run(home, &[open, "BEGIN", insert, count]).ends_with("(1)]]"));
        assert_empty("a call without COMMIT");
        assert_eq!(send(home, "front", &[open, "BEGIN", insert, "trap"]).status, 502);
        assert_empty("a trap");
        // Each handler has one connection, and the caller holds its own.
        let nested = run(
            home,
            &[
                open,
                "BEGIN",
                insert,
                "COMMIT",
                "call back",
                open,
                "DELETE FROM items",
            ],
        );
        assert!(nested.ends_with("changes 1"), "{mode}: {nested}");
    }
    home.wait_logged("a transaction was rolled back");
    assert_eq!(send(home, "slow", &[open, "BEGIN", insert, endless]).status, 504);
    assert!(!run(home, &[open, insert, "DELETE FROM items"]).contains("error"));
}

#[test]
#[ignore = "needs components"]
fn sqlite_transactions_end_with_their_call() {
    let folder = migrations();
    let home = start(folder.path(), "");
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n";
    check_transactions(&home, "sqlite orders", endless);
    let inserted = run_async(
        &home,
        "sqlite",
        &["BEGIN", "INSERT INTO items VALUES (5, 'a') RETURNING id"],
    );
    assert_eq!(inserted, r#"["id"] [[Integer(5)]] id 1 changes 1"#);
    let after = run(
        &home,
        &[
            "sqlite2 default",
            "INSERT INTO items VALUES (5, 'b') RETURNING name",
        ],
    );
    assert_eq!(after, r#"[[Text("b")]]"#);
}

#[test]
#[ignore = "needs components"]
fn side_of_an_experiment_shares_a_sqlite_database() {
    let folder = migrations();
    let home = start(folder.path(), "");
    let lease = TestLease::begin(&home);
    let side = lease.set_overlay(&json!({}));

    let statements = "sqlite orders\nINSERT INTO items VALUES (1, 'lamp')";
    let request = Req::new(Method::POST, "/~front/").body("text/plain", statements);
    assert_eq!(home.ingress.of_side(&side).send(request).status, 200);

    let names = run(&home, &["sqlite orders", "SELECT name FROM items"]);
    assert!(names.contains("lamp"), "{names}");
}

#[test]
#[ignore = "needs components"]
fn string_in_double_quotes_works_and_is_in_no_span() {
    let folder = migrations();
    let home = start(folder.path(), "");
    let lines = [
        "sqlite orders",
        r#"INSERT INTO items SELECT 1, "hunter2""#,
        r#"SELECT "name", "hunter3" FROM items WHERE "hunter2" = name"#,
    ];
    let response = send(&home, "front", &lines);
    assert!(response.text().contains("hunter3"), "{}", response.text());

    let spans = statements(&home, &response, 2);
    assert!(!format!("{spans:?}").contains("hunter"), "{spans:?}");
    let text = spans[1].text_attribute("db.query.text").unwrap();
    assert_eq!(&**text, r#"SELECT "name", ? FROM items WHERE ? = name"#);
}

#[test]
#[ignore = "needs components"]
fn statements_have_spans_without_values_and_are_counted() {
    let folder = migrations();
    let home = start(folder.path(), "");
    let lines = [
        "sqlite orders",
        "INSERT INTO items VALUES (?, 'hunter2') | 41",
        "repeat 3 SELECT name FROM items WHERE id = :id OR name = :name | 41 | hunter3",
        "INSERT INTO items SELECT * FROM items",
    ];
    let response = send(&home, "front", &lines);
    assert!(
        response.text().contains("UNIQUE constraint failed"),
        "{}",
        response.text()
    );
    let spans = statements(&home, &response, 5);
    assert!(!format!("{spans:?}").contains("hunter"), "{spans:?}");
    let keys = [
        "db.system.name",
        "db.namespace",
        "db.operation.name",
        "db.collection.name",
        "db.query.text",
    ];
    let texts = keys.map(|key| spans[0].text_attribute(key).map_or("", |text| text));
    assert_eq!(
        texts,
        [
            "sqlite",
            "orders",
            "INSERT",
            "items",
            "INSERT INTO items VALUES (?, ?)"
        ]
    );
    assert_eq!(
        (
            &*spans[1].name,
            spans[1].int_attribute("db.response.returned_rows")
        ),
        ("SELECT items", Some(1))
    );
    assert_eq!(spans[4].status, SpanStatus::Err);
    assert_eq!(
        spans[4]
            .text_attribute("db.response.status_code")
            .map(|code| &**code),
        Some("1555")
    );
    let edges: Vec<Edge> = home.api.list("/api/v1/edges");
    let edge = edges
        .iter()
        .find(|edge| edge.callee.as_str() == "db:orders")
        .unwrap();
    assert_eq!((edge.caller.as_str(), edge.calls, edge.errors), ("front", 5, 0));
    // The texts have 39, 3 × 53 and 37 bytes. A number counts 8, and both names have 7.
    let sent = (39 + 8) + 3 * (53 + 8 + 7) + 37;
    assert_eq!((edge.bytes_in, edge.bytes_out), (sent, 3 * 7));

    let denied = send(
        &home,
        "stranger",
        &["sqlite orders", "postgres postgres://me:hunter2@db/orders"],
    )
    .text();
    assert!(
        denied.contains("AccessDenied") && denied.contains("`orders` is not in `databases`"),
        "{denied}"
    );
    home.wait_logged("write `databases = [\"orders\"]` under [handler.stranger]");
}

#[test]
#[ignore = "needs components"]
fn deployment_runs_new_migrations_and_data_outlasts_a_restart() {
    let folder = migrations();
    let mut home = start(folder.path(), "size = \"1MiB\"");
    let full = run(
        &home,
        &["sqlite orders", "INSERT INTO items VALUES (1, zeroblob(2000000))"],
    );
    assert!(full.contains("DatabaseFull"), "{full}");
    home.wait_logged("increase `size` in [database.orders]");
    run(&home, &["sqlite orders", "INSERT INTO items VALUES (1, 'lamp')"]);

    let second = folder.path().join("2_price.sql");
    std::fs::write(&second, "ALTER TABLE item ADD price DEFAULT 7").unwrap();
    home.install_component("front", "guests/sql-client");
    home.wait_logged("the migration `2_price.sql` of the database `orders` has failed: no such table: item");
    assert_eq!(
        run(&home, &["sqlite orders", "SELECT name FROM items"]),
        r#"[[Text("lamp")]]"#
    );
    std::fs::write(&second, "ALTER TABLE items ADD price DEFAULT 7").unwrap();
    home.install_component("front", "guests/sql-client");
    let price = ["sqlite orders", "SELECT price FROM items"];
    wait_for_answer(&home, &price, "[[Integer(7)]]");
    home.kill();
    home.restart();
    assert_eq!(run(&home, &price), "[[Integer(7)]]");
}

#[test]
#[ignore = "needs postgres"]
fn postgres_serves_all_versions_and_is_used_when_it_returns() {
    let folder = migrations();
    let mut server = servers::postgres(&[]);
    server.kill();
    let home = start(
        folder.path(),
        &format!("url = \"{}\"\nprivileged = true", server.url()),
    );
    let query = [
        "postgres host=elsewhere dbname=orders",
        "SELECT count(*) FROM items",
    ];
    // The server is down at the start, and is lost later.
    for is_running in [false, true] {
        if is_running {
            server.kill();
        }
        let lost = run(&home, &query);
        assert!(
            lost.contains("ConnectionFailed") && lost.contains("`orders`"),
            "{lost}"
        );
        server.restart();
        wait_for_answer(&home, &query, "[[Int64(0)]]");
    }

    check_values(&home);
    check_transactions(&home, "postgres orders", "SELECT pg_sleep(3600)");
    let read = run_async(
        &home,
        "postgres",
        &[
            "INSERT INTO items VALUES (1, 'a'), (2, 'b')",
            "SELECT id FROM items",
        ],
    );
    assert_eq!(read, r#"["id"] [[Int64(1)], [Int64(2)]] changes 2"#);
}

/// Checks that the values of Postgres reach a guest, and return as its parameters.
fn check_values(home: &Home) {
    let values = [
        ("bool", "true", "Boolean(true)"),
        ("int2", "1", "Int16(1)"),
        ("int4", "2", "Int32(2)"),
        ("float4", "0.5", "Floating32(0.5)"),
        ("text", "a", "Str(\"a\")"),
        ("bytea", "a", "Binary([97])"),
        ("date", "2001-02-03", "Date((2001, 2, 3))"),
        ("time", "04:05:06", "Time((4, 5, 6, 0))"),
        (
            "timestamp",
            "2001-02-03 04:05:06.7",
            "Datetime((2001, 2, 3, 4, 5, 6, 700000000))",
        ),
        ("jsonb", "1", "Jsonb([49])"),
        ("numeric", "1.50", "Decimal(\"1.50\")"),
        (
            "int4range",
            "[1,)",
            "RangeInt32((Some((1, RangeBoundKind::Inclusive)), None))",
        ),
        ("int8[]", "{1,NULL}", "ArrayInt64([Some(1), None])"),
        ("text[]", "{a}", "ArrayStr([Some(\"a\")])"),
        (
            "interval",
            "1 day",
            "Interval(Interval { micros: 0, days: 1, months: 0 })",
        ),
    ];
    let literals = format!(
        "SELECT {}",
        values.map(|(ty, text, _)| format!("'{text}'::{ty}")).join(", ")
    );
    let parameters = values
        .iter()
        .zip(1..)
        .map(|((ty, ..), number)| format!("${number}::{ty}"));
    let echo = format!("echo SELECT {}", parameters.collect::<Vec<_>>().join(", "));
    let row = format!("[[{}]]", values.map(|(.., shown)| shown).join(", "));
    assert_eq!(
        run(home, &["postgres orders", &literals, &echo]),
        format!("{row}\n{row}")
    );
    for open in ["postgres2 orders", "postgres3 orders"] {
        let old = run(
            home,
            &[open, "SELECT $1::int2, $2, NULL, 1.5 | 1 | a", "SELECT 1 / 0"],
        );
        assert!(
            old.starts_with("[[Int16(1), Str(\"a\"), DbNull, Unsupported]]") && old.contains("(22012)"),
            "{old}"
        );
    }
}
