//! The base of WASI, which wasmtime implements: clocks, random numbers, and stdout and stderr as log lines. There is no
//! access to files or sockets.
//!
//! Components with async functions also get WASI 0.3. The functions of 0.2 are synchronous: while one waits, it blocks
//! all calls of its instance. Output on stdout and stderr belongs to the only active call, or to none of several.

use wasmtime::component::Linker;

use super::Capability;
use crate::engine::EngineKind;
use crate::store_state::StoreState;

const PACKAGES: [&str; 6] = [
    "wasi:cli/",
    "wasi:clocks/",
    "wasi:filesystem/",
    "wasi:io/",
    "wasi:random/",
    "wasi:sockets/",
];

pub(super) struct Wasi;

impl Capability for Wasi {
    fn serves(&self, interface: &str) -> bool {
        PACKAGES.iter().any(|package| interface.starts_with(package))
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        wasmtime_wasi::p2::add_to_linker_async(linker)?;
        match engine {
            EngineKind::Sync => Ok(()),
            EngineKind::Concurrent => wasmtime_wasi::p3::add_to_linker(linker),
        }
    }
}
