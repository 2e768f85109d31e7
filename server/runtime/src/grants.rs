//! Checks the imports of a component against its handler's grants. Pure.
//!
//! A component that cannot work without a missing grant (an interface of another handler, a queue) is rejected before
//! it is deployed. `wasi:http/outgoing-handler` and `wasi:messaging` cause at most a warning, because toolchains link them
//! even if they are unused. Each outgoing request is checked separately, see `host/outgoing_http.rs`, and so is each
//! message. Error messages name the setting in `cleave.toml` that adds the grant.

use cleave_core::rejection::Rejection;
use protocol::api::handlers::ImportKind;
use protocol::builtin::{blobs, queue, settings, state};
use protocol::control::Limits;
use protocol::{FunctionPath, Grants, HandlerName, InterfaceName, http_call};

use super::artifact::Artifact;
use super::host::{NAMES, SELECT_CALLEE};

/// The interfaces for outgoing HTTP requests, in WASI 0.2 and 0.3.
const OUTGOING_HTTP: [&str; 2] = ["wasi:http/outgoing-handler@", "wasi:http/client@"];
/// The interfaces of the handler's own state and objects. Their operations become calls.
const KEYVALUE: &str = "wasi:keyvalue/";
const BLOBSTORE: &str = "wasi:blobstore/";
/// The interface that sends messages. Each one becomes a call.
const PRODUCER: &str = "wasi:messaging/producer@";
/// The interface that waits for replies to messages.
const REQUEST_REPLY: &str = "wasi:messaging/request-reply@";

/// The limits and grants of a handler.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HandlerPolicy {
    /// The resource limits.
    pub limits: Limits,
    /// The interfaces, queues and hosts that the handler may use.
    pub grants: Grants,
}

impl From<Limits> for HandlerPolicy {
    fn from(limits: Limits) -> Self {
        Self {
            limits,
            grants: Grants::default(),
        }
    }
}

/// Rejects a component that imports an interface without a grant.
pub fn check_imports(artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Result<(), Rejection> {
    for import in &artifact.imports {
        let name = &import.name;
        if import.kind == ImportKind::Handler && !grants.allows_interface(name) {
            let mut list: Vec<&str> = grants
                .interfaces
                .iter()
                .flatten()
                .map(InterfaceName::as_str)
                .collect();
            list.push(name.unversioned());
            return Err(Rejection::new(
                format!("it imports `{name}`, which is not in `interfaces` of [handler.{handler}]"),
                format!(
                    "write `interfaces = {list:?}` under [handler.{handler}] in cleave.toml and restart Cleave"
                ),
            ));
        }
        if name.as_str() == queue::INTERFACE && !grants.allows_messages() && !import.functions.is_empty() {
            return Err(Rejection::new(
                format!("it imports `{name}`, but has no grant for any queue or topic"),
                format!(
                    "write `queues = [\"NAME\"]` or `topics = [\"NAME\"]`, with the names that it uses, under \
                     [handler.{handler}] in cleave.toml and restart Cleave"
                ),
            ));
        }
    }
    Ok(())
}

/// Returns warnings about imported functions that always fail.
pub fn import_warnings(artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Vec<String> {
    let mut warnings = Vec::new();
    if sends_http(artifact) && grants.hosts.is_empty() && !allows_http_to_handlers(grants) {
        warnings.push(format!(
            "it imports outgoing HTTP, but may reach no host and no handler, so each request is denied; to allow some, \
             write `hosts = [\"example.org\"]` or add \"cleave:http/exchange\" to `interfaces` under [handler.{handler}] in cleave.toml and restart Cleave"
        ));
    }
    if !grants.allows_messages() && uses(artifact, PRODUCER) {
        warnings.push(format!(
            "it imports `wasi:messaging/producer`, but has no grant for any queue or topic, so each message is denied; \
             to allow some, write `queues = [\"NAME\"]` or `topics = [\"NAME\"]` under [handler.{handler}] in \
             cleave.toml and restart Cleave"
        ));
    }
    if uses(artifact, REQUEST_REPLY) {
        warnings.push(
            "it imports `wasi:messaging/request-reply`, but queues have no replies, so each request and each reply \
             fails; call the other handler directly, or let it send a message back"
                .to_owned(),
        );
    }
    warnings
}

fn sends_http(artifact: &Artifact) -> bool {
    OUTGOING_HTTP.iter().any(|name| uses(artifact, name))
}

fn allows_http_to_handlers(grants: &Grants) -> bool {
    grants.allows_interface(http_call::interface())
}

/// Returns true if the component imports functions of an interface. `name` ends with `@`.
fn uses(artifact: &Artifact, name: &str) -> bool {
    let mut imports = artifact.imports.iter();
    imports.any(|import| import.name.as_str().starts_with(name) && !import.functions.is_empty())
}

/// Returns true if a handler with these [`allowed_functions`] selects its callees by name. It can then call every provider
/// of an interface.
pub fn selects_callees(allowed: &[FunctionPath]) -> bool {
    let mut allowed = allowed.iter();
    allowed.any(|path| path.interface.unversioned() == NAMES && &*path.function == SELECT_CALLEE)
}

/// Returns true if home has settings for a handler with these [`allowed_functions`].
pub fn has_settings(allowed: &[FunctionPath]) -> bool {
    let mut allowed = allowed.iter();
    allowed.any(|path| path.interface.as_str() == settings::INTERFACE)
}

/// Returns the functions that the handler may call on any node: its imports, as far as they are granted.
pub fn allowed_functions(artifact: &Artifact, grants: &Grants) -> Vec<FunctionPath> {
    let mut functions = Vec::new();
    for import in &artifact.imports {
        let is_granted = match import.kind {
            ImportKind::Handler => grants.allows_interface(&import.name),
            ImportKind::BuiltIn => import.name.as_str() != queue::INTERFACE || grants.allows_messages(),
            // Nodes read from it that the handler selects its callees: `selects_callees`.
            ImportKind::Capability => import.name.unversioned() == NAMES,
            ImportKind::Types => false,
        };
        if is_granted {
            functions.extend(import.functions.iter().map(|function| (*function.path).clone()));
        }
    }
    if artifact
        .imports
        .iter()
        .any(|import| import.name.as_str().starts_with(KEYVALUE))
    {
        let interface = InterfaceName::parse(state::INTERFACE).expect("the constant is an interface name");
        let operations = state::Function::ALL.into_iter();
        functions.extend(operations.map(|function| FunctionPath::new(interface.clone(), function.as_str())));
    }
    if uses(artifact, BLOBSTORE) {
        let interface = InterfaceName::parse(blobs::INTERFACE).expect("the constant is an interface name");
        let operations = blobs::Function::ALL.into_iter();
        functions.extend(operations.map(|function| FunctionPath::new(interface.clone(), function.as_str())));
    }
    // Its instances do not call this. The nodes that start them do.
    if grants.settings {
        let interface = InterfaceName::parse(settings::INTERFACE).expect("the constant is an interface name");
        functions.push(FunctionPath::new(interface, settings::LOAD));
    }
    // Home checks the grant for each message, so that the handler gets an error of its own interface.
    if uses(artifact, PRODUCER) {
        let interface = InterfaceName::parse(queue::INTERFACE).expect("the constant is an interface name");
        functions.push(FunctionPath::new(interface, queue::Function::Send.as_str()));
    }
    if sends_http(artifact) && allows_http_to_handlers(grants) {
        functions.push(http_call::function());
    }
    functions.sort();
    functions.dedup();
    functions
}
