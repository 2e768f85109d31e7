//! `Statement`: the text of a statement, with what a session must know about it. Pure.
//!
//! It is read by a lexer and not by a parser, because it must accept everything that its database accepts.

mod description;
mod lexer;
mod tables;

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use protocol::limits::format_size;
use sqlx::{AssertSqlSafe, SqlSafeStr as _, SqlStr};

pub use description::Description;
use lexer::{Kind, Lexer, Token};

use crate::migrations::MIGRATIONS_TABLE;
use crate::{Error, System};

/// Maximum length of a statement. Each connection keeps its last hundred.
const STATEMENT_BYTES_MAX: usize = 1 << 20;

/// First words of statements that only read or change rows.
const DATA_WORDS: [&str; 8] = [
    "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "MERGE", "WITH", "VALUES",
];
const BEGIN_WORDS: [&str; 2] = ["BEGIN", "START"];
const END_WORDS: [&str; 4] = ["COMMIT", "END", "ROLLBACK", "ABORT"];
const SAVEPOINT_WORDS: [&str; 2] = ["SAVEPOINT", "RELEASE"];
/// First words of statements that can change what the reset of a Postgres connection keeps: its prepared statements
/// and libraries.
const LASTING_WORDS: [&str; 5] = ["PREPARE", "DEALLOCATE", "DISCARD", "LOAD", "DO"];

/// What a statement does to the later statements of its connection, apart from transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    None,
    /// It may change something that a reset restores.
    UntilReset,
    /// It may change something for as long as the connection is open.
    Lasting,
}

/// What a statement does to the transaction if it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransactionChange {
    Begins,
    Ends,
    /// It sets, releases or returns to a savepoint, or ends a transaction and begins the next.
    Other,
}

/// One statement. For SQLite, it can be several.
pub struct Statement {
    text: Arc<str>,
    system: System,
    pub(crate) effect: Effect,
    pub(crate) transaction: Option<TransactionChange>,
    /// True if it has columns even without rows. Only for SQLite.
    pub(crate) has_columns: bool,
    /// The number of parameters. Postgres counts them itself.
    parameters: Option<usize>,
    /// The text with numbered parameters, if it has named ones, which sqlx does not accept.
    numbered: Option<Arc<str>>,
    names_migrations: bool,
}

impl Statement {
    pub fn new(text: &str, system: System) -> Self {
        let mut statement = Self {
            text: text.into(),
            system,
            effect: Effect::None,
            transaction: None,
            has_columns: false,
            parameters: (system == System::Sqlite).then_some(0),
            numbered: None,
            names_migrations: false,
        };
        if text.len() > STATEMENT_BYTES_MAX {
            return statement;
        }
        let (mut is_first, mut count) = (true, 0);
        let mut parameters = Vec::new();
        for token in Lexer::new(text, system) {
            if token.is(";") {
                is_first = true;
            } else if std::mem::take(&mut is_first) {
                count += 1;
                statement.read_first_word(&token);
            } else if token.kind == Kind::Parameter && system == System::Sqlite {
                parameters.push(token);
            } else {
                statement.read_further_word(&token);
            }
        }
        statement.has_columns &= count == 1;
        if !parameters.is_empty() {
            statement.number_parameters(text, &parameters);
        }
        statement
    }

    fn read_first_word(&mut self, token: &Token<'_>) {
        self.has_columns |= token.is_any(&["SELECT", "WITH", "VALUES", "PRAGMA"]);
        if token.is_any(&BEGIN_WORDS) {
            self.transaction = Some(TransactionChange::Begins);
        } else if token.is_any(&END_WORDS) {
            self.transaction = Some(TransactionChange::Ends);
        } else if token.is_any(&SAVEPOINT_WORDS) {
            self.transaction = Some(TransactionChange::Other);
        } else if !token.is_any(&DATA_WORDS) {
            let is_lasting = self.system == System::Sqlite || token.is_any(&LASTING_WORDS);
            let effect = if is_lasting { Effect::Lasting } else { Effect::UntilReset };
            self.effect = self.effect.max(effect);
        }
    }

    fn read_further_word(&mut self, token: &Token<'_>) {
        self.has_columns |= token.is("RETURNING");
        self.names_migrations |= token
            .name()
            .is_some_and(|name| name.eq_ignore_ascii_case(MIGRATIONS_TABLE));
        if self.transaction == Some(TransactionChange::Ends) && token.is_any(&["TO", "CHAIN"]) {
            self.transaction = Some(TransactionChange::Other);
        }
    }

    /// Numbers the parameters as SQLite does: one without a number follows the highest so far.
    fn number_parameters(&mut self, text: &str, parameters: &[Token<'_>]) {
        let mut by_name = HashMap::new();
        let mut highest = 0_usize;
        let mut number_of = |token: &Token<'_>| {
            let written = token
                .text
                .strip_prefix(['?', '$'])
                .and_then(|digits| digits.parse().ok());
            let next = highest.saturating_add(1);
            let number = match written {
                Some(number) => number,
                None if token.text == "?" => next,
                None => *by_name.entry(token.text.to_owned()).or_insert(next),
            };
            highest = highest.max(number);
            number
        };
        let numbers: Vec<usize> = parameters.iter().map(&mut number_of).collect();
        self.parameters = Some(highest);
        if parameters.iter().all(|token| token.text == "?") {
            return;
        }
        let (mut numbered, mut copied) = (String::new(), 0);
        for (token, number) in parameters.iter().zip(numbers) {
            let _ = write!(numbered, "{}?{number}", &text[copied..token.start]);
            copied = token.end();
        }
        numbered.push_str(&text[copied..]);
        self.numbered = Some(numbered.into());
    }

    /// Returns the length of the text in bytes.
    pub fn size(&self) -> u64 {
        self.text.len() as u64
    }

    /// Returns what may be stored about the statement.
    pub fn describe(&self) -> Description {
        let end = self.text.floor_char_boundary(STATEMENT_BYTES_MAX);
        Description::new(&self.text[..end], self.system)
    }

    /// Returns the text for the driver.
    pub(crate) fn sql(&self) -> SqlStr {
        AssertSqlSafe(Arc::clone(self.numbered.as_ref().unwrap_or(&self.text))).into_sql_str()
    }

    /// Refuses what need not be sent to the database.
    pub(crate) fn check(&self, parameters: usize) -> Result<(), Error> {
        if self.text.len() > STATEMENT_BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "a statement is longer than {}; pass its values as parameters",
                format_size(STATEMENT_BYTES_MAX as u64)
            )));
        }
        if self.text.contains('\0') {
            let reason = "a statement has a zero byte; pass such a value as a parameter";
            return Err(Error::Parameter(reason.to_owned()));
        }
        if self.names_migrations {
            return Err(Error::Denied(format!(
                "the table `{MIGRATIONS_TABLE}` belongs to Cleave, and no handler can use it"
            )));
        }
        check_parameter_count(self.parameters.unwrap_or(parameters), parameters)
    }
}

pub(crate) fn check_parameter_count(needed: usize, given: usize) -> Result<(), Error> {
    if needed == given {
        return Ok(());
    }
    Err(Error::Parameter(format!(
        "the number of parameters is {given}, but the statement needs {needed}"
    )))
}

#[cfg(test)]
mod tests;
