//! The node under test: its API, its placement, its resource usage and the calls between its handlers.

pub mod api;
pub(crate) mod edges;
pub mod floor;
pub mod lease;
pub(crate) mod machine;
pub(crate) mod policies;
pub mod process;
pub(crate) mod query_counter;
pub mod server_stats;
pub mod side;
pub mod sides;

pub use api::serves;
