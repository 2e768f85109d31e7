//! `Address`: the URL of an engine, `SCHEME://USER:PASSWORD@HOST:PORT,HOST/PATH?NAME=VALUE&…`. Pure.
//!
//! Errors never contain a value, because a part of a password can end up in any of them. The URLs of Postgres follow the
//! rules of its client library instead: see `cleave_postgres::Address`.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;

use cleave_common::loopback;
use cleave_protocol::url::decode_literal;

use crate::Durability;

/// Prefix of keys, streams and subjects, unless the URL has `name`.
pub(crate) const DEFAULT_NAME: &str = "cleave";
const WORD_LENGTH_MAX: usize = 32;
/// Smallest size of a setting. Less leaves no space for messages next to the records of the engine.
const SIZE_MIN: i64 = 1 << 20;
/// The setting that can be repeated. Its values are joined with commas.
const REPEATABLE: &str = "monitor";
/// Settings that every engine has.
const COMMON_SETTINGS: [&str; 5] = ["durability", "ca", "certificate", "key", "tls"];

/// What the URLs of one engine look like.
pub(crate) struct Syntax {
    /// Pairs of a scheme without TLS and one with it. Errors name the first pair.
    pub schemes: &'static [[&'static str; 2]],
    pub default_port: u16,
    /// Without a path, a password can contain `/` and `#`, and a setting `@`, as they are.
    pub has_path: bool,
    /// Names of the settings besides [`COMMON_SETTINGS`].
    pub settings: &'static [&'static str],
}

