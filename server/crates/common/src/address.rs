//! `Address`: a URL that a user has written. It knows its secrets, and cannot be printed with them.
//!
//! Drivers disagree on where a password with `@`, `/` or `?` ends. So everything that any of them could take for a secret
//! is hidden, and a URL that can be read in two ways is shown without its hosts.

use std::fmt;

use cleave_protocol::{InvalidInput, invalid, url};

/// Number of servers in a list whose secrets are searched. A longer list is never shown, because it has several `@`.
const SERVERS_MAX: usize = 64;

/// A URL with a password, a token, or neither.
#[derive(Clone, PartialEq, Eq)]
pub struct Address(String);

impl Address {
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// Returns the text with its secrets, only for a driver or for a private file.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Refuses a user, a password and a query, for clients that would not send them.
    pub fn refuse_credentials(text: &str) -> Result<(), InvalidInput> {
        if text.contains(['@', '?', '#']) {
            return Err(invalid!(
                "a user, a password or a query in the URL is not supported; leave them out"
            ));
        }
        Ok(())
    }

    /// Cuts any text behind the scheme of its first URL, if a password or a token can follow. This hides more than
    /// `Display`, because the text can have several URLs, and their settings can have any name.
    pub(crate) fn hide_credentials(text: &str) -> String {
        match text.split_once("://") {
            Some((scheme, rest)) if rest.contains(['@', '?']) => format!("{scheme}://…"),
            _ => text.to_owned(),
        }
    }

    /// Returns the hosts and the path, unless they cannot be told from a password.
    pub fn hosts_and_path(&self) -> Option<(&str, &str)> {
        let (_, rest) = self.0.split_once("://")?;
        let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let hosts = authority.rsplit('@').next()?;
        (!tail.contains('@')).then_some((hosts, tail.split(['?', '#']).next()?))
    }

    /// Replaces the URL and each of its secrets in a text.
    pub fn hide_secrets(&self, text: &str) -> String {
        let shown = self.to_string();
        let hide = |part: &str| {
            self.secrets()
                .iter()
                .fold(part.to_owned(), |part, secret| part.replace(secret, "…"))
        };
        Vec::from_iter(text.split(&self.0).map(hide)).join(&shown)
    }

    /// Returns all readings of the secrets, as written and decoded, the longest first.
    fn secrets(&self) -> Vec<String> {
        let mut written = Vec::new();
        // Each server of a list can repeat the scheme.
        for rest in self.0.split("://").skip(1).take(SERVERS_MAX) {
            for end in [rest.find('@'), rest.rfind('@')].into_iter().flatten() {
                written.extend(self.password(&rest[..end]));
            }
        }
        let (_, query) = self.0.split_once('?').unwrap_or_default();
        let settings = query.split('&').filter_map(|pair| pair.split_once('='));
        written.extend(
            settings
                .filter(|(name, _)| is_secret_setting(name))
                .map(|(_, value)| value),
        );
        let readings = |text: &str| {
            [
                text.to_owned(),
                url::decode(text),
                url::decode(&text.replace('+', "%2B")),
            ]
        };
        let mut secrets: Vec<_> = written
            .into_iter()
            .filter(|text| !text.is_empty())
            .flat_map(readings)
            .collect();
        secrets.sort_by_key(|secret| usize::MAX - secret.len());
        secrets
    }

    /// Returns the secret in the text before an `@`. Only Postgres takes a single word for the name of a user.
    fn password<'t>(&self, login: &'t str) -> Option<&'t str> {
        let word = (!self.0.starts_with("postgres")).then_some(login);
        login.split_once(':').map(|(_, password)| password).or(word)
    }
}

fn is_secret_setting(name: &str) -> bool {
    let name = url::decode(name).to_lowercase();
    ["pass", "pwd", "token", "secret", "key", "auth"]
        .iter()
        .any(|word| name.contains(word))
        && !["key", "sslkey"].contains(&&*name)
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, rest) = self.0.split_once("://").unwrap_or_default();
        if self.hosts_and_path().is_none() {
            return write!(out, "{scheme}://…");
        }
        let hide = |rest: String, secret: &String| rest.replace(secret, "…");
        write!(
            out,
            "{scheme}://{}",
            self.secrets().iter().fold(rest.to_owned(), hide)
        )
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_secret_is_printed() {
        let forms = [
            "redis://me:X@host/1",
            "redis://X@host",
            "redis://host?sentinel=a&sentinel_password=X",
            "nats://me:X@one,nats://me:X@two",
            "postgres://me:X@host/db?sslmode=require",
            "postgres://host/db?%70assword=X",
            "http://me:X@host:1/path",
        ];
        for form in forms {
            for separator in ["", "@", "/", "?", "#", ":", ",", "%40", "+", "@a?", "?a=b@"] {
                // Then the first part is the name of a user.
                if form == "redis://X@host" && separator == ":" {
                    continue;
                }
                let secret = format!("pelican{separator}7714");
                let address = Address::new(&form.replace('X', &secret));
                let error = address.hide_secrets(&format!("{}: {secret} is wrong", address.expose()));
                let shown = format!("{address} {address:?} {error} {:?}", address.hosts_and_path());
                assert!(
                    !shown.contains("pelican") && !shown.contains("7714"),
                    "{form}: {shown}"
                );
                assert!(error.ends_with(" is wrong"), "{error}");
            }
        }
    }
}
