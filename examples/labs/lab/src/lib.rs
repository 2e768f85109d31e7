//! Everything that the labs share.
//!
//! A protocol is a [`Machine`]: one participant as a value, without input and output. [`Cluster`] is a complete system of
//! them, which a model checker explores and [`Search`] runs at random. [`Participant`] connects a machine to its stored
//! state, its timer and its peers, so that the same code runs in a handler. The contracts are in `../wit`.

mod cluster;
#[cfg(not(target_arch = "wasm32"))]
pub mod fake;
mod journal;
mod limits;
mod machine;
mod participant;
mod search;
mod split_mix;

pub use bindings::cleave::labs::commit_types::{Method, OrderCost, OrderStatus};
pub use bindings::cleave::labs::paxos_types::{Promise, Proposal};
pub use bindings::cleave::labs::raft_types::{Appended, Entry, Vote};
pub use bindings::cleave::labs::types::{Event, Fact, Fault, ParticipantStatus};
pub use cluster::{Action, Checked, Cluster, Envelope};
pub use journal::Pictured;
pub use limits::{VALUE_BYTES, check_count};
pub use machine::{Delay, Describe, Id, Machine, Outbox, fact};
pub use participant::{Host, Mail, Participant, Peers, Stored};
pub use search::{Search, find_rule};
pub use split_mix::SplitMix64;

sdk::contract! { path: "../wit", world: "labs" }
