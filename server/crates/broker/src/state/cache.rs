//! `StateCache`: recently used entries in memory. Reading one of them needs no database and no other thread.
//!
//! Readers see the same as in the database:
//!
//! - Entries that a transaction changes leave the cache before its commit, and return after it with their new values.
//!   Meanwhile they are read from the database. After a failed commit, they stay out.
//! - An entry that was read from the database is cached only if no transaction has changed entries of its shard since
//!   the beginning of the read. It could be outdated otherwise.
//!
//! Missing entries are cached too. The size is limited, and the least recently used entries leave first.

use std::collections::HashMap;
use std::fmt;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use cleave_common::lru::Lru;
use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::Entry;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxBuildHasher;

use crate::transactions::EntryKey;

/// Maximum size of all entries, in bytes: some ten thousand shopping carts.
const BYTES_MAX: usize = 8 << 20;
/// Maximum size of a cached entry, in bytes. Copying larger ones takes longer than reaching the database.
const ENTRY_BYTES_MAX: usize = 64 << 10;
/// Memory of an entry in addition to its texts and its value, in bytes.
const OVERHEAD_BYTES: usize = 256;
/// Number of parts with their own lock.
const SHARDS: usize = 8;

/// An entry in the state of a handler.
pub(super) type StateKey = (HandlerName, EntryKey);

/// Entries after a transaction, by key. `None` means that the entry was deleted.
pub(super) type ChangedEntries = HashMap<StateKey, Option<Entry>>;

/// Recently used entries of all handlers.
#[derive(Default)]
pub struct StateCache {
    shards: [Mutex<Shard>; SHARDS],
}

/// What the cache knows about an entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    /// The entry, or `None` if there is none.
    Cached(Option<Entry>),
    /// The entry must be read. Pass the number to [`StateCache::add_read`] afterwards.
    Unknown(u64),
}

#[derive(Default)]
struct Shard {
    entries: Lru<StateKey, Option<Entry>, { BYTES_MAX / SHARDS }>,
    /// Number of times that a commit with changes of this shard has begun or ended.
    changes: u64,
    /// Number of changed entries whose commit has begun and not ended.
    committing: usize,
}

impl StateCache {
    pub(super) fn get(&self, key: &StateKey) -> Lookup {
        let mut shard = self.shard(key);
        match shard.entries.get(key) {
            Some(entry) => Lookup::Cached(entry.clone()),
            None => Lookup::Unknown(shard.changes),
        }
    }

    /// Adds an entry that was read from the database, unless it can be outdated. `changes` is the number that
    /// [`StateCache::get`] returned before the read.
    pub(super) fn add_read(&self, key: StateKey, entry: Option<Entry>, changes: u64) {
        let mut shard = self.shard(&key);
        if shard.committing == 0 && shard.changes == changes {
            shard.insert(key, entry);
        }
    }

    /// Removes the entries that a transaction has changed. Call it before the commit.
    pub(super) fn begin_commit(self: &Arc<Self>, changed: ChangedEntries) -> PendingCommit {
        for key in changed.keys() {
            let mut shard = self.shard(key);
            shard.entries.remove(key);
            shard.changes += 1;
            shard.committing += 1;
        }
        PendingCommit {
            cache: Arc::clone(self),
            changed,
        }
    }

    fn shard(&self, key: &StateKey) -> MutexGuard<'_, Shard> {
        self.shards[FxBuildHasher.hash_one(key) as usize % SHARDS].lock()
    }
}

impl fmt::Debug for StateCache {
    /// Leaves out the entries, because they belong to users.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateCache").finish_non_exhaustive()
    }
}

impl Shard {
    fn insert(&mut self, key: StateKey, entry: Option<Entry>) {
        let value_bytes = entry.as_ref().map_or(0, |entry| entry.value.len());
        let bytes = OVERHEAD_BYTES + key.1.bucket.len() + key.1.key.len() + value_bytes;
        if bytes <= ENTRY_BYTES_MAX {
            self.entries.insert(key, entry, bytes);
        }
    }

    /// Records that the commit of one changed entry has ended.
    fn end_change(&mut self) {
        self.changes += 1;
        self.committing -= 1;
    }
}

