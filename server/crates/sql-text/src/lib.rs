//! Reads the text of SQL without a database: what a [`Statement`] does to its session, its tables, and the parts of a script.
//!
//! Invariant: every text is accepted. It is read by a lexer and not by a parser, because the database decides what is valid.

mod commits;
mod description;
mod lexer;
mod reading;
mod sections;
mod tables;

use std::sync::Arc;

pub use commits::{Commits, split_script};
pub use description::Description;
use lexer::{Lexer, Token};
pub use reading::only_reads;
pub use sections::{SectionError, UpSection};

/// Maximum length of a statement. Each connection keeps its last hundred.
pub const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// The table with the history of migrations, as sqlx names it.
pub const MIGRATIONS_TABLE: &str = "_sqlx_migrations";

/// First words of statements that only read or change rows.
const DATA_WORDS: [&str; 8] = [
    "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "MERGE", "WITH", "VALUES",
];
/// Words with which such a statement changes rows in Postgres.
const CHANGE_WORDS: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "MERGE"];
const BEGIN_WORDS: [&str; 2] = ["BEGIN", "START"];
const COMMIT_WORDS: [&str; 2] = ["COMMIT", "END"];
const ROLLBACK_WORDS: [&str; 2] = ["ROLLBACK", "ABORT"];
const SAVEPOINT_WORDS: [&str; 2] = ["SAVEPOINT", "RELEASE"];
/// First words of statements that can change what the reset of a Postgres connection keeps: its prepared statements
/// and libraries.
const LASTING_WORDS: [&str; 5] = ["PREPARE", "DEALLOCATE", "DISCARD", "LOAD", "DO"];

/// The kind of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum System {
    Sqlite,
    Postgres,
}

impl System {
    /// Returns OpenTelemetry's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sqlite => "sqlite",
            Self::Postgres => "postgresql",
        }
    }
}

/// What a statement does to the later statements of its connection, apart from transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    None,
    /// It may change something that a reset restores.
    UntilReset,
    /// It may change something for as long as the connection is open.
    Lasting,
}

/// What a statement does to the transaction if it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionChange {
    Begins,
    Commits,
    RollsBack,
    /// It sets, releases or returns to a savepoint, or ends a transaction and begins the next.
    Other,
}

/// One statement. For SQLite, it can be several.
pub struct Statement {
    pub text: Arc<str>,
    system: System,
    pub effect: Effect,
    pub transaction: Option<TransactionChange>,
    /// True if it asks to keep the work of a transaction: `COMMIT`, also with `AND CHAIN`, and `PREPARE TRANSACTION`.
    pub commits: bool,
    /// False if it has a `;` before its end.
    pub is_single: bool,
    /// True if it has one of [`CHANGE_WORDS`].
    names_change: bool,
    /// True for `CALL` and `DO`.
    pub runs_procedure: bool,
    /// True if it mentions [`MIGRATIONS_TABLE`].
    pub names_migrations: bool,
}

impl Statement {
    pub fn new(text: &str, system: System) -> Self {
        let mut statement = Self {
            text: text.into(),
            system,
            effect: Effect::None,
            transaction: None,
            commits: false,
            is_single: true,
            names_change: false,
            runs_procedure: false,
            names_migrations: false,
        };
        if text.len() > STATEMENT_BYTES_MAX {
            return statement;
        }
        let mut is_first = true;
        let mut count = 0;
        let mut is_after_prepare = false;
        for token in Lexer::new(text, system) {
            statement.commits |= is_after_prepare && token.is_any(&["TRANSACTION"]);
            is_after_prepare = is_first && token.is_any(&["PREPARE"]);
            statement.names_change |= token.is_any(&CHANGE_WORDS);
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
            self.commits = true;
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

    pub fn ends_transaction(&self) -> bool {
        matches!(
            self.transaction,
            Some(TransactionChange::Commits | TransactionChange::RollsBack)
        )
    }

    /// Returns true for `INSERT`, `UPDATE`, `DELETE` and `MERGE`, also within a query.
    pub fn changes_rows(&self) -> bool {
        self.names_change && self.effect == Effect::None && self.transaction.is_none()
    }

    /// Returns the length of the text in bytes.
    pub fn size(&self) -> u64 {
        self.text.len() as u64
    }

    /// Describes a statement of an unknown database. A word in double quotes stays only if the statement shows that it
    /// is a name.
    pub fn describe(&self) -> Description {
        self.describe_with(&|_| false)
    }

    /// Returns what may be stored about the statement. Where SQLite can take a word in double quotes for a value, it stays
    /// only if the database has such a name. `is_name` gets the word in lower case.
    pub fn describe_with(&self, is_name: &dyn Fn(&str) -> bool) -> Description {
        let end = self.text.floor_char_boundary(STATEMENT_BYTES_MAX);
        Description::new(&self.text[..end], self.system, is_name)
    }
}

#[cfg(test)]
mod tests;
