//! `Rejection`: the reason why a file cannot be used as a handler.

/// The maximum size of a file in bytes. A Python component has about 18 MB, and several times as much with packages.
pub const FILE_BYTES_MAX: u64 = 256 << 20;

/// The reason why a file cannot be used as a handler, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}; {remedy}")]
pub struct Rejection {
    /// The reason, which names the affected object.
    pub reason: String,
    pub remedy: String,
}

impl Rejection {
    pub fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}
