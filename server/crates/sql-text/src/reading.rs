//! Decides whether a statement certainly changes nothing. Pure.
//!
//! Whatever is not known to be harmless counts as a change. Functions that a view calls are not seen.

use super::lexer::{Kind, Lexer, Token};
use super::{BEGIN_WORDS, COMMIT_WORDS, ROLLBACK_WORDS, SAVEPOINT_WORDS, System};

const QUERY_WORDS: [&str; 4] = ["SELECT", "WITH", "VALUES", "("];
/// Words with which a query writes. `REPLACE` is also a function, but the statement has `INTO`.
const WRITING_WORDS: [&str; 5] = ["INSERT", "UPDATE", "DELETE", "MERGE", "INTO"];

/// Keywords and types that can stand before a parenthesis without calling anything.
const SYNTAX: &str = "all and any array as between by case cast char decimal distinct else except exists filter from \
                      group having ilike in intersect join lateral like limit materialized not numeric offset on or over \
                      row select some then union using values varchar when where";
/// Common functions of Postgres that only compute.
const PURE_FUNCTIONS: &str = "abs age array_agg array_length avg bool_and bool_or ceil char_length coalesce concat count \
                              date date_part date_trunc dense_rank extract floor generate_series greatest json_agg \
                              json_build_object jsonb_agg jsonb_build_object lag lead least left length lower max min now \
                              nullif plainto_tsquery position random rank replace right round row_number row_to_json \
                              split_part string_agg substr substring sum to_char to_json to_jsonb to_timestamp to_tsquery \
                              to_tsvector trim ts_rank unnest upper";

/// Returns true if a text has only queries that change nothing, and the bounds of transactions.
pub fn only_reads(text: &str, system: System) -> bool {
    let tokens: Vec<Token<'_>> = Lexer::new(text, system).collect();
    let mut statements = tokens.split(|token| token.is(";"));
    statements.all(|statement| statement_only_reads(statement, system))
}

fn statement_only_reads(tokens: &[Token<'_>], system: System) -> bool {
    let Some(first) = tokens.first() else {
        return true;
    };

    let bounds = [BEGIN_WORDS, COMMIT_WORDS, ROLLBACK_WORDS, SAVEPOINT_WORDS];
    if first.is_any(bounds.as_flattened()) {
        // `COMMIT PREPARED` ends the transaction of another session.
        return !tokens.iter().any(|token| token.is("PREPARED"));
    }

    // Nobody can define functions in SQLite, but one of Postgres can do anything.
    first.is_any(&QUERY_WORDS)
        && !tokens.iter().any(|token| token.is_any(&WRITING_WORDS))
        && (system == System::Sqlite || !calls_unknown_function(tokens))
}

fn calls_unknown_function(tokens: &[Token<'_>]) -> bool {
    (1..tokens.len()).any(|at| {
        let name = &tokens[at - 1];
        let has_schema = at >= 2 && tokens[at - 2].is(".");
        let mut known = SYNTAX.split(' ').chain(PURE_FUNCTIONS.split(' '));

        tokens[at].is("(")
            && matches!(name.kind, Kind::Word | Kind::Quoted)
            && (has_schema || !known.any(|word| name.is(word)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::System::{Postgres, Sqlite};

    #[test]
    fn only_known_queries_count_as_reading() {
        for (system, text, expected) in [
            (
                Sqlite,
                "BEGIN; select hex(a) FROM t WHERE b = 'DELETE'; COMMIT;",
                true,
            ),
            (Sqlite, "SELECT 1; DROP TABLE t", false),
            (
                Sqlite,
                "WITH a AS (SELECT 1) REPLACE INTO t SELECT * FROM a",
                false,
            ),
            (Sqlite, "PRAGMA user_version = ?", false),
            (
                Postgres,
                "SELECT count(*) FROM t WHERE a IN (?, $1) AND (b OR c)",
                true,
            ),
            (
                Postgres,
                "WITH gone AS (DELETE FROM t RETURNING a) SELECT * FROM gone",
                false,
            ),
            (Postgres, "SELECT * INTO u FROM t", false),
            (Postgres, "SELECT refund(?)", false),
            (Postgres, "SELECT * FROM \"Refund\" (?)", false),
            (Postgres, "SELECT shop.count(?)", false),
            (Postgres, "SELECT nextval(?)", false),
            (Postgres, "CALL refund()", false),
        ] {
            assert_eq!(only_reads(text, system), expected, "{text}");
        }
    }
}
