//! What nodes tell each other about composed files that run as their parts.
//!
//! A *file instance* is one instance of each part, all of one version. The instance of the first part *owns* it: its node
//! chooses a process for each other part, and announces its end. Every call between the parts names the file instance.
//!
//! Not here: the instances themselves (`cleave-runtime`).

use serde::{Deserialize, Serialize};

use crate::name::{HandlerName, InterfaceName, NodeName};

/// One start of a node's process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProcessId(pub u32);

impl ProcessId {
    /// Returns the id that every node computes for this process. It is a hash, so that calls stay short.
    pub fn new(node: &NodeName, incarnation: u64) -> Self {
        let bytes = node.as_str().bytes().chain(incarnation.to_le_bytes());
        // FNV-1a.
        Self(bytes.fold(0x811c_9dc5, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        }))
    }
}

/// One version of a file that runs as its parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRoute {
    /// A hash of the file and of the names of its parts.
    pub version: u64,
    /// The first part has the exports of the file.
    pub parts: Vec<PartRoute>,
}

/// One part of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRoute {
    pub handler: HandlerName,
    /// Its imports that other parts provide, each with the position of that part.
    pub wires: Vec<(InterfaceName, usize)>,
}

impl FileRoute {
    /// Returns the position of a handler among the parts.
    pub fn position(&self, handler: &HandlerName) -> Option<usize> {
        self.parts.iter().position(|part| part.handler == *handler)
    }
}

/// The identity of a file instance, and where its parts are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInstanceId {
    pub owner: ProcessId,
    /// Counts the file instances of the owner.
    pub number: u64,
    /// As in [`FileRoute`].
    pub version: u64,
    /// The generation of the routes by which the processes were chosen.
    pub generation: u64,
    /// The process of each part. `None` for a part that ran nowhere.
    pub processes: Vec<Option<ProcessId>>,
}

/// The file instances that one process owns. The snapshot is complete, so the next one makes up for a lost one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedInstances {
    pub owner: ProcessId,
    /// The number of its next file instance.
    pub next: u64,
    /// The numbers of those that have not ended, ascending.
    pub live: Vec<u64>,
    /// The other processes that these need. None of them may be stopped.
    pub needed: Vec<ProcessId>,
    /// The processes that had a part of one that has ended since the last snapshot.
    pub released: Vec<ProcessId>,
}

impl OwnedInstances {
    /// Returns true if the file instance with this number has ended.
    pub fn has_ended(&self, number: u64) -> bool {
        number < self.next && self.live.binary_search(&number).is_err()
    }
}