/// Why a URL cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidAddress {
    #[error("the URL must begin with {}://, or with {}:// for TLS", .0[0], .0[1])]
    Scheme([&'static str; 2]),
    #[error(
        "in passwords and settings, write `@` as %40, `#` as %23, `/` as %2F, `?` as %3F and `&` as %26; a \
         fragment such as `#insecure` is not supported, but `ca=FILE` is"
    )]
    Unescaped,
    #[error("a setting has no `=`; in a password or a value, write `?` as %3F and `&` as %26")]
    NoValue,
    #[error(
        "a host is missing or invalid; the URL needs a host as `HOST:PORT`, or as `[::1]:PORT` for IPv6, without `#` \
         and without a path that the engine does not use; separate several with commas"
    )]
    Host,
    #[error(
        "a port is not a number from 1 to 65535; a password needs `@HOST` after it, and IPv6 needs brackets"
    )]
    Port,
    #[error("the setting `{name}` is unknown; there are `{}`", known.join("`, `"))]
    Unknown { name: String, known: Vec<&'static str> },
    #[error("the setting `{0}` needs exactly one value")]
    NotOneValue(&'static str),
    #[error("`ca`, `certificate` and `key` need TLS; write {0}://")]
    NeedsTls(&'static str),
    #[error(
        "the password would leave this machine as plain text; use TLS with {0}://, or accept that with `tls=off` in the URL"
    )]
    PlainPassword(&'static str),
    #[error("`{0}` must be a size from 1MiB, such as 500MiB or 2GiB")]
    Size(&'static str),
    /// The URL breaks this rule of its engine.
    #[error("{0}")]
    Rule(&'static str),
}

/// How the client proves its identity.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Credentials {
    None,
    /// A text without `:` before the `@`.
    Token(String),
    Password {
        user: String,
        password: String,
    },
}

impl Credentials {
    fn parse(text: &str) -> Self {
        match text.split_once(':') {
            Some((user, password)) => Self::Password {
                user: decode_literal(user),
                password: decode_literal(password),
            },
            None if text.is_empty() => Self::None,
            None => Self::Token(decode_literal(text)),
        }
    }
}

/// A server. It is shown as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Host {
    pub name: String,
    pub port: u16,
}

impl Host {
    pub(crate) fn parse(text: &str, default_port: u16) -> Result<Self, InvalidAddress> {
        let (name, port) = match text.strip_prefix('[').and_then(|text| text.split_once(']')) {
            Some(parts) => parts,
            None => text.split_at(text.find(':').unwrap_or(text.len())),
        };
        let is_valid = |c: char| c.is_ascii_alphanumeric() || ".-_:".contains(c);
        if name.is_empty() || port.contains('/') || !name.chars().all(is_valid) {
            return Err(InvalidAddress::Host);
        }
        let port = match port {
            "" | ":" => Some(default_port),
            port => port.strip_prefix(':').and_then(|port| port.parse().ok()),
        };
        Ok(Self {
            name: name.to_owned(),
            port: port.filter(|port| *port > 0).ok_or(InvalidAddress::Port)?,
        })
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.contains(':') {
            write!(f, "[{}]:{}", self.name, self.port)
        } else {
            write!(f, "{}:{}", self.name, self.port)
        }
    }
}

/// The servers to which a client may send a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PasswordScope {
    /// The URL asks for TLS, or accepts plain text.
    AnyHost,
    /// Other hosts need this scheme.
    Loopback(&'static str),
}

impl PasswordScope {
    pub(crate) fn check(self, host: &Host) -> Result<(), InvalidAddress> {
        match self {
            Self::Loopback(scheme) if !loopback::is_host(&host.name) => {
                Err(InvalidAddress::PlainPassword(scheme))
            }
            _ => Ok(()),
        }
    }
}

/// A parsed URL. It has no `Debug`, because it contains secrets.
#[derive(Clone)]
pub(crate) struct Address {
    /// The schemes without and with TLS.
    schemes: [&'static str; 2],
    pub is_encrypted: bool,
    pub credentials: Credentials,
    pub password_scope: PasswordScope,
    /// At least one.
    pub hosts: Vec<Host>,
    /// The hosts as the URL has them.
    pub written_hosts: String,
    /// Decoded, and without `/` at its start and end.
    pub path: String,
    /// Durability that the user states, because it cannot be read.
    pub stated: Option<Durability>,
    /// Certificates of the authorities that the client trusts instead of those of the system.
    pub ca: Option<PathBuf>,
    /// Certificate and private key of the client.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Decoded values by the names of their settings.
    settings: HashMap<&'static str, String>,
}

impl Address {
    pub(crate) fn parse(text: &str, syntax: &Syntax) -> Result<Self, InvalidAddress> {
        // A variable that was filled from a file often ends with a line break.
        let (scheme, rest) = text.trim_end().split_once("://").unwrap_or_default();
        let schemes = syntax.schemes.iter().find(|pair| pair.contains(&scheme));
        let schemes = *schemes.ok_or(InvalidAddress::Scheme(syntax.schemes[0]))?;
        let tail = &rest[rest.find(['/', '?', '#']).unwrap_or(rest.len())..];
        if syntax.has_path && tail.contains(['@', '#']) {
            return Err(InvalidAddress::Unescaped);
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        // The last `@`, because a password can contain an unescaped one.
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (hosts, path) = match rest.split_once('/') {
            Some(parts) if syntax.has_path => parts,
            _ => (rest.trim_end_matches('/'), ""),
        };
        let settings = parse_settings(query, syntax)?;
        let file = |name| settings.get(name).map(PathBuf::from);
        let parse_host = |host| Host::parse(host, syntax.default_port);
        let is_encrypted = scheme == schemes[1];
        let password_scope = match (is_encrypted, settings.get("tls").map(String::as_str)) {
            (false, None) => PasswordScope::Loopback(schemes[1]),
            (true, None) | (false, Some("off")) => PasswordScope::AnyHost,
            _ => {
                return Err(InvalidAddress::Rule(
                    "`tls` can only be `off`, with a scheme that has no TLS",
                ));
            }
        };

        Ok(Self {
            schemes,
            is_encrypted,
            password_scope,
            credentials: Credentials::parse(credentials),
            hosts: hosts.split(',').map(parse_host).collect::<Result<_, _>>()?,
            written_hosts: hosts.to_owned(),
            path: decode_literal(path.trim_matches('/')),
            stated: (settings.get("durability").map(|text| parse_durability(text))).transpose()?,
            ca: file("ca"),
            identity: match (file("certificate"), file("key")) {
                (Some(certificate), Some(key)) => Some((certificate, key)),
                (None, None) => None,
                _ => {
                    return Err(InvalidAddress::Rule(
                        "`certificate` and `key` are needed together",
                    ));
                }
            },
            settings,
        })
    }

    pub(crate) fn scheme(&self) -> &'static str {
        self.schemes[usize::from(self.is_encrypted)]
    }

    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// Returns a setting in bytes.
    pub(crate) fn size(&self, name: &'static str) -> Result<Option<i64>, InvalidAddress> {
        let parse = |text: &str| {
            let in_unit =
                |(unit, bytes): (&str, i64)| text.strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(bytes);
            let size = [("MiB", 1 << 20), ("GiB", 1 << 30), ("", 1)]
                .into_iter()
                .find_map(in_unit);
            size.filter(|size| *size >= SIZE_MIN)
                .ok_or(InvalidAddress::Size(name))
        };
        self.setting(name).map(parse).transpose()
    }

    /// Returns the prefix with which several installations share a server.
    pub(crate) fn name(&self) -> Result<String, InvalidAddress> {
        let name = Some(self.setting("name").unwrap_or(DEFAULT_NAME)).filter(|name| is_word(name, "-"));
        name.map(str::to_owned).ok_or(InvalidAddress::Rule(
            "`name` must have 1 to 32 letters, digits and `-`",
        ))
    }

    /// Fails unless each host may get a password.
    pub(crate) fn check_password_scope(&self) -> Result<(), InvalidAddress> {
        self.hosts
            .iter()
            .try_for_each(|host| self.password_scope.check(host))
    }

    /// Refuses certificates that would have no effect, for clients that use TLS only if the scheme says so.
    pub(crate) fn check_tls(&self) -> Result<(), InvalidAddress> {
        if !self.is_encrypted && (self.ca.is_some() || self.identity.is_some()) {
            return Err(InvalidAddress::NeedsTls(self.schemes[1]));
        }
        Ok(())
    }
}

fn parse_settings(query: &str, syntax: &Syntax) -> Result<HashMap<&'static str, String>, InvalidAddress> {
    let known = [syntax.settings, &COMMON_SETTINGS].concat();
    let mut settings = HashMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').ok_or(InvalidAddress::NoValue)?;
        let name = match known.iter().find(|known| **known == name) {
            Some(name) => *name,
            // With an `@` behind it, the name can be a part of a password.
            None if query.contains('@') => return Err(InvalidAddress::Unescaped),
            None => {
                let name = name.to_owned();
                return Err(InvalidAddress::Unknown { name, known });
            }
        };
        let value = match settings.remove(name) {
            None if !value.is_empty() => decode_literal(value),
            Some(first) if name == REPEATABLE => format!("{first},{}", decode_literal(value)),
            _ => return Err(InvalidAddress::NotOneValue(name)),
        };
        settings.insert(name, value);
    }
    Ok(settings)
}

