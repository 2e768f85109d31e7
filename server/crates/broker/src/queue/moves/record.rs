//! `MoveRecord`: the state of a move, which a restart continues, and [`MoveFile`], which stores all of them.
//!
//! Not here: how the passwords in the addresses are stored (`passwords`).

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use cleave_common::document::{Backup, Declaration, Document, Format, RefuseStart};
use cleave_protocol::QueueName;
use cleave_queue_engines::{MessageId, StoreId};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::passwords;
use super::sections::{Sections, Side};
use crate::queue::engine_address::EngineAddress;
use crate::queue::engines::OpenError;

/// Name of the file in the data directory.
pub(in crate::queue) const MOVES_FILE: &str = "queue-moves.json";

pub(in crate::queue) type Records = BTreeMap<QueueName, MoveRecord>;

pub(in crate::queue) const MOVES: Document<Records, RefuseStart> = Document {
    declaration: Declaration {
        name: MOVES_FILE,
        backup: Backup::BeforeQueues,
        is_replicated: false,
        has_id: false,
        risk: "moved queues use the engines in cleave.toml, and miss their messages in others",
    },
    format: Format::JSON,
    on_damage: RefuseStart,
};

/// The last move of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct MoveRecord {
    /// Random number that distinguishes the copies of the last batch from all others.
    pub id: u64,
    #[serde(with = "address")]
    pub from: EngineAddress,
    #[serde(with = "address")]
    pub to: EngineAddress,
    /// Ids of the two stores, as far as they are known.
    pub from_store: Option<StoreId>,
    pub to_store: Option<StoreId>,
    /// True if the queue was paused before the move. While `sections` hold the target, it follows `pause` and `resume`.
    pub was_paused: bool,
    /// Number of copied messages.
    pub copied: u64,
    /// True if the old engine has no messages of the queue any more.
    pub is_complete: bool,
    /// The last copies. Their originals may still exist, and nobody can lease the copies yet.
    pub batch: Vec<CopiedMessage>,
    /// Originals that may have a copy which is not in `batch`. Earlier versions did not record them.
    pub sending: Option<Vec<MessageId>>,
    /// True if `sending` is from a backup, so that its batch may have ended since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
    #[serde(default)]
    pub sides: BatchSides,
    #[serde(default)]
    pub sections: Sections,
}

impl MoveRecord {
    pub(in crate::queue) fn new(from: EngineAddress, to: EngineAddress) -> Self {
        Self {
            id: 0,
            from,
            to,
            from_store: None,
            to_store: None,
            was_paused: false,
            copied: 0,
            is_complete: false,
            batch: Vec::new(),
            sending: Some(Vec::new()),
            is_restored: false,
            sides: BatchSides::default(),
            sections: Sections::default(),
        }
    }

    /// Returns the engines that the queue still needs, with their stores.
    pub(super) fn engines_in_use(&mut self) -> impl Iterator<Item = (&mut EngineAddress, Option<&StoreId>)> {
        let source = (!self.is_complete).then_some((&mut self.from, self.from_store.as_ref()));
        [(&mut self.to, self.to_store.as_ref())].into_iter().chain(source)
    }

    /// Exchanges source and target.
    pub(super) fn reverse(&mut self) {
        std::mem::swap(&mut self.from, &mut self.to);
        std::mem::swap(&mut self.from_store, &mut self.to_store);
        self.copied = 0;
        self.sides.originals = self.sides.originals.other();
        self.sides.copies = self.sides.copies.other();
        self.sections.reverse();
    }
}

/// The engines of the last batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct BatchSides {
    pub originals: Side,
    pub copies: Side,
}

impl Default for BatchSides {
    fn default() -> Self {
        Self {
            originals: Side::Source,
            copies: Side::Target,
        }
    }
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
    data: Arc<Path>,
    records: Arc<Mutex<BTreeMap<QueueName, MoveRecord>>>,
}

impl MoveFile {
    /// Reads the file in the folder of the database, if there is one.
    pub(in crate::queue) fn read(database: &Path) -> Result<Self, OpenError> {
        let data = database.with_file_name("");
        Ok(Self {
            records: Arc::new(Mutex::new(passwords::read(&data)?)),
            data: data.into(),
        })
    }

    /// Returns the records of all moved queues.
    pub(in crate::queue) async fn all(&self) -> BTreeMap<QueueName, MoveRecord> {
        self.records.lock().await.clone()
    }

    /// Returns the record of a queue, if it was moved.
    pub(in crate::queue) async fn get(&self, queue: &QueueName) -> Option<MoveRecord> {
        self.records.lock().await.get(queue).cloned()
    }

    /// Changes the records. They are on disk when this returns; after an error they are unchanged.
    pub(in crate::queue) async fn update(
        &self,
        change: impl FnOnce(&mut BTreeMap<QueueName, MoveRecord>),
    ) -> io::Result<()> {
        let mut records = Arc::clone(&self.records).lock_owned().await;
        let mut changed = BTreeMap::clone(&records);
        change(&mut changed);
        let data = Arc::clone(&self.data);
        // The task keeps the lock until the file is written, even if nobody waits for it any more.
        let writing = tokio::task::spawn_blocking(move || -> io::Result<()> {
            passwords::write(&data, &changed).map_err(io::Error::other)?;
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
