//! `EngineAddress`: the engine of a queue as written in `cleave.toml`.

use cleave_common::address::Address;
use cleave_common::environment;
use cleave_protocol::{InvalidInput, invalid};
use cleave_queue_engines::EngineKind;

/// URL schemes with their engines.
const SCHEMES: [(&str, EngineKind); 10] = [
    ("redis", EngineKind::Redis),
    ("rediss", EngineKind::Redis),
    ("valkey", EngineKind::Redis),
    ("valkeys", EngineKind::Redis),
    ("postgres", EngineKind::Postgres),
    ("postgresql", EngineKind::Postgres),
    ("nats", EngineKind::Nats),
    ("tls", EngineKind::Nats),
    ("zookeeper", EngineKind::ZooKeeper),
    ("zookeepers", EngineKind::ZooKeeper),
];

/// Settings of URLs that select a store. All others are credentials, limits or properties of the connection.
const PLACE_SETTINGS: [&str; 8] = [
    "name", "sentinel", "domain", "host", "hostaddr", "port", "dbname", "user",
];

/// Value of the key `engine`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum EngineAddress {
    /// `sqlite`: a file in the data directory.
    #[default]
    Sqlite,
    /// URL of a server.
    Url(EngineUrl),
    /// `env:NAME`: the variable has one of the other values.
    Variable(String),
}

impl EngineAddress {
    /// Parses the value. The error never contains it.
    pub fn parse(text: &str) -> Result<Self, InvalidInput> {
        if let Some(name) = text.strip_prefix("env:") {
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            return if !name.is_empty() && name.chars().all(is_name) {
                Ok(Self::Variable(name.to_owned()))
            } else {
                Err(invalid!(
                    "write `env:` and the name of a variable, such as `env:QUEUE_URL`"
                ))
            };
        }
        if text == "sqlite" {
            return Ok(Self::Sqlite);
        }
        let scheme = text.split_once("://").map(|(scheme, _)| scheme);
        let known = SCHEMES.iter().find(|(known, _)| Some(*known) == scheme);
        let (_, kind) = known.ok_or(
            "not an engine; write `sqlite`, a URL with redis://, rediss://, postgres://, nats://, tls:// or zookeeper://, or \
             `env:NAME` for a variable with the URL",
        )?;
        Ok(Self::Url(EngineUrl {
            kind: *kind,
            address: Address::new(text),
        }))
    }

    /// Returns the value as it is written, with its secrets.
    pub(super) fn as_written(&self) -> String {
        match self {
            Self::Sqlite => "sqlite".to_owned(),
            Self::Url(url) => url.as_str().to_owned(),
            Self::Variable(name) => format!("env:{name}"),
        }
    }

    /// Returns the value for people, without secrets.
    pub fn shown(&self) -> String {
        match self {
            Self::Url(url) => url.address.to_string(),
            _ => self.as_written(),
        }
    }

    /// Returns the address as it is [shown](Self::shown).
    pub(super) fn without_password(&self) -> Self {
        match self {
            Self::Url(url) => Self::Url(EngineUrl {
                kind: url.kind,
                address: Address::new(&self.shown()),
            }),
            other => other.clone(),
        }
    }

    /// Returns true if a placeholder stands for its password.
    pub(super) fn lacks_password(&self) -> bool {
        self.as_written().contains('…') && *self == self.without_password()
    }

    /// Returns the scheme, hosts and database of a server, without user and settings. Returns `None` for SQLite.
    pub fn server(&self) -> Option<String> {
        let url = match self.resolve() {
            Ok(url) => url?,
            // Only the environment of the node has the variable.
            Err(_) => return Some(self.shown()),
        };
        let (scheme, _) = url.as_str().split_once("://")?;
        let address = url
            .address
            .hosts_and_path()
            .filter(|(hosts, _)| !hosts.is_empty());
        let (hosts, path) = address.unwrap_or_default();
        Some(format!("{scheme}://{hosts}{path}"))
    }

