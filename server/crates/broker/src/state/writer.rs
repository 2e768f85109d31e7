//! `StateWriter`: writes the state in the transactions of the database that it shares with the queues.
//!
//! A write sees the earlier writes of its transaction. Versions are assigned in memory and stored once per transaction.
//! After the commit, the new entries are in the cache of the readers.

use std::sync::Arc;

use bytes::Bytes;
use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::{Change, Entry, WriteKind, WriteOutcome};
use cleave_sqlite::{Connection, SqlError, Synchronous};

use super::cache::{ChangedEntries, PendingCommit, StateCache, StateKey};
use super::store;
use crate::transactions::{Effects, EntryKey};

/// A write of a handler, outside of the attempts of queues.
#[derive(Debug)]
pub struct Write {
    pub handler: HandlerName,
    pub entry: EntryKey,
    pub kind: WriteKind,
    /// Durability that it needs before its reply.
    pub synchronous: Synchronous,
}

impl Write {
    /// Returns the approximate size.
    pub fn bytes(&self) -> usize {
        self.kind.value_bytes() + self.entry.bucket.len() + self.entry.key.len() + 64
    }
}

/// Writes the state in the transactions of its database.
#[derive(Debug)]
pub struct StateWriter {
    cache: Arc<StateCache>,
    /// Last assigned version. `None` until it is read from the database.
    last_version: Option<u64>,
    /// True if the version must be stored.
    is_changed: bool,
    /// Entries that the open transaction has changed.
    changed: ChangedEntries,
    /// The same while the transaction is being committed.
    pending: Option<PendingCommit>,
}

impl StateWriter {
    /// Creates the writer of a database. Its readers use the same cache.
    pub fn new(cache: Arc<StateCache>) -> Self {
        Self {
            cache,
            last_version: None,
            is_changed: false,
            changed: ChangedEntries::new(),
            pending: None,
        }
    }

    /// Applies a write.
    pub fn write(
        &mut self,
        connection: &Connection,
        write: &Write,
        now_ms: i64,
    ) -> Result<WriteOutcome, SqlError> {
        let Write {
            handler, entry, kind, ..
        } = write;
        let current = if kind.reads_entry() {
            store::get_in_transaction(connection, handler, entry)?
        } else {
            None
        };
        let version = self.next_version(connection)?;
        let (outcome, change) = kind.apply(current.as_ref(), version);
        let value = match &change {
            Change::Keep => return Ok(outcome),
            Change::Delete => None,
            Change::Put(value) => Some(value),
        };
        self.change_entry(connection, (handler.clone(), entry.clone()), value, now_ms)?;
        Ok(outcome)
    }

    /// Returns the first key that has changed since an attempt has read it, if the attempt also writes it.
    pub fn find_conflict(
        &self,
        connection: &Connection,
        effects: &Effects,
    ) -> Result<Option<String>, SqlError> {
        let Some((handler, writes)) = effects.writes() else {
            return Ok(None);
        };
        for write in writes {
            let Some(expected) = write.expected else { continue };
            if store::version(connection, handler, write.entry)? != expected {
                return Ok(Some(write.entry.key.clone()));
            }
        }
        Ok(None)
    }

    /// Stores the entries that an attempt has written.
    pub fn write_effects(
        &mut self,
        connection: &Connection,
        effects: &Effects,
        now_ms: i64,
    ) -> Result<(), SqlError> {
        let Some((handler, writes)) = effects.writes() else {
            return Ok(());
        };
        for write in writes {
            let key = (handler.clone(), write.entry.clone());
            self.change_entry(connection, key, write.value, now_ms)?;
        }
        Ok(())
    }

    /// Writes what is left to write for the whole transaction, right before the commit.
    pub fn finish(&mut self, connection: &Connection) -> Result<(), SqlError> {
        if !self.changed.is_empty() {
            let changed = std::mem::take(&mut self.changed);
            self.pending = Some(self.cache.begin_commit(changed));
        }
        let is_changed = std::mem::take(&mut self.is_changed);
        match self.last_version.filter(|_| is_changed) {
            Some(version) => store::set_last_version(connection, version),
            None => Ok(()),
        }
    }

    /// Shows the committed entries to readers. Call it before the operations of the transaction are answered.
    pub fn committed(&mut self) {
        if let Some(pending) = self.pending.take() {
            pending.finish();
        }
    }

    /// Forgets what belongs to a transaction that was rolled back.
    pub fn rolled_back(&mut self) {
        *self = Self::new(Arc::clone(&self.cache));
    }

    fn next_version(&mut self, connection: &Connection) -> Result<u64, SqlError> {
        let last = match self.last_version {
            Some(last) => last,
            None => store::last_version(connection)?,
        };
        self.last_version = Some(last);
        Ok(last + 1)
    }

    /// Stores a value with the next version, or deletes the entry if there is no value.
    fn change_entry(
        &mut self,
        connection: &Connection,
        key: StateKey,
        value: Option<&Bytes>,
        now_ms: i64,
    ) -> Result<(), SqlError> {
        let (handler, name) = &key;
        let entry = match value {
            None => {
                store::delete(connection, handler, name)?;
                None
            }
            Some(value) => {
                let version = self.next_version(connection)?;
                let entry = Entry {
                    value: value.clone(),
                    version,
                };
                store::put(connection, handler, name, &entry, now_ms)?;
                self.last_version = Some(version);
                self.is_changed = true;
                Some(entry)
            }
        };
        self.changed.insert(key, entry);
        Ok(())
    }
}
