//! `FailureKind`: what an error of the server means for the operation that caused it, and for others. Pure.

use std::time::Duration;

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

/// Codes of a missing schema and of a missing table.
pub(super) const SCHEMA_MISSING: [&str; 2] = ["3F000", "42P01"];
const SCHEMA_LOST: &str =
    "the database has lost the schema `cleave`; with `[store]`, restore it or restart the node";

/// Parts of errors of TLS, with their explanations.
const TLS_EXPLANATIONS: [(&str, &str); 5] = [
    (
        "does not support TLS",
        "the URL demands encryption; set `ssl = on` for the server",
    ),
    (
        "UnsupportedCertVersion",
        "a certificate has X.509 version 1; issue it again with a `subjectAltName`, which makes it version 3",
    ),
    (
        "CaUsedAsEndEntity",
        "the certificate of the server is self-signed; name it as `sslrootcert`",
    ),
    (
        "UnknownIssuer",
        "the authority of the server's certificate is not trusted; name it as `sslrootcert`",
    ),
    (
        "not valid for name",
        "the host of the URL must be a `subjectAltName` of the server's certificate",
    ),
];

/// Explanations of errors whose text is hard to understand.
const EXPLANATIONS: [(&str, &str); 8] = [
    (SCHEMA_MISSING[0], SCHEMA_LOST),
    (SCHEMA_MISSING[1], SCHEMA_LOST),
    ("25006", "the server is read-only, as a standby is"),
    ("53100", "the disk of the server is full"),
    (
        "53300",
        "the server has no free connection; increase `max_connections`",
    ),
    ("57014", "the server did not finish in time"),
    ("57P01", "the server was stopped"),
    (
        "42501",
        "the user lacks a permission; give it `CREATE` on the database, or its own schema `cleave`",
    ),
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
            format!("no answer within {} s", limit.as_secs_f32()),
        )
    }

    pub fn closed() -> Self {
        Self::new(FailureKind::Closed, "the engine is closed")
    }
}

impl From<&sqlx::Error> for Failure {
    fn from(error: &sqlx::Error) -> Self {
        let reason = match error {
            sqlx::Error::Database(error) => {
                explain(error.code().as_deref().unwrap_or_default(), error.message())
            }
            error if is_tls_error(error) => {
                let text = error.to_string();
                let found = TLS_EXPLANATIONS.iter().find(|(part, _)| text.contains(part));
                let explanation = found.map_or("the TLS handshake failed", |(_, explanation)| explanation);
                format!("{explanation} ({text})")
            }
            sqlx::Error::Configuration(reason) => reason.to_string(),
            sqlx::Error::Protocol(reason) => reason.clone(),
            sqlx::Error::Io(error) => format!("the connection failed: {error}"),
            other => other.to_string(),
        };
        Self::new(FailureKind::from_error(error), reason)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure.kind {
            FailureKind::Closed => Self::Closed,
            _ => Self::Failed {
                engine: EngineKind::Postgres,
                source: failure.reason.into(),
            },
        }
    }
}

/// Returns true if the server has sent one of these classes or codes of SQLSTATE.
pub(super) fn has_code(error: &sqlx::Error, prefixes: &[&str]) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| prefixes.iter().any(|prefix| code.starts_with(prefix)))
}

/// Returns true if TLS has failed, and not the network below it.
pub(super) fn is_tls_error(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(error) => error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()),
        other => matches!(other, sqlx::Error::Tls(_)),
    }
}

fn explain(code: &str, message: &str) -> String {
    match EXPLANATIONS.iter().find(|(known, _)| *known == code) {
        Some((_, explanation)) => format!("{explanation} ({message})"),
        None => message.to_owned(),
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

    #[test]
    fn reason_explains_the_error_and_keeps_its_text() {
        let reason = explain("53100", "could not extend file \"base/5/1\"");
        assert!(reason.contains("disk") && reason.contains("base/5/1"), "{reason}");
        assert_eq!(explain("22003", "out of range"), "out of range");
    }
}
