//! What `cleave load` does.
//!
//! `measure` runs an `Experiment` with the other modules, and a `job` brings one from the API of a node.
//!
//! An experiment measures *sides* under a *disturbance*. `compare` has none, `faults` lets handlers fail, and `peak`
//! raises the load. `run` measures the node as it is, and `scale` the throughput of sides that differ in their replicas.
//! All send their load through the `driver`, change the node only through their lease, and return a `Report`.
//! `rank` chooses cuts from traces, and compares each with the monolith.
//! `sizes` follows a comparison, and measures the services of one of its sides.
//! `runs` stores and repeats them. `verify` compares answers instead of speed, and `once` only tries a scenario.
//! `preflight` and `trial` find out before a run whether the machine is quiet, and which rate suits the target.

pub mod compare;
pub mod driver;
pub mod faults;
pub mod focus;
pub mod job;
pub mod measure;
pub mod once;
pub mod peak;
pub mod preflight;
pub mod rank;
mod round_meter;
pub mod run;
pub mod runs;
pub mod scale;
pub mod sizes;
mod traced_trials;
mod trial;
pub mod verify;
mod warm_up;
