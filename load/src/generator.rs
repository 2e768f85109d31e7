//! Sends requests and records their results.
//!
//! `open_loop` sends on schedule, and `capacity` is the closed loop. Both run a `workload` for the `session` of each
//! virtual user, on a `worker_thread`.

pub mod capacity;
pub mod client;
pub mod meter;
pub mod open_loop;
pub(crate) mod pacer;
pub mod progress;
pub(crate) mod recorder;
pub(crate) mod session;
pub(crate) mod timeline;
pub(crate) mod variables;
pub mod worker_thread;
pub(crate) mod workload;
