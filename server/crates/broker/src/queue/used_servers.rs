//! `UsedServers`: the queues that this node has had in each server, in `queue-servers.json`.
//!
//! Installations can share a server, so its content does not tell whose a queue is. The file has no secrets. It is in no
//! backup, because a restoration does not change the servers.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;

use cleave_common::document::{Backup, Declaration, Document, Format, SetAside};
use cleave_protocol::QueueName;
use cleave_queue_engines::StoreId;
use tokio::sync::Mutex;

pub(super) const USED_SERVERS: Document<QueuesByStore, SetAside> = Document {
    declaration: Declaration {
        name: "queue-servers.json",
        backup: Backup::Never,
        is_replicated: false,
        has_id: false,
        risk: "messages in the former engine of a queue can go unnoticed",
    },
    format: Format::JSON,
    on_damage: SetAside,
};

pub(super) type QueuesByStore = HashMap<StoreId, BTreeSet<QueueName>>;

#[derive(Debug)]
pub(super) struct UsedServers {
    data: Arc<Path>,
    queues: Arc<Mutex<QueuesByStore>>,
}

impl UsedServers {
    /// Reads the file in the folder of the database.
    pub(super) fn read(database: &Path) -> Self {
        let data = database.with_file_name("");
        let queues = USED_SERVERS.read(&data).unwrap_or_default();
        Self {
            data: data.into(),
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

        let data = Arc::clone(&self.data);
        let _ = tokio::task::spawn_blocking(move || USED_SERVERS.write_or_warn(&data, &all)).await;
    }
}
