//! Estimates what a merge or a split does to the latency, and says which split is worth making.
//!
//! The `engine` replays traced requests with other costs for some calls. These costs come from the measured stages of
//! `handlers`, or from the spans of other `systems`. All that is not measured stands in `assumptions`. `advice` judges
//! the splits of other systems; those of handlers are judged by measurements, in `cleave-load`. `headline` and
//! `document` put the result into words.
//!
//! To see how:
//! - a call gets its cost: `handlers/estimate.rs` for handlers, `systems/prices.rs` for other systems.
//! - a recording is read: `systems/recorded.rs`; `systems/workload/marks.rs` finds what crosses a boundary.
//! - the nearest split is found: `advice/distance.rs`.

mod advice;
mod assumptions;
pub mod document;
mod engine;
pub mod handlers;
mod headline;
pub mod names;
pub mod systems;

/// Version of the JSON. New fields do not change it.
const SCHEMA: u32 = 1;
/// Minimum number of requests for a prediction.
const REQUESTS_MIN: usize = 30;
/// Number of requests from which on the 99th percentile depends on more than a few of them.
const P99_REQUESTS_MIN: usize = 500;
/// Minimum number of replays. With fewer requests, each is replayed several times with other costs.
const REPLAYS_MIN: usize = 10_000;
