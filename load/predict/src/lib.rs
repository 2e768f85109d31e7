//! Predicts what a merge or a split does to the latency, by replaying traced requests with other costs for some calls.

pub mod document;
mod engine;
pub mod handlers;
mod headline;
mod names;
pub mod systems;

/// Minimum number of requests for a prediction.
const REQUESTS_MIN: usize = 30;
/// Number of requests from which on the 99th percentile depends on more than a few of them.
const P99_REQUESTS_MIN: usize = 500;
