//! Orders that several services do together or not at all: by two-phase commit, as a saga, or with an outbox.
//!
//! A [`Coordinator`] decides about an order, and each [`ResourceManager`] does its part. Both are machines without input
//! and output; the handlers are in `../coordinator` and `../manager`. An order of one coordinator is identified by its
//! number, from 1.

mod coordinator;
pub mod exercises;
mod mail;
mod manager;
mod role;

use lab::{Delay, Id};
use serde::{Deserialize, Serialize};

pub use coordinator::{Coordinator, Cost, OrderState, PlaceOrder};
pub use mail::{format_message, format_order, parse_message, parse_order};
pub use manager::{ResourceManager, STOCK, Share};
pub use role::{Command, Role};

/// Time after which an unanswered message is repeated, and after which a waiting service asks for the decision.
pub const RETRY: Delay = Delay {
    min_ms: 3_000,
    max_ms: 4_000,
};

/// Number of the latest orders of each coordinator that the picture shows.
const PICTURED_ORDERS: usize = 3;

/// How an order reaches all services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Method {
    TwoPhaseCommit,
    Saga,
    /// All messages travel through queues, which repeat them until they are processed.
    Outbox,
}

/// An order of one of several coordinators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Order {
    pub coordinator: Id,
    pub number: u32,
}

/// Messages between a coordinator and a service. All of them concern an order of this coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// Lock an item.
    Prepare { number: u32 },
    /// Do the order at once.
    Execute { number: u32 },
    /// The service can do the order, or has done it.
    Answer { number: u32, accepted: bool },
    /// Do the prepared order, or give the item back.
    Finish { number: u32, commit: bool },
    /// Undo the order.
    Cancel { number: u32 },
    /// The service has finished or undone the order.
    Confirm { number: u32 },
    /// The service waits for the decision.
    Ask { number: u32 },
}

impl Message {
    /// Returns the number of the order.
    pub fn number(&self) -> u32 {
        let (Self::Prepare { number }
        | Self::Execute { number }
        | Self::Answer { number, .. }
        | Self::Finish { number, .. }
        | Self::Cancel { number }
        | Self::Confirm { number }
        | Self::Ask { number }) = self;
        *number
    }
}

/// Rules that an exercise can remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Rule {
    /// An order is done only if all services have accepted it.
    AllVotes,
    /// The decision is on disk before it is sent.
    StoredDecision,
    /// A service that has accepted an order waits for the decision, however long that takes.
    Waiting,
    /// A service remembers cancelled orders, because a late message could still ask for them.
    Remembering,
}

impl Rule {
    pub const ALL: [Self; 4] = [
        Self::AllVotes,
        Self::StoredDecision,
        Self::Waiting,
        Self::Remembering,
    ];

    /// Returns the name for users.
    pub fn name(self) -> &'static str {
        match self {
            Self::AllVotes => "all-votes",
            Self::StoredDecision => "stored-decision",
            Self::Waiting => "waiting",
            Self::Remembering => "remembering",
        }
    }
}

/// Returns the name of a message with its values.
fn message_label(message: &Message) -> String {
    let (name, answer) = match message {
        Message::Prepare { .. } => ("prepare", ""),
        Message::Execute { .. } => ("execute", ""),
        Message::Answer { accepted: true, .. } => ("vote", "yes, "),
        Message::Answer { .. } => ("vote", "no, "),
        Message::Finish { commit: true, .. } => ("commit", ""),
        Message::Finish { .. } => ("abort", ""),
        Message::Cancel { .. } => ("cancel", ""),
        Message::Confirm { .. } => ("ack", ""),
        Message::Ask { .. } => ("ask", ""),
    };
    format!("{name}({answer}order {})", message.number())
}

/// Describes a message. The text continues the sender's name.
fn describe(message: &Message) -> String {
    match message {
        Message::Prepare { number } => format!("asks to prepare order {number}"),
        Message::Execute { number } => format!("asks to do order {number}"),
        Message::Answer {
            number,
            accepted: true,
        } => format!("votes yes on order {number}"),
        Message::Answer { number, .. } => format!("votes no on order {number}"),
        Message::Finish { number, commit: true } => format!("has decided to commit order {number}"),
        Message::Finish { number, .. } => format!("has decided to abort order {number}"),
        Message::Cancel { number } => format!("cancels order {number}"),
        Message::Confirm { number } => format!("has finished order {number}"),
        Message::Ask { number } => format!("asks for the decision about order {number}"),
    }
}

#[cfg(test)]
mod tests;
