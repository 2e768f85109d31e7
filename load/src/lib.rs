//! Load generator: measures the speed of a target, and the cost of one placement against another.
//!
//! In reading order: a `scenario` defines the requests, a `schedule` their times. `open_loop` sends them
//! (`worker_thread`, `pacer`, `workload`, `session`, `client`), and a `recorder` stores the results. `capacity` is the
//! closed loop. `run` does one run. `compare` runs blocks (`rounds`) on several placements, which `placement` applies
//! through `api`, at several `levels` of load, or searches the `knee`. A `focus` selects the operations that matter.
//! `scale` compares replicas. They read the server's usage (`server_stats`, `process`, `edges`) and compute a `verdict`
//! with `jackknife`, `tail` and `student`. `report` describes the result, `document` formats it, and `runs` stores it.
//! Arguments and printing belong to the CLI. `peak` measures a load peak, and what queues do with it. `verify` compares
//! answers instead of speed. `faults` compares placements while handlers fail. `predict` estimates the latency of a
//! placement before it runs.

pub mod scenario;
pub mod schedule;

pub mod capacity;
pub mod client;
pub mod open_loop;
mod pacer;
mod recorder;
mod session;
mod variables;
mod worker_thread;
mod workload;

pub mod compare;
pub mod focus;
pub mod peak;
pub mod run;
pub mod runs;
pub mod server;

mod api;
mod edges;
pub mod faults;
mod jackknife;
pub mod knee;
pub mod levels;
mod machine;
pub mod placement;
pub mod predict;
mod process;
pub mod rounds;
pub mod scale;
mod server_stats;
mod student;
mod tail;
mod timeline;
mod totals;
pub mod verdict;

pub mod document;
mod format;
mod generator;
pub mod progress;
pub mod report;
pub mod stop;
pub mod threshold;
pub mod verify;

#[cfg(test)]
mod test_server;
