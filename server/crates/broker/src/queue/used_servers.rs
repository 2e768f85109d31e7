//! `UsedServers`: the queues that this node has had in each server, in `queue-servers.json`.
//!
//! Installations can share a server, so its content does not tell whose a queue is. The file has no secrets. It is in no
//! backup, because a restoration does not change the servers.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use cleave_common::atomic_file;
use cleave_protocol::QueueName;
use cleave_queue_engines::StoreId;
use tokio::sync::Mutex;

const FILE: &str = "queue-servers.json";

pub(super) type QueuesByStore = HashMap<StoreId, BTreeSet<QueueName>>;

#[derive(Debug)]
pub(super) struct UsedServers {
    path: Arc<Path>,
    queues: Arc<Mutex<QueuesByStore>>,
}

impl UsedServers {
    /// Reads the file in the folder of the database. It serves only warnings, so a damaged one does not stop the node.
    pub(super) fn read(database: &Path) -> Self {
        let path = database.with_file_name(FILE);
        let read = fs::read(&path).and_then(|json| serde_json::from_slice(&json).map_err(io::Error::from));
        let queues = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(
                    "cannot read `{FILE}`: {error}; check the former engines of queues for messages"
                );
            }
            QueuesByStore::new()
        });
        Self {
            path: path.into(),
            queues: Arc::new(Mutex::new(queues)),
        }
    }

    pub(super) async fn all(&self) -> QueuesByStore {
        self.queues.lock().await.clone()
    }

    /// Changes the queues of a store. Writes the file only if they differ.
    pub(super) async fn update(&self, store: &StoreId, change: impl FnOnce(&mut BTreeSet<QueueName>)) {
        let mut all = Arc::clone(&self.queues).lock_owned().await;
        let queues = all.entry(store.clone()).or_default();
        let before = queues.clone();
        change(queues);
        if *queues == before {
            return;
        }
        all.retain(|_, queues| !queues.is_empty());

        let path = Arc::clone(&self.path);
        let writing = tokio::task::spawn_blocking(move || {
            let json = serde_json::to_vec(&*all).expect("names always serialize");
            atomic_file::write_private(&path, &json)
        });
        if let Ok(Err(error)) = writing.await {
            tracing::warn!(
                "cannot write `{FILE}`: {error}; check the disk and the permissions of the data directory"
            );
        }
    }
}