/// The changes of a transaction that is being committed. If it is dropped, the commit has failed.
#[derive(Debug)]
pub(super) struct PendingCommit {
    cache: Arc<StateCache>,
    changed: ChangedEntries,
}

impl PendingCommit {
    /// Caches the new entries. Call it after the commit and before its operations are answered.
    pub(super) fn finish(mut self) {
        for (key, entry) in std::mem::take(&mut self.changed) {
            let mut shard = self.cache.shard(&key);
            shard.end_change();
            shard.insert(key, entry);
        }
    }
}

impl Drop for PendingCommit {
    fn drop(&mut self) {
        for key in self.changed.keys() {
            self.cache.shard(key).end_change();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn key(name: &str) -> StateKey {
        let entry = EntryKey {
            bucket: "carts".into(),
            key: name.into(),
        };
        (HandlerName::parse("cart").unwrap(), entry)
    }

    fn entry(version: u64) -> Option<Entry> {
        Some(Entry {
            value: Bytes::from_static(b"1 tea"),
            version,
        })
    }

    fn change(name: &str, version: u64) -> ChangedEntries {
        HashMap::from([(key(name), entry(version))])
    }

    /// Returns the number for an entry that is not cached.
    fn begin_read(cache: &StateCache, name: &str) -> u64 {
        match cache.get(&key(name)) {
            Lookup::Unknown(changes) => changes,
            cached @ Lookup::Cached(_) => panic!("{cached:?}"),
        }
    }

    #[test]
    fn change_is_cached_only_after_its_commit() {
        let cache = Arc::new(StateCache::default());
        let changes = begin_read(&cache, "anna");
        cache.add_read(key("anna"), entry(1), changes);
        assert_eq!(cache.get(&key("anna")), Lookup::Cached(entry(1)));

        let failed = cache.begin_commit(change("anna", 2));
        let changes = begin_read(&cache, "anna");
        cache.add_read(key("anna"), entry(1), changes);
        begin_read(&cache, "anna");
        drop(failed);
        begin_read(&cache, "anna");

        cache.begin_commit(change("anna", 3)).finish();
        assert_eq!(cache.get(&key("anna")), Lookup::Cached(entry(3)));
    }

    #[test]
    fn read_that_overlaps_a_commit_is_not_cached() {
        let cache = Arc::new(StateCache::default());
        let before = begin_read(&cache, "anna");
        let commit = cache.begin_commit(change("anna", 2));
        let during = begin_read(&cache, "anna");
        drop(commit);
        for outdated in [before, during] {
            cache.add_read(key("anna"), entry(1), outdated);
            begin_read(&cache, "anna");
        }
    }

    #[test]
    fn missing_entries_are_cached() {
        let cache = Arc::new(StateCache::default());
        let changes = begin_read(&cache, "anna");
        cache.add_read(key("anna"), None, changes);
        assert_eq!(cache.get(&key("anna")), Lookup::Cached(None));
    }

    #[test]
    fn size_is_limited_and_used_entries_stay() {
        let cache = Arc::new(StateCache::default());
        let large = Some(Entry {
            value: vec![0; 8 << 10].into(),
            version: 1,
        });
        for number in 0..4 * BYTES_MAX / (8 << 10) {
            cache.add_read(key(&number.to_string()), large.clone(), 0);
            if number == 0 {
                cache.add_read(key("used"), None, 0);
            }
            assert_eq!(cache.get(&key("used")), Lookup::Cached(None));
        }
        let numbers = 0..4 * BYTES_MAX / (8 << 10);
        let cached =
            numbers.filter(|number| matches!(cache.get(&key(&number.to_string())), Lookup::Cached(_)));
        let total = cached.count() * (8 << 10);
        assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&total), "{total}");
        assert_eq!(cache.get(&key("0")), Lookup::Unknown(0));

        let huge = Some(Entry {
            value: vec![0; ENTRY_BYTES_MAX].into(),
            version: 1,
        });
        cache.add_read(key("huge"), huge, 0);
        begin_read(&cache, "huge");
    }
}
