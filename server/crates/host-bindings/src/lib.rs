//! The bindings of the host functions that handlers rarely call, such as those of files, sockets and SQL.
//!
//! Wasmtime generates some hundred functions for them in the crate that names `link_rarely_used`. Optimizing these
//! would take minutes and gigabytes, so the profile compiles this crate without optimization.

use std::path::Path;
use std::sync::Arc;

use cleave_call::dispatch::Dispatcher;
use cleave_call::telemetry::Recorder;
use cleave_runtime::host::link_rarely_used;
use cleave_runtime::{Error, Runtime};

/// Creates a runtime without handlers. Guests send their calls through `router`.
pub fn runtime(cache: &Path, router: Dispatcher, recorder: Arc<Recorder>) -> Result<Runtime, Error> {
    Runtime::new(cache, router, recorder, link_rarely_used)
}

#[cfg(test)]
mod tests;
