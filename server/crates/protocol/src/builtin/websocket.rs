//! Names in `cleave:websocket`. Only the ingress reads and writes these calls, so it has their encoding.

/// Name of the interface with which handlers send to their connections.
pub const INTERFACE: &str = "cleave:websocket/connections@0.1.0";
/// Names of the functions of [`INTERFACE`].
pub const FUNCTIONS: [&str; 5] = ["send", "broadcast", "join", "leave", "close"];
/// Name of the interface that handlers export to accept connections.
pub const EVENTS: &str = "cleave:websocket/events@0.1.0";
