//! General mechanisms that the server and the load generator share. Each exists only here.
//!
//! The crate knows nothing about handlers or nodes. Types of the API and of the wire are in `protocol`, which also
//! compiles to WebAssembly.

#![forbid(unsafe_code)]

pub mod address;
pub mod backoff;
pub mod characters;
pub mod error_chain;
pub mod lru;
pub mod pem;
#[cfg(feature = "test-util")]
pub mod polling;
pub mod procfs;
pub mod secrets;
pub mod splitmix64;
pub mod statistics;
pub mod toml_document;
