//! `WriteKind`: what a write does to an entry, whatever database stores it. Pure.

use bytes::Bytes;

use super::{CasResult, Entry, Response};

/// A write to one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteKind {
    /// Replaces the value.
    Set(Bytes),
    /// Deletes the entry.
    Delete,
    /// Adds to a number. A missing entry counts as 0.
    Increment(i64),
    /// Replaces the value if the entry still has the expected version, `None` if it must not exist.
    Swap {
        /// Expected version.
        expected: Option<u64>,
        value: Bytes,
    },
}

/// Result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// Answer for the guest.
    Answer(Response),
    /// The value is not a decimal 64-bit integer, or the sum overflows. Nothing was written.
    NotANumber,
}

/// What a write changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Nothing.
    Keep,
    /// The entry gets this value.
    Put(Bytes),
    /// The entry is deleted.
    Delete,
}

impl WriteKind {
    /// Returns true if the outcome depends on the current entry.
    pub fn reads_entry(&self) -> bool {
        matches!(self, Self::Increment(_) | Self::Swap { .. })
    }

    /// Returns the size of the new value in bytes.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Set(value) | Self::Swap { value, .. } => value.len(),
            Self::Delete | Self::Increment(_) => 0,
        }
    }

    /// Returns the outcome of the write and the change of its entry. A new value gets `version`.
    pub fn apply(&self, current: Option<&Entry>, version: u64) -> (WriteOutcome, Change) {
        let (answer, change) = match self {
            Self::Set(value) => (Response::Nothing, Change::Put(value.clone())),
            Self::Delete => (Response::Nothing, Change::Delete),
            Self::Increment(delta) => match add_to_number(current, *delta) {
                Some(sum) => (Response::Sum(sum), Change::Put(sum.to_string().into())),
                None => return (WriteOutcome::NotANumber, Change::Keep),
            },
            Self::Swap { expected, value } => {
                if current.map(|entry| entry.version) == *expected {
                    let stored = CasResult::Stored(version);
                    (Response::Swapped(stored), Change::Put(value.clone()))
                } else {
                    let conflict = CasResult::Conflict(current.cloned());
                    (Response::Swapped(conflict), Change::Keep)
                }
            }
        };
        (WriteOutcome::Answer(answer), change)
    }
}

/// Returns the sum, or `None` if the value is not a decimal number or the sum overflows.
fn add_to_number(entry: Option<&Entry>, delta: i64) -> Option<i64> {
    let number = match entry {
        None => 0,
        Some(entry) => std::str::from_utf8(&entry.value).ok()?.parse::<i64>().ok()?,
    };
    number.checked_add(delta)
}
