//! Delivers messages to handlers, and keeps their state, so that both can change in one commit.
//!
//! Handlers reach both by ordinary calls. `cleave-queue-engines` has the contract of queue engines, and the engines that
//! several machines share.
//!
//! Invariants:
//! - [`queue`]: a confirmed message is as durable as the engine promises. A node does not use an engine that promises
//!   less than is configured. A lease is settled at most once. No log, error or response has the password of an engine.
//!   With SQLite, sending, leasing and settling do not get slower with the number of waiting messages.
//! - [`transactions`]: what a handler writes and sends during an attempt is stored together with the end of the message,
//!   or not at all. A call belongs to an attempt only if the attempt's handler makes it, never because of a header. An
//!   attempt never waits for another one that waits for it.
//! - [`state`]: each handler has its own key space. A version is never used twice. A read sees every acknowledged write,
//!   and no write before its commit.
//!
//! To see how:
//! - an attempt and its effects are stored together: `queue/commit.rs`, then `queue/sqlite/writer/commit.rs` or
//!   `queue-engines/src/postgres/home/writer.rs`.
//! - a message is retried: `queue/consumer/attempt.rs`, then `queue-engines/src/backoff.rs`.
//! - a queue moves to another engine: `queue/moves/start.rs`, then `queue/moves/copier.rs`.

pub mod queue;
pub mod state;
pub mod transactions;
