//! The base of WASI, which wasmtime implements: clocks, random numbers, and stdout and stderr as log lines. Files and
//! sockets are denied here, and granted by their own capabilities.
//!
//! Components with async functions also get WASI 0.3. The functions of 0.2 are synchronous: while one waits, it blocks
//! all calls of its instance. Output on stdout and stderr belongs to the only active call, or to none of several.

use cleave_inspect::interfaces::is_base_interface;
use wasmtime::component::Linker;

use super::{Capability, poll};
use crate::engine::EngineKind;
use crate::store_state::StoreState;

pub(super) struct Wasi;

impl Capability for Wasi {
    fn serves(&self, interface: &str) -> bool {
        is_base_interface(interface)
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        // `link_rarely_used` has defined these too, but without optimization.
        linker.allow_shadowing(true);
        wasmtime_wasi::p2::add_to_linker_proxy_interfaces_async(linker)?;
        match engine {
            EngineKind::Sync => poll::add_to_linker(linker)?,
            EngineKind::Concurrent => wasmtime_wasi::p3::clocks::add_to_linker(linker)?,
        }
        linker.allow_shadowing(false);
        Ok(())
    }
}
