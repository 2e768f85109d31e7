//! Keeps the passwords of moves out of `queue-moves.json`, which people edit and backups contain.
//!
//! A restart must continue a move before `cleave.toml` names its engines. So the complete URLs are in a file that no backup
//! has, for as long as a record needs them.

use std::collections::BTreeMap;
use std::path::Path;

use cleave_common::document::{Backup, Declaration, Document, Error, Format, RefuseStart};
use cleave_queue_engines::StoreId;

use super::record::{MOVES, MoveRecord, Records};
use crate::queue::engine_address::EngineAddress;

/// Complete URLs, by [`key`].
type Urls = BTreeMap<String, String>;

pub(in crate::queue) const PASSWORDS: Document<Urls, RefuseStart> = Document {
    declaration: Declaration {
        name: "queue-passwords.json",
        backup: Backup::Never,
        is_replicated: false,
        has_id: false,
        risk: "cleave.toml must have the passwords of the servers to which queues have moved",
    },
    format: Format::JSON,
    on_damage: RefuseStart,
};

/// Reads the records with their passwords. Passwords that are written in the records themselves move to the other file.
pub(super) fn read(data: &Path) -> Result<Records, Error> {
    let mut records = MOVES.read(data)?.unwrap_or_default();
    let has_passwords = records != without_passwords(&records);

    let urls = PASSWORDS.read(data)?.unwrap_or_default();
    for (address, store) in records.values_mut().flat_map(MoveRecord::engines_in_use) {
        let complete = urls.get(&key(address, store));
        if let Some(complete) = complete.filter(|_| address.lacks_password())
            && let Ok(complete) = EngineAddress::parse(complete)
        {
            *address = complete;
        }
    }

    // A node must also start while its disk is full.
    if has_passwords && let Err(error) = write(data, &records) {
        tracing::warn!("{error}");
    }
    Ok(records)
}

/// Replaces the records. At every moment, the stored ones find their passwords.
pub(super) fn write(data: &Path, records: &Records) -> Result<(), Error> {
    let stored = PASSWORDS.read(data)?.unwrap_or_default();
    let needed = urls_with_passwords(records.clone());
    let both: Urls = stored.clone().into_iter().chain(needed.clone()).collect();

    if both != stored {
        PASSWORDS.write(data, &both)?;
    }
    MOVES.write(data, &without_passwords(records))?;
    if needed != both {
        PASSWORDS.write_or_warn(data, &needed);
    }
    Ok(())
}

/// Two accounts of one server can differ only in their tokens, but have different stores.
fn key(address: &EngineAddress, store: Option<&StoreId>) -> String {
    format!("{} {}", address.shown(), store.map_or("", StoreId::as_str))
}

fn urls_with_passwords(mut records: Records) -> Urls {
    let engines = records.values_mut().flat_map(MoveRecord::engines_in_use);
    engines
        .filter(|(address, _)| **address != address.without_password())
        .map(|(address, store)| (key(address, store), address.as_written()))
        .collect()
}

fn without_passwords(records: &Records) -> Records {
    let mut records = records.clone();
    for record in records.values_mut() {
        record.from = record.from.without_password();
        record.to = record.to.without_password();
    }
    records
}

#[cfg(test)]
mod tests {
    use std::fs;

    use cleave_protocol::QueueName;

    use super::*;

    fn records() -> Records {
        let [from, to] =
            ["nats://hunter2@host", "nats://hunter3@host"].map(|url| EngineAddress::parse(url).unwrap());
        let record = MoveRecord {
            from_store: Some(StoreId::random()),
            to_store: Some(StoreId::random()),
            ..MoveRecord::new(from, to)
        };
        Records::from([(QueueName::parse("mail").unwrap(), record)])
    }

    #[test]
    fn passwords_leave_the_records_and_end_with_them() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        let has_password = |file| fs::read_to_string(data.join(file)).unwrap().contains("hunter");
        let records = records();
        MOVES.write(data, &records).unwrap();

        for _ in 0..2 {
            assert_eq!(read(data).unwrap(), records);
            assert!(!has_password(MOVES.declaration.name));
        }

        write(data, &Records::new()).unwrap();
        assert!(!has_password(PASSWORDS.declaration.name));
    }
}
