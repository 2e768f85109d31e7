//! What the settings of a server promise, and whether it can be used at all. Pure.
//!
//! The engine sets `synchronous_commit` on its own connections, so that neither the server, the database nor the role
//! can weaken it. The other settings belong to the server, so a weak one lowers the promise.

use std::collections::HashMap;

use super::failure::{Failure, has_code, is_tls_error};
use crate::{Durability, EngineKind, Guarantee};

/// Oldest supported version: older ones get no updates from their makers.
const VERSION_MIN: u32 = 14;

/// Products that call themselves PostgreSQL, but lack its locks or its transactions. Each with a part of `version()`.
const FORKS: [(&str, &str); 8] = [
    ("-YB-", "YugabyteDB"),
    ("Redshift", "Redshift"),
    ("Greenplum", "Greenplum"),
    ("Cloudberry", "Cloudberry"),
    ("openGauss", "openGauss"),
    ("Materialize", "Materialize"),
    ("RisingWave", "RisingWave"),
    ("QuestDB", "QuestDB"),
];

/// Parts of the messages with which PgBouncer refuses a login. It has only one code for all its errors.
const POOLER_REFUSALS: [&str; 4] = [
    "authentication failed",
    "no such",
    "unsupported startup",
    "SSL required",
];

pub(super) const COMMIT: &str = "synchronous_commit";

/// Settings that the engine reads from each connection.
pub(super) const SETTINGS: [&str; 8] = [
    "fsync",
    "full_page_writes",
    "server_encoding",
    "server_version",
    "server_version_num",
    COMMIT,
    "synchronous_standby_names",
    "transaction_read_only",
];

/// Value of a setting on a new connection, and where it comes from, such as `configuration file` or `user`.
#[derive(Debug, Clone)]
pub(super) struct Setting {
    pub value: String,
    pub source: String,
}

/// Settings by name.
pub(super) type Settings = HashMap<String, Setting>;

/// Reason why a server cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It can disappear without a change of the configuration.
    Temporary(String),
    Permanent(String),
}

impl Obstacle {
    pub fn reason(&self) -> &str {
        let (Self::Temporary(reason) | Self::Permanent(reason)) = self;
        reason
    }
}

impl From<sqlx::Error> for Obstacle {
    fn from(error: sqlx::Error) -> Self {
        let reason = Failure::from(&error).reason;
        // A wrong password, a database that does not exist, a missing permission, or wrong `options`.
        let is_refusal = has_code(&error, &["28", "3D", "42", "22"])
            || has_code(&error, &["08P01"]) && POOLER_REFUSALS.iter().any(|part| reason.contains(part));
        if is_refusal || is_tls_error(&error) || matches!(error, sqlx::Error::Configuration(_)) {
            Self::Permanent(reason)
        } else {
            Self::Temporary(reason)
        }
    }
}

/// Refuses other databases that speak the protocol of Postgres. `version` is the result of `version()`.
pub(super) fn check_product(version: &str) -> Result<(), Obstacle> {
    let product = match FORKS.iter().find(|(part, _)| version.contains(part)) {
        Some((_, product)) => product,
        None if version.starts_with("PostgreSQL") => return Ok(()),
        None => version.split(' ').next().unwrap_or_default(),
    };
    Err(Obstacle::Permanent(format!(
        "the server is {product}, but Cleave needs the locks and transactions of PostgreSQL; use that"
    )))
}

fn value<'a>(settings: &'a Settings, name: &str) -> &'a str {
    settings.get(name).map_or("", |setting| setting.value.as_str())
}

/// Returns the reason why the server cannot be used, if there is one.
pub(super) fn obstacle(settings: &Settings) -> Option<Obstacle> {
    let version: u32 = value(settings, "server_version_num").parse().unwrap_or(0);
    if version < VERSION_MIN * 10_000 {
        return Some(Obstacle::Permanent(format!(
            "version {} is too old; use {VERSION_MIN} or later",
            value(settings, "server_version")
        )));
    }
    let encoding = value(settings, "server_encoding");
    if !matches!(encoding, "UTF8" | "SQL_ASCII") {
        return Some(Obstacle::Permanent(format!(
            "the database cannot store every text, because its encoding is {encoding}; create one with `ENCODING 'UTF8'`"
        )));
    }
    (value(settings, "transaction_read_only") == "on").then(|| {
        Obstacle::Temporary("the server is read-only, as a standby is; connect to the primary".to_owned())
    })
}

/// Returns the value of `synchronous_commit` on the connections of the engine: `on`, unless the server's is stronger.
pub(super) fn commit(settings: &Settings) -> &'static str {
    match value(settings, COMMIT) {
        "remote_apply" => "remote_apply",
        _ => "on",
    }
}

