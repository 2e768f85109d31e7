//! `Statement`: the text of a statement, with what a session must know about it. Pure.
//!
//! It is read by a lexer and not by a parser, because it must accept everything that its database accepts.

mod commits;
mod description;
mod lexer;
mod sections;
mod tables;

use std::sync::Arc;

use cleave_protocol::limits::format_size;

pub(crate) use commits::{Commits, split_script};
pub use description::Description;
use lexer::{Lexer, Token};
pub(crate) use sections::UpSection;

use crate::migrations::MIGRATIONS_TABLE;
use crate::{Error, System};

/// Maximum length of a statement. Each connection keeps its last hundred.
const STATEMENT_BYTES_MAX: usize = 1 << 20;

/// First words of statements that only read or change rows.
const DATA_WORDS: [&str; 8] = [
    "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "MERGE", "WITH", "VALUES",
];
const BEGIN_WORDS: [&str; 2] = ["BEGIN", "START"];
const COMMIT_WORDS: [&str; 2] = ["COMMIT", "END"];
const ROLLBACK_WORDS: [&str; 2] = ["ROLLBACK", "ABORT"];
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
    Commits,
    RollsBack,
    /// It sets, releases or returns to a savepoint, or ends a transaction and begins the next.
    Other,
}

/// One statement. For SQLite, it can be several.
pub struct Statement {
    pub(crate) text: Arc<str>,
    system: System,
    pub(crate) effect: Effect,
    pub(crate) transaction: Option<TransactionChange>,
    /// False if it has a `;` before its end.
    pub(crate) is_single: bool,
    /// True for `CALL` and `DO`.
    pub(crate) runs_procedure: bool,
    names_migrations: bool,
}

impl Statement {
    pub fn new(text: &str, system: System) -> Self {
        let mut statement = Self {
            text: text.into(),
            system,
            effect: Effect::None,
            transaction: None,
            is_single: true,
            runs_procedure: false,
            names_migrations: false,
        };
        if text.len() > STATEMENT_BYTES_MAX {
            return statement;
        }
        let mut is_first = true;
        let mut count = 0;
        for token in Lexer::new(text, system) {
            if token.is(";") {
                is_first = true;
            } else if std::mem::take(&mut is_first) {
                count += 1;
                statement.read_first_word(&token);
            } else {
                statement.read_further_word(&token);
            }
        }
        statement.is_single = count == 1;
        statement
    }

    fn read_first_word(&mut self, token: &Token<'_>) {
        self.runs_procedure |= token.is_any(&["CALL", "DO"]);
        if token.is_any(&BEGIN_WORDS) {
            self.transaction = Some(TransactionChange::Begins);
        } else if token.is_any(&COMMIT_WORDS) {
            self.transaction = Some(TransactionChange::Commits);
        } else if token.is_any(&ROLLBACK_WORDS) {
            self.transaction = Some(TransactionChange::RollsBack);
        } else if token.is_any(&SAVEPOINT_WORDS) {
            self.transaction = Some(TransactionChange::Other);
        } else if !token.is_any(&DATA_WORDS) {
            let is_lasting = self.system == System::Sqlite || token.is_any(&LASTING_WORDS);
            let effect = if is_lasting { Effect::Lasting } else { Effect::UntilReset };
            self.effect = self.effect.max(effect);
        }
    }

    fn read_further_word(&mut self, token: &Token<'_>) {
        self.names_migrations |= token
            .name()
            .is_some_and(|name| name.eq_ignore_ascii_case(MIGRATIONS_TABLE));
        if self.ends_transaction() && token.is_any(&["TO", "CHAIN"]) {
            self.transaction = Some(TransactionChange::Other);
        }
    }

    pub(crate) fn ends_transaction(&self) -> bool {
        matches!(
            self.transaction,
            Some(TransactionChange::Commits | TransactionChange::RollsBack)
        )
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

    /// Refuses what need not be sent to the database.
    pub(crate) fn check(&self) -> Result<(), Error> {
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
        Ok(())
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
