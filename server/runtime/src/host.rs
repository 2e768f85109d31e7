//! The host capabilities of every handler, with one file for each WIT interface.
//!
//! wasmtime provides `wasi:*` 0.2 with clocks, random numbers, and stdout and stderr as log lines. There is no access
//! to files or sockets. Outgoing HTTP reaches other handlers, and the hosts that `cleave.toml` grants. Cleave
//! implements `wasi:logging`, `wasi:config`, `wasi:keyvalue`, `wasi:blobstore`, `wasi:messaging` and `cleave:handler`. All
//! other imports are interfaces of other handlers and go through the router (`imports.rs`).

mod blobstore;
mod client_span;
mod interface;
mod keyvalue;
mod logging;
mod messaging;
mod names;
mod outgoing_http;
mod settings;
mod stdio;

use wasmtime::component::Linker;
use wasmtime::{Engine, StoreContextMut};

pub(super) use self::messaging::{Message, add_message};
pub(super) use names::{NAMES, SELECT_CALLEE};
pub(super) use outgoing_http::{DeniedHosts, OutgoingHttp, TlsClient};
pub(super) use stdio::Stdio;

use super::store_state::StoreState;

/// The packages whose interfaces the host implements in the same process.
const CAPABILITIES: [&str; 10] = [
    "cleave:handler/",
    "wasi:cli/",
    "wasi:clocks/",
    "wasi:config/",
    "wasi:filesystem/",
    "wasi:http/",
    "wasi:io/",
    "wasi:logging/",
    "wasi:random/",
    "wasi:sockets/",
];

/// Returns true if the host implements an interface.
pub(super) fn is_capability(interface: &str) -> bool {
    CAPABILITIES.iter().any(|package| interface.starts_with(package))
        || blobstore::serves(interface)
        || keyvalue::serves(interface)
        || messaging::serves(interface)
}

/// A function that runs before a host call. If a store has several active calls, it selects the one that calls the
/// host.
pub(super) type HostCallHook = fn(&mut StoreContextMut<'_, StoreState>) -> wasmtime::Result<()>;

/// Creates a linker with all capabilities.
pub(super) fn linker(engine: &Engine) -> wasmtime::Result<Linker<StoreState>> {
    base_linker(engine, |_| Ok(()))
}

/// Creates a linker with the capabilities that both engines provide.
pub(super) fn base_linker(engine: &Engine, enter: HostCallHook) -> wasmtime::Result<Linker<StoreState>> {
    let mut linker = Linker::new(engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    outgoing_http::add_to_linker(&mut linker, enter)?;
    blobstore::add_to_linker(&mut linker, enter)?;
    keyvalue::add_to_linker(&mut linker, enter)?;
    messaging::add_to_linker(&mut linker, enter)?;
    logging::add_to_linker(&mut linker, enter)?;
    names::add_to_linker(&mut linker, enter)?;
    settings::add_to_linker(&mut linker)?;
    Ok(linker)
}
