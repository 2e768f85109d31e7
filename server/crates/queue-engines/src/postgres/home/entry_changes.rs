//! `EntryChanges`: the state of the handlers as the writes of one transaction see it. Pure.
//!
//! Only the home node writes the state, one transaction after the other. So what was read before a transaction still
//! holds at its end, or the database refuses the transaction.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use cleave_protocol::builtin::state::{Change, Entry, WriteOutcome};

use super::{Attempt, EntryName, StateWrite};
use crate::postgres::store::entries::NewEntry;

/// Entries that were read from the database. Missing ones have no value.
pub(super) type StoredEntries<'a> = HashMap<&'a EntryName, Option<Entry>>;

/// The last change of an entry.
struct Changed {
    /// Number of the change. It is also the version of the new entry.
    version: u64,
    /// `None` if the entry is deleted.
    entry: Option<Entry>,
}

/// Changes of entries that are not stored yet.
pub(super) struct EntryChanges<'a> {
    stored: &'a StoredEntries<'a>,
    changed: HashMap<&'a EntryName, Changed>,
    /// Versions for new values.
    versions: Range<u64>,
}

impl<'a> EntryChanges<'a> {
    /// `versions` has one version for each write.
    pub(super) fn new(stored: &'a StoredEntries<'a>, versions: Range<u64>) -> Self {
        Self {
            stored,
            changed: HashMap::new(),
            versions,
        }
    }

    fn current(&self, name: &EntryName) -> Option<&Entry> {
        match self.changed.get(name) {
            Some(changed) => changed.entry.as_ref(),
            None => self.stored.get(name)?.as_ref(),
        }
    }

    /// Replaces an entry, or deletes it if there is no value.
    fn put(&mut self, name: &'a EntryName, version: u64, value: Option<Bytes>) {
        let entry = value.map(|value| Entry { value, version });
        self.changed.insert(name, Changed { version, entry });
    }

    fn next_version(&mut self) -> u64 {
        self.versions.next().expect("each write has a version")
    }

    /// Applies a write and returns its outcome.
    pub(super) fn write(&mut self, write: &'a StateWrite) -> WriteOutcome {
        let version = self.next_version();
        let (outcome, change) = write.kind.apply(self.current(&write.entry), version);
        match change {
            Change::Keep => {}
            Change::Delete => self.put(&write.entry, version, None),
            Change::Put(value) => self.put(&write.entry, version, Some(value)),
        }
        outcome
    }

    /// Returns the first key that has changed since an attempt has read it.
    pub(super) fn find_conflict<'k>(&self, attempt: &'k Attempt) -> Option<&'k str> {
        let changed = attempt.entries.iter().find(|entry| {
            let version = self.current(&entry.name).map(|entry| entry.version);
            entry.expected.is_some_and(|expected| expected != version)
        });
        changed.map(|entry| entry.name.key.as_str())
    }

    /// Applies all writes of an attempt.
    pub(super) fn apply(&mut self, attempt: &'a Attempt) {
        for entry in &attempt.entries {
            let version = self.next_version();
            self.put(&entry.name, version, entry.value.clone());
        }
    }

    /// Returns the entries to write.
    pub(super) fn to_rows(&self) -> Vec<NewEntry<'_>> {
        let changed = self.changed.iter();
        let rows = changed.map(|(name, changed)| NewEntry {
            name,
            version: changed.version,
            value: changed.entry.as_ref().map(|entry| &entry.value[..]),
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::HandlerName;
    use cleave_protocol::builtin::state::{CasResult, Response, WriteKind};

    use super::*;
    use crate::postgres::home::AttemptEntry;

    fn name(key: &str) -> EntryName {
        EntryName {
            handler: HandlerName::parse("cart").unwrap(),
            bucket: "b".to_owned(),
            key: key.to_owned(),
        }
    }

    fn write(key: &str, kind: WriteKind) -> StateWrite {
        StateWrite {
            entry: name(key),
            kind,
        }
    }

    #[test]
    fn writes_and_attempts_see_the_changes_before_them() {
        let one = name("one");
        let missing = name("missing");
        let stored = StoredEntries::from([
            (
                &one,
                Some(Entry {
                    value: Bytes::from_static(b"1"),
                    version: 5,
                }),
            ),
            (&missing, None),
        ]);
        let mut changes = EntryChanges::new(&stored, 10..20);
        let swap = WriteKind::Swap {
            expected: Some(10),
            value: Bytes::from_static(b"7"),
        };
        let writes = [write("one", WriteKind::Increment(2)), write("one", swap)];
        let sum = WriteOutcome::Answer(Response::Sum(3));
        let swapped = WriteOutcome::Answer(Response::Swapped(CasResult::Stored(11)));
        assert_eq!(
            [changes.write(&writes[0]), changes.write(&writes[1])],
            [sum, swapped]
        );
        let attempt = |expected: Option<u64>| Attempt {
            entries: vec![
                AttemptEntry {
                    name: name("missing"),
                    expected: Some(None),
                    value: Some(Bytes::from_static(b"new")),
                },
                AttemptEntry {
                    name: name("one"),
                    expected: Some(expected),
                    value: None,
                },
            ],
            ..Attempt::default()
        };
        assert_eq!(changes.find_conflict(&attempt(Some(5))), Some("one"));
        let last = attempt(Some(11));
        assert_eq!(changes.find_conflict(&last), None);
        changes.apply(&last);
        let mut rows = changes.to_rows();
        rows.sort_by_key(|row| row.name.key.as_str());
        let rows: Vec<_> = rows
            .iter()
            .map(|row| (row.name.key.as_str(), row.version, row.value))
            .collect();
        assert_eq!(
            rows,
            [("missing", 12, Some(&b"new"[..])), ("one", 13, None)],
            "only the last change of an entry is stored"
        );
        assert_eq!(changes.find_conflict(&last), Some("missing"));
    }
}
