//! `Store`: reads and writes the records of a [`Server`].
//!
//! A record of a queue replaces the one before it only if that is still the newest under its subject. So two machines
//! never change the same state of a message. Requests are repeated after lost connections and during elections, for at
//! most [`OPERATION_TIMEOUT`]. A repeated write finds out whether an earlier try was stored, or fails if a later record
//! hides that.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::server::{BoxError, Failure, Server, Tried};
use crate::{EngineKind, Error, Result};

/// Time after which an operation fails instead of trying again.
pub(super) const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two tries.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// What a record contains.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    /// One line of JSON.
    pub head: String,
    /// Random number that identifies the write.
    pub write: String,
    pub payload: Bytes,
}

impl Draft {
    pub(crate) fn new(head: &impl Serialize, payload: Bytes) -> Self {
        Self {
            head: serde_json::to_string(head).expect("names, numbers and texts always serialize"),
            write: random_text(),
            payload,
        }
    }
}

/// A stored record.
#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub engine: EngineKind,
    pub subject: String,
    pub seq: u64,
    /// Time of the server when it stored the record, in ms since the Unix epoch.
    pub stored_ms: i64,
    pub data: Draft,
}

/// The records of all queues.
pub(crate) struct Store {
    pub(super) server: Arc<dyn Server>,
    engine: EngineKind,
    /// Own records of leased messages by sequence number, because settling needs them again.
    leased: Mutex<HashMap<u64, Record>>,
    /// Sequence numbers of finished messages whose records this machine removes.
    finished: Mutex<HashSet<u64>>,
    /// Why the last record could not be written or the last check failed, until one of them succeeds.
    problem: Mutex<Option<String>>,
}

impl Store {
    pub(super) fn new(server: Arc<dyn Server>) -> Self {
        Self {
            engine: server.guarantee().engine,
            server,
            leased: Mutex::default(),
            finished: Mutex::default(),
            problem: Mutex::default(),
        }
    }

    /// Returns an error of this engine.
    pub(super) fn failed(&self, source: impl Into<BoxError>) -> Error {
        Error::failed(self.engine, source)
    }

    pub(super) fn is_full(&self) -> bool {
        self.server.lack_of_space().is_some()
    }

    /// Returns the reason why records cannot be written at the moment.
    pub(super) fn problem(&self) -> Option<String> {
        let full = self.server.lack_of_space().map(|lack| lack.to_string());
        full.or_else(|| self.problem.lock().clone())
    }

    pub(super) fn set_problem(&self, error: Option<&Error>) {
        *self.problem.lock() = error.map(Error::reason);
    }

