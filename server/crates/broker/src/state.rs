//! `StateStore`: key-value state of handlers. Each handler has its own buckets.
//!
//! - An acknowledged write survives the sudden end of the process. It also survives a power failure if
//!   [`StateStore::new`] was called with that option.
//! - Each write gives a value a new version that is never used again. `swap` therefore detects a value that was deleted
//!   and written again.
//! - The state is in the database of the queues. So what a handler writes during an attempt of a queue can be stored
//!   together with the end of the message (`transaction.rs`).
//! - That database is a file in the data directory, or a server for clusters whose home node can be replaced. Files are
//!   written by [`StateWriter`] and read by [`StateReader`], which keeps recently used entries in memory (`cache.rs`).

mod cache;
mod dispatch;
mod import;
mod postgres;
mod reader;
mod store;
#[cfg(test)]
mod tests;
mod transaction;
mod writer;

use std::fmt;
use std::sync::Arc;

use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::{
    Entry, KEY_BYTES_MAX, KEYS_MAX, KeyPage, Operation, Request, Response, VALUE_BYTES_MAX, WriteKind,
    WriteOutcome,
};
use cleave_sqlite::{self as db, Synchronous};
use futures_util::future::BoxFuture;

use crate::transactions::{self, EntryKey, Transaction};

pub use cache::StateCache;
pub use dispatch::StateDispatch;
pub(crate) use import::FORMER_FILE;
pub use import::prepare;
pub use postgres::entry_name;
pub use reader::StateReader;
pub use writer::{StateWriter, Write};

/// Error of a state operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Db(#[from] db::Error),
    /// The server that has the state failed.
    #[error(transparent)]
    Server(#[from] cleave_queue_engines::Error),
    /// The bucket, key or value is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The stored value is not a number.
    #[error("the value of `{key}` is not a 64-bit integer, or the sum overflows")]
    NotANumber { key: String },
    /// The attempt of a queue to which the operation belongs has ended or reached a limit.
    #[error(transparent)]
    Attempt(#[from] transactions::Error),
}

/// The database that has the state of the handlers. Reads see every acknowledged write.
pub trait StateDatabase: fmt::Debug + Send + Sync {
    /// Returns an entry.
    fn get<'a>(
        &'a self,
        handler: &'a HandlerName,
        entry: &'a EntryKey,
    ) -> BoxFuture<'a, Result<Option<Entry>, Error>>;

    /// Returns up to `limit` keys of a bucket behind `after`, in byte order.
    fn list_keys<'a>(
        &'a self,
        handler: &'a HandlerName,
        bucket: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>>;

    /// Applies a write, and returns its outcome after the commit.
    fn write(&self, write: Write) -> BoxFuture<'_, Result<WriteOutcome, Error>>;

    /// Returns the reason why the database cannot be written at the moment, if there is one.
    fn fault(&self) -> Option<String>;

    /// Closes connections that are only for the state.
    fn close(&self) -> BoxFuture<'_, ()>;
}

/// State of the handlers of a node. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct StateStore {
    database: Arc<dyn StateDatabase>,
    synchronous: Synchronous,
}

impl StateStore {
    /// Uses an open database. `synchronous` sets the durability of acknowledged writes, if the database is a file.
    pub fn new(database: Arc<dyn StateDatabase>, synchronous: Synchronous) -> Self {
        Self {
            database,
            synchronous,
        }
    }

