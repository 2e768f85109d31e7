//! The SQL databases of handlers: SQLite files and Postgres servers, behind one [`Session`].
//!
//! Invariants:
//! - A node has one pool for each database. Each handler has its own limit of connections, so a handler that holds one
//!   can always call another handler that needs one, and the placement does not change the capacity.
//! - A connection returns to its pool only as it was when it was new. If that is not certain, it is closed, which also
//!   rolls back its transaction.
//! - Dropping the future of a statement ends the statement.
//! - A change of rows is committed only when its whole result has arrived. The error of a statement that may have taken
//!   effect says so.
//! - `COMMIT` succeeds only if the transaction was committed.
//! - A session that has lost its transaction runs no further statement before `ROLLBACK`.
//! - A statement reaches only its own database, and its result has a limit.
//!
//! Not here: the text of statements (`cleave-sql-text`), and the interfaces of guests, grants and spans (`cleave-runtime`).

mod checks;
mod connection;
pub mod migrations;
mod misconfiguration;
mod pool;
mod postgres;
mod session;
mod sqlite;
mod store_id;
mod value;

pub use cleave_sql_text::{Statement, System};
pub use misconfiguration::Misconfiguration;
pub use pool::{Database, Pools, Probe};
pub use session::Session;
pub use sqlite::math::register_math_functions;
pub use sqlite::names::SchemaNames;
pub use store_id::{Contents, Identity, Inspector};
pub use value::{Bound, Column, DataType, Date, Rows, Time, Value};

/// The reason why a statement has no result. Only [`Error::Refused`] can contain values.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// There is no connection, or it was lost. Another attempt can succeed.
    #[error("{0}")]
    Unreachable(String),
    /// The database cannot be used until its configuration changes.
    #[error(transparent)]
    Misconfigured(#[from] Misconfiguration),
    /// No connection or lock became free in time.
    #[error("{0}")]
    Busy(String),
    /// The file or the disk is full.
    #[error("{0}")]
    Full(String),
    /// The statement or its result exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The statement tries to reach something else than the application's data.
    #[error("{0}")]
    Denied(String),
    /// The driver cannot run the statement.
    #[error("{0}")]
    Unsupported(String),
    /// The parameters do not fit the statement.
    #[error("{0}")]
    Parameter(String),
    /// A value of the result has no form in the interface.
    #[error("{0}")]
    Conversion(String),
    /// The database has answered with an error.
    #[error("{}", .0.message)]
    Refused(Box<Refusal>),
}

impl Error {
    /// Creates the error of a database that cannot be used, without a known remedy.
    pub fn misconfigured(reason: String) -> Self {
        Self::Misconfigured(reason.into())
    }

    /// Returns true if the connection is lost, or would get the rest of a result. Closing it rolls back.
    fn ends_connection(&self) -> bool {
        matches!(
            self,
            Self::Unreachable(_) | Self::TooLarge(_) | Self::Unsupported(_)
        )
    }
}

/// An error of the database itself, such as a violated constraint.
#[derive(Debug, Clone, Default)]
pub struct Refusal {
    /// The SQLSTATE of Postgres, or the extended result code of SQLite.
    pub code: String,
    pub message: String,
    pub severity: String,
    pub detail: Option<String>,
    /// Further fields by name, such as `constraint`.
    pub fields: Vec<(String, String)>,
}

#[cfg(test)]
mod tests;
