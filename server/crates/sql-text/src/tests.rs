//! Statements with known descriptions, and random texts.

use cleave_common::test_seed;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::System::{Postgres, Sqlite};

#[test]
fn text_has_no_values() {
    for (system, statement, expected) in [
        (
            Sqlite,
            "SELECT a1,\n  b -- hunter2\nFROM t2 WHERE x='it''s' /* hunter2 */ AND y IN (1, -2.5e-3, x'00') AND z = ?",
            "SELECT a1, b FROM t2 WHERE x=? AND y IN (?, -?, ?) AND z = ?",
        ),
        (
            Sqlite,
            r#"UPDATE "t" SET "a" = "hunter2", "b" = "t"."c" WHERE [d] IN ("hunter2", "密码")"#,
            r#"UPDATE "t" SET "a" = ?, "b" = "t"."c" WHERE [d] IN (?, ?)"#,
        ),
        (
            Postgres,
            r"SELECT E'hun\'ter2', $a$hun$b$ter2$a$, $$hunter2$$, $1::text, a[1] /* /* a */ hunter2 */ FROM 表",
            "SELECT ?, ?, ?, $1::text, a[?] FROM 表",
        ),
        (
            Sqlite,
            r#"INSERT INTO "t" ("a") VALUES (NULL, lower("hunter2")) RETURNING "a""#,
            r#"INSERT INTO "t" ("a") VALUES (NULL, lower(?)) RETURNING "a""#,
        ),
        (
            Sqlite,
            r#"SELECT "a" FROM "t" WHERE "b" BETWEEN "hunter2" AND "hunter3" AND "c" IS NULL ORDER BY "d""#,
            r#"SELECT ? FROM "t" WHERE ? BETWEEN ? AND ? AND ? IS NULL ORDER BY ?"#,
        ),
        (
            Sqlite,
            r#"UPDATE t SET "a" = f(1, "hunter2"), "b" = 2 WHERE "hunter2" = "a" RETURNING 1, "hunter2""#,
            r#"UPDATE t SET "a" = f(?, ?), "b" = ? WHERE ? = "a" RETURNING ?, ?"#,
        ),
        (Postgres, "SELECT 'hunter2", "SELECT ?"),
    ] {
        assert_eq!(Statement::new(statement, system).describe().text, expected);
    }
}

#[test]
fn word_in_double_quotes_stays_only_if_it_is_a_name() {
    for statement in [
        r#"SELECT "A", "x", instr("x", "a") AS "n" FROM "t" WHERE "x" = b ORDER BY "n""#,
        r#"INSERT INTO "t" ("b", "c") SELECT "x", "u"."d" FROM "users" "u""#,
        r#"SELECT CASE "a" WHEN "x" THEN b END FROM t WHERE "x" LIKE b"#,
        r#"ALTER TABLE "t" ADD b DEFAULT "x""#,
    ] {
        let description = Statement::new(statement, Sqlite).describe_with(&|word| word == "a");
        assert_eq!(description.text, statement.replace(r#""x""#, "?"));
    }
}

/// Statements with their summaries, and the numbers of tables that they change.
const TABLES: &[(&str, &str, usize)] = &[
    (
        "select * from Orders o, public.items i where o.a = 1 order by a, b",
        "SELECT orders items",
        0,
    ),
    (
        r#"SELECT 1 FROM "A" JOIN b USING (id, x) LEFT JOIN s.c ON f(x, y), d"#,
        "SELECT A b s.c d",
        0,
    ),
    (
        "SELECT (SELECT 1 FROM a), x FROM (SELECT y, z FROM b) q, (c JOIN d ON true)",
        "SELECT a b c d",
        0,
    ),
    (
        "SELECT extract(year FROM day), a IS DISTINCT FROM b FROM t FOR UPDATE OF t",
        "SELECT t",
        0,
    ),
    (
        "SELECT * FROM generate_series(1, n), LATERAL unnest(x) WITH ORDINALITY",
        "SELECT",
        0,
    ),
    (
        "WITH RECURSIVE a(n) AS (SELECT 1 FROM t), b AS (SELECT 1 FROM a) SELECT x, y FROM b, u",
        "SELECT t u",
        0,
    ),
    (
        "WITH gone AS (DELETE FROM a RETURNING x, y) INSERT INTO b SELECT * FROM gone",
        "INSERT a b",
        2,
    ),
    (
        "INSERT INTO a (x, y) SELECT x, y FROM b ON CONFLICT (x) DO UPDATE SET y = 1, z = 2",
        "INSERT a b",
        1,
    ),
    (
        "INSERT OR REPLACE INTO a VALUES (1, 2), (x, y) RETURNING p, q",
        "INSERT a",
        1,
    ),
    (
        "UPDATE OR IGNORE a SET x = (SELECT max(x) FROM a), y = z FROM b, c WHERE true",
        "UPDATE a b c",
        1,
    ),
    (
        "DELETE FROM ONLY a USING b, c WHERE a.from = 1",
        "DELETE a b c",
        1,
    ),
    (
        "MERGE INTO a USING b ON true WHEN MATCHED THEN UPDATE SET x = 1, y = 2",
        "MERGE a b",
        1,
    ),
    (
        "CREATE TABLE IF NOT EXISTS a (t timestamp WITH time zone, u int)",
        "CREATE a",
        1,
    ),
    ("ALTER TABLE a ADD x int, ADD y int", "ALTER a", 1),
    ("TRUNCATE TABLE a, b", "TRUNCATE a b", 2),
    ("begin", "BEGIN", 0),
    ("", "SQL", 0),
];

#[test]
fn tables_are_found_with_their_use() {
    for &(statement, summary, written) in TABLES {
        let description = Statement::new(statement, Postgres).describe();
        let found = (description.summary(), description.written.len());
        assert_eq!(found, (summary.to_owned(), written), "{statement}");
    }
}

#[test]
fn random_texts_keep_no_literal() {
    let parts: Vec<&str> =
        "SELECT FROM WITH INTO USING JOIN UPDATE ( ) , . ; = ? ?9 :a $1 t 表 1e- \\ - / * $"
            .split(' ')
            .collect();
    let open = [
        "'",
        "\"",
        "[",
        "`",
        "--",
        "/*",
        "*/",
        "$$",
        "$a$",
        "E'",
        "\n",
        "\u{feff}",
        "?99999999999999999999",
    ];
    let mut random = StdRng::seed_from_u64(test_seed::seed().into());
    for round in 0..4_000 {
        let system = if round % 2 == 0 { Sqlite } else { Postgres };
        let mut words = |list: &[&'static str]| -> Vec<&'static str> {
            let count = random.random_range(0..8);
            (0..count).map(|_| *list.choose(&mut random).unwrap()).collect()
        };
        let rest = words(&[&parts[..], &open[..]].concat()).concat();
        let text = format!("{} 'hunter2' {rest}", words(&parts).join(" "));
        let description = Statement::new(&text, system).describe();
        assert!(!format!("{description:?}").contains("hunter2"), "{text}");
        let last = Lexer::new(&format!("{rest}{text}"), system)
            .last()
            .map(|token| token.end());
        assert!(last.is_none_or(|end| end <= rest.len() + text.len()));
    }
}