    /// Returns true if both values differ at most in passwords and limits. Only the ids of the stores can tell whether other
    /// spellings lead to the same one.
    pub fn is_same(&self, other: &Self) -> bool {
        let place = |address: &Self| address.resolve().map(|url| url.as_ref().map(EngineUrl::place));
        self == other || matches!((place(self), place(other)), (Ok(one), Ok(other)) if one == other)
    }

    /// Returns the URL of a Postgres server, or the reason why this is none. Reads the variable if there is one.
    pub fn postgres_url(&self) -> Result<EngineUrl, InvalidInput> {
        let url = self.resolve()?.filter(|url| url.kind == EngineKind::Postgres);
        url.ok_or_else(|| invalid!("only Postgres can be used here; write `postgres://USER@HOST/DATABASE`"))
    }

    /// Returns the URL, or `None` for SQLite. Reads the variable if there is one.
    pub(super) fn resolve(&self) -> Result<Option<EngineUrl>, InvalidInput> {
        let named = match self {
            Self::Variable(name) => {
                let text = environment::read(name)
                    .map_err(|reason| invalid!("cannot read its environment variable: {reason}"))?;
                Self::parse(&text)
                    .map_err(|reason| invalid!("the environment variable `{name}`: {reason}"))?
            }
            other => other.clone(),
        };
        match named {
            Self::Sqlite => Ok(None),
            Self::Url(url) => Ok(Some(url)),
            Self::Variable(_) => Err(invalid!(
                "the environment variable names another one; set it to the URL of the engine"
            )),
        }
    }
}

/// URL of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineUrl {
    kind: EngineKind,
    address: Address,
}

impl EngineUrl {
    pub(super) fn kind(&self) -> EngineKind {
        self.kind
    }

    /// Returns the complete URL, only for the driver.
    pub fn as_str(&self) -> &str {
        self.address.expose()
    }

    /// Returns the parts that select a store, for comparisons. They can include a token.
    pub(super) fn place(&self) -> Vec<String> {
        let text = self.as_str();
        let Some(((hosts, path), (_, rest))) = self.address.hosts_and_path().zip(text.split_once("://"))
        else {
            return vec![text.to_owned()];
        };
        let path = path.trim_end_matches('/');

        // The user selects the account in NATS, and the default database in Postgres.
        let has_own_store =
            self.kind == EngineKind::Nats || (self.kind == EngineKind::Postgres && path.is_empty());
        let credentials = rest
            .rsplit_once('@')
            .filter(|_| has_own_store)
            .unwrap_or_default()
            .0;
        let user = credentials.split(':').next().unwrap_or_default();

        let query = rest.split_once('?').unwrap_or_default().1;
        let selects = |setting: &&str| {
            setting
                .split_once('=')
                .is_some_and(|(name, _)| PLACE_SETTINGS.contains(&name))
        };
        let mut settings: Vec<_> = query.split('&').filter(selects).collect();
        settings.sort_unstable();

        let parts = [user, hosts, path].into_iter().chain(settings).map(str::to_owned);
        parts.chain([self.kind.to_string()]).collect()
    }

    /// Returns the engine with its hosts: `Redis at localhost:6379`.
    pub(super) fn server(&self) -> String {
        match self.hosts() {
            "" => self.kind.to_string(),
            hosts => format!("{} at {hosts}", self.kind),
        }
    }

    /// Returns the hosts, or an empty text if they cannot be told from the password.
    pub(super) fn hosts(&self) -> &str {
        self.address.hosts_and_path().unwrap_or_default().0
    }