    /// Writes a record if the newest one under its subject has the sequence number `replaced`, or if there is none and
    /// `replaced` is 0. Returns the new sequence number, or `None` if there is another one. Frees space if the store is full.
    pub(super) async fn put(&self, subject: &str, mut replaced: u64, draft: &Draft) -> Result<Option<u64>> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        loop {
            let error = match self.write(subject, replaced, draft, at_once).await {
                Err(error) if error.is_lack_of_space() => error,
                result => return result,
            };
            if Instant::now() >= deadline || !self.server.release_space(self).await? {
                return Err(error);
            }
            // Old NATS servers lose the replaced record if another program has just filled the account.
            if !draft.payload.is_empty() && self.newest(subject).await?.is_none() {
                replaced = 0;
            }
        }
    }

    /// Like [`Store::put`], for a record that has only a head.
    pub(super) async fn put_head(
        &self,
        subject: &str,
        replaced: u64,
        head: &impl Serialize,
    ) -> Result<Option<u64>> {
        self.put(subject, replaced, &Draft::new(head, Bytes::new())).await
    }

    /// Writes a record like [`Store::put`], but frees no space.
    pub(super) async fn write<F: Future<Output = Result<()>>>(
        &self,
        subject: &str,
        replaced: u64,
        draft: &Draft,
        admit: impl Fn() -> F,
    ) -> Result<Option<u64>> {
        let (seq, is_repeated) = self
            .store(admit, || self.server.write(subject, replaced, draft))
            .await?;
        if seq.is_some() || !is_repeated {
            return Ok(seq);
        }
        // The answer to an earlier try can be lost although its record was stored.
        match self.newest(subject).await? {
            Some(own) if own.data.write == draft.write => Ok(Some(own.seq)),
            // For a first record, its caller learns enough from the newest one.
            _ if replaced == 0 => Ok(None),
            _ => Err(self.failed(
                "a response from the server was lost, and another machine has changed the record since then",
            )),
        }
    }

    /// Repeats a write until the server has decided. Returns its sequence number, or `None` for a conflict or a full topic,
    /// and whether it was repeated. `admit` is awaited before each try, because the server can have changed since the last one.
    pub(crate) async fn store<'a, F: Future<Output = Result<()>>>(
        &self,
        admit: impl Fn() -> F,
        write: impl Fn() -> BoxFuture<'a, Tried<u64>>,
    ) -> Result<(Option<u64>, bool)> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        let mut is_repeated = false;
        loop {
            admit().await?;
            let written = write().await;
            *self.problem.lock() = match &written {
                Err(Failure::Temporary(error)) => Some(format!("messages cannot be stored: {error}")),
                _ => None,
            };
            match written {
                Ok(seq) => return Ok((Some(seq), is_repeated)),
                Err(Failure::Conflict | Failure::Full) => return Ok((None, is_repeated)),
                Err(failure) => self.wait_before_retry(deadline, failure).await?,
            }
            is_repeated = true;
        }
    }

    /// Repeats a step that does no harm if it takes effect twice.
    pub(super) async fn repeat<'a, T>(&self, step: impl Fn() -> BoxFuture<'a, Tried<T>>) -> Result<T> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        loop {
            let failure = match step().await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            self.wait_before_retry(deadline, failure).await?;
        }
    }

    /// Waits a moment, or returns the error if waiting cannot help.
    async fn wait_before_retry(&self, deadline: Instant, failure: Failure) -> Result<()> {
        match failure {
            Failure::Temporary(error) if Instant::now() >= deadline => {
                return Err(self.failed(error));
            }
            Failure::Temporary(error) => tracing::debug!(%error, "a request to {} is repeated", self.engine),
            Failure::Permanent(error) => return Err(self.failed(error)),
            Failure::NoSpace(lack) => return Err(self.failed(lack)),
            Failure::Conflict | Failure::Full => return Err(self.failed("a record has an unexpected state")),
        }
        sleep(RETRY_INTERVAL).await;
        Ok(())
    }

    /// Returns the record of a queue with this sequence number, or `None` if it was replaced or removed.
    pub(super) async fn read(&self, seq: u64) -> Result<Option<Record>> {
        let leased = self.leased.lock().get(&seq).cloned();
        match leased {
            Some(record) => Ok(Some(record)),
            None => self.repeat(|| self.server.read(seq)).await,
        }
    }

    /// Returns the newest record of a subject.
    pub(crate) async fn newest(&self, subject: &str) -> Result<Option<Record>> {
        self.repeat(|| self.server.newest(subject)).await
    }

    /// Keeps an own record of a leased message, so that [`Store::read`] needs no request.
    pub(super) fn keep_leased(&self, record: Record) {
        self.leased.lock().insert(record.seq, record);
    }

    /// Returns true if this machine has written the record, and the message is leased.
    pub(super) fn has_leased(&self, seq: u64) -> bool {
        self.leased.lock().contains_key(&seq)
    }

    /// Makes this machine remove the record of a finished message later.
    pub(crate) fn adopt_finished(&self, seq: u64) {
        self.finished.lock().insert(seq);
    }

    /// Returns true once if this machine removes the record.
    pub(super) fn take_finished(&self, seq: u64) -> bool {
        self.finished.lock().remove(&seq)
    }

    /// Forgets a record that was replaced.
    pub(super) fn forget(&self, seq: u64) {
        self.leased.lock().remove(&seq);
    }

    /// Forgets all own records, because the follower starts again.
    pub(super) fn forget_all(&self) {
        self.leased.lock().clear();
        self.finished.lock().clear();
    }

    /// Removes a record, which also works in a full store. Returns false if it was replaced or could not be removed.
    pub(crate) async fn remove(&self, seq: u64) -> bool {
        let removed = self.server.remove(seq).await;
        removed
            .inspect_err(|failure| tracing::debug!(seq, ?failure, "cannot remove a record"))
            .is_ok()
    }
}

impl Record {
    /// Decodes the head.
    pub(crate) fn head<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_str(&self.data.head).map_err(|error| self.damaged(error))
    }

    /// Returns the error for a record that this version cannot read.
    pub(super) fn damaged(&self, reason: impl Display) -> Error {
        let Self { seq, subject, .. } = self;
        let text =
            format!("the record {seq} of `{subject}` is damaged or was written by a newer version: {reason}");
        Error::failed(self.engine, text)
    }
}

/// Admits every write.
pub(crate) fn at_once() -> Ready<Result<()>> {
    ready(Ok(()))
}

pub(super) fn random_text() -> String {
    format!("{:016x}", rand::random::<u64>())
}
