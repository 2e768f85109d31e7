//! The section `[store]`: the database of a cluster whose home node can be replaced by another one.

use std::fmt;
use std::time::Duration;

use cleave_broker::queue::EngineAddress;
use cleave_common::environment;
use cleave_common::toml_document::Section;
use cleave_common::toml_document::values::{boolean, text};
use cleave_protocol::{InvalidInput, invalid};

use super::quantity::duration;
use super::sections::MINUTE;

/// Minimum length of the secret. The stored key can be guessed as easily as the secret.
const SECRET_CHARS_MIN: usize = 32;

/// Database of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    /// Address of the Postgres server.
    pub engine: EngineAddress,
    /// Seals the key of the cluster in the database.
    pub secret: Secret,
    /// Time after which another node takes over if the home node is silent.
    pub takeover_after: Duration,
    /// True if every node that can become home has the same folder of objects.
    pub has_shared_blobs: bool,
}

/// A secret, or the variable that has it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    fn parse(text: &str) -> Result<Self, InvalidInput> {
        let secret = Self(text.to_owned());
        if text.starts_with("env:") {
            Ok(secret)
        } else {
            secret.resolve().map(|_| secret)
        }
    }

    /// Returns the name of the variable that has the secret.
    pub(super) fn variable(&self) -> Option<&str> {
        self.0.strip_prefix("env:")
    }

    /// Returns the secret. Reads the variable if there is one. The error never contains the secret.
    pub fn resolve(&self) -> Result<String, InvalidInput> {
        let text = match self.variable() {
            Some(name) => environment::read(name)
                .map_err(|reason| invalid!("cannot read its environment variable: {reason}"))?,
            None => self.0.clone(),
        };
        if text.chars().count() >= SECRET_CHARS_MIN {
            Ok(text)
        } else {
            Err(invalid!(
                "the secret needs at least {SECRET_CHARS_MIN} characters; create one with `openssl rand -base64 32`"
            ))
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Reads the section.
pub(super) fn read(root: &mut Section<'_, '_>) -> Option<Store> {
    let mut section = root.section("store")?;
    section.mark_secret("engine");
    section.mark_secret("secret");
    let engine = section.get("engine", text(postgres));
    let sealing = section.find("secret", text(Secret::parse));
    // Below a second, a busy server would end the home node.
    let takeover_after = section.get("takeover_after", duration(Duration::from_secs(1)..=MINUTE));
    let has_shared_blobs = section.get("shared_blobs", boolean).unwrap_or(false);
    section.report_unknown_keys();
    if !section.has("secret") {
        let reason =
            "needs `secret`, which protects the key of the cluster; write the same one for all home nodes";
        section.refuse("engine", reason);
    }
    let sealing = sealing?;
    if !section.has("engine") {
        let reason = "needs `engine`, the URL of the database, such as `postgres://cleave@db.example/cleave`";
        section.report_at(&sealing, reason);
    }
    Some(Store {
        engine: engine?,
        secret: sealing.value,
        takeover_after: takeover_after.unwrap_or(Duration::from_secs(4)),
        has_shared_blobs,
    })
}

/// Parses the address of a Postgres server. A variable is read when the node starts.
pub(super) fn postgres(text: &str) -> Result<EngineAddress, InvalidInput> {
    let address = match EngineAddress::parse(text) {
        // Its remedy names the other engines of queues, so the one below replaces it.
        Err(_) if !text.starts_with("env:") => EngineAddress::Sqlite,
        parsed => parsed?,
    };
    if !matches!(address, EngineAddress::Variable(_)) {
        address.postgres_url()?;
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn problem(text: &str) -> String {
        let problems = Config::parse(text).expect_err("the section has a problem");
        assert_eq!(problems.len(), 1);
        problems[0].to_string()
    }

    #[test]
    fn store_needs_a_server_and_a_strong_secret() {
        let secret = "s".repeat(SECRET_CHARS_MIN);
        let engine = "[store]\nengine = \"postgres://me:hunter2@db/cleave\"\n";
        let config = Config::parse(&format!("{engine}secret = \"{secret}\"")).unwrap();
        let store = config.store.as_ref().unwrap();
        assert_eq!(store.secret.resolve(), Ok(secret.clone()));
        assert_eq!(store.takeover_after, Duration::from_secs(4));
        let shown = format!("{config:?}");
        assert!(!shown.contains("hunter2") && !shown.contains(&secret), "{shown}");
        for (text, expected) in [
            (engine.to_owned(), "needs `secret`"),
            (format!("[store]\nsecret = \"{secret}\""), "needs `engine`"),
            (format!("{engine}secret = \"weak\""), "at least 32 characters"),
            (
                format!("[store]\nengine = \"redis://db\"\nsecret = \"{secret}\""),
                "only Postgres",
            ),
        ] {
            let problem = problem(&text);
            assert!(problem.contains(expected), "{problem}");
            assert!(
                !problem.contains("weak") && !problem.contains(&secret),
                "{problem}"
            );
        }
    }
}