    /// Replaces the secrets in a text of a driver.
    pub fn hide_secrets(&self, text: &str) -> String {
        self.address.hide_secrets(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> EngineUrl {
        EngineAddress::parse(text).unwrap().resolve().unwrap().unwrap()
    }

    #[test]
    fn scheme_selects_the_engine() {
        assert_eq!(url("rediss://host:1").kind(), EngineKind::Redis);
        assert_eq!(url("postgresql://host/db").kind(), EngineKind::Postgres);
        assert_eq!(url("tls://host").kind(), EngineKind::Nats);
        assert_eq!(EngineAddress::parse("sqlite").unwrap().resolve(), Ok(None));
        for wrong in [
            "",
            "redis",
            "amqp://u:secret@host",
            "REDIS://host",
            "env:",
            "env:A B",
        ] {
            let reason = EngineAddress::parse(wrong).unwrap_err().reason;
            assert!(!reason.contains("secret"), "{reason}");
        }
        let unset = EngineAddress::parse("env:CLEAVE_TEST_VARIABLE_THAT_IS_NOT_SET").unwrap();
        assert!(unset.resolve().unwrap_err().reason.contains("is not set"));
    }

    #[test]
    fn passwords_and_limits_select_no_other_store() {
        for (one, other, is_same) in [
            ("redis://:old@host", "valkey://me:new@host/", true),
            (
                "nats://me:old@host?name=a",
                "nats://me:new@host?max_bytes=1GiB&name=a",
                true,
            ),
            (
                "postgres://me@host/db",
                "postgres://you@host/db?password=new",
                true,
            ),
            ("redis://host", "redis://host/1", false),
            ("redis://host", "redis://host?name=shop", false),
            ("redis://host", "nats://host", false),
            ("nats://me:pw@host", "nats://you:pw@host", false),
            ("postgres://me@host", "postgres://you@host", false),
            ("postgres://host?dbname=a", "postgres://host?dbname=b", false),
        ] {
            assert_eq!(url(one).place() == url(other).place(), is_same, "{one} {other}");
        }
    }

    #[test]
    fn shown_address_has_no_secrets() {
        let shown = |text: &str| EngineAddress::parse(text).unwrap().shown();
        assert_eq!(shown("redis://me:hunter2@host/1"), "redis://me:…@host/1");
        assert_eq!(shown("valkey://hunter2@host"), "valkey://…@host");
        assert_eq!(shown("redis://me:hun?ter2@host"), "redis://…");
        assert_eq!(shown("nats://t0ken@host"), "nats://…@host");
        for text in [
            "sqlite",
            "env:QUEUE_URL",
            "redis://host?sentinel=main",
            "postgres://postgres@host/postgres",
        ] {
            assert_eq!(shown(text), text);
        }
    }

    #[test]
    fn texts_never_show_secrets() {
        for (text, secrets) in [
            ("redis://:p%40ss@host:1/0", vec!["p%40ss", "p@ss"]),
            ("redis://host?sentinel_password=a+b%21", vec!["a+b!"]),
            ("nats://t0ken@host", vec!["t0ken"]),
            ("redis://me:p@ssw0rd@host", vec!["p@ssw0rd"]),
            (
                "postgres://me:hunter2@host/db?password=hunter3",
                vec!["hunter2", "hunter3"],
            ),
        ] {
            let url = url(text);
            let message = url.hide_secrets(&format!("cannot reach {text}: {} refused", secrets.join(" ")));
            let shown = format!("{message} {url:?}");
            assert!(secrets.iter().all(|secret| !shown.contains(secret)), "{shown}");
            assert!(shown.contains("refused"), "{shown}");
        }
        let refused = "redis://host refused";
        assert_eq!(url("redis://host").hide_secrets(refused), refused);
    }

    #[test]
    fn server_has_only_the_hosts() {
        for (text, server) in [
            ("redis://host:1", "Redis at host:1"),
            ("postgres://me:p@ss@host/db", "Postgres at host"),
            ("nats://t0ken@one,two:2?name=shop", "NATS JetStream at one,two:2"),
            ("redis://me:pa/ss@host", "Redis"),
            ("redis://me:pa?ss@host", "Redis"),
        ] {
            assert_eq!(url(text).server(), server);
        }
    }
}
