//! `HomeLease`: the right of this process to be home, until another node takes over.
//!
//! A task confirms it all the time. While the server does not answer, the lease is doubtful: another node may have
//! taken over. That does no harm, because the server has then ended all connections of this one.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{CurrentHome, HomeDatabase, HomeFiles, HomeStore, StoredFile};
use crate::postgres::connections::Connections;
use crate::postgres::failure::Failure;
use crate::postgres::{OPERATION_TIMEOUT, store};
use crate::{EngineOptions, Result};

/// Number of confirmations within the time after which another node takes over.
const CONFIRMATIONS: u32 = 4;
/// Time for the last message to the server.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The right to be home.
pub struct HomeLease {
    epoch: u32,
    store: HomeStore,
    /// Connections that the server ends when another node becomes home.
    own: Arc<Connections>,
    monitor: LeaseMonitor,
    confirming: Mutex<JoinSet<()>>,
}

/// What the last confirmations have shown.
#[derive(Debug, Clone)]
struct Status {
    confirmed_at: Instant,
    /// Why the last confirmation failed.
    problem: Option<String>,
    /// The node that is home now.
    successor: Option<String>,
}

/// Knows whether a lease is doubtful.
#[derive(Debug, Clone)]
pub(super) struct LeaseMonitor {
    status: watch::Receiver<Status>,
    takeover_after: Duration,
}

impl LeaseMonitor {
    /// Returns the reason why another node may be home, if it may.
    pub(super) fn problem(&self) -> Option<String> {
        let status = self.status.borrow();
        if let Some(successor) = &status.successor {
            return Some(format!("{successor} is the home node now"));
        }
        let doubtful_for = status.confirmed_at.elapsed();
        (doubtful_for >= self.takeover_after).then(|| {
            let reason = status.problem.as_deref().unwrap_or("the server does not respond");
            let seconds = doubtful_for.as_secs();
            format!("another node may be the home node, because the server has not responded for {seconds} s: {reason}")
        })
    }
}

impl HomeLease {
    /// Starts to confirm the lease of an epoch that has just begun.
    pub(super) fn start(store: &HomeStore, epoch: u32) -> Self {
        let status = watch::Sender::new(Status {
            confirmed_at: Instant::now(),
            problem: None,
            successor: None,
        });
        let monitor = LeaseMonitor {
            status: status.subscribe(),
            takeover_after: store.takeover_after,
        };
        let mut confirming = JoinSet::new();
        confirming.spawn(keep_confirming(store.clone(), epoch, status));
        Self {
            epoch,
            own: Arc::new(store.connections.of_home(epoch)),
            store: store.clone(),
            monitor,
            confirming: Mutex::new(confirming),
        }
    }

    /// Returns the number of this home node, which is higher than those of all before.
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Returns the address of the server without user and password.
    pub fn address(&self) -> &str {
        self.store.address()
    }

    /// Waits until another node is home. Returns its address.
    pub async fn lost(&self) -> String {
        let mut status = self.monitor.status.clone();
        let successor = match status.wait_for(|status| status.successor.is_some()).await {
            Ok(status) => status.successor.clone(),
            Err(_) => None,
        };
        match successor {
            Some(successor) => successor,
            // The lease was released.
            None => std::future::pending().await,
        }
    }

    /// Opens the queues, topics and state of the cluster.
    pub fn open_database(&self, options: EngineOptions) -> BoxFuture<'_, Result<HomeDatabase>> {
        Box::pin(async move {
            let connections = self.store.connections.of_home(self.epoch);
            HomeDatabase::open(connections, options, self.monitor.clone()).await
        })
    }

    /// Returns the files of the cluster.
    pub fn files(&self) -> HomeFiles {
        HomeFiles(Arc::clone(&self.own))
    }

    /// Creates or replaces some files and deletes others, in one transaction.
    pub fn change_files<'a>(
        &'a self,
        written: &'a [(StoredFile, Vec<u8>)],
        deleted: &'a [String],
    ) -> BoxFuture<'a, Result<()>> {
        let changing = self
            .own
            .lend(async move |connection| store::home::change_files(connection, written, deleted).await);
        // Each file can be large.
        let limit = OPERATION_TIMEOUT * written.len().max(1) as u32;
        Box::pin(async move { Ok(self.own.within(limit, changing).await?) })
    }

    /// Returns the document of the cluster with its revision, or `None` if there is none yet.
    pub fn document(&self) -> BoxFuture<'_, Result<Option<(u64, String)>>> {
        Box::pin(
            self.own
                .query(async move |connection| store::home::document(connection).await),
        )
    }

    /// Replaces the document. The first revision is 1. Returns false if the stored revision is not the one before.
    pub fn replace_document<'a>(&'a self, revision: u64, content: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(self.own.query(async move |connection| {
            store::home::replace_document(connection, revision, content).await
        }))
    }

    /// Lets another node take over at once. Call it after everything was stored.
    pub fn release(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.confirming.lock().abort_all();
            let leaving = self
                .store
                .connections
                .query(async |connection| store::home::leave_home(connection, self.epoch).await);
            // Otherwise the other node waits until the lease has ended.
            let _ = timeout(RELEASE_TIMEOUT, leaving).await;
        })
    }
}

impl fmt::Debug for HomeLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HomeLease")
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

/// Confirms the lease again and again. Ends when another node is home.
async fn keep_confirming(store: HomeStore, epoch: u32, status: watch::Sender<Status>) {
    let interval = store.takeover_after / CONFIRMATIONS;
    loop {
        sleep(interval).await;
        let begun = Instant::now();
        let confirmed = store
            .connections
            .within(interval * 2, confirm(&store, epoch))
            .await;
        match confirmed {
            Ok(None) => {
                status.send_modify(|status| {
                    // The server had the confirmation later than this.
                    status.confirmed_at = begun;
                    status.problem = None;
                });
            }
            Ok(Some(mut successor)) => {
                if successor.epoch < epoch {
                    successor.address =
                        "the node of an older state, to which the database was set back,".to_owned();
                }
                status.send_modify(|status| status.successor = Some(successor.address));
                return;
            }
            Err(failure) => status.send_modify(|status| status.problem = Some(failure.reason)),
        }
    }
}

/// Confirms the lease once. Returns the node that is home instead, if there is one.
async fn confirm(store: &HomeStore, epoch: u32) -> std::result::Result<Option<CurrentHome>, Failure> {
    let confirming = store.connections.lend(async |connection| {
        if store::home::stay_home(connection, epoch).await? {
            return Ok(None);
        }
        let current = store::home::current_home(connection).await?;
        Ok(Some(current.unwrap_or_default()))
    });
    confirming.await
}
