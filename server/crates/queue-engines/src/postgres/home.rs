//! `HomeStore`: what the next home node of a cluster needs, in a database that several machines can reach.
//!
//! - One node is home and confirms that all the time ([`HomeLease`]). Others stand by. If the confirmations stop, one
//!   of them takes over.
//! - Each home node has a higher number, its epoch, and all its connections hold a lock with this number. The next one
//!   raises the epoch first, which keeps new connections of the former one out. Then it ends those that hold an old
//!   lock, and begins only when they are gone. So two home nodes never write at the same time, whatever happens to
//!   clocks and networks. Single operations cost nothing for that.
//! - This needs one connection of the server for each client, so poolers that share them are refused.
//! - [`HomeDatabase`] has the queues and the state of the handlers. Some files and one document are here too.

mod database;
mod entry_changes;
mod lease;
mod outbox;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::WriteKind;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::connections::Connections;
use super::failure::{Failure, FailureKind};
use super::store;
use crate::{Durability, Fence, NewMessage, Result};

pub use database::HomeDatabase;
pub use lease::HomeLease;

/// Instead of a time: another node can take over at once.
const RELEASED: &str = "-infinity";
/// Number of times that a standby checks the home node within the time after which it takes over.
const CHECKS: u32 = 8;
/// Pause before the server is asked again whether the connections of the former home node have ended.
const FENCE_PAUSE: Duration = Duration::from_millis(20);

/// The home node of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CurrentHome {
    pub epoch: u32,
    /// Address for people.
    pub address: String,
    /// Time of its last confirmation as the server writes it, or [`RELEASED`].
    pub confirmed_at: String,
    /// Time without a confirmation after which another node may take over.
    pub takeover_after: Duration,
}

/// A file without its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredFile {
    pub name: String,
    /// BLAKE3 hash of the content, in hexadecimal digits.
    pub hash: String,
}

/// Place of an entry in the state of the handlers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct EntryName {
    pub handler: HandlerName,
    pub bucket: String,
    pub key: String,
}

/// A write to the state of a handler.
#[derive(Debug, Clone)]
pub struct StateWrite {
    pub entry: EntryName,
    pub kind: WriteKind,
}

/// A successful attempt with everything that its handler has written and sent.
#[derive(Debug, Clone, Default)]
pub struct Attempt {
    /// Lease of the message. `None` if another engine has it.
    pub fence: Option<Fence>,
    pub entries: Vec<AttemptEntry>,
    /// Messages to queues of this database.
    pub messages: Vec<NewMessage>,
    /// Messages to topics of this database.
    pub publications: Vec<NewMessage>,
    /// Messages for other engines.
    pub outgoing: Vec<Outgoing>,
}

impl Attempt {
    /// Returns the messages to all destinations.
    fn all_messages(&self) -> impl Iterator<Item = &NewMessage> {
        let outgoing = self.outgoing.iter().map(|outgoing| &outgoing.message);
        self.messages.iter().chain(&self.publications).chain(outgoing)
    }
}

/// An entry that a handler has written during an attempt.
#[derive(Debug, Clone)]
pub struct AttemptEntry {
    pub name: EntryName,
    /// Version that the handler has read before, if it has. `Some(None)` means that there was no entry.
    pub expected: Option<Option<u64>>,
    /// New value, or `None` if the entry is deleted.
    pub value: Option<Bytes>,
}

/// A message for another engine.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// True if the destination is a topic.
    pub is_topic: bool,
    pub message: NewMessage,
}

/// The database of a cluster, as a node uses it that is not home yet. Clones share the connections.
#[derive(Debug, Clone)]
pub struct HomeStore {
    connections: Arc<Connections>,
    takeover_after: Duration,
    former_epoch: u32,
}

