//! Measures the speed of a target, and the cost of one placement against another.
//!
//! The groups of modules are layers: each imports only those before it, `load-model` and `load-generator`.
//! The package does not link wasmtime. Arguments and printing belong to the command line.

pub mod node;

pub mod statistics;

pub mod reports;

pub mod experiments;

#[cfg(test)]
mod open_loop_tests;
