//! Paxos: several machines choose one value, although messages get lost and machines crash.
//!
//! A [`Proposer`] proposes a value, and each [`Acceptor`] accepts or ignores it. Both are machines without input and
//! output; the handlers are in `../proposer` and `../acceptor`. A value is chosen when a majority of the acceptors has
//! accepted the same proposal. It then stays the same forever. For a sequence of values, see the lab Raft.

mod acceptor;
pub mod exercises;
mod proposer;
mod role;

use lab::Delay;
use serde::{Deserialize, Serialize};

pub use acceptor::Acceptor;
pub use proposer::{Phase, Propose, Proposer};
pub use role::Role;

/// Time after which a proposer without success tries again. It is random, so that two proposers do not overtake each
/// other forever.
pub const RETRY: Delay = Delay {
    min_ms: 2_000,
    max_ms: 6_000,
};

/// A value with the number under which it is proposed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Proposal {
    pub number: u32,
    pub value: String,
}

/// Messages between a proposer and an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// First phase: ignore all proposals with lower numbers.
    Prepare { number: u32 },
    /// The acceptor will do so. `accepted` is the proposal that it has accepted last.
    Promise { number: u32, accepted: Option<Proposal> },
    /// Second phase: accept this value.
    Accept(Proposal),
    /// The acceptor has accepted the proposal with this number.
    Accepted { number: u32 },
    /// The acceptor has promised a higher number. Only handlers send this: the protocol is correct without it, but a
    /// proposer would need many attempts to find a number that is high enough.
    Refused { highest: u32 },
}

/// Rules that an exercise can remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Rule {
    /// A majority is more than half of the acceptors.
    Majority,
    /// A promise is on disk, so it survives a crash.
    StoredPromise,
    /// An acceptor ignores proposals with lower numbers than it has promised.
    KeptPromise,
    /// A proposer takes over a value that was accepted before.
    AdoptedValue,
    /// If there are several such values, it takes over the one with the highest number.
    NewestValue,
}

impl Rule {
    pub const ALL: [Self; 5] = [
        Self::Majority,
        Self::StoredPromise,
        Self::KeptPromise,
        Self::AdoptedValue,
        Self::NewestValue,
    ];

    /// Returns the name for users.
    pub fn name(self) -> &'static str {
        match self {
            Self::Majority => "majority",
            Self::StoredPromise => "stored-promise",
            Self::KeptPromise => "kept-promise",
            Self::AdoptedValue => "adopted-value",
            Self::NewestValue => "newest-value",
        }
    }
}

/// Formats a proposal as `tea (1)`, and a missing one as a dash.
fn label(proposal: Option<&Proposal>) -> String {
    match proposal {
        Some(Proposal { number, value }) => format!("{value} ({number})"),
        None => "–".to_owned(),
    }
}

/// Returns the name of a message with its values.
fn message_label(message: &Message) -> String {
    match message {
        Message::Prepare { number } => format!("prepare(number {number})"),
        Message::Promise {
            number,
            accepted: None,
        } => format!("promise(number {number})"),
        Message::Promise { number, accepted } => {
            format!("promise({number}, has {})", label(accepted.as_ref()))
        }
        Message::Accept(proposal) => format!("accept({})", label(Some(proposal))),
        Message::Accepted { number } => format!("accepted(number {number})"),
        Message::Refused { highest } => format!("refused(promised {highest})"),
    }
}

/// Describes a message. The text continues the sender's name.
fn describe(message: &Message) -> String {
    match message {
        Message::Prepare { number } => format!("prepares number {number}"),
        Message::Promise {
            number,
            accepted: None,
        } => format!("promises number {number}"),
        Message::Promise { number, accepted } => {
            format!(
                "promises number {number} and has accepted {}",
                label(accepted.as_ref())
            )
        }
        Message::Accept(proposal) => format!("proposes {}", label(Some(proposal))),
        Message::Accepted { number } => format!("has accepted number {number}"),
        Message::Refused { highest } => format!("has already promised number {highest}"),
    }
}

#[cfg(test)]
mod tests;