    /// Executes one operation in the state of the handler. With a transaction, its writes are only kept there.
    pub async fn execute(
        &self,
        handler: &HandlerName,
        transaction: Option<&Transaction>,
        request: Request,
    ) -> Result<Response, Error> {
        let Request { bucket, operation } = request;
        check_name("bucket", &bucket)?;
        let caller = Caller { handler, transaction };
        let (key, kind) = match operation {
            Operation::Get { key } => {
                let entry = self.read(caller, EntryKey { bucket, key }).await?;
                return Ok(Response::Entry(entry));
            }
            Operation::Exists { key } => {
                let entry = self.read(caller, EntryKey { bucket, key }).await?;
                return Ok(Response::Exists(entry.is_some()));
            }
            Operation::ListKeys { cursor } => {
                let after = cursor.unwrap_or_default();
                let page = match transaction {
                    Some(transaction) => self.list_keys_in(transaction, handler, &bucket, after).await?,
                    None => self.list_keys(handler, &bucket, &after).await?,
                };
                return Ok(Response::Keys(page));
            }
            Operation::Set { key, value } => (key, WriteKind::Set(value)),
            Operation::Delete { key } => (key, WriteKind::Delete),
            Operation::Increment { key, delta } => (key, WriteKind::Increment(delta)),
            Operation::Swap { key, expected, value } => (key, WriteKind::Swap { expected, value }),
        };
        self.write(caller, EntryKey { bucket, key }, kind).await
    }

    /// Deletes all entries of a bucket.
    pub async fn clear(&self, handler: &HandlerName, bucket: &str) -> Result<(), Error> {
        let caller = Caller {
            handler,
            transaction: None,
        };
        let mut after = Some(String::new());
        while let Some(last) = after {
            let page = self.list_keys(handler, bucket, &last).await?;
            for key in page.keys {
                let bucket = bucket.to_owned();
                self.write(caller, EntryKey { bucket, key }, WriteKind::Delete)
                    .await?;
            }
            after = page.cursor;
        }
        Ok(())
    }

    async fn read(&self, caller: Caller<'_>, entry: EntryKey) -> Result<Option<Entry>, Error> {
        check_name("key", &entry.key)?;
        match caller.transaction {
            Some(transaction) => self.read_in(transaction, caller.handler, entry).await,
            None => self.database.get(caller.handler, &entry).await,
        }
    }

    /// Returns the next page of stored keys.
    async fn list_keys(&self, handler: &HandlerName, bucket: &str, after: &str) -> Result<KeyPage, Error> {
        // One more than a page, to detect if there are more keys.
        let limit = KEYS_MAX + 1;
        let mut keys = self.database.list_keys(handler, bucket, after, limit).await?;
        let more = keys.len() > KEYS_MAX;
        keys.truncate(KEYS_MAX);
        let cursor = if more { keys.last().cloned() } else { None };
        Ok(KeyPage { keys, cursor })
    }

    async fn write(&self, caller: Caller<'_>, entry: EntryKey, kind: WriteKind) -> Result<Response, Error> {
        check_name("key", &entry.key)?;
        if let WriteKind::Set(value) | WriteKind::Swap { value, .. } = &kind
            && value.len() > VALUE_BYTES_MAX
        {
            let message = format!(
                "the value has {} bytes, at most {VALUE_BYTES_MAX} are allowed",
                value.len()
            );
            return Err(Error::Invalid(message));
        }
        let key = entry.key.clone();
        let outcome = match caller.transaction {
            Some(transaction) => self.write_in(transaction, caller.handler, entry, kind).await?,
            None => {
                let write = Write {
                    handler: caller.handler.clone(),
                    entry,
                    kind,
                    synchronous: self.synchronous,
                };
                self.database.write(write).await?
            }
        };
        match outcome {
            WriteOutcome::Answer(answer) => Ok(answer),
            WriteOutcome::NotANumber => Err(Error::NotANumber { key }),
        }
    }

    /// Returns the reason why the state cannot be written at the moment, if there is one.
    pub fn fault(&self) -> Option<String> {
        self.database.fault()
    }

    /// Closes connections that are only for the state. Call it before the database is closed.
    pub async fn close(&self) {
        self.database.close().await;
    }
}

/// The handler that makes a call, and the attempt to which the call belongs.
#[derive(Debug, Clone, Copy)]
struct Caller<'a> {
    handler: &'a HandlerName,
    transaction: Option<&'a Transaction>,
}

fn check_name(what: &str, name: &str) -> Result<(), Error> {
    if (1..=KEY_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "a {what} must have 1 to {KEY_BYTES_MAX} bytes, not {}",
        name.len()
    )))
}
