//! Turns recorded latencies into totals and rounds. Nothing here does I/O.
//!
//! Not here: intervals and verdicts, which `cleave_common::statistics` calculates.

pub mod bottleneck;
pub mod knee;
pub mod rounds;
pub mod services;
pub mod totals;
