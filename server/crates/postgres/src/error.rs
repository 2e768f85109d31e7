//! What the errors of the driver and of the server mean, in words for an operator. Pure.

/// Codes of a missing schema and of a missing table.
pub const SCHEMA_MISSING: [&str; 2] = ["3F000", "42P01"];
const SCHEMA_LOST: &str =
    "the database has lost the schema `cleave`; with `[store]`, restore it or restart the node";

/// Parts of errors of TLS, with their explanations.
const TLS_EXPLANATIONS: [(&str, &str); 5] = [
    (
        "does not support TLS",
        "the server has no encryption; set `ssl = on` for it, or allow plain text with `sslmode=disable` in the URL",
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

/// Parts of the messages with which PgBouncer refuses a login. It has only one code for all its errors.
const POOLER_REFUSALS: [&str; 4] = [
    "authentication failed",
    "no such",
    "unsupported startup",
    "SSL required",
];

/// Reason why a server cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It can disappear without a change of the configuration.
    Temporary(String),
    Permanent(String),
}

impl Obstacle {
    pub fn reason(&self) -> &str {
        let (Self::Temporary(reason) | Self::Permanent(reason)) = self;
        reason
    }
}

impl From<sqlx::Error> for Obstacle {
    fn from(error: sqlx::Error) -> Self {
        let reason = describe(&error);
        // A wrong password, a database that does not exist, a missing permission, or wrong `options`.
        let is_refusal = has_code(&error, &["28", "3D", "42", "22"])
            || has_code(&error, &["08P01"]) && POOLER_REFUSALS.iter().any(|part| reason.contains(part));
        if is_refusal || is_tls_error(&error) || matches!(error, sqlx::Error::Configuration(_)) {
            Self::Permanent(reason)
        } else {
            Self::Temporary(reason)
        }
    }
}

/// Returns the text of an error, with an explanation if it is hard to understand.
pub fn describe(error: &sqlx::Error) -> String {
    match error {
        sqlx::Error::Database(error) => explain(error.code().as_deref().unwrap_or_default(), error.message()),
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
    }
}

/// Returns true if the server has sent one of these classes or codes of SQLSTATE.
pub fn has_code(error: &sqlx::Error, prefixes: &[&str]) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| prefixes.iter().any(|prefix| code.starts_with(prefix)))
}

/// Returns true if TLS has failed, and not the network below it.
pub(crate) fn is_tls_error(error: &sqlx::Error) -> bool {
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
    fn reason_explains_the_error_and_keeps_its_text() {
        let reason = explain("53100", "could not extend file \"base/5/1\"");
        assert!(reason.contains("disk") && reason.contains("base/5/1"), "{reason}");
        assert_eq!(explain("22003", "out of range"), "out of range");
    }
}
