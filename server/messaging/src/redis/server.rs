//! `ServerSettings`: what a server is, and what its settings promise.
//!
//! `appendfsync always` survives a power cut, and `everysec` the end of the process. Everything else counts as memory
//! only. Replication is asynchronous, so a failover can lose the newest messages whatever the settings are.

use std::collections::HashMap;

use ::redis::RedisResult;
use ::redis::aio::MultiplexedConnection;

use crate::{Durability, EngineKind, Guarantee};

/// Settings that decide about the durability.
const NAMES: [&str; 5] = [
    "appendonly",
    "appendfsync",
    "no-appendfsync-on-rewrite",
    "maxmemory-policy",
    "min-replicas-to-write",
];
/// Oldest supported version.
const VERSION_MIN: (u32, u32) = (6, 2);

/// Answers of `INFO` and `CONFIG GET`.
#[derive(Debug, Default)]
pub(super) struct ServerSettings {
    info: HashMap<String, String>,
    /// `None` if the server forbids `CONFIG GET`, as managed ones do.
    config: Option<HashMap<String, String>>,
}

/// Reason why a server cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unsuitable {
    /// It can pass without help.
    Now(String),
    Always(String),
}

impl ServerSettings {
    pub(super) async fn read(connection: &mut MultiplexedConnection) -> RedisResult<Self> {
        let info: String = ::redis::cmd("INFO").query_async(connection).await?;
        Ok(Self {
            info: parse_info(&info),
            config: read_config(connection).await?,
        })
    }

    fn info(&self, name: &str) -> &str {
        self.info.get(name).map_or("", String::as_str)
    }

    /// Returns a setting. Some are also known without `CONFIG GET`.
    fn setting(&self, name: &str) -> Option<&str> {
        let configured = self.config.as_ref().and_then(|config| config.get(name));
        if let Some(value) = configured {
            return Some(value);
        }
        match name {
            "appendonly" => match self.info("aof_enabled") {
                "1" => Some("yes"),
                "0" => Some("no"),
                _ => None,
            },
            "maxmemory-policy" => self.info.get("maxmemory_policy").map(String::as_str),
            _ => None,
        }
    }

    /// Returns an error with the reason if the server cannot be used.
    pub(super) fn check(&self) -> Result<(), Unsuitable> {
        let version = self.info("redis_version");
        if parse_version(version).is_some_and(|version| version < VERSION_MIN) {
            let (major, minor) = VERSION_MIN;
            return Err(Unsuitable::Always(format!(
                "it has version {version}, and Cleave needs {major}.{minor} or later"
            )));
        }
        match self.info("redis_mode") {
            "cluster" => {
                return Err(Unsuitable::Always(
                    "it is part of a cluster, which spreads the keys of a queue over several servers; use a server \
                     with `cluster-enabled no`"
                        .into(),
                ));
            }
            "sentinel" => {
                return Err(Unsuitable::Always(
                    "it is a Sentinel, which stores no messages; add the name of the master to the address: `?sentinel=NAME`".into(),
                ));
            }
            _ => {}
        }
        if self.info("loading") == "1" {
            return Err(Unsuitable::Now("it is still loading its data".into()));
        }
        if self.info("role") == "slave" {
            return Err(Unsuitable::Now(
                "it is a replica, which accepts no messages".into(),
            ));
        }
        match self.setting("maxmemory-policy") {
            None | Some("noeviction") => Ok(()),
            Some(policy) => Err(Unsuitable::Always(format!(
                "`maxmemory-policy` is `{policy}`, so it can delete messages when its memory is full; {}",
                set("maxmemory-policy", "noeviction")
            ))),
        }
    }

    /// Returns the promise of the server.
    pub(super) fn guarantee(&self, address: String) -> Guarantee {
        let (durability, advice) = self.durability();
        let version = match self.info("valkey_version") {
            "" => self.info("redis_version").to_owned(),
            version => format!("{version} (Valkey)"),
        };
        let settings = NAMES.iter().map(|name| {
            let value = self.setting(name).unwrap_or("unknown");
            ((*name).to_owned(), value.to_owned())
        });
        Guarantee {
            engine: EngineKind::Redis,
            address,
            version,
            durability,
            settings: settings.collect(),
            advice,
            keeps_done: true,
        }
    }

