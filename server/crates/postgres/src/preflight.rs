//! Whether a server can be used at all, by its version and its settings. Pure.

use std::collections::HashMap;

use crate::Obstacle;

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

pub const COMMIT: &str = "synchronous_commit";

/// Settings that are read from each connection.
pub(crate) const SETTINGS: [&str; 8] = [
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
pub struct Setting {
    pub value: String,
    pub source: String,
}

/// Settings by name.
pub type Settings = HashMap<String, Setting>;

/// Refuses other databases that speak the protocol of Postgres. `version` is the result of `version()`.
pub(crate) fn check_product(version: &str) -> Result<(), Obstacle> {
    let product = match FORKS.iter().find(|(part, _)| version.contains(part)) {
        Some((_, product)) => product,
        None if version.starts_with("PostgreSQL") => return Ok(()),
        None => version.split(' ').next().unwrap_or_default(),
    };
    Err(Obstacle::Permanent(format!(
        "the server is {product}, but Cleave needs the locks and transactions of PostgreSQL; use that"
    )))
}

/// Returns the value of a setting, which is empty if the server lacks it.
pub fn value<'a>(settings: &'a Settings, name: &str) -> &'a str {
    settings.get(name).map_or("", |setting| setting.value.as_str())
}

/// Returns the reason why the server cannot be used, if there is one.
pub fn obstacle(settings: &Settings) -> Option<Obstacle> {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(changes: &[(&str, &str)]) -> Settings {
        let defaults = [("server_encoding", "UTF8"), ("server_version_num", "170002")];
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