/// Returns the promise of a server.
pub(super) fn guarantee(address: &str, settings: &Settings) -> Guarantee {
    let weaknesses = [
        (
            value(settings, "fsync") == "off",
            Durability::Process,
            "set `fsync = on` in postgresql.conf",
        ),
        // A power cut can leave half a page, and the messages on it cannot be recovered.
        (
            value(settings, "full_page_writes") == "off",
            Durability::Process,
            "set `full_page_writes = on` in postgresql.conf",
        ),
    ];
    let weakest = weaknesses.iter().find(|(applies, ..)| *applies);
    let version = value(settings, "server_version");
    Guarantee {
        engine: EngineKind::Postgres,
        address: address.to_owned(),
        version: version.split(' ').next().unwrap_or_default().to_owned(),
        durability: weakest.map_or(Durability::Disk, |(_, durability, _)| *durability),
        settings: vec![
            ("fsync".into(), value(settings, "fsync").into()),
            (COMMIT.into(), describe_commit(settings)),
            (
                "full_page_writes".into(),
                value(settings, "full_page_writes").into(),
            ),
            (
                "synchronous_standby_names".into(),
                value(settings, "synchronous_standby_names").into(),
            ),
        ],
        advice: weakest.map(|(_, _, advice)| (*advice).to_owned()),
        keeps_done: true,
    }
}

/// Returns the value of `synchronous_commit`, and what it would be without the engine.
fn describe_commit(settings: &Settings) -> String {
    let commit = commit(settings);
    let Some(original) = settings.get(COMMIT) else {
        return commit.to_owned();
    };
    if original.value == commit {
        return commit.to_owned();
    }
    let origin = match original.source.as_str() {
        "user" | "database user" => "role",
        "database" => "database",
        "client" => "URL",
        _ => "server",
    };
    format!("{commit} (set by Cleave; the {origin} has {})", original.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(changes: &[(&str, &str)]) -> Settings {
        let defaults = [
            ("fsync", "on"),
            ("full_page_writes", "on"),
            ("server_encoding", "UTF8"),
            ("server_version", "17.2 (Debian 17.2-1)"),
            ("server_version_num", "170002"),
            ("synchronous_commit", "on"),
            ("synchronous_standby_names", ""),
            ("transaction_read_only", "off"),
        ];
        let setting = |(name, value): &(&str, &str)| {
            let setting = Setting {
                value: (*value).to_owned(),
                source: "user".to_owned(),
            };
            ((*name).to_owned(), setting)
        };
        defaults.iter().chain(changes).map(setting).collect()
    }

    #[test]
    fn weak_setting_lowers_the_promise_and_is_named() {
        for (changes, durability, named) in [
            (vec![], Durability::Disk, None),
            (vec![("fsync", "off")], Durability::Process, Some("fsync")),
            (
                vec![("full_page_writes", "off")],
                Durability::Process,
                Some("full_page_writes"),
            ),
        ] {
            let guarantee = guarantee("db:5432/shop", &settings(&changes));
            assert_eq!(guarantee.durability, durability, "{changes:?}");
            assert_eq!(guarantee.advice.is_some(), named.is_some(), "{changes:?}");
            assert!(
                named.is_none_or(|named| guarantee.advice.unwrap().contains(named)),
                "{changes:?}"
            );
        }
    }

    #[test]
    fn strengthened_commit_is_reported() {
        let settings = settings(&[("synchronous_commit", "off")]);
        let guarantee = guarantee("db:5432/shop", &settings);
        assert_eq!(guarantee.durability, Durability::Disk);
        assert_eq!(guarantee.version, "17.2");
        let (_, commit) = &guarantee.settings[1];
        assert_eq!(commit, "on (set by Cleave; the role has off)");
    }

    #[test]
    fn other_products_are_named() {
        assert_eq!(check_product("PostgreSQL 15.8 (Debian 15.8-1) on x86_64"), Ok(()));
        for (version, product) in [
            ("CockroachDB CCL v24.1.0 (x86_64-pc-linux-gnu)", "CockroachDB"),
            ("PostgreSQL 15.2-YB-2.25.0.0-b0 on x86_64", "YugabyteDB"),
        ] {
            let refusal = check_product(version).unwrap_err();
            assert!(matches!(&refusal, Obstacle::Permanent(reason) if reason.contains(product)));
        }
    }

    #[test]
    fn unusable_server_is_refused() {
        assert_eq!(obstacle(&settings(&[])), None);
        for (change, is_temporary) in [
            (("server_version_num", "130011"), false),
            (("server_encoding", "LATIN1"), false),
            (("transaction_read_only", "on"), true),
        ] {
            let obstacle = obstacle(&settings(&[change])).unwrap();
            assert_eq!(
                matches!(obstacle, Obstacle::Temporary(_)),
                is_temporary,
                "{change:?}"
            );
        }
    }
}
