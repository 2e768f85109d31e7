//! `Effects`: what the handler of an attempt has read, written and sent, with its limits.
//!
//! An entry that was read and then written is stored only if it is still the same in the database, so that no other
//! write is lost.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cleave_protocol::builtin::state::Entry;
use cleave_protocol::{HandlerName, TraceId};
use cleave_queue_engines::NewMessage;

use super::key_locks::KeyLock;
use super::{BYTES_MAX, CHANGES_MAX, Change, Error, Resources, TOTAL_BYTES_MAX};

/// Memory of an entry or message in addition to its content.
const OVERHEAD_BYTES: usize = 128;

/// Bucket and key of an entry in the state of a handler.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryKey {
    pub bucket: String,
    pub key: String,
}

/// An entry that the handler has used.
#[derive(Debug, Default)]
struct UsedEntry {
    /// Version that was read from the database before the handler wrote the entry. `Some(None)` means that there was no
    /// entry.
    read: Option<Option<u64>>,
    /// New entry. `Some(None)` means that it was deleted.
    written: Option<Option<Entry>>,
}

impl UsedEntry {
    fn value_bytes(&self) -> usize {
        let written = self.written.as_ref().and_then(Option::as_ref);
        written.map_or(0, |entry| entry.value.len())
    }
}

/// An entry to store.
#[derive(Debug, Clone, Copy)]
pub struct Write<'a> {
    pub entry: &'a EntryKey,
    /// Version that the database must still have, if the handler has read the entry. `Some(None)` means no entry.
    pub expected: Option<Option<u64>>,
    /// New value, or `None` if the entry is deleted.
    pub value: Option<&'a Bytes>,
}

/// A message to send.
#[derive(Debug)]
pub struct PendingMessage {
    /// Id that the handler has got. No other message ever has it.
    pub id: String,
    /// True if `message.queue` is a topic.
    pub is_topic: bool,
    pub message: NewMessage,
}

/// What the handler of an attempt has read, written and sent.
#[derive(Debug)]
pub struct Effects {
    /// Owner of the entries. `None` if the handler has used none.
    pub(super) handler: Option<HandlerName>,
    entries: BTreeMap<EntryKey, UsedEntry>,
    messages: Vec<PendingMessage>,
    /// Number of written entries and of messages.
    changes: usize,
    memory: Memory,
    /// Released when the effects are stored or discarded.
    locks: HashMap<EntryKey, KeyLock>,
}

impl Effects {
    pub(super) fn new(resources: &Arc<Resources>) -> Self {
        Self {
            handler: None,
            entries: BTreeMap::new(),
            messages: Vec::new(),
            changes: 0,
            memory: Memory {
                resources: Arc::clone(resources),
                bytes: 0,
            },
            locks: HashMap::new(),
        }
    }

