//! `Capacity`: how much an engine can still store, so that a queue is checked before it moves there.

/// The limits of an engine at one moment. `None` means that it has no such limit, or cannot read it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capacity {
    /// Size of the largest message, with its headers.
    pub message: Option<Limit>,
    /// Space for further messages.
    pub free: Option<Limit>,
    /// Space that even an empty message takes.
    pub message_bytes_min: u64,
}

/// A size, and how to raise it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    pub bytes: u64,
    pub remedy: &'static str,
}

impl Capacity {
    /// Returns the capacity of an engine that accepts messages of all sizes.
    pub fn with_free(bytes: Option<u64>, remedy: &'static str) -> Self {
        Self {
            free: bytes.map(|bytes| Limit { bytes, remedy }),
            message: None,
            // Every engine stores times, settings and an index entry.
            message_bytes_min: 100,
        }
    }
}
