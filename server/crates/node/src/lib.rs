//! The node: builds its parts in dependency order, owns them, and stops them in reverse order.
//!
//! `home` is the node that the user starts, with listeners, databases and placement. `child` is a node that home
//! starts; it is a `worker`, which only runs handlers. Both follow home's routes with the same code, `local_node`. `cluster` is home's side
//! of the other machines, and `agent` is the node on each of them.
//!
//! Invariants:
//! - This is the only crate that knows more than one implementation of `Dispatch`.
//! - A deployed handler is stored for the next home node before its user gets an answer.
//! - A file is screened before it is parsed.
//! - The key of a cluster is never in a database without encryption.
//! - A temporary node and a restored copy reach only what `--allow` names, and no node deletes a file of the user.
//! - No key, handler or state is replaced by that of another node without a copy.
//!
//! To see how:
//! - several files are deployed in one step: `handlers/upload.rs`, then `handlers-folder/src/file_swap.rs`.
//! - a file gets the name of a handler: `protocol/src/name/file_name.rs`; `handler_files.rs` if two files have the same.
//! - a database migrates: `databases/migrations.rs` has the rule, and `handler-sql/src/migrations/plan.rs` chooses the
//!   files.
//! - an edge policy reaches the nodes: `config/src/policies.rs`, then `policies/resolve.rs`.
//! - a side of an experiment runs: `home/sides.rs`, then `home/side.rs`.
//! - the tour and the labs change a node for some time: `home/lessons.rs`.
//! - a canary starts and ends: `home/api_backend/canaries.rs`.
//! - a process starts on another machine: `cluster/machines/process.rs` on the home node, `agent/processes.rs` on the
//!   machine.
//! - home runs on Kubernetes: `home/project.rs`, then `cluster/kubernetes.rs` and `nodes/pods.rs`.
//! - a node takes over from the home node: `home/failover.rs`, then `queue-engines/src/postgres/home.rs`.
//! - a lost store is noticed: `stores/monitor.rs`, then `stores/registry.rs`.
//! - a copy of a node is recognized: `origin.rs` and `cluster/copies.rs`.

mod access_control;
mod affinity;
mod agent;
pub mod backup;
mod bindings_file;
mod browser;
mod cert_rotation;
mod child;
mod cluster;
mod code_cleanup;
mod data_lock;
mod data_owner;
mod databases;
pub mod demo;
pub mod dev;
pub mod documents;
mod event_log;
mod executor;
mod former_names;
pub mod grpc_services;
mod handler_files;
mod handlers;
mod home;
mod listen;
mod local_node;
pub mod next_steps;
mod nodes;
mod origin;
mod otlp;
pub mod parts;
mod placement_events;
pub mod policies;
mod process_monitor;
mod protos_file;
mod queue_consumers;
mod queued_edges;
pub mod running_nodes;
mod screening;
mod services;
mod stores;
pub mod temporary;
pub mod worker;

pub use agent::args::JoinArgs;
pub use agent::join;
pub use browser::open as open_browser;
pub use child::child;
pub use cleave_handlers_folder as folder;
use cleave_handlers_folder::file_swap;
pub use executor::executor;
pub use home::args::{NodeArgs, UpArgs, quoted};
pub use home::up::up;

/// Screens or compiles a file if this process was started for that. The program must call it before anything else.
pub fn serve_job_if_asked() -> Option<std::process::ExitCode> {
    cleave_runtime::job::serve_if_asked(&[&screening::SCREEN, &cleave_runtime::engine::COMPILE])
}
