//! `CommitOutcome`: the result of storing a successful attempt with all effects of its handler. Pure.

use crate::Settled;

/// Maximum number of messages of successful attempts that wait to be sent to other engines.
pub const OUTBOX_LENGTH_MAX: u64 = 1_000_000;

/// Result of storing an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommitOutcome {
    /// The message is settled, and everything is stored. If the lease had ended before, nothing is.
    Settled(Settled),
    /// Everything is stored. The message is in another engine, which must settle it.
    Stored,
    /// Nothing is stored, because this key has changed since the handler has read it.
    Conflict(String),
    /// Nothing is stored, because a message was rejected for this reason.
    Refused(String),
}

impl CommitOutcome {
    /// Returns true if the effects are stored.
    pub fn is_stored(&self) -> bool {
        match self {
            Self::Settled(settled) => *settled != Settled::Stale,
            Self::Stored => true,
            Self::Conflict(_) | Self::Refused(_) => false,
        }
    }
}
