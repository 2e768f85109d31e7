//! gRPC for WIT functions: those that handlers export to other programs, and those that an existing service provides.
//!
//! Invariants:
//! - A function is bound to one schema by names. In later schemas, its fields and enum values are known by their numbers.
//! - A function is bound only if no value is lost unnoticed. Otherwise the binding has a note, or fails with the reason.
//! - A public function whose guard or filled parameters do not fit answers nobody.
//! - Conversion takes time and memory in proportion to the bytes, and its depth has a limit.
//!
//! To see how:
//! - a handler calls a gRPC service: `service.rs`, then `channel.rs`; `metadata.rs` has its credentials.
//! - a function survives changes of a `.proto` file: `history/choice.rs` finds its schema, and `binding/changes.rs`
//!   compares the numbers. `service/versions.rs` keeps those of two versions of a handler apart.
//!
//! Not here: the listener (`cleave-ingress`), and the keys of `cleave.toml` (`cleave-node`).

pub mod access;
pub mod binding;
pub mod channel;
mod compatibility;
mod decode_limits;
mod details;
pub mod errors;
pub mod frame;
pub mod generate;
pub mod history;
pub mod metadata;
pub mod proto_file;
pub mod public;
pub mod reflection_client;
mod rules;
pub mod service;
pub mod status;
pub mod timeout;
pub mod transcode;
pub mod wit;

pub use binding::{Binding, Side};
pub use prost_reflect;
pub use rules::Rules;
pub use tonic::{Code, Status};
