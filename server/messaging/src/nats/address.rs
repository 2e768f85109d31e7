//! `Address`: the URL of a NATS server or cluster, with the settings of the engine in its query. Pure.
//!
//! `nats://USER:PASSWORD@HOST:PORT,HOST:PORT?NAME=VALUE&…`. A user without a password is a token. With `tls://`, the
//! connection is encrypted. As in the clients of NATS, each server can repeat the scheme and the user.

use std::path::PathBuf;

use protocol::url;

use crate::Durability;

/// Names of the settings in the query.
const SETTINGS: &str =
    "`name`, `replicas`, `max_bytes`, `domain`, `durability`, `monitor`, `ca`, `certificate` and `key`";
/// Advice for a URL that was split at the wrong place.
const ESCAPES: &str = "in a password, write `?` as %3F and `@` as %40";
/// Smallest `max_bytes` that has space for messages next to the reserve.
const BYTES_MAX_MIN: i64 = 1 << 20;

/// How the client proves its identity.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    None,
    Token(String),
    Password { user: String, password: String },
}

/// A parsed URL.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Address {
    /// URLs of the servers without credentials.
    pub servers: Vec<String>,
    pub credentials: Credentials,
    /// Prefix of streams and subjects, so that several installations can share a server.
    pub name: String,
    /// Number of servers that store each message. `None` keeps that of existing streams.
    pub replicas: Option<usize>,
    /// Maximum size of each stream. `None` keeps that of existing streams.
    pub bytes_max: Option<i64>,
    /// JetStream domain, with which a leaf node reaches the streams of other servers.
    pub domain: Option<String>,
    /// Durability that the user states, because it cannot be read.
    pub stated: Option<Durability>,
    /// `HOST:PORT` of the monitoring endpoint of each server.
    pub monitors: Vec<String>,
    /// Certificates of the authorities that the client trusts instead of those of the system.
    pub ca: Option<PathBuf>,
    /// Certificate and private key of the client.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Address {
    /// Parses a URL. The error never contains secrets.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (address, query) = text.split_once('?').unwrap_or((text, ""));
        let (servers, credentials) = parse_servers(address)?;
        let mut parsed = Self {
            servers,
            credentials,
            name: "cleave".to_owned(),
            replicas: None,
            bytes_max: None,
            domain: None,
            stated: None,
            monitors: Vec::new(),
            ca: None,
            identity: None,
        };
        let (mut certificate, mut key) = (None, None);
        let mut names = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = decode(value);
            if query.contains('@') && !SETTINGS.contains(&format!("`{name}`")) {
                // The name can be a part of a password.
                return Err(format!(
                    "the URL has an unknown setting; there are {SETTINGS}; {ESCAPES}"
                ));
            }
            if name != "monitor" && names.contains(&name) {
                return Err(format!("the URL has `{name}` twice; remove one"));
            }
            names.push(name);
            match name {
                "certificate" => certificate = Some(PathBuf::from(value)),
                "key" => key = Some(PathBuf::from(value)),
                name => parsed.set(name, value)?,
            }
        }
        parsed.identity = match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err("`certificate` and `key` are needed together".to_owned()),
        };
        Ok(parsed)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        match name {
            "name" | "domain" => {
                let is_valid =
                    |c: char| c.is_ascii_alphanumeric() || c == '-' || (c == '_' && name == "domain");
                if value.is_empty() || value.len() > 32 || !value.chars().all(is_valid) {
                    return Err(format!("`{name}` must have 1 to 32 letters, digits and `-`"));
                }
                match name {
                    "name" => self.name = value,
                    _ => self.domain = Some(value),
                }
            }
            "max_bytes" => {
                let bytes = parse_bytes(&value).filter(|bytes| *bytes >= BYTES_MAX_MIN);
                self.bytes_max =
                    Some(bytes.ok_or("`max_bytes` must be a size from 1MiB, such as 500MiB or 2GiB")?);
            }
            "replicas" => {
                let replicas = value
                    .parse::<usize>()
                    .ok()
                    .filter(|replicas| matches!(replicas, 1 | 3 | 5));
                self.replicas = Some(replicas.ok_or("`replicas` must be 1, 3 or 5")?);
            }
            "durability" => {
                let all = [Durability::Memory, Durability::Process, Durability::Disk];
                let stated = all.into_iter().find(|durability| durability.as_str() == value);
                self.stated = Some(stated.ok_or("`durability` must be `memory`, `process` or `disk`")?);
            }
            "monitor" => {
                if !value.split(',').all(|host| is_host(host) && host.contains(':')) {
                    return Err("`monitor` must be HOST:PORT; separate several with commas".to_owned());
                }
                self.monitors.extend(value.split(',').map(str::to_owned));
            }
            "creds" | "credentials" | "nkey" | "jwt" => {
                return Err(format!(
                    "`{name}` is not supported: use a password, a token or a client certificate instead of a credentials \
                     file or an NKey"
                ));
            }
            "ca" => self.ca = Some(PathBuf::from(value)),
            _ => {
                return Err(format!(
                    "the URL has the unknown setting `{name}`; there are {SETTINGS}"
                ));
            }
        }
        Ok(())
    }

    /// Returns the address without user name and password.
    pub(super) fn shown(&self) -> String {
        self.servers.join(",")
    }
}

