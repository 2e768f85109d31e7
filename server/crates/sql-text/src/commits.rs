//! `Commits`: how a text with several statements ends transactions by itself. Pure.

use std::ops::Range;

use super::lexer::{Lexer, Token};
use super::{BEGIN_WORDS, COMMIT_WORDS};
use crate::System;

/// Words after `BEGIN` or `COMMIT` that do not change what a transaction sees.
const PLAIN_WORDS: [&str; 5] = ["TRANSACTION", "WORK", "DEFERRED", "IMMEDIATE", "EXCLUSIVE"];
/// Number of tokens from the start of a statement that are kept: those of `PRAGMA foreign_keys = off`.
const HEAD_TOKENS: usize = 4;

/// The commits of a script.
#[derive(Debug, PartialEq, Eq)]
pub enum Commits<'t> {
    None,
    /// The script is one transaction around this text.
    Around(&'t str),
    /// A part of the script can be committed while another one fails.
    Other,
}

impl<'t> Commits<'t> {
    pub fn of(text: &'t str, system: System) -> Self {
        let parts = split(text, system);
        let commits = parts.iter().filter(|part| part.head[0].is_any(&COMMIT_WORDS));
        let count = commits.count();
        // SQLite's manual puts these around the rebuild of a table. Migrations run without foreign keys anyway.
        let mut rest = parts.as_slice();
        if let [first, others @ ..] = rest
            && first
                .foreign_keys()
                .is_some_and(|value| ["off", "0"].contains(&value.as_str()))
        {
            rest = others;
        }
        if let [others @ .., last] = rest
            && last.foreign_keys().is_some()
        {
            rest = others;
        }
        match rest {
            _ if count == 0 => Self::None,
            [begin, .., commit] if count == 1 && begin.is(&BEGIN_WORDS) && commit.is(&COMMIT_WORDS) => {
                Self::Around(&text[begin.range.end..commit.range.start])
            }
            _ => Self::Other,
        }
    }
}

/// One statement of a script.
struct Part<'t> {
    /// Its first tokens, at least one.
    head: Vec<Token<'t>>,
    range: Range<usize>,
}

impl Part<'_> {
    /// Returns true if this is one of some keywords, without options.
    fn is(&self, words: &[&str]) -> bool {
        self.head[0].is_any(words) && self.head[1..].iter().all(|token| token.is_any(&PLAIN_WORDS))
    }

    /// Returns the value of `PRAGMA foreign_keys = VALUE`.
    fn foreign_keys(&self) -> Option<String> {
        match self.head[..] {
            [pragma, name, _, value] if pragma.is("PRAGMA") && name.is("foreign_keys") => {
                Some(value.text.to_ascii_lowercase())
            }
            _ => None,
        }
    }
}

/// Returns the statements of a script, without the comments between them.
pub fn split_script(text: &str, system: System) -> Vec<&str> {
    let parts = split(text, system).into_iter();
    parts.map(|part| &text[part.range]).collect()
}

/// Splits a script at each `;` that is not in the body of a trigger, a function or a rule.
fn split(text: &str, system: System) -> Vec<Part<'_>> {
    let mut parts: Vec<Part<'_>> = Vec::new();
    let mut before = None::<Token<'_>>;
    let mut is_first = true;
    let mut is_in_body = false;
    let mut depth = 0_usize;
    for token in Lexer::new(text, system) {
        let follows = |words: &[&str]| before.is_some_and(|before| before.is_any(words));
        is_in_body |= match system {
            System::Sqlite => token.is("TRIGGER") && follows(&["CREATE", "TEMP", "TEMPORARY"]),
            System::Postgres => token.is("ATOMIC") && follows(&["BEGIN"]),
        };
        is_in_body &= !(token.is("END") && follows(&[";", "ATOMIC"]));
        before = Some(token);
        depth = (depth + usize::from(token.is("("))).saturating_sub(token.is(")").into());
        if token.is(";") && !is_in_body && depth == 0 {
            is_first = true;
        } else if std::mem::take(&mut is_first) {
            let head = vec![token];
            let range = token.start..token.end();
            parts.push(Part { head, range });
        } else if let Some(part) = parts.last_mut() {
            part.range.end = token.end();
            part.head.extend((part.head.len() < HEAD_TOKENS).then_some(token));
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_keeps_the_semicolons_of_its_body() {
        let statements = [
            "SELECT ';', $a$ ; $a$",
            "CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2)",
            "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END",
        ];
        let script = statements.join("; -- ;\n;");
        assert_eq!(split_script(&script, System::Postgres), statements);
    }

    #[test]
    fn only_one_plain_transaction_is_around_a_script() {
        let trigger = "CREATE TRIGGER a AFTER INSERT ON t BEGIN SELECT CASE WHEN 1 THEN 2 END; END;";
        let function = "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END;";
        let rebuild = "PRAGMA foreign_keys=OFF; BEGIN IMMEDIATE; a; END TRANSACTION; PRAGMA foreign_keys=ON;";
        for (system, text, expected) in [
            (System::Sqlite, "SELECT ';COMMIT'; -- COMMIT", Commits::None),
            (System::Sqlite, trigger, Commits::None),
            (System::Postgres, function, Commits::None),
            (System::Postgres, "DO $$ BEGIN a; END; $$", Commits::None),
            (
                System::Postgres,
                "start transaction; a; commit",
                Commits::Around("; a; "),
            ),
            (System::Sqlite, rebuild, Commits::Around("; a; ")),
            (
                System::Sqlite,
                "PRAGMA foreign_keys = on; BEGIN; a; END",
                Commits::Other,
            ),
            (System::Sqlite, "BEGIN; a; COMMIT; VACUUM", Commits::Other),
            (
                System::Sqlite,
                "BEGIN; a; COMMIT; BEGIN; b; COMMIT",
                Commits::Other,
            ),
            (System::Postgres, "BEGIN READ ONLY; a; COMMIT", Commits::Other),
        ] {
            assert_eq!(Commits::of(text, system), expected, "{text}");
        }
        let text = format!("BEGIN; {trigger} COMMIT;");
        assert_eq!(
            Commits::of(&text, System::Sqlite),
            Commits::Around(&format!("; {trigger} "))
        );
    }
}