    /// Returns true if there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.changes == 0
    }

    /// Returns the approximate size.
    pub fn bytes(&self) -> usize {
        self.memory.bytes
    }

    /// Returns the entries to store and their owner. `None` if there are none.
    pub fn writes(&self) -> Option<(&HandlerName, Vec<Write<'_>>)> {
        let writes: Vec<Write<'_>> = self
            .entries
            .iter()
            .filter_map(|(entry, used)| {
                let written = used.written.as_ref()?;
                Some(Write {
                    entry,
                    expected: used.read,
                    value: written.as_ref().map(|entry| &entry.value),
                })
            })
            .collect();
        self.handler
            .as_ref()
            .filter(|_| !writes.is_empty())
            .zip(Some(writes))
    }

    /// Returns the messages to send, in their order.
    pub fn messages(&self) -> &[PendingMessage] {
        &self.messages
    }

    /// Returns the entry as the handler has written it: `Some(None)` if it has deleted it, `None` if it has not written
    /// it.
    pub(super) fn written(&self, entry: &EntryKey) -> Option<Option<&Entry>> {
        let written = self.entries.get(entry)?.written.as_ref()?;
        Some(written.as_ref())
    }

    /// Returns the written keys of a bucket behind `after`. True means that the key exists.
    pub(super) fn written_keys(&self, bucket: &str, after: &str) -> Vec<(String, bool)> {
        let first = EntryKey {
            bucket: bucket.to_owned(),
            key: after.to_owned(),
        };
        let following = self.entries.range(first..);
        let in_bucket = following.take_while(|(entry, _)| entry.bucket == bucket);
        let written = in_bucket.filter_map(|(entry, used)| {
            let written = used.written.as_ref()?;
            (entry.key != after).then(|| (entry.key.clone(), written.is_some()))
        });
        written.collect()
    }

    /// Remembers that an entry was read or changed. `read` is the version in the database, if it was read.
    pub(super) fn record(
        &mut self,
        entry: EntryKey,
        read: Option<Option<u64>>,
        change: Change,
        version: u64,
    ) -> Result<(), Error> {
        let key_bytes = OVERHEAD_BYTES + entry.bucket.len() + entry.key.len();
        let known = self.entries.get(&entry);
        let old_bytes = known.map_or(0, |known| key_bytes + known.value_bytes());
        let value_bytes = match &change {
            Change::Keep => known.map_or(0, UsedEntry::value_bytes),
            Change::Put(value) => value.len(),
            Change::Delete => 0,
        };
        let is_first_change = change != Change::Keep && known.is_none_or(|known| known.written.is_none());
        if is_first_change {
            self.check_changes()?;
        }
        self.memory.resize(old_bytes, key_bytes + value_bytes)?;
        self.changes += usize::from(is_first_change);
        let used = self.entries.entry(entry).or_default();
        if used.written.is_none() && read.is_some() {
            used.read = read;
        }
        match change {
            Change::Keep => {}
            Change::Put(value) => used.written = Some(Some(Entry { value, version })),
            Change::Delete => used.written = Some(None),
        }
        Ok(())
    }

    /// Adds a message and returns its temporary id.
    pub(super) fn send(
        &mut self,
        trace_id: TraceId,
        is_topic: bool,
        message: NewMessage,
    ) -> Result<String, Error> {
        self.check_changes()?;
        let headers: usize = message
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        self.memory
            .resize(0, OVERHEAD_BYTES + headers + message.body.len())?;
        self.changes += 1;
        let id = format!("{trace_id}-{}", self.messages.len() + 1);
        self.messages.push(PendingMessage {
            id: id.clone(),
            is_topic,
            message,
        });
        Ok(id)
    }

    pub(super) fn has_lock(&self, entry: &EntryKey) -> bool {
        self.locks.contains_key(entry)
    }

    pub(super) fn add_lock(&mut self, entry: &EntryKey, lock: KeyLock) {
        self.locks.insert(entry.clone(), lock);
    }

    fn check_changes(&self) -> Result<(), Error> {
        if self.changes < CHANGES_MAX { Ok(()) } else { Err(Error::TooManyChanges) }
    }
}

/// Memory of one attempt, which counts towards the maximum of all attempts until it is dropped.
#[derive(Debug)]
struct Memory {
    resources: Arc<Resources>,
    bytes: usize,
}

impl Memory {
    /// Replaces something of `old` bytes with something of `new` bytes.
    fn resize(&mut self, old: usize, new: usize) -> Result<(), Error> {
        let total = &self.resources.bytes;
        if new <= old {
            total.fetch_sub(old - new, Ordering::Relaxed);
            self.bytes -= old - new;
            return Ok(());
        }
        let added = new - old;
        if self.bytes + added > BYTES_MAX {
            return Err(Error::TooLarge);
        }
        if total.fetch_add(added, Ordering::Relaxed) + added > TOTAL_BYTES_MAX {
            total.fetch_sub(added, Ordering::Relaxed);
            return Err(Error::Busy);
        }
        self.bytes += added;
        Ok(())
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.resources.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