fn parse_durability(text: &str) -> Result<Durability, InvalidAddress> {
    let mut all = [Durability::Memory, Durability::Process, Durability::Disk].into_iter();
    all.find(|durability| durability.as_str() == text)
        .ok_or(InvalidAddress::Rule(
            "`durability` must be `memory`, `process` or `disk`",
        ))
}

/// Returns true for a short text of letters, digits and these signs.
pub(crate) fn is_word(text: &str, signs: &str) -> bool {
    text.len() <= WORD_LENGTH_MAX
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNTAX: Syntax = Syntax {
        schemes: &[["a", "as"]],
        default_port: 7,
        has_path: true,
        settings: &[],
    };

    #[test]
    fn parses_all_parts() {
        let url = "as://me:p%2Fw@one,[::1]:8/x/y%20z/?ca=/c%26a&durability=disk";
        let address = Address::parse(url, &SYNTAX).unwrap();
        let hosts: Vec<String> = address.hosts.iter().map(Host::to_string).collect();
        assert_eq!(hosts, ["one:7", "[::1]:8"]);
        assert!(address.is_encrypted && address.credentials == Credentials::parse("me:p/w"));
        assert_eq!(
            (address.path.as_str(), address.ca, address.stated),
            ("x/y z", Some("/c&a".into()), Some(Durability::Disk))
        );
    }

    #[test]
    fn password_leaves_the_machine_only_with_tls_or_consent() {
        let check = |url| Address::parse(url, &SYNTAX)?.check_password_scope();
        for url in ["a://localhost,127.0.0.2,[::1]", "as://far", "a://far?tls=off"] {
            assert!(check(url).is_ok(), "{url}");
        }
        for (url, remedy) in [
            ("a://localhost,far", "use TLS with as://"),
            ("as://far?tls=off", "can only be"),
            ("a://far?tls=on", "can only be"),
        ] {
            assert!(check(url).unwrap_err().to_string().contains(remedy), "{url}");
        }
    }

    #[test]
    fn every_password_that_is_read_is_also_hidden() {
        let mut accepted = 0;
        for has_path in [true, false] {
            for sign in ["", "@", "/", "#", "?", ":", ",", "&", "=", "%40"] {
                let url = format!("a://me:pelican{sign}7714@host");
                let shown = match Address::parse(&url, &Syntax { has_path, ..SYNTAX }) {
                    Ok(address) => {
                        let Credentials::Password { password, .. } = address.credentials else {
                            panic!("{url} has no password");
                        };
                        accepted += 1;
                        let text = format!("{password} {}", address.written_hosts);
                        cleave_common::address::Address::new(&url).hide_secrets(&text)
                    }
                    Err(error) => error.to_string(),
                };
                assert!(!shown.contains("pelican") && !shown.contains("7714"), "{shown}");
            }
        }
        assert_eq!(accepted, 16);
    }
}
