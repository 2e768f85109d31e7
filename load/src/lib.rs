//! Load generator: measures the speed of a target, and the cost of one placement against another.
//!
//! The groups of modules are layers: each imports only those before it. The package does not link wasmtime. Arguments
//! and printing belong to the command line.

pub mod model;

pub mod generator;
pub mod node;

pub mod statistics;

pub mod reports;

pub mod experiments;

mod format;
pub mod stop;
#[cfg(test)]
mod test_server;
