//! `MoveRecord`: the state of a move, which a restart continues, and [`MoveFile`], which stores all of them.
//!
//! The addresses can contain passwords, so only the user of the node can read the file.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use cleave_core::atomic_file;
use messaging::MessageId;
use protocol::QueueName;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::queue::engine_address::EngineAddress;
use crate::queue::engines::OpenError;

/// Name of the file in the data directory.
pub(in crate::queue) const MOVES_FILE: &str = "queue-moves.json";

/// The last move of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct MoveRecord {
    /// Random number that distinguishes the copies of this move from those of others.
    pub id: u64,
    #[serde(with = "address")]
    pub from: EngineAddress,
    #[serde(with = "address")]
    pub to: EngineAddress,
    /// True if the queue was paused before the move.
    pub was_paused: bool,
    /// Number of copied messages.
    pub copied: u64,
    /// True if the old engine has no messages of the queue any more.
    pub is_complete: bool,
    /// The last copies. Their originals may still exist, and nobody can lease the copies yet.
    pub batch: Vec<CopiedMessage>,
}

/// A message that is stored in both engines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct CopiedMessage {
    pub original: MessageId,
    pub copy: MessageId,
    /// Time from which the copy can be leased, in ms since the Unix epoch.
    pub due_ms: i64,
    pub is_dead: bool,
}

/// The records of all moved queues.
#[derive(Debug)]
pub(in crate::queue) struct MoveFile {
    path: Arc<Path>,
    records: Arc<Mutex<BTreeMap<QueueName, MoveRecord>>>,
}

impl MoveFile {
    /// Reads the file in the folder of the database, if there is one. A damaged one is an error, because without it the
    /// messages of moved queues would be missed.
    pub(in crate::queue) fn read(database: &Path) -> Result<Self, OpenError> {
        let path = database.with_file_name(MOVES_FILE);
        Ok(Self {
            records: Arc::new(Mutex::new(Self::read_records(&path)?)),
            path: path.into(),
        })
    }

    pub(super) fn read_records(path: &Path) -> Result<BTreeMap<QueueName, MoveRecord>, OpenError> {
        let failed = |reason: String| OpenError::Moves {
            file: path.to_owned(),
            reason,
        };
        match fs::read(path) {
            Ok(json) => serde_json::from_slice(&json).map_err(|error| failed(error.to_string())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            Err(error) => Err(failed(error.to_string())),
        }
    }

    /// Returns the records of all moved queues.
    pub(in crate::queue) async fn all(&self) -> BTreeMap<QueueName, MoveRecord> {
        self.records.lock().await.clone()
    }

    /// Returns the record of a queue, if it was moved.
    pub(in crate::queue) async fn get(&self, queue: &QueueName) -> Option<MoveRecord> {
        self.records.lock().await.get(queue).cloned()
    }

    /// Forgets the last batch of a queue, because its originals are deleted. The file follows with the next change.
    pub(in crate::queue) async fn forget_batch(&self, queue: &QueueName) {
        if let Some(record) = self.records.lock().await.get_mut(queue) {
            record.batch.clear();
        }
    }

    /// Changes the records. They are on disk when this returns; after an error they are unchanged.
    pub(in crate::queue) async fn update(
        &self,
        change: impl FnOnce(&mut BTreeMap<QueueName, MoveRecord>),
    ) -> io::Result<()> {
        let mut records = Arc::clone(&self.records).lock_owned().await;
        let mut changed = BTreeMap::clone(&records);
        change(&mut changed);
        let path = Arc::clone(&self.path);
        // The task keeps the lock until the file is written, even if nobody waits for it any more.
        let writing = tokio::task::spawn_blocking(move || -> io::Result<()> {
            let json = serde_json::to_vec(&changed).expect("names, numbers and texts always serialize");
            atomic_file::write_private(&path, &json)?;
            *records = changed;
            Ok(())
        });
        writing.await.map_err(io::Error::other)?
    }
}

/// Addresses as they are written in `cleave.toml`.
mod address {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::queue::engine_address::EngineAddress;

    pub(super) fn serialize<S: Serializer>(
        address: &EngineAddress,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        address.as_written().serialize(serializer)
    }

    pub(super) fn deserialize<'d, D: Deserializer<'d>>(deserializer: D) -> Result<EngineAddress, D::Error> {
        let text = String::deserialize(deserializer)?;
        EngineAddress::parse(&text).map_err(Error::custom)
    }
}
