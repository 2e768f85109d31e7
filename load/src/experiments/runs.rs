//! Stored runs: results of load tests that can be listed, shown, compared and repeated later.
//!
//! A `store` is a folder with the JSON of each report. Its plan has no secrets, and `repeat` runs it again. Every
//! reader of stored runs uses [`Store`]; its functions block on files.
//!
//! `diff` compares a run with earlier ones: its metrics, and the `calls` of each operation. `junit` describes the checks
//! of a run for CI.

pub mod calls;
pub mod diff;
pub mod earlier;
pub mod junit;
mod repeat;
mod store;

pub use store::{Error, REPORT_BYTES_MAX, RUNS_MAX, Running, Store};

#[cfg(test)]
mod tests;
