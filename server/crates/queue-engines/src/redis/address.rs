//! `Address`: the URL of a server or of its Sentinels, with the settings of the engine in its query. Pure.
//!
//! `redis://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE&…`. As for `redis-cli`, a text without `:` before the `@` is the
//! password. With `rediss://`, connections are encrypted. Errors never contain a value of the URL.

use std::path::PathBuf;

use ::redis::RedisConnectionInfo;
use cleave_protocol::url;

use crate::Durability;
use crate::address::InvalidAddress::{self, Rule};
use crate::address::{Credentials, DEFAULT_NAME, Host, PasswordScope, Syntax};

const SYNTAX: Syntax = Syntax {
    schemes: &[["redis", "rediss"], ["valkey", "valkeys"]],
    default_port: 6379,
    has_path: true,
    settings: &["name", "sentinel", "sentinel_user", "sentinel_password"],
};

/// A parsed URL. `Debug` shows no password.
#[derive(Debug)]
pub(super) struct Address {
    /// The server, or at least one Sentinel.
    pub hosts: Vec<Host>,
    /// User, password and database on the server.
    pub login: RedisConnectionInfo,
    /// Prefix of keys and channels, so that several installations can share a server.
    pub name: String,
    /// Durability that the user states, because it cannot be read.
    pub stated: Option<Durability>,
    /// Name of the master, if the hosts are Sentinels.
    pub master: Option<String>,
    pub sentinel_login: Option<RedisConnectionInfo>,
    pub is_encrypted: bool,
    pub password_scope: PasswordScope,
    /// Certificates of the authorities that the client trusts instead of those of the system.
    pub ca: Option<PathBuf>,
    /// Certificate and private key of the client.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Address {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidAddress> {
        let address = crate::address::Address::parse(text, &SYNTAX)?;
        address.check_tls()?;
        let database = match address.path.as_str() {
            "" => Ok(0),
            path => path.parse::<u32>(),
        };
        let database =
            database.map_err(|_| Rule("the path must be the number of a database, such as `/1`"))?;
        let server_login = match &address.credentials {
            Credentials::None => login("", ""),
            Credentials::Token(password) => login("", password),
            Credentials::Password { user, password } => login(user, password),
        };
        let master = address.setting("sentinel").map(str::to_owned);
        let sentinel_login = match (
            address.setting("sentinel_user"),
            address.setting("sentinel_password"),
        ) {
            (None, None) => None,
            _ if master.is_none() => {
                return Err(Rule(
                    "`sentinel_user` and `sentinel_password` need `sentinel=NAME`",
                ));
            }
            (user, password) => Some(login(user.unwrap_or_default(), password.unwrap_or_default())),
        };
        if master.is_none() && address.hosts.len() > 1 {
            return Err(Rule(
                "several hosts must be Sentinels, with `?sentinel=NAME`; Redis Cluster is not supported",
            ));
        }
        Ok(Self {
            login: server_login.set_db(database.into()),
            name: address.name()?,
            master,
            sentinel_login,
            hosts: address.hosts,
            stated: address.stated,
            is_encrypted: address.is_encrypted,
            password_scope: address.password_scope,
            ca: address.ca,
            identity: address.identity,
        })
    }

    /// Returns what tells the data of this address from others, without user name and password.
    pub(super) fn shown(&self) -> String {
        let hosts: Vec<String> = self.hosts.iter().map(Host::to_string).collect();
        let path = match self.login.db() {
            0 => hosts.join(","),
            database => format!("{}/{database}", hosts.join(",")),
        };
        let master = self.master.clone().map(|master| ("sentinel", master));
        let name = (self.name != DEFAULT_NAME).then(|| ("name", self.name.clone()));
        url::with_query(&path, &master.into_iter().chain(name).collect::<Vec<_>>())
    }
}

fn login(user: &str, password: &str) -> RedisConnectionInfo {
    let anonymous = RedisConnectionInfo::default();
    match (user, password) {
        ("", "") => anonymous,
        ("", _) => anonymous.set_password(password),
        _ => anonymous.set_username(user).set_password(password),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_mean_the_same_as_for_redis_cli() {
        for (credentials, user, password) in [
            ("", None, None),
            (":@", None, None),
            ("secret@", None, Some("secret")),
            (":p%2Fa+s@s@", None, Some("p/a+s@s")),
            ("me:a:b@", Some("me"), Some("a:b")),
            ("me:@", Some("me"), Some("")),
        ] {
            let login = Address::parse(&format!("redis://{credentials}host"))
                .unwrap()
                .login;
            assert_eq!((login.username(), login.password()), (user, password));
        }
    }

    #[test]
    fn shown_address_has_no_credentials() {
        for (url, shown) in [
            ("redis://me:secret@host/", "host:6379"),
            ("valkeys://secret@[::1]:7000/2?name=cleave", "[::1]:7000/2"),
            (
                "redis://:secret@a:1,b:2?name=shop&sentinel=main&sentinel_password=secret",
                "a:1,b:2?sentinel=main&name=shop",
            ),
        ] {
            let address = Address::parse(url).unwrap();
            assert_eq!(address.shown(), shown);
            assert!(!format!("{address:?}").contains("secret"), "{address:?}");
        }
    }

    #[test]
    fn errors_name_the_cause_without_secrets() {
        for (url, cause) in [
            ("nats://host", "redis://"),
            ("redis://me:secret@", "host is missing"),
            ("redis://me:secret", "port"),
            ("redis://host:70000", "port"),
            ("redis://::1", "IPv6"),
            ("redis://me:a/secret@host", "%2F"),
            ("redis://me:a#secret@host", "%23"),
            ("redis://me:a?secret=b@host", "%3F"),
            ("rediss://host#insecure", "fragment"),
            ("redis://host/secret", "database"),
            ("redis://host/-1", "database"),
            ("redis://host?password=secret", "`password` is unknown"),
            ("redis://host?ssl=true", "`ssl` is unknown"),
            ("redis://host?sentinel=a&sentinel_password=a&secret", "%26"),
            ("redis://host?name=a&name=b", "one value"),
            ("redis://host?name=", "one value"),
            ("redis://host?name=a:b", "`name`"),
            ("redis://host?durability=paper", "`disk`"),
            ("redis://a,b", "Sentinels"),
            ("redis://host?sentinel_password=secret", "`sentinel=NAME`"),
            ("redis://host?ca=file", "rediss://"),
            ("rediss://host?key=file", "together"),
        ] {
            let reason = Address::parse(url).unwrap_err().to_string();
            assert!(
                reason.contains(cause) && !reason.contains("secret"),
                "{url}: {reason}"
            );
        }
    }
}
