//! The base of WASI, which wasmtime implements: clocks, random numbers, and stdout and stderr as log lines. Files and
//! sockets are denied here, and granted by their own capabilities.
//!
//! Components with async functions also get WASI 0.3. The functions of 0.2 are synchronous: while one waits, it blocks
//! all calls of its instance. Output on stdout and stderr belongs to the only active call, or to none of several.

use cleave_protocol::InterfaceName;
use wasmtime::component::Linker;

use super::{Capability, poll};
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

/// Returns true if an interface of WASI has a version that wasmtime implements.
pub(crate) fn has_released_version(interface: &str) -> bool {
    let range = InterfaceName::parse(interface).map(|name| name.semver_range());
    range.is_ok_and(|range| range.ends_with("@0.2") || range.ends_with("@0.3"))
}

/// Returns true if an interface belongs to the base of WASI, in a version that wasmtime implements.
pub(crate) fn is_base_interface(interface: &str) -> bool {
    PACKAGES.iter().any(|package| interface.starts_with(package)) && has_released_version(interface)
}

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
