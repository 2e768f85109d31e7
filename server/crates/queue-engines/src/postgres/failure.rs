//! `FailureKind`: what an error of the server means for the operation that caused it, and for others. Pure.

use std::time::Duration;

use crate::health::Obstacle;
use crate::{EngineKind, Error};

/// Kind of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The engine was closed.
    Closed,
    /// The operation was rolled back because of another one, and can be repeated.
    Conflict,
    /// Only this operation is at fault.
    Operation,
    /// The server answers, but cannot work at the moment.
    Server,
    /// The connection is lost or leads to a server that accepts no changes.
    Connection,
}

/// Classes and codes of SQLSTATE, each with its kind of failure. The first that fits decides.
const CODES: [(&str, FailureKind); 16] = [
    ("40001", FailureKind::Conflict),
    ("40P01", FailureKind::Conflict),
    ("25006", FailureKind::Connection),
    ("08", FailureKind::Connection),
    // The server stops, starts or has closed the connection. The other errors of this class end single statements.
    ("57P", FailureKind::Connection),
    ("57", FailureKind::Server),
    ("53", FailureKind::Server),
    // The schema is gone, or a pooler has begun to share connections. A new connection repairs or reports that.
    ("3F000", FailureKind::Connection),
    ("42P01", FailureKind::Connection),
    ("26000", FailureKind::Connection),
    ("42P05", FailureKind::Connection),
    // The schema is damaged, or the user lacks a permission.
    ("42", FailureKind::Server),
    ("55P03", FailureKind::Server),
    ("58", FailureKind::Server),
    ("F0", FailureKind::Server),
    ("XX", FailureKind::Server),
];

impl FailureKind {
    pub fn from_error(error: &sqlx::Error) -> Self {
        match error {
            sqlx::Error::Database(error) => error
                .code()
                .map_or(Self::Operation, |code| Self::from_code(&code)),
            sqlx::Error::Encode(_)
            | sqlx::Error::Decode(_)
            | sqlx::Error::ColumnDecode { .. }
            | sqlx::Error::RowNotFound => Self::Operation,
            _ => Self::Connection,
        }
    }

    fn from_code(code: &str) -> Self {
        let found = CODES.iter().find(|(prefix, _)| code.starts_with(prefix));
        found.map_or(Self::Operation, |(_, kind)| *kind)
    }
}

/// Why an operation failed. Unlike [`Error`], it can be given to several callers.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub kind: FailureKind,
    pub reason: String,
}

impl Failure {
    pub fn new(kind: FailureKind, reason: impl Into<String>) -> Self {
        Self {
            kind,
            reason: reason.into(),
        }
    }

    pub fn timed_out(limit: Duration) -> Self {
        Self::new(
            FailureKind::Server,
            format!("no response within {} s", limit.as_secs_f32()),
        )
    }

    pub fn closed() -> Self {
        Self::new(FailureKind::Closed, "the engine is closed")
    }
}

impl From<&sqlx::Error> for Failure {
    fn from(error: &sqlx::Error) -> Self {
        Self::new(
            FailureKind::from_error(error),
            cleave_postgres::error::describe(error),
        )
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure.kind {
            FailureKind::Closed => Self::Closed,
            _ => Self::failed(EngineKind::Postgres, failure.reason),
        }
    }
}

impl From<cleave_postgres::Obstacle> for Obstacle {
    fn from(obstacle: cleave_postgres::Obstacle) -> Self {
        let error = Error::failed(EngineKind::Postgres, obstacle.reason());
        match obstacle {
            cleave_postgres::Obstacle::Temporary(_) => Self::Temporary(error),
            cleave_postgres::Obstacle::Permanent(_) => Self::Permanent(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_decides_whom_an_error_concerns() {
        for (code, kind) in [
            ("40P01", FailureKind::Conflict),
            ("22021", FailureKind::Operation),
            ("23505", FailureKind::Operation),
            ("25006", FailureKind::Connection),
            ("57P01", FailureKind::Connection),
            ("57014", FailureKind::Server),
            ("53100", FailureKind::Server),
            ("42501", FailureKind::Server),
            ("XX001", FailureKind::Server),
        ] {
            assert_eq!(FailureKind::from_code(code), kind, "{code}");
        }
    }
}
