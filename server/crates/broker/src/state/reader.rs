//! `StateReader`: reads the state in the database of the queues, with connections of its own, and caches it.

use std::sync::Arc;

use bytes::Bytes;
use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::Entry;
use cleave_sqlite::{self as db, Db};
use sqlx::{Connection as _, SqliteConnection};
use tokio::sync::Mutex;

use super::cache::{Lookup, StateCache};
use super::store;
use crate::transactions::EntryKey;

/// Reads every acknowledged write. Readers of queues do not delay it.
#[derive(Debug)]
pub struct StateReader {
    db: Db,
    cache: Arc<StateCache>,
    /// Connection for single entries. The pool checks each connection that it gets back, which wakes as many threads as
    /// the read itself.
    kept: Mutex<Option<SqliteConnection>>,
}

impl StateReader {
    /// Uses an open database after [`super::prepare`], and the cache of its [`StateWriter`](super::StateWriter).
    pub fn new(db: &Db, cache: Arc<StateCache>) -> Self {
        Self {
            db: db.with_own_readers(),
            cache,
            kept: Mutex::default(),
        }
    }

    /// Returns an entry.
    pub async fn get(&self, handler: &HandlerName, entry: &EntryKey) -> Result<Option<Entry>, db::Error> {
        let key = (handler.clone(), entry.clone());
        let changes = match self.cache.get(&key) {
            Lookup::Cached(cached) => return Ok(cached),
            Lookup::Unknown(changes) => changes,
        };
        // Boxed, so that it does not enlarge the future of a cached entry.
        let stored = Box::pin(self.read(handler, entry))
            .await
            .map_err(|error| self.db.error(error))?;
        self.cache.add_read(key, stored.clone(), changes);
        Ok(stored)
    }

    /// Reads an entry with the kept connection, or with one of the pool while that is in use.
    async fn read(&self, handler: &HandlerName, entry: &EntryKey) -> Result<Option<Entry>, sqlx::Error> {
        let Ok(mut kept) = self.kept.try_lock() else {
            let mut pooled = self.db.readers().acquire().await?;
            return store::get(&mut pooled, handler, entry).await;
        };
        let connection = match &mut *kept {
            Some(connection) => connection,
            none => none.insert(self.db.readers().acquire().await?.detach()),
        };
        let stored = store::get(connection, handler, entry).await;
        if stored.is_err() {
            close(kept.take()).await;
        }
        stored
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
        close(self.kept.lock().await.take()).await;
    }
}

async fn close(connection: Option<SqliteConnection>) {
    if let Some(connection) = connection
        && let Err(error) = connection.close().await
    {
        tracing::debug!(%error, "closing a reader of the state failed");
    }
}
