//! Tools that know nothing about calls, handlers or nodes: time, tasks, text, files, connections and statistics.
//!
//! Invariants:
//! - [`clock`] alone reads the wall clock. Times of a node go back only if the system clock was set back by more than a
//!   second, and then once.
//! - [`shutdown`]: every task of a node starts here. A panic ends only its own task.
//! - [`api_cpu`]: the CPU time of the web UI and the API never decreases, and nothing counts twice.
//! - [`console`]: writing to standard error never waits and never fails.
//! - [`atomic_file`]: a reader sees either the old or the new content.
//! - [`temporary`]: no file of the user is taken for a temporary one.
//! - [`document`]: a damaged file is refused or reported, never passed over.
//! - [`text`]: an ambiguous encoding is refused, never guessed.

#![forbid(unsafe_code)]

pub mod address;
pub mod api_cpu;
pub mod atomic_file;
pub mod backoff;
pub mod characters;
pub mod clock;
pub mod command_error;
pub mod connector;
pub mod console;
pub mod document;
pub mod environment;
pub mod error_chain;
pub mod file_head;
mod handoff;
pub mod histogram;
pub mod important;
pub mod loopback;
pub mod lru;
pub mod open_files;
pub mod output_file;
pub mod pem;
#[cfg(feature = "test-util")]
pub mod polling;
pub mod process_tree;
pub mod secrets;
pub mod shutdown;
pub mod shutdown_signals;
pub mod splitmix64;
pub mod state_folder;
pub mod statistics;
pub mod temporary;
#[cfg(feature = "test-util")]
pub mod test_port;
#[cfg(feature = "test-util")]
pub mod test_seed;
pub mod text;
pub mod toml_document;
pub mod wake_clock;
