//! The contract of queues and topics, and the engines that several machines can share.
//!
//! [`Engine`] is the contract. `docs/reference/queues.md` describes it for users, and [`conformance`] tests it. An engine that
//! lacks a feature emulates it or rejects the setting, but never weakens it silently. The engine for one machine uses
//! SQLite and is in `cleave-broker`, because it shares a database with the state of the handlers.
//!
//! Public functions that connect to a server, or that are rarely called, return boxed futures. The body of an `async fn`
//! would be compiled again in each crate that awaits it, together with the client of the server.
//!
//! To see how:
//! - NATS and ZooKeeper keep queues: `records.rs`; each implements the steps of `records/server.rs`.

mod address;
mod backoff;
mod batcher;
mod capacity;
mod commit;
#[cfg(feature = "conformance")]
pub mod conformance;
mod engine;
mod envelope;
mod error;
mod error_search;
mod guarantee;
mod health;
mod message;
pub mod nats;
mod options;
pub mod postgres;
mod rate;
mod records;
pub mod redis;
mod selection;
mod store_id;
mod tasks;
mod topic;
mod transfer;
pub mod zookeeper;

pub use backoff::{BACKOFF_MAX, Backoff, Growth, RetryDecision, after_failure};
pub use capacity::{Capacity, Limit};
pub use commit::{CommitOutcome, OUTBOX_LENGTH_MAX};
pub use engine::{Engine, QueueStatus, Settlement, WatchedQueue, WatchedQueues};
pub use envelope::Envelope;
pub use error::{Error, RejectReason, Result};
pub use error_search::ErrorSearch;
pub use guarantee::{Durability, EngineKind, Guarantee};
pub use message::{
    BODY_BYTES_MAX, DELAY_MAX, FailedAttempt, Fence, HEADERS_BYTES_MAX, Headers, History, KEY_BYTES_MAX,
    Lease, MessageId, NewMessage, PAGE_BODY_BYTES_MAX, PAGE_MAX, Settled, StoredMessage, TIMEOUT_MAX,
    TRIES_MAX, id_floor, lease_expired, link_to_span,
};
pub use options::{EngineOptions, QueueOptions, TopicOptions};
pub use rate::RatePerSecond;
pub use selection::{Edit, NonEmpty, Selection};
pub use store_id::StoreId;
pub use topic::{ReplayFrom, Subscription, TOPIC_HEADER, TopicStatus};
