//! What the settings of a server promise. Pure.
//!
//! The engine sets `synchronous_commit` on its own connections, so that neither the server, the database nor the role
//! can weaken it. The other settings belong to the server, so a weak one lowers the promise.

use cleave_postgres::preflight::{COMMIT, Settings, value};

use crate::{Durability, EngineKind, Guarantee};

/// Returns the value of `synchronous_commit` on the connections of the engine: `on`, unless the server's is stronger.
pub(super) fn commit(settings: &Settings) -> &'static str {
    match value(settings, COMMIT) {
        "remote_apply" => "remote_apply",
        _ => "on",
    }
}

/// Returns the promise of a server. If the engine follows failovers, a message counts only when a standby has it too.
pub(super) fn guarantee(address: &str, follows_failovers: bool, settings: &Settings) -> Guarantee {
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
        (
            follows_failovers && value(settings, "synchronous_standby_names").is_empty(),
            Durability::Process,
            "a failover to another host of the URL would lose the newest changes; set `synchronous_standby_names` in \
             postgresql.conf of each host",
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
    use cleave_postgres::preflight::Setting;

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
            let guarantee = guarantee("db:5432/shop", false, &settings(&changes));
            assert_eq!(guarantee.durability, durability, "{changes:?}");
            assert_eq!(guarantee.advice.is_some(), named.is_some(), "{changes:?}");
            assert!(
                named.is_none_or(|named| guarantee.advice.unwrap().contains(named)),
                "{changes:?}"
            );
        }
    }

    #[test]
    fn several_hosts_need_a_synchronous_standby() {
        for (standbys, durability) in [("", Durability::Process), ("ANY 1 (*)", Durability::Disk)] {
            let settings = settings(&[("synchronous_standby_names", standbys)]);
            assert_eq!(guarantee("a:1,b:1/shop", true, &settings).durability, durability);
        }
    }

    #[test]
    fn strengthened_commit_is_reported() {
        let settings = settings(&[("synchronous_commit", "off")]);
        let guarantee = guarantee("db:5432/shop", false, &settings);
        assert_eq!(guarantee.durability, Durability::Disk);
        assert_eq!(guarantee.version, "17.2");
        let (_, commit) = &guarantee.settings[1];
        assert_eq!(commit, "on (set by Cleave; the role has off)");
    }
}
