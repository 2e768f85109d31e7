//! `PartAddress`: the one instance that a call between two parts of a composed file must reach.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cleave_protocol::frame::{self, FrameError};
use cleave_protocol::parts::{FileInstanceId, ProcessId};

/// One instance of each part of a composed file.
#[derive(Debug)]
pub struct FileInstance {
    pub id: FileInstanceId,
    /// Replies carry it from other nodes back to the owner.
    must_end: AtomicBool,
}

impl FileInstance {
    pub fn new(id: FileInstanceId) -> Arc<Self> {
        Arc::new(Self {
            id,
            must_end: AtomicBool::new(false),
        })
    }

    /// Has all parts replaced after the present request, because one has ended or must be replaced.
    pub fn end_after_request(&self) {
        self.must_end.store(true, Ordering::Relaxed);
    }

    pub fn must_end(&self) -> bool {
        self.must_end.load(Ordering::Relaxed)
    }
}

/// One part of a file instance.
#[derive(Debug, Clone)]
pub struct PartAddress {
    pub file: Arc<FileInstance>,
    pub position: usize,
}

impl PartAddress {
    /// Returns the process that has the instance of the part. `None` if the part ran nowhere.
    pub fn process(&self) -> Option<ProcessId> {
        *self.file.id.processes.get(self.position)?
    }

    pub fn encode(&self) -> Vec<u8> {
        frame::encode_part(&self.file.id, self.position)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, FrameError> {
        let (id, position) = frame::decode_part(bytes)?;
        let file = FileInstance::new(id);
        Ok(Self { file, position })
    }
}
