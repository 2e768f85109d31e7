//! `cleave:websocket/connections`: sends to the WebSocket connections of a handler.
//!
//! Guests import the service itself, so its functions are linked like those of another handler (`imports.rs`). It needs no
//! grant, because a handler reaches only the connections that it has accepted.

use cleave_protocol::builtin::websocket::{EVENTS, FUNCTIONS, INTERFACE};
use cleave_protocol::{FunctionPath, Grants, HandlerName, InterfaceName};

use super::{Capability, functions};
use crate::artifact::Artifact;

const IMPORT: &str = "cleave:websocket/connections@";

pub(super) struct WebSocket;

impl Capability for WebSocket {
    fn warnings(&self, artifact: &Artifact, _: &HandlerName, _: &Grants) -> Vec<String> {
        if !artifact.uses(IMPORT) || artifact.exports.iter().any(|export| is_events(&export.name)) {
            return Vec::new();
        }
        vec![format!(
            "`{INTERFACE}` reaches only the handler's own connections, and it has none; export `{EVENTS}`, or call the \
             handler that does"
        )]
    }

    fn calls(&self, artifact: &Artifact, _: &Grants) -> Vec<FunctionPath> {
        artifact.imported(IMPORT).cloned().collect()
    }

    fn service(&self) -> Vec<FunctionPath> {
        functions(INTERFACE, FUNCTIONS)
    }
}

/// Returns true for the interface with which handlers accept connections.
pub fn is_events(interface: &InterfaceName) -> bool {
    interface.unversioned() == "cleave:websocket/events"
}
