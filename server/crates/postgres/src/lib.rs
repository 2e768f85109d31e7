//! Connections to Postgres. A URL means the same for queues, for the store of a cluster and for the databases of handlers.
//!
//! - A connection leads to PostgreSQL itself, accepts changes, and belongs to its client alone.
//! - No error contains a value of the URL.
//!
//! Not here: pools, and the statements of queues (`cleave-queue-engines`) and of handlers (`cleave-handler-sql`).

#![forbid(unsafe_code)]

mod address;
mod connector;
pub mod error;
pub mod preflight;
pub mod store;
mod tls;

pub use address::{Address, InvalidUrl, Purpose};
pub use connector::Connector;
pub use error::Obstacle;
