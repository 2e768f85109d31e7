//! Why the server did not do what was asked, in words for users, and what follows for the connection.

use ::redis::{ErrorKind, FromRedisValue, RedisError, Value};

use crate::health::{Obstacle, SILENT};
use crate::records::server::NoSpace;
use crate::{EngineKind, Error, Result};

/// Returns an error of the engine.
pub(super) fn failed(reason: &str) -> Error {
    Error::failed(EngineKind::Redis, reason)
}

pub(super) fn full() -> Error {
    Error::failed(EngineKind::Redis, NoSpace(MEMORY_IS_FULL))
}

pub(super) fn temporary(reason: &str) -> Obstacle {
    Obstacle::Temporary(failed(reason))
}

pub(super) fn permanent(reason: &str) -> Obstacle {
    Obstacle::Permanent(failed(reason))
}

/// Names the object that the reason of an obstacle is about.
pub(super) fn about(object: &str, obstacle: Obstacle) -> Obstacle {
    let reason = format!("{object}: {}", obstacle.reason());
    match obstacle {
        Obstacle::Temporary(_) => temporary(&reason),
        Obstacle::Permanent(Error::Failed { .. }) => permanent(&reason),
        Obstacle::Permanent(_) => obstacle,
    }
}

/// Parts of errors that waiting does not cure, with the remedy. The client passes on those of TLS only as text.
const REMEDIES: [(&str, &str); 9] = [
    (
        "NOPERM",
        "give the user the rights in docs/operate/queue-engines.md",
    ),
    ("DENIED", "set a password on the server"),
    ("DB index", "correct the number of the database in the URL"),
    ("in cluster mode", "use a server with `cluster-enabled no`"),
    (
        "unknown command",
        "name a server of Redis or Valkey, or a Sentinel with `?sentinel=NAME`",
    ),
    (
        "UnknownIssuer",
        "name the authority of the server's certificate with `ca=FILE` in the URL",
    ),
    (
        "invalid peer certificate",
        "the server needs a valid X.509 version 3 certificate with this host as an alternative name, which is not \
         itself an authority",
    ),
    (
        "received fatal alert",
        "name a certificate that the server accepts with `certificate=FILE&key=FILE` in the URL",
    ),
    (
        "corrupt message",
        "this port has no TLS; write redis://, or name the server's `tls-port`",
    ),
];

impl From<RedisError> for Obstacle {
    fn from(error: RedisError) -> Self {
        let (_, reason) = explain(&error);
        if error.kind() == ErrorKind::AuthenticationFailed || error.code() == Some("NOAUTH") {
            return permanent(&format!(
                "it does not accept the user or the password; write `USER:PASSWORD@` before the host, and \
                 `sentinel_password=` for Sentinels with their own: {error}"
            ));
        }
        match REMEDIES.iter().find(|(part, _)| reason.contains(part)) {
            Some((_, remedy)) => permanent(&format!("{reason}; {remedy}")),
            None if error.kind() == ErrorKind::InvalidClientConfig => permanent(&reason),
            None => temporary(&reason),
        }
    }
}

/// Converts the answer of a script.
pub(super) fn decode<T: FromRedisValue>(answer: Value) -> Result<T> {
    ::redis::from_redis_value(answer)
        .map_err(|error| failed(&format!("its response is not understood: {error}")))
}

/// What follows from an error for other operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Consequence {
    /// Nothing: only this operation failed.
    None,
    /// The server accepts no new messages until its administrator helps.
    Refusing,
    /// The same, until it has free memory.
    Full,
    /// The connection must be replaced.
    Reconnect,
}

const MEMORY_IS_FULL: &str = "its memory is full; raise `maxmemory`, or process or delete messages";

/// Errors that concern the whole server: code, consequence and explanation.
const SERVER_ERRORS: [(&str, Consequence, &str); 6] = [
    ("OOM", Consequence::Full, MEMORY_IS_FULL),
    (
        "MISCONF",
        Consequence::Refusing,
        "it cannot write to its disk; its log has the reason",
    ),
    (
        "NOREPLICAS",
        Consequence::Refusing,
        "it has fewer replicas than `min-replicas-to-write` requires",
    ),
    (
        "READONLY",
        Consequence::Reconnect,
        "it is a replica, which accepts no messages",
    ),
    (
        "MASTERDOWN",
        Consequence::Reconnect,
        "it is a replica that has lost its master",
    ),
    ("LOADING", Consequence::Reconnect, "it is still loading its data"),
];

/// Explains an error.
pub(super) fn explain(error: &RedisError) -> (Consequence, String) {
    if error.is_timeout() {
        return (Consequence::Reconnect, SILENT.to_owned());
    }
    let Some(code) = error.code() else {
        return (Consequence::Reconnect, format!("the connection failed: {error}"));
    };
    let detail = error.detail().unwrap_or_default();
    explain_server_error(code, detail)
}

fn explain_server_error(code: &str, detail: &str) -> (Consequence, String) {
    // Before version 7, the code of an error in a script is only in its text.
    let known = SERVER_ERRORS
        .iter()
        .find(|(known, ..)| code == *known || detail.contains(&format!("-{known} ")));
    match known {
        Some((_, consequence, explanation)) => (*consequence, (*explanation).to_owned()),
        None => (Consequence::None, format!("{code} {detail}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_in_scripts_are_recognized_in_all_versions() {
        let old = "Error running script (call to f_1): @user_script:7: -READONLY You can't write against a replica.";
        for (code, detail, expected) in [
            ("READONLY", "You can't write", Consequence::Reconnect),
            ("ERR", old, Consequence::Reconnect),
            ("OOM", "command not allowed", Consequence::Full),
            ("ERR", "unknown command 'OOM'", Consequence::None),
        ] {
            assert_eq!(explain_server_error(code, detail).0, expected, "{code} {detail}");
        }
    }
}
