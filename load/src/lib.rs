//! Measures the speed of a target, and the cost of one placement against another.
//!
//! The groups of modules are layers: each imports only those before it, `load-model` and `load-generator`.
//! The package does not link wasmtime. Arguments and printing belong to the command line.
//!
//! To see how:
//! - options become a run: `reports/experiment.rs`, then `experiments/measure.rs`.
//! - a split that changes answers is found: `experiments/verify.rs`.
//! - a running experiment is owned: `node/lease.rs`, then `api/src/experiments.rs` and `node/src/home/sides.rs`.
//! - a comparison chooses its rate and its end: `experiments/compare/planning.rs` and
//!   `experiments/compare/precision.rs`.
//! - the CPU time and the memory of the application are measured: `node/src/process_monitor.rs`, then
//!   `node/server_stats.rs`.

pub mod node;

pub mod statistics;

pub mod reports;

pub mod experiments;

#[cfg(test)]
mod open_loop_tests;
