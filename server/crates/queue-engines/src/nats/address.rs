//! `Address`: the URL of a NATS server or cluster, with the settings of the engine in its query. Pure.
//!
//! `nats://USER:PASSWORD@HOST:PORT,HOST:PORT?NAME=VALUE&…`. A user without a password is a token. With `tls://`, the
//! connection is encrypted. As in the clients of NATS, each server can repeat the scheme and the user.

use std::path::PathBuf;

use crate::Durability;
pub(super) use crate::address::Credentials;
use crate::address::InvalidAddress::{self, Rule};
use crate::address::{Host, PasswordScope, Syntax, is_word};

const SYNTAX: Syntax = Syntax {
    schemes: &[["nats", "tls"]],
    default_port: 4222,
    has_path: false,
    settings: &["name", "replicas", "max_bytes", "domain", "monitor"],
};
/// Settings of other clients for credentials files and NKeys.
const UNSUPPORTED: [&str; 4] = ["creds", "credentials", "nkey", "jwt"];

/// A parsed URL.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Address {
    /// URLs of the servers without credentials.
    pub servers: Vec<String>,
    pub credentials: Credentials,
    /// True if the credentials must not go to the further servers that a cluster names.
    pub stays_on_loopback: bool,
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
    pub(super) fn parse(text: &str) -> Result<Self, InvalidAddress> {
        let text = text.trim_end();
        let (list, query) = text.split_once('?').unwrap_or((text, ""));
        let mut parts = Vec::new();
        let mut servers = Vec::new();
        let mut credentials = Credentials::None;
        let mut parse = |url: &str| {
            let address =
                crate::address::Address::parse(&format!("{url}?{query}"), &SYNTAX).map_err(explain)?;
            let hosts = address.written_hosts.split(',');
            servers.extend(hosts.map(|host| format!("{}://{host}", address.scheme())));
            if credentials == Credentials::None {
                credentials = address.credentials.clone();
            } else if address.credentials != Credentials::None && address.credentials != credentials {
                return Err(Rule(
                    "the servers in the URL have different users or passwords; all need the same",
                ));
            }
            parts.push(address.clone());
            Ok(address)
        };
        let mut start = 0;
        for (comma, _) in list.match_indices(',') {
            let next = &list[comma + 1..];
            if next.starts_with("nats://") || next.starts_with("tls://") {
                parse(&list[start..comma])?;
                start = comma + 1;
            }
        }
        let address = parse(&list[start..])?;

        let has_credentials = credentials != Credentials::None;
        if has_credentials {
            parts.iter().try_for_each(|part| part.check_password_scope())?;
        }
        let is_local = parts
            .iter()
            .any(|part| part.password_scope != PasswordScope::AnyHost);

        let domain = address.setting("domain");
        if domain.is_some_and(|domain| !is_word(domain, "-_")) {
            return Err(Rule("`domain` must have 1 to 32 letters, digits, `-` and `_`"));
        }
        let monitors = address
            .setting("monitor")
            .into_iter()
            .flat_map(|hosts| hosts.split(','));
        Ok(Self {
            servers,
            credentials,
            stays_on_loopback: has_credentials && is_local,
            name: address.name()?,
            replicas: address.setting("replicas").map(parse_replicas).transpose()?,
            bytes_max: address.size("max_bytes")?,
            domain: domain.map(str::to_owned),
            monitors: monitors.map(parse_monitor).collect::<Result<_, _>>()?,
            stated: address.stated,
            ca: address.ca,
            identity: address.identity,
        })
    }

    /// Returns the address without user name and password.
    pub(super) fn shown(&self) -> String {
        self.servers.join(",")
    }
}

fn explain(error: InvalidAddress) -> InvalidAddress {
    match error {
        InvalidAddress::Unknown { name, .. } if UNSUPPORTED.contains(&name.as_str()) => Rule(
            "a credentials file or an NKey is not supported; use a password, a token or a client certificate",
        ),
        other => other,
    }
}

fn parse_monitor(text: &str) -> Result<String, InvalidAddress> {
    // There is no default port, and 0 is refused.
    let host = Host::parse(text, 0).map(|host| host.to_string());
    host.map_err(|_| Rule("`monitor` must be HOST:PORT; separate several with commas"))
}

fn parse_replicas(text: &str) -> Result<usize, InvalidAddress> {
    let replicas = text.parse().ok().filter(|replicas| matches!(replicas, 1 | 3 | 5));
    replicas.ok_or(Rule("`replicas` must be 1, 3 or 5"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_servers_credentials_and_settings() {
        let url = "nats://me:p%40ss+w@rd@one,two:4223/?name=shop&replicas=3&durability=disk&tls=off";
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
        assert_eq!(
            Address::parse("nats://one:4222\n").unwrap().servers,
            ["nats://one:4222"]
        );
        let url = "tls://t0ken@host?monitor=a:8222,b:8222&ca=/etc/ca.pem&certificate=c&key=k";
        let token = Address::parse(url).unwrap();
        assert!(token.credentials == Credentials::Token("t0ken".into()));
        assert_eq!(token.monitors, ["a:8222", "b:8222"]);
        assert_eq!(token.identity, Some(("c".into(), "k".into())));
        let url = "nats://me:pw@localhost,tls://me:pw@[::1]:4223,three?max_bytes=2GiB&domain=my_hub";
        let list = Address::parse(url).unwrap();
        assert_eq!(
            list.servers,
            ["nats://localhost", "tls://[::1]:4223", "tls://three"]
        );
        assert!(list.stays_on_loopback && !token.stays_on_loopback);
        assert!(
            matches!(&list.credentials, Credentials::Password { user, password } if user == "me" && password == "pw")
        );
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
            ("tls://me:secret@host?replicas=2", "1, 3 or 5"),
            ("nats://me:secret@host?durability=paper", "`disk`"),
            (
                "nats://host?tls_first=secret",
                "`tls_first` is unknown; there are `name`",
            ),
            ("nats://secret@host", "tls=off"),
            ("nats://one,tls://me:secret@two", "tls=off"),
            ("nats://host?creds=secret", "credentials file"),
            ("nats://me:1?secret@host", "%3F"),
            ("nats://me:secret?x@host", "%3F"),
            ("nats://me:secret@host:99999", "port"),
            ("nats://host/secret", "path"),
            ("nats://host:4222/secret", "path"),
            ("nats://host?name", "no `=`"),
            ("nats://host#secret", "`#`"),
            ("nats://a:secret@one,nats://b:secret@two", "different users"),
            ("nats://host?name=a&name=b", "one value"),
            ("nats://host?monitor=http://host:8222", "HOST:PORT"),
            ("nats://host?max_bytes=1000", "1MiB"),
            ("nats://host?name=a.b", "`name`"),
            ("nats://host?key=k", "together"),
        ] {
            let Err(reason) = Address::parse(text) else {
                panic!("{text} is accepted");
            };
            let reason = reason.to_string();
            assert!(
                reason.contains(part) && !reason.contains("secret"),
                "{text}: {reason}"
            );
        }
    }
}