impl HomeStore {
    /// Connects to the database of a URL such as `postgres://user:password@host/database`, and creates or updates the
    /// schema `cleave`.
    ///
    /// Another node takes over if the home node has not confirmed for `takeover_after` that it is home. Fails if the
    /// server promises less than `required`, if a pooler shares its connections, or if this node could not take over.
    pub fn open(url: &str, required: Durability, takeover_after: Duration) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let connections = Arc::new(Connections::new(url, required)?);
            connections.open().await?;
            connections.limited(check_permission(&connections)).await?;
            connections
                .query(async |connection| store::migrate(connection).await)
                .await?;
            Ok(Self {
                connections,
                takeover_after,
                former_epoch: 0,
            })
        })
    }

    /// Makes sure that the epochs of this node are higher than those that the cluster had without a database.
    #[must_use]
    pub fn after_epoch(self, former_epoch: u32) -> Self {
        Self { former_epoch, ..self }
    }

    /// Returns the address of the server without user and password.
    pub fn address(&self) -> &str {
        self.connections.address()
    }

    /// Returns the files of the cluster.
    pub fn files(&self) -> HomeFiles {
        HomeFiles(Arc::clone(&self.connections))
    }

    /// Waits until no other node is home, and takes over. `address` names this node for people.
    pub fn stand_by<'a>(&'a self, address: &'a str) -> BoxFuture<'a, HomeLease> {
        Box::pin(async move {
            let mut logged = String::new();
            let mut watched = None;
            loop {
                match self.take_over_if_due(address, &mut watched).await {
                    Ok(Some(lease)) => return lease,
                    Ok(None) => {
                        if let Some((home, _)) = &watched
                            && home.address != logged
                        {
                            tracing::info!("standing by, because {} is the home node", home.address);
                            logged.clone_from(&home.address);
                        }
                    }
                    Err(failure) => {
                        // The home node could not confirm either, and gets the same time again.
                        watched = None;
                        if failure.reason != logged {
                            tracing::warn!("cannot become the home node, trying again: {}", failure.reason);
                            logged = failure.reason;
                        }
                    }
                }
                sleep(self.takeover_after / CHECKS).await;
            }
        })
    }

    /// Takes over if the home node has not confirmed for long. `watched` is that node, with the time at which its last
    /// confirmation was new.
    async fn take_over_if_due(
        &self,
        address: &str,
        watched: &mut Option<(CurrentHome, Instant)>,
    ) -> std::result::Result<Option<HomeLease>, Failure> {
        let reading = self
            .connections
            .lend(async |connection| store::home::current_home(connection).await);
        let current = self.connections.within(self.takeover_after, reading).await?;
        if let Some(home) = current.filter(|home| home.confirmed_at != RELEASED) {
            let since = match watched {
                Some((known, since)) if *known == home => *since,
                _ => Instant::now(),
            };
            // It confirms as often as its own setting needs.
            let takeover_after = home.takeover_after.max(self.takeover_after);
            *watched = Some((home, since));
            if since.elapsed() < takeover_after {
                return Ok(None);
            }
        }
        self.connections.limited(self.take_over(address)).await
    }

    /// Begins a new epoch, and ends the connections of all former home nodes. Returns `None` if another node was faster.
    async fn take_over(&self, address: &str) -> std::result::Result<Option<HomeLease>, Failure> {
        check_permission(&self.connections).await?;
        let becoming = self.connections.lend(async |connection| {
            store::home::become_home(connection, address, self.takeover_after, self.former_epoch).await
        });
        let Some(epoch) = becoming.await? else {
            return Ok(None);
        };
        let lease = HomeLease::start(self, epoch);
        while self.end_former_homes(epoch).await? > 0 {
            sleep(FENCE_PAUSE).await;
        }
        Ok(Some(lease))
    }

    /// Ends the connections of all former home nodes. Returns the number of those that are still open.
    async fn end_former_homes(&self, epoch: u32) -> std::result::Result<i64, Failure> {
        self.connections
            .lend(async |connection| store::home::end_former_homes(connection, epoch).await)
            .await
    }
}

/// Reads the files of a cluster.
#[derive(Debug, Clone)]
pub struct HomeFiles(Arc<Connections>);

impl HomeFiles {
    /// Returns all files, sorted by name.
    pub fn list(&self) -> BoxFuture<'_, Result<Vec<StoredFile>>> {
        Box::pin(
            self.0
                .query(async move |connection| store::home::files(connection).await),
        )
    }

    /// Returns the content of a file, or `None` if there is no such file.
    pub fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>>> {
        Box::pin(
            self.0
                .query(async move |connection| store::home::file(connection, name).await),
        )
    }
}

/// Fails if this node cannot end the connections of the home node, and so could not replace one that hangs.
async fn check_permission(connections: &Arc<Connections>) -> std::result::Result<(), Failure> {
    let user = connections.lend(async |connection| store::home::protected_home_user(connection).await);
    let Some(user) = user.await? else {
        return Ok(());
    };
    let reason = format!(
        "this user may not end the connections of `{user}`, the user of the home node; give all home nodes the same \
         user, or ordinary users with the role `pg_signal_backend`"
    );
    Err(Failure::new(FailureKind::Operation, reason))
}