/// Returns the URLs of the servers, and their common credentials.
fn parse_servers(text: &str) -> Result<(Vec<String>, Credentials), String> {
    let mut starts: Vec<usize> = (text
        .match_indices(",nats://")
        .chain(text.match_indices(",tls://")))
    .map(|(comma, _)| comma)
    .collect();
    starts.sort_unstable();
    let ranges = [0].into_iter().chain(starts.iter().map(|comma| comma + 1));
    let (mut servers, mut users) = (Vec::new(), Vec::new());
    for (start, end) in ranges.zip(starts.iter().copied().chain([text.len()])) {
        let (scheme, rest) = text[start..end].split_once("://").unwrap_or_default();
        if !matches!(scheme, "nats" | "tls") {
            return Err("the URL must begin with nats:// or tls://".to_owned());
        }
        // The last `@`, because a password can contain an unescaped one.
        let (user, hosts) = rest.rsplit_once('@').unwrap_or(("", rest));
        users.extend((!user.is_empty()).then_some(user));
        for host in hosts.trim_end_matches('/').split(',') {
            if !is_host(host) {
                return Err(format!(
                    "the URL needs a host, with a port up to 65535 and without a path or `#`; separate several with commas, \
                     such as nats://one,two:4223; {ESCAPES}"
                ));
            }
            servers.push(format!("{scheme}://{host}"));
        }
    }
    users.dedup();
    match users[..] {
        [] => Ok((servers, Credentials::None)),
        [user] => Ok((servers, parse_credentials(user))),
        _ => Err("the servers in the URL have different users or passwords; all need the same".to_owned()),
    }
}

/// Returns true for `HOST` and `HOST:PORT`.
fn is_host(text: &str) -> bool {
    let server = format!("nats://{text}").parse::<async_nats::ServerAddr>();
    !text.contains(['/', '#', '@']) && server.is_ok_and(|server| !server.host().is_empty())
}

fn parse_bytes(text: &str) -> Option<i64> {
    let units = [("MiB", 1 << 20), ("GiB", 1 << 30), ("", 1)];
    let (number, unit) = units
        .into_iter()
        .find_map(|(name, unit)| Some((text.strip_suffix(name)?, unit)))?;
    number.parse::<i64>().ok()?.checked_mul(unit)
}

fn parse_credentials(text: &str) -> Credentials {
    match text.split_once(':') {
        Some((user, password)) => Credentials::Password {
            user: decode(user),
            password: decode(password),
        },
        None => Credentials::Token(decode(text)),
    }
}

/// Decodes percent-encoding. Unlike in forms, a plus sign stands for itself.
fn decode(text: &str) -> String {
    url::decode(&text.replace('+', "%2B"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_servers_credentials_and_settings() {
        let url = "nats://me:p%40ss+w@rd@one,two:4223/?name=shop&replicas=3&durability=disk";
        let address = Address::parse(url).unwrap();
        assert_eq!(address.servers, ["nats://one", "nats://two:4223"]);
        assert_eq!(address.shown(), "nats://one,nats://two:4223");
        let expected = Credentials::Password {
            user: "me".into(),
            password: "p@ss+w@rd".into(),
        };
        assert!(address.credentials == expected);
        assert_eq!(
            (address.name.as_str(), address.replicas, address.stated),
            ("shop", Some(3), Some(Durability::Disk))
        );
        let url = "tls://t0ken@host?monitor=a:8222,b:8222&ca=/etc/ca.pem&certificate=c&key=k";
        let token = Address::parse(url).unwrap();
        assert!(token.credentials == Credentials::Token("t0ken".into()));
        assert_eq!(token.monitors, ["a:8222", "b:8222"]);
        assert_eq!(token.identity, Some(("c".into(), "k".into())));
        let url = "nats://me:pw@one,tls://me:pw@[::1]:4223,three?max_bytes=2GiB&domain=my_hub";
        let list = Address::parse(url).unwrap();
        assert_eq!(list.servers, ["nats://one", "tls://[::1]:4223", "tls://three"]);
        assert!(list.credentials == parse_credentials("me:pw"));
        assert_eq!(
            (list.bytes_max, list.domain.as_deref()),
            (Some(2 << 30), Some("my_hub"))
        );
    }

    #[test]
    fn errors_name_the_remedy_without_secrets() {
        for (text, part) in [
            ("redis://host", "nats://"),
            ("nats://me:secret@", "needs a host"),
            ("nats://me:secret@host?replicas=2", "1, 3 or 5"),
            ("nats://me:secret@host?durability=paper", "`disk`"),
            ("nats://host?tls_first=secret", "`tls_first`; there are `name`"),
            ("nats://host?creds=secret", "credentials file"),
            ("nats://me:1?secret@host", "%3F"),
            ("nats://me:secret?x@host", "%3F"),
            ("nats://me:secret@host:99999", "port"),
            ("nats://host/secret", "path"),
            ("nats://host#secret", "`#`"),
            ("nats://a:secret@one,nats://b:secret@two", "different users"),
            ("nats://host?name=a&name=b", "twice"),
            ("nats://host?monitor=http://host:8222", "HOST:PORT"),
            ("nats://host?max_bytes=1000", "1MiB"),
            ("nats://host?name=a.b", "`name`"),
            ("nats://host?key=k", "together"),
        ] {
            let Err(reason) = Address::parse(text) else {
                panic!("{text} is accepted");
            };
            assert!(
                reason.contains(part) && !reason.contains("secret"),
                "{text}: {reason}"
            );
        }
    }
}
