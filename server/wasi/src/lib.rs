//! The bindings of WASI that handlers rarely call, such as those of files and sockets.
//!
//! Wasmtime generates some hundred functions for them in the crate that names the type of the store. Optimizing these
//! would take minutes and gigabytes, so the profile compiles this crate without optimization.

use std::path::Path;
use std::sync::Arc;

use cleave_core::dispatch::Dispatcher;
use cleave_core::telemetry::Recorder;
use cleave_runtime::host::wasi::link_all;
use cleave_runtime::{Error, Runtime};

/// Creates a runtime without handlers. Guests send their calls through `router`.
pub fn runtime(cache: &Path, router: Dispatcher, recorder: Arc<Recorder>) -> Result<Runtime, Error> {
    Runtime::new(cache, router, recorder, link_all)
}
