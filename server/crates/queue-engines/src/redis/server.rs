//! `ServerSettings`: what a server is, and what its settings promise.
//!
//! `appendfsync always` survives a power cut, and `no` the end of the process. `everysec` promises neither: while the
//! disk is slow, the server answers up to two seconds before it writes.

use std::collections::HashMap;

use ::redis::RedisResult;
use ::redis::aio::MultiplexedConnection;

use super::failure::{permanent, temporary};
use crate::health::Obstacle;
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
/// Other implementations of the protocol, by their field in `INFO`. Their scripts and their durability differ.
const IMITATIONS: [(&str, &str); 4] = [
    ("dragonfly_version", "Dragonfly"),
    ("garnet_version", "Garnet"),
    ("kvrocks_version", "Kvrocks"),
    ("pika_version", "Pika"),
];

/// Answers of `INFO` and `CONFIG GET`.
#[derive(Debug, Default)]
pub(super) struct ServerSettings {
    info: HashMap<String, String>,
    /// `None` if the server forbids `CONFIG GET`, as managed ones do.
    config: Option<HashMap<String, String>>,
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

    /// Returns what is left of `maxmemory`, if that is set.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        let limit: u64 = self.info("maxmemory").parse().ok()?;
        let used = self.info("used_memory").parse().ok()?;
        (limit > 0).then(|| limit.saturating_sub(used))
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
    pub(super) fn check(&self) -> Result<(), Obstacle> {
        if let Some((_, name)) = IMITATIONS
            .iter()
            .find(|(field, _)| self.info.contains_key(*field))
        {
            return Err(permanent(&format!(
                "it is {name}, on which Cleave cannot keep its guarantees; use Redis or Valkey"
            )));
        }
        let version = self.info("redis_version");
        if parse_version(version).is_some_and(|version| version < VERSION_MIN) {
            let (major, minor) = VERSION_MIN;
            return Err(permanent(&format!(
                "it has version {version}, and Cleave needs {major}.{minor} or later"
            )));
        }
        // Valkey has its own name for the field.
        let modes = [self.info("redis_mode"), self.info("server_mode")];
        if modes.contains(&"cluster") || self.info("cluster_enabled") == "1" {
            return Err(permanent(
                "it is part of a cluster, which spreads the keys of a queue over several servers; use a server with \
                 `cluster-enabled no`",
            ));
        }
        if modes.contains(&"sentinel") {
            return Err(permanent(
                "it is a Sentinel, which stores no messages; add the name of the master to the address: `?sentinel=NAME`",
            ));
        }
        if self.info("loading") == "1" {
            return Err(temporary("it is still loading its data"));
        }
        match self.info("role") {
            "slave" | "replica" => Err(temporary(&format!(
                "it is a replica of {}:{}, and accepts no messages",
                self.info("master_host"),
                self.info("master_port")
            ))),
            "active-replica" => Err(permanent(
                "it is KeyDB with several masters, which overwrite each other's messages; set `active-replica no`",
            )),
            _ => Ok(()),
        }
    }

    /// Returns the reason and the remedy if the server may delete messages.
    pub(super) fn eviction(&self) -> Option<String> {
        let policy = self.setting("maxmemory-policy")?;
        // These delete only keys that expire.
        (policy != "noeviction" && !policy.starts_with("volatile-")).then(|| {
            format!(
                "`maxmemory-policy` is `{policy}`, so it can delete messages when its memory is full; {}",
                set("maxmemory-policy", "noeviction")
            )
        })
    }

