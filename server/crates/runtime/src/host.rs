//! The host capabilities: what a handler can import besides the interfaces of other handlers.
//!
//! Each module has one [`Capability`] with its interfaces, the checks of its grant, its linking and its service on home.
//! [`CAPABILITIES`] is the only list of them. All other imports go through the router (`imports.rs`).

pub mod blobstore;
mod client_span;
pub(crate) mod denials;
mod external;
pub(crate) mod filesystem;
mod interface;
mod keyvalue;
mod logging;
mod messaging;
pub mod names;
pub(crate) mod open_files;
mod otel;
mod outgoing_http;
mod poll;
mod program_output;
mod queue;
pub mod settings;
mod sockets;
pub(crate) mod sql;
mod stdio;
pub mod unsupported;
mod wasi;
pub mod websocket;

use cleave_call::rejection::Rejection;
use cleave_inspect::unserved;
use cleave_protocol::{FunctionPath, Grants, HandlerName, InterfaceName, builtin};
use wasmtime::component::Linker;
use wasmtime::{Engine, StoreContextMut};

pub(super) use self::messaging::{Message, add_message};
pub(super) use denials::Denials;
pub(super) use outgoing_http::{ConnectionPool, OutgoingHttp};
pub(super) use program_output::OutputPipe;
pub(super) use sockets::Sockets;
pub(super) use stdio::Stdio;

use super::artifact::Artifact;
use super::engine::EngineKind;
use super::shared::active_calls;
use super::store_state::StoreState;

pub(super) const CAPABILITIES: &[&dyn Capability] = &[
    &wasi::Wasi,
    &filesystem::Filesystem,
    &outgoing_http::Http,
    &sockets::Tcp,
    &keyvalue::KeyValue,
    &blobstore::Blobstore,
    &sql::Sql,
    &settings::Config,
    &queue::Queue,
    &messaging::Messaging,
    &websocket::WebSocket,
    &logging::Logging,
    &program_output::ProgramOutput,
    &otel::Otel,
    &names::Names,
    &unsupported::Unsupported,
];

/// Something that the host offers to handlers. Most implement only a part of the functions.
pub(super) trait Capability: Sync {
    /// Returns true if it defines this interface.
    fn serves(&self, _interface: &str) -> bool {
        false
    }

    /// Defines its interfaces for an engine, unless [`link_rarely_used`] does.
    fn link(&self, _linker: &mut Linker<StoreState>, _engine: EngineKind) -> wasmtime::Result<()> {
        Ok(())
    }

    /// Redefines functions whose type in this component differs from that of [`Self::link`].
    fn adapt(&self, _linker: &mut Linker<StoreState>, _artifact: &Artifact) -> wasmtime::Result<()> {
        Ok(())
    }

    /// Rejects a component that cannot work without a grant that its handler lacks.
    fn check(&self, _artifact: &Artifact, _handler: &HandlerName, _grants: &Grants) -> Result<(), Rejection> {
        Ok(())
    }

    /// Returns warnings about imported functions that always fail. Toolchains link many that a component never calls.
    fn warnings(&self, _artifact: &Artifact, _handler: &HandlerName, _grants: &Grants) -> Vec<String> {
        Vec::new()
    }

    /// Returns the functions that it may call on other nodes in the name of a handler.
    fn calls(&self, _artifact: &Artifact, _grants: &Grants) -> Vec<FunctionPath> {
        Vec::new()
    }

    /// Returns the functions that home serves for it. The node starts their implementation.
    fn service(&self) -> Vec<FunctionPath> {
        Vec::new()
    }
}

/// Returns true if the host implements an interface in the process of the handler.
pub(super) fn is_capability(interface: &str) -> bool {
    CAPABILITIES.iter().any(|capability| capability.serves(interface))
}

/// Returns true if one handler cannot provide an interface to another, because the host takes its calls or its exports.
pub fn is_reserved(interface: &str) -> bool {
    is_capability(interface)
        || builtin::provider(interface).is_some()
        || ["wasi:http/", "wasi:cli/"]
            .iter()
            .any(|package| interface.starts_with(package))
        || unserved::reason(interface).is_some()
}

/// Returns true if the linker uses one of the `defined` interfaces for an import: one in the same semver range.
fn is_one_of(interface: &str, defined: &[&str]) -> bool {
    let range = |name| {
        InterfaceName::parse(name)
            .ok()
            .map(|name| name.semver_range().to_owned())
    };
    let wanted = range(interface);
    defined.iter().any(|name| range(name) == wanted)
}

/// Returns all functions that home serves for capabilities.
pub fn service_functions() -> impl Iterator<Item = FunctionPath> {
    CAPABILITIES.iter().flat_map(|capability| capability.service())
}

/// The type of [`link_rarely_used`].
pub type Link = fn(&mut Linker<StoreState>, EngineKind) -> wasmtime::Result<()>;

/// Defines the interfaces that handlers call rarely, or whose calls wait for a disk or a network anyway.
///
/// Wasmtime generates kilobytes of code for each function. This function and those that define the interfaces are
/// `#[inline]`, so that code is compiled in the only crate that names this one: `cleave-host-bindings`, without optimization.
#[inline]
pub fn link_rarely_used(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    wasmtime_wasi::p2::add_to_linker_async(linker)?;
    if engine == EngineKind::Concurrent {
        wasmtime_wasi::p3::add_to_linker(linker)?;
    }
    filesystem::link(linker, engine)?;
    sockets::link(linker, engine)?;
    blobstore::link(linker, engine)?;
    keyvalue::link_older(linker, engine)?;
    sql::link(linker, engine)
}

/// Creates a linker with all capabilities.
pub(super) fn linker(
    engine: &Engine,
    kind: EngineKind,
    link_rarely_used: Link,
) -> wasmtime::Result<Linker<StoreState>> {
    let mut linker = Linker::new(engine);
    link_rarely_used(&mut linker, kind)?;
    for capability in CAPABILITIES {
        capability.link(&mut linker, kind)?;
    }
    Ok(linker)
}

/// Returns a copy of a linker with all capabilities, in the forms that a component imports.
pub(super) fn linker_for(
    base: &Linker<StoreState>,
    artifact: &Artifact,
) -> wasmtime::Result<Linker<StoreState>> {
    let mut linker = base.clone();
    linker.allow_shadowing(true);
    for capability in CAPABILITIES {
        capability.adapt(&mut linker, artifact)?;
    }
    linker.allow_shadowing(false);
    Ok(linker)
}

/// A function that runs before a host call. If a store has several active calls, it selects the one that calls the
/// host.
type HostCallHook = fn(&mut StoreContextMut<'_, StoreState>) -> wasmtime::Result<()>;

fn host_call_hook(engine: EngineKind) -> HostCallHook {
    match engine {
        EngineKind::Sync => |_| Ok(()),
        EngineKind::Concurrent => |store| {
            active_calls::enter_current_call(store.data_mut());
            Ok(())
        },
    }
}

/// Returns the paths of some functions of a built-in interface.
fn functions<'a>(interface: &str, names: impl IntoIterator<Item = &'a str>) -> Vec<FunctionPath> {
    let interface = InterfaceName::parse(interface).expect("the constant is an interface name");
    let path = |name| FunctionPath::new(interface.clone(), name);
    names.into_iter().map(path).collect()
}
