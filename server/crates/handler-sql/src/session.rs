//! `Session`: the statements of one user, on one connection. It takes the connection with the first statement.

use cleave_sql_text::{Effect, TransactionChange};

use crate::checks::check_statement;
use crate::pool::Lease;
use crate::{Database, Error, Rows, Statement, Value};

/// Statements that share transactions and settings. Dropping it rolls back and forgets these.
pub struct Session {
    database: Database,
    /// `None` before the first statement, during a statement, and after the connection was closed.
    lease: Option<Lease>,
    /// The strongest effect of a statement so far, except those of transactions.
    effect: Effect,
    is_in_transaction: bool,
}

impl Session {
    pub fn new(database: Database) -> Self {
        Self {
            database,
            lease: None,
            effect: Effect::None,
            is_in_transaction: false,
        }
    }

    /// Returns true if dropping the session rolls back a transaction.
    pub fn is_in_transaction(&self) -> bool {
        self.is_in_transaction && self.lease.is_some()
    }

    /// Runs a statement and returns its whole result.
    pub async fn execute(&mut self, statement: &Statement, parameters: Vec<Value>) -> Result<Rows, Error> {
        check_statement(statement)?;
        let is_rollback = statement.transaction == Some(TransactionChange::RollsBack);
        // The future owns the connection, so that dropping the future closes it.
        let mut lease = match self.lease.take() {
            Some(lease) => lease,
            None if self.is_in_transaction && is_rollback => {
                self.is_in_transaction = false;
                return Ok(Rows::default());
            }
            // Otherwise the rest of a transaction would be committed statement by statement.
            None if self.is_in_transaction || self.effect != Effect::None => return Err(self.lost()),
            None => self.database.acquire().await?,
        };
        self.effect = self.effect.max(statement.effect);
        let settings = self.database.settings();
        let outcome = lease.connection.execute(settings, statement, parameters).await;
        let is_in_transaction = lease.connection.is_in_transaction();
        match &outcome {
            Err(Error::Unreachable(_)) => self.database.report_lost_connection(),
            Err(error) if error.ends_connection() => {}
            // SQLite rolls back after some errors, such as a full file.
            Err(_) if self.is_in_transaction && !is_in_transaction && !statement.ends_transaction() => {}
            _ => (self.is_in_transaction, self.lease) = (is_in_transaction, Some(lease)),
        }
        outcome
    }

    fn lost(&self) -> Error {
        Error::Unreachable(format!(
            "an earlier error of the database `{}` has ended the transaction and the settings of this connection; \
             open another one and begin again",
            self.database.name()
        ))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let is_reusable = !self.is_in_transaction && self.effect != Effect::Lasting;
        if let Some(lease) = self.lease.take().filter(|_| is_reusable) {
            self.database.release(lease);
        }
    }
}
