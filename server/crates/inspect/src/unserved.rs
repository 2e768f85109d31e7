//! The exports that Cleave cannot serve, by their names. Each is left out with a note, and a component that has nothing
//! else is rejected for it. Pure.

use cleave_call::rejection::Rejection;
use cleave_componentize::old_spin_http;
use cleave_protocol::InterfaceName;

use crate::interfaces::{COMPOSE_EXPORT_REMEDY, NAMES, PLAIN_FUNCTIONS, has_released_version, served_name};

/// The interfaces with which WASI serves HTTP and runs programs.
const ENTRY_POINTS: [&str; 3] = ["wasi:http/incoming-handler", "wasi:http/handler", "wasi:cli/run"];
/// The interface with which a component for Spin 1 answers requests, in its two spellings.
const SPIN_HTTP: [&str; 2] = ["fermyon:spin/inbound-http", "inbound-http"];

/// Returns the reason why an exported interface is left out, with the remedy.
pub fn reason(name: &str) -> Option<Rejection> {
    if is_old_spin_http(name) {
        return Some(old_spin_http(name));
    }

    let interface = InterfaceName::parse(&served_name(name)).ok();
    let unversioned = interface.as_ref().map(InterfaceName::unversioned);
    let (why, remedy) = match unversioned {
        None | Some(PLAIN_FUNCTIONS | NAMES) => (
            "and Cleave cannot call an interface of this name",
            "declare the interface in a package, and export it by its full name, as `export acme:shop/greeter;`",
        ),
        Some(known) if ENTRY_POINTS.contains(&known) && has_released_version(name) => return None,
        Some(known) if ENTRY_POINTS.contains(&known) => (
            "and Cleave does not have this version",
            "build it with tools for a released version of WASI 0.2 or 0.3",
        ),
        Some(other) if other.starts_with("wasi:http/") || other.starts_with("wasi:cli/") => {
            ("which only the host provides to handlers", COMPOSE_EXPORT_REMEDY)
        }
        Some(_) => return None,
    };
    Some(Rejection::new(format!("it exports `{name}`, {why}"), remedy))
}

pub(crate) fn is_old_spin_http(name: &str) -> bool {
    SPIN_HTTP.contains(&name)
}
