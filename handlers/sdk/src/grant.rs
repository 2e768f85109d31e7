//! Marker traits that `handler!` implements for `World`, one for each capability that the WIT world imports.
//!
//! A marker enables the trait of its capability. A handler that does not import `wasi:keyvalue` cannot call it: this is
//! a compile error.

/// Marker of worlds that import `wasi:logging/logging`.
pub trait Logging {
    /// Context of all log lines of a handler: its package name.
    const CONTEXT: &'static str;
}

/// Marker of worlds that import `wasi:random/random`.
pub trait Randomness {}

/// Marker of worlds that import `wasi:clocks/wall-clock`.
pub trait WallClock {}

/// Marker of worlds that import `wasi:keyvalue/store` and `wasi:keyvalue/atomics`.
pub trait KeyValueStore {}

/// Marker of worlds that import `wasi:config/store`.
pub trait ConfigStore {}

/// Marker of worlds that import `cleave:queue/queue`.
pub trait Queueing {}

/// Marker of worlds that import `cleave:handler/names`.
pub trait Naming {}

/// Marker of worlds that import `cleave:websocket/connections`.
pub trait WebSockets {}
