//! What all crates of the server share: calls, telemetry, time, tasks, text and the connections of clients.
//!
//! Invariants:
//! - [`dispatch`]: dropping the future cancels a call. A streamed body is read only once, so its call is sent again only
//!   if nobody has read it.
//! - [`telemetry`]: an open span is recorded when it is dropped, so no code path can forget it. On home, no span and no
//!   log line leaves the recorder with a secret of a handler.
//! - [`faults`]: every injected fault ends by itself, also if a message of home is lost. Without a fault, a call reads
//!   one flag. With a seed, the decisions do not depend on the placement.
//! - [`policy`]: no call runs twice unless it is idempotent, and every breaker closes when its callee works again.
//! - [`clock`] alone reads the wall clock. Times of a node go back only if the system clock was set back by more than a
//!   second, and then once.
//! - [`shutdown`]: every task of a node starts here. A panic ends only its own task.
//! - [`api_cpu`]: the CPU time of the web UI and the API never decreases, and nothing counts twice.
//! - [`console`]: writing to standard error never waits and never fails.
//! - [`atomic_file`]: a reader sees either the old or the new content.
//! - [`text`]: an ambiguous encoding is refused, never guessed.

pub mod api_cpu;
pub mod atomic_file;
pub mod clock;
pub mod connector;
pub mod console;
pub mod cpu_clock;
pub mod dispatch;
pub mod faults;
pub mod file_head;
pub mod histogram;
pub mod json;
pub mod open_files;
pub mod policy;
pub mod rejection;
pub mod shutdown;
pub mod shutdown_signals;
pub mod telemetry;
pub mod text;
pub mod wake_clock;
pub mod wit_interface;
pub mod wit_type;
