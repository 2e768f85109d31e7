//! Files of other tools, comments that only resemble their markers, and random texts.

use cleave_common::splitmix64::mix;
use cleave_common::test_seed;

use super::*;

const SYSTEMS: [System; 2] = [System::Sqlite, System::Postgres];

/// Returns the tokens that run.
fn running(text: &str, system: System) -> Result<String, SectionError> {
    let up = UpSection::of(text, system)?.text;
    let tokens: Vec<&str> = Lexer::new(&up, system).map(|token| token.text).collect();
    Ok(tokens.join(" "))
}

#[test]
fn down_sections_of_migrations_are_left_out() {
    for (up, down) in [
        ("-- migrate:up", "-- migrate:down transaction:false"),
        ("-- +goose Up", "-- +goose Down"),
        ("--+goose up", "\t--  +goose   DOWN  "),
        ("-- +migrate Up", "-- +migrate Down notransaction"),
        ("-- +micrate Up", "-- +micrate Down"),
        ("-- Up Migration", "-- Down Migration"),
        ("-----\n-- Up\n-----", "-----\n-- Down\n-----"),
        ("--up", "--down"),
        ("-- ==== UP ====", "-- ==== DOWN (rollback) ===="),
        ("/* up */", "/*\n * down\n */"),
        ("", "---- create above / drop below ----"),
        ("-- // first", "-- //@UNDO"),
        ("# Ann's table\n# --- !Ups", "# --- !Downs"),
        ("-- !Ups", "-- !Downs"),
    ] {
        for system in SYSTEMS {
            for end in [";", ""] {
                let text = format!("{up}\nSELECT 1{end}\n{down}\nDROP TABLE t;");
                assert_eq!(running(&text, system).unwrap(), "SELECT 1 ;", "{text}");
                assert!(!UpSection::of(&text, system).unwrap().has_no_transaction);
            }
        }
    }
    let mixed = "-- Down\nDROP TABLE a;\n-- Up\nSELECT 1\n-- Down\nDROP TABLE b;\n-- Up\nSELECT 2";
    assert_eq!(running(mixed, System::Sqlite).unwrap(), "SELECT 1 ; SELECT 2");
}

#[test]
fn other_comments_of_migrations_change_nothing() {
    for text in [
        "SELECT '\n-- Down\n', $$\n-- +goose Down\n$$; DROP TABLE t",
        "SELECT 1;\n/*\n-- migrate:down\nDROP TABLE t;\n*/ SELECT 2",
        "SELECT 1;\n-- Down payments\nCREATE TABLE d (n int)",
        "SELECT 1;\n-- Downloads\n-- migrate down payments too\n-- Undo what 0004 did\nDROP TABLE d",
        "CREATE TABLE votes (\n-- up\na int,\n-- down\nb int)",
        "INSERT INTO t VALUES (1); -- down\nINSERT INTO t VALUES (2)",
        "-- Rollback: drop the table\nCREATE TABLE t (n int);\n-- Down: not possible",
        "SELECT 1;\n-- Rollback:\n--   DROP TABLE t;\nSELECT 2",
        "--changeset a:1\nSELECT 1;\n--rollback DROP TABLE t;\n--rollback\n--changeset a:2\nSELECT 2",
        "SELECT 1\n# 2",
        "-- Clean up\nSELECT 1;\n-- Round down\nSELECT 2",
        "-- +goose Up\n-- +goose ENVSUB OFF\n-- +goose StatementBegin\nSELECT 1;\n-- +goose StatementEnd\nSELECT 2",
        "-- +goose Up\n-- This has no\n-- down migration.\nDROP TABLE t",
    ] {
        assert_eq!(UpSection::of(text, System::Postgres).expect(text).text, text);
    }
}

#[test]
fn unclear_comments_of_migrations_are_refused() {
    for (text, line) in [
        ("SELECT 1;\n-- Down: remove it\nSELECT 2", 2),
        ("SELECT 1;\n-- Down Migration for users\nSELECT 2", 2),
        ("SELECT 1;\n\n-- ROLLBACK\nDROP TABLE t", 3),
        ("SELECT 1; -- Down\nDROP TABLE t", 1),
        ("-- +goose Up\nSELECT 1;\n-- +goose Dwon\nDROP TABLE t", 3),
        ("-- rambler up\nSELECT 1;\n-- rambler down\nDROP TABLE t", 3),
        ("-- name: up\nSELECT 1;\n-- name: down\nDROP TABLE t", 3),
        ("-- Up\nSELECT 1;\n-- down we go\nSELECT 2", 3),
        ("-- Up\nSELECT 1\n-- Down\nSELECT 2", 3),
        (
            "SELECT 1;\n-- Down\n-- takes back\n-- the up migration\nDROP TABLE t",
            4,
        ),
        ("SELECT 1;\n-- down\nSELECT 2;\n-- +goose Down", 2),
        ("-- up 5%\nSELECT 1;\n-- down 10%\nSELECT 2", 3),
        ("-- Up\nSELECT 1;\n-- down the migration\nSELECT 2", 3),
        ("SELECT 1;\n-- Round them\n-- down\nSELECT 2", 3),
        ("SELECT 1;\n-- This has no\n-- down migration\nSELECT 2", 3),
        ("SELECT 1;\n-- migrate: down payments\nSELECT 2", 2),
        ("-- +goose Up\nSELECT 1;\n-- down\nSELECT 2", 3),
        ("-- Up\nSELECT 1;\n-- down\nSELECT 2;\n-- Down\nSELECT 3", 3),
        ("-- Up\n-- Down 2\nDROP TABLE t", 2),
    ] {
        assert_eq!(
            running(text, System::Sqlite),
            Err(SectionError::UnclearComment { line }),
            "{text}"
        );
    }
    assert_eq!(
        running("-- Down\nDROP TABLE t", System::Sqlite),
        Err(SectionError::OnlyDown)
    );
}

#[test]
fn migrations_of_other_tools_can_ask_for_no_transaction() {
    for comment in [
        "-- +goose NO TRANSACTION\n-- +goose Up",
        "-- migrate:up transaction:false",
        "-- +migrate Up notransaction",
        "---- tern: disable-tx ----",
        "-- transactional: false",
    ] {
        let up = UpSection::of(&format!("{comment}\nVACUUM"), System::Postgres);
        assert!(up.unwrap().has_no_transaction, "{comment}");
    }
}

#[test]
fn random_migrations_never_run_what_follows_their_marker() {
    let pieces = [
        "\n", "\n", "\r", " ", "--", "#", "/*", "*/", "'", "$$", ";", "é", "\u{feff}", "up", "down",
        "!Downs", "undo:", "DROP ",
    ];
    for seed in test_seed::seeds(5_000) {
        let piece = |index: u64| pieces[(mix(seed * 16 + index) % pieces.len() as u64) as usize];
        let text = (0..seed % 16).map(piece).collect::<String>() + "\n-- migrate:down\nreverting";
        for system in SYSTEMS {
            if let Ok(up) = UpSection::of(&text, system) {
                let runs = Lexer::new(&up.text, system).any(|token| token.is("reverting"));
                assert!(!runs, "{text:?}");
            }
        }
    }
}
