//! `ClusterStore`: the machines of a cluster, its tokens and its epoch, in one small document.
//!
//! Invariants:
//! - A change replaces the whole document, and only if nobody else has replaced it meanwhile. So two home nodes never
//!   overwrite each other's changes, wherever the document is stored.
//! - Fields that a later release has added are kept.
//! - An epoch is never used twice, also after a restored backup.
//! - Only hashes of tokens are stored.
//!
//! Not here: logins and the audit log (`cleave-api`), and the state of machines, which only the running home node knows.

mod document;
mod file_storage;
#[cfg(test)]
mod tests;
mod token;

use std::sync::Arc;

use cleave_common::clock::Clock;
use tokio::sync::watch;

pub use document::{ClusterData, Document, DocumentStorage, HomeRecord, MachineRecord};
pub use file_storage::FileStorage;
pub use token::{NewToken, Role, Token, TokenError, TokenRecord};

/// Maximum number of attempts for a change, of which all but the last were overtaken by other changes.
const ATTEMPTS_MAX: u32 = 10;

/// Reason for which the document cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The storage failed.
    #[error("cannot use {place} for the state of the cluster: {reason}")]
    Storage { place: String, reason: String },
    /// The document is damaged.
    #[error(
        "the stored state of the cluster is damaged ({reason}); restore it from a backup, or delete it and let all \
         machines join again"
    )]
    Damaged { reason: String },
    /// Other home nodes changed the document all the time.
    #[error("the state of the cluster changed too often; try again")]
    Busy,
    /// A token does not permit the change.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The change is not possible in the current state.
    #[error("{0}")]
    Refused(String),
}

/// The document of a cluster. Clones share it.
#[derive(Debug, Clone)]
pub struct ClusterStore {
    storage: Arc<dyn DocumentStorage>,
    data: watch::Sender<Arc<ClusterData>>,
}

impl ClusterStore {
    /// Reads the document. It is empty if there is none yet.
    pub async fn open(storage: Arc<dyn DocumentStorage>) -> Result<Self, Error> {
        let data = document::load(&*storage).await?;
        Ok(Self {
            storage,
            data: watch::Sender::new(Arc::new(data)),
        })
    }

    /// Returns the document as this process last read or wrote it.
    pub fn data(&self) -> Arc<ClusterData> {
        Arc::clone(&self.data.borrow())
    }

    /// Returns a receiver of each new version of the document.
    pub fn changes(&self) -> watch::Receiver<Arc<ClusterData>> {
        self.data.subscribe()
    }

    /// Changes the document. The change is stored when this returns. `change` runs again if another process was faster,
    /// and nothing is stored if it fails.
    pub async fn update<T: Send>(
        &self,
        change: impl Fn(&mut ClusterData) -> Result<T, Error> + Send + Sync,
    ) -> Result<T, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let mut data = ClusterData::clone(&self.data());
            let outcome = change(&mut data)?;
            data.revision += 1;
            if self.replace(data).await? {
                return Ok(outcome);
            }
            let current = document::load(&*self.storage).await?;
            self.publish(current);
        }
        Err(Error::Busy)
    }

    /// Stores a version of the document, and uses it from then on. Returns false if another process was faster.
    async fn replace(&self, data: ClusterData) -> Result<bool, Error> {
        let store = self.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "the caller can drop its future, and a stored change must have its effect"
        )]
        let replacing = tokio::spawn(async move {
            let is_stored = store.storage.replace(data.to_document()).await?;
            if is_stored {
                store.publish(data);
            }
            Ok::<_, Error>(is_stored)
        });
        // The task ends without a result only if the runtime stops.
        let stopped = |error: tokio::task::JoinError| Error::Storage {
            place: "the document".to_owned(),
            reason: error.to_string(),
        };
        replacing.await.map_err(stopped)?
    }

    fn publish(&self, data: ClusterData) {
        self.data.send_if_modified(|current| {
            let is_newer = data.revision > current.revision;
            if is_newer {
                *current = Arc::new(data);
            }
            is_newer
        });
    }

    /// Creates a token. Only its hash is stored, so the caller must show it now.
    pub async fn create_token(&self, new: NewToken) -> Result<Token, Error> {
        let now_ms = Clock::system().now_ms();
        let (token, record) = Token::create(new, now_ms);
        self.update(|data| data.add_token(record.clone(), now_ms)).await?;
        Ok(token)
    }

    /// Revokes a token whose role is selected. Returns false if there is none with this id.
    pub async fn revoke_token(&self, id: &str, is_selected: fn(Role) -> bool) -> Result<bool, Error> {
        let change = |data: &mut ClusterData| {
            let mut tokens = data.tokens.iter_mut();
            let found = tokens.find(|record| record.id == id && !record.revoked && is_selected(record.role));
            Ok(found.map(|record| record.revoked = true).is_some())
        };
        self.update(change).await
    }

    /// Returns the record of a valid token. This does not use it up; see [`ClusterData::use_token`].
    pub fn verify(&self, token: &Token, now_ms: u64) -> Result<TokenRecord, TokenError> {
        let data = self.data();
        Ok(data.tokens[data.find_token(token, now_ms)?].clone())
    }
}
