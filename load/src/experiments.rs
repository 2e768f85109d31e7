//! What `cleave load` does.
//!
//! `run` does one run. `compare` measures several placements, and `scale` several numbers of replicas. `peak` measures
//! a load peak, `faults` failing handlers, and `verify` compares answers instead of speed.
//! `runs` stores and repeats them. All send their load through the `driver`. `once` only tries a scenario.
//! `preflight` and `trial` find out before a run whether the machine is quiet, and which rate suits the target.

pub mod compare;
pub mod driver;
pub mod faults;
pub mod focus;
pub mod once;
pub mod peak;
pub mod preflight;
pub mod run;
pub mod runs;
pub mod scale;
mod trial;
pub mod verify;
