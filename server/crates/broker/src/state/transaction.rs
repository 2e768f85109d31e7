//! Operations of a handler during an attempt of a queue. Its writes are kept in the transaction of the attempt, and it
//! reads its own writes.

use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::{Change, Entry, KEYS_MAX, KeyPage, WriteKind, WriteOutcome};

use super::{Error, StateStore};
use crate::transactions::{EntryKey, Transaction};

impl StateStore {
    pub(super) async fn read_in(
        &self,
        transaction: &Transaction,
        handler: &HandlerName,
        entry: EntryKey,
    ) -> Result<Option<Entry>, Error> {
        let stored = if transaction.has_written(&entry)? {
            None
        } else {
            Some(self.database.get(handler, &entry).await?)
        };
        let read = transaction.access(entry, stored, |current, _| (current.cloned(), Change::Keep))?;
        Ok(read)
    }

    pub(super) async fn write_in(
        &self,
        transaction: &Transaction,
        handler: &HandlerName,
        entry: EntryKey,
        kind: WriteKind,
    ) -> Result<WriteOutcome, Error> {
        let mut stored = None;
        if kind.reads_entry() {
            transaction.lock(&entry).await?;
            if !transaction.has_written(&entry)? {
                stored = Some(self.database.get(handler, &entry).await?);
            }
        }
        let outcome = transaction.access(entry, stored, |current, version| kind.apply(current, version))?;
        Ok(outcome)
    }

    /// Returns the next page of keys, as if the writes of the transaction were stored.
    pub(super) async fn list_keys_in(
        &self,
        transaction: &Transaction,
        handler: &HandlerName,
        bucket: &str,
        mut after: String,
    ) -> Result<KeyPage, Error> {
        loop {
            let stored = self.list_keys(handler, bucket, &after).await?;
            let written = transaction.written_keys(bucket, &after)?;
            let page = merge(stored, written);
            // A page can be empty because its keys were deleted.
            match page.cursor {
                Some(cursor) if page.keys.is_empty() => after = cursor,
                _ => return Ok(page),
            }
        }
    }
}

/// Applies written keys to a page of stored ones. Both are sorted.
fn merge(stored: KeyPage, written: Vec<(String, bool)>) -> KeyPage {
    let end = stored.cursor;
    let is_in_page = |key: &String| end.as_ref().is_none_or(|end| key <= end);
    let written: Vec<(String, bool)> = written.into_iter().filter(|(key, _)| is_in_page(key)).collect();
    let is_written = |key: &String| written.binary_search_by(|(other, _)| other.cmp(key)).is_ok();
    let mut keys: Vec<String> = stored.keys.into_iter().filter(|key| !is_written(key)).collect();
    keys.extend(
        written
            .into_iter()
            .filter_map(|(key, exists)| exists.then_some(key)),
    );
    keys.sort_unstable();
    if keys.len() <= KEYS_MAX {
        return KeyPage { keys, cursor: end };
    }
    keys.truncate(KEYS_MAX);
    KeyPage {
        cursor: keys.last().cloned(),
        keys,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn written_keys_appear_in_their_page() {
        let page = KeyPage {
            keys: keys(&["b", "d", "f"]),
            cursor: Some("f".into()),
        };
        let written = [("a", true), ("b", true), ("d", false), ("e", false), ("z", true)]
            .map(|(key, exists)| (key.to_owned(), exists));
        let merged = merge(page, written.clone().into());
        assert_eq!(
            (merged.keys, merged.cursor),
            (keys(&["a", "b", "f"]), Some("f".into()))
        );
        let last = merge(KeyPage::default(), written.into());
        assert_eq!((last.keys, last.cursor), (keys(&["a", "b", "z"]), None));
    }

    #[test]
    fn page_stays_within_its_limit() {
        let stored: Vec<String> = (0..KEYS_MAX).map(|number| format!("k{number:05}")).collect();
        let page = KeyPage {
            keys: stored.clone(),
            cursor: None,
        };
        let merged = merge(page, vec![("a".into(), true)]);
        assert_eq!(merged.keys.len(), KEYS_MAX);
        assert_eq!(merged.cursor.as_ref(), Some(&stored[KEYS_MAX - 2]));
    }
}
