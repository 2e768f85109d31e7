//! `StateReader`: reads the state in the database of the queues, with connections of its own, and caches it.

use std::sync::Arc;

use bytes::Bytes;
use cleave_db::{self as db, Db};
use protocol::HandlerName;
use protocol::builtin::state::Entry;

use super::cache::{Lookup, StateCache};
use super::store;
use crate::transactions::EntryKey;

/// Reads every acknowledged write. Readers of queues do not delay it.
#[derive(Debug)]
pub struct StateReader {
    db: Db,
    cache: Arc<StateCache>,
}

impl StateReader {
    /// Uses an open database after [`super::prepare`], and the cache of its [`StateWriter`](super::StateWriter).
    pub fn new(db: &Db, cache: Arc<StateCache>) -> Self {
        Self {
            db: db.with_own_readers(),
            cache,
        }
    }

    /// Returns an entry.
    pub async fn get(&self, handler: &HandlerName, entry: &EntryKey) -> Result<Option<Entry>, db::Error> {
        let key = (handler.clone(), entry.clone());
        let changes = match self.cache.get(&key) {
            Lookup::Cached(cached) => return Ok(cached),
            Lookup::Unknown(changes) => changes,
        };
        let read = async {
            let mut reader = self.db.readers().acquire().await?;
            store::get(&mut reader, handler, &entry.bucket, &entry.key).await
        };
        let stored = read.await.map_err(|error| self.db.error(error))?;
        self.cache.add_read(key, stored.clone(), changes);
        Ok(stored)
    }

    /// Returns up to `limit` keys of a bucket behind `after`, in byte order.
    pub async fn list_keys(
        &self,
        handler: &HandlerName,
        bucket: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, db::Error> {
        store::list_keys(self.db.readers(), handler, bucket, after, limit as i64)
            .await
            .map_err(|error| self.db.error(error))
    }

    /// Returns up to `limit` entries of all handlers behind the given one, in the order of their names.
    pub async fn entries_after(
        &self,
        last: Option<&(HandlerName, EntryKey)>,
        limit: usize,
    ) -> Result<Vec<(HandlerName, EntryKey, Bytes)>, db::Error> {
        store::entries_after(self.db.readers(), last, limit as i64)
            .await
            .map_err(|error| self.db.error(error))
    }

    /// Returns the reason why the database cannot be written, if there is one.
    pub fn fault(&self) -> Option<String> {
        self.db.health().fault()
    }

    /// Closes the connections. Call it before the database is closed.
    pub async fn close(&self) {
        self.db.close().await;
    }
}