    /// Returns the durability, and the setting to change for a stronger one.
    fn durability(&self) -> (Durability, Option<String>) {
        if self.setting("appendonly") != Some("yes") {
            let advice = format!(
                "{}, and the same with `appendfsync always`",
                set("appendonly", "yes")
            );
            return (Durability::Memory, Some(advice));
        }
        let is_postponed = self.setting("no-appendfsync-on-rewrite") == Some("yes");
        match self.setting("appendfsync") {
            Some("always") if is_postponed => {
                (Durability::Process, Some(set("no-appendfsync-on-rewrite", "no")))
            }
            Some("always") => (Durability::Disk, None),
            Some("everysec") => (Durability::Process, Some(set("appendfsync", "always"))),
            Some(_) => (Durability::Memory, Some(set("appendfsync", "always"))),
            None => (
                Durability::Memory,
                Some(
                    "the server forbids `CONFIG GET`, so `appendfsync` is unknown; allow it, such as with \
                     `ACL SETUSER NAME +config|get`, or require only `memory`"
                        .into(),
                ),
            ),
        }
    }
}

/// Returns the command that changes a setting.
fn set(name: &str, value: &str) -> String {
    format!("run `redis-cli CONFIG SET {name} {value}`, and `redis-cli CONFIG REWRITE` to keep it")
}

/// Returns the settings, or `None` if the server forbids reading them.
async fn read_config(connection: &mut MultiplexedConnection) -> RedisResult<Option<HashMap<String, String>>> {
    let mut config = HashMap::new();
    for name in NAMES {
        // Older versions accept only one name.
        let mut command = ::redis::cmd("CONFIG");
        command.arg("GET").arg(name);
        let values: RedisResult<HashMap<String, String>> = command.query_async(connection).await;
        match values {
            Ok(values) => config.extend(values),
            Err(error) if error.code().is_some() => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Ok(Some(config))
}

/// Parses lines like `role:master`.
fn parse_info(text: &str) -> HashMap<String, String> {
    text.lines()
        .filter_map(|line| line.trim_end().split_once(':'))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Returns the first two numbers of a version.
fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    const INFO: &str = "# Server\r\nredis_version:7.2.4\r\nredis_mode:standalone\r\nrole:master\r\n";

    fn settings(info: &str, config: &[(&str, &str)]) -> ServerSettings {
        let config = config.iter();
        ServerSettings {
            info: parse_info(&format!("{INFO}{info}")),
            config: Some(
                config
                    .map(|(name, value)| ((*name).into(), (*value).into()))
                    .collect(),
            ),
        }
    }

    #[test]
    fn durability_follows_from_the_weakest_setting() {
        for (appendonly, appendfsync, postponed, expected) in [
            ("yes", "always", "no", Durability::Disk),
            ("yes", "always", "yes", Durability::Process),
            ("yes", "everysec", "no", Durability::Process),
            ("yes", "no", "no", Durability::Memory),
            ("no", "always", "no", Durability::Memory),
        ] {
            let config = [
                ("appendonly", appendonly),
                ("appendfsync", appendfsync),
                ("no-appendfsync-on-rewrite", postponed),
            ];
            let guarantee = settings("", &config).guarantee("host:6379".into());
            assert_eq!(guarantee.durability, expected, "{config:?}");
            assert_eq!(guarantee.advice.is_none(), expected == Durability::Disk);
        }
    }

    #[test]
    fn forbidden_settings_promise_nothing() {
        let managed = ServerSettings {
            config: None,
            ..settings("aof_enabled:1\r\nmaxmemory_policy:allkeys-lru\r\n", &[])
        };
        let guarantee = managed.guarantee("host:6379".into());
        assert_eq!(guarantee.durability, Durability::Memory);
        assert!(guarantee.advice.unwrap().contains("CONFIG GET"));
        assert!(matches!(managed.check(), Err(Unsuitable::Always(reason)) if reason.contains("noeviction")));
    }

    #[test]
    fn unsuitable_servers_are_refused_with_the_reason() {
        assert_eq!(
            settings("", &[("maxmemory-policy", "noeviction")]).check(),
            Ok(())
        );
        for (info, expected) in [
            ("redis_version:6.0.16", "6.2"),
            ("redis_mode:cluster", "cluster-enabled"),
            ("redis_mode:sentinel", "Sentinel"),
            ("role:slave", "replica"),
            ("loading:1", "loading"),
        ] {
            let (Unsuitable::Now(reason) | Unsuitable::Always(reason)) =
                settings(info, &[]).check().unwrap_err();
            assert!(reason.contains(expected), "{info}: {reason}");
        }
    }
}
