//! Sends requests and records their results.
//!
//! `open_loop` sends on schedule, and `capacity` is the closed loop. Both run a `workload` for the `session` of each
//! virtual user, on a `worker_thread`.

pub mod capacity;
pub mod client;
pub mod duration_sample;
pub mod journal;
pub mod meter;
pub mod open_loop;
pub mod progress;
pub mod rate_search;
pub mod recorder;
pub mod session;
pub mod stop;
#[cfg(any(test, feature = "test-util"))]
pub mod test_server;
pub mod timeline;
pub mod transcript;
pub mod variables;
pub mod worker_thread;
pub mod workload;