    /// Returns the promise of the server. `stated` is the durability in the URL.
    pub(super) fn guarantee(&self, address: String, stated: Option<Durability>) -> Guarantee {
        let (durability, advice) = match (self.durability(), stated) {
            (Some((read, advice)), stated) if stated.is_none_or(|stated| stated >= read) => (read, advice),
            (_, Some(Durability::Disk)) => (Durability::Disk, None),
            (_, Some(stated)) => (stated, Some("change `durability` in the URL".into())),
            (_, None) => (
                Durability::Memory,
                Some(
                    "the server forbids `CONFIG GET`, so `appendfsync` is unknown; allow it, such as with \
                     `ACL SETUSER NAME +config|get`, or state it with `?durability=disk` in the URL"
                        .into(),
                ),
            ),
        };
        let version = match self.info("valkey_version") {
            "" if self.info.contains_key("mvcc_depth") => format!("{} (KeyDB)", self.info("redis_version")),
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

    /// Returns the durability and the setting to change for a stronger one, or `None` if they cannot be read.
    fn durability(&self) -> Option<(Durability, Option<String>)> {
        if let Some(reason) = self.eviction() {
            return Some((Durability::Memory, Some(reason)));
        }
        let always = set("appendfsync", "always");
        if self.setting("appendonly")? != "yes" {
            let advice = format!(
                "{}, and the same with `appendfsync always`",
                set("appendonly", "yes")
            );
            return Some((Durability::Memory, Some(advice)));
        }
        let is_postponed = self.setting("no-appendfsync-on-rewrite") == Some("yes");
        Some(match self.setting("appendfsync")? {
            "always" if is_postponed => (Durability::Process, Some(set("no-appendfsync-on-rewrite", "no"))),
            "always" => (Durability::Disk, None),
            "no" => (Durability::Process, Some(always)),
            other => {
                let advice = format!(
                    "with `appendfsync {other}` it can respond before it writes; {always}; `no` is enough for `process`"
                );
                (Durability::Memory, Some(advice))
            }
        })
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
            Err(error) if matches!(error.code(), Some("NOPERM" | "ERR")) => return Ok(None),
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
            ("yes", "everysec", "no", Durability::Memory),
            ("yes", "no", "no", Durability::Process),
            ("no", "always", "no", Durability::Memory),
        ] {
            let config = [
                ("appendonly", appendonly),
                ("appendfsync", appendfsync),
                ("no-appendfsync-on-rewrite", postponed),
            ];
            let guarantee = settings("", &config).guarantee("host:6379".into(), None);
            assert_eq!(guarantee.durability, expected, "{config:?}");
            assert_eq!(guarantee.advice.is_none(), expected == Durability::Disk);
        }
    }

    #[test]
    fn stated_durability_never_exceeds_what_is_known() {
        for (info, stated, expected) in [
            ("aof_enabled:1", None, Durability::Memory),
            ("aof_enabled:1", Some(Durability::Process), Durability::Process),
            (
                "aof_enabled:1\nmaxmemory_policy:volatile-lru",
                Some(Durability::Disk),
                Durability::Disk,
            ),
            (
                "aof_enabled:1\nmaxmemory_policy:allkeys-lru",
                Some(Durability::Disk),
                Durability::Memory,
            ),
            ("aof_enabled:0", Some(Durability::Disk), Durability::Memory),
        ] {
            let managed = ServerSettings {
                config: None,
                ..settings(info, &[])
            };
            let guarantee = managed.guarantee("host:6379".into(), stated);
            assert_eq!(guarantee.durability, expected, "{info}");
        }
    }

    #[test]
    fn unsuitable_servers_are_refused_with_the_reason() {
        settings("", &[]).check().unwrap();
        for (info, expected) in [
            ("redis_version:6.0.16", "6.2"),
            ("redis_mode:cluster", "cluster-enabled"),
            ("server_mode:cluster", "cluster-enabled"),
            ("server_mode:sentinel", "Sentinel"),
            ("role:slave", "replica"),
            ("role:active-replica", "KeyDB"),
            ("dragonfly_version:df-v1.21.2", "Dragonfly"),
            ("redis_version:4.0.0\nkvrocks_version:2.9.0", "Kvrocks"),
            ("loading:1", "loading"),
        ] {
            let reason = settings(info, &[]).check().unwrap_err().reason();
            assert!(reason.contains(expected), "{info}: {reason}");
        }
    }
}
