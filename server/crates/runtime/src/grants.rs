//! Checks the imports of a component against its handler's grants. Pure.
//!
//! A component that cannot work without a missing grant is rejected before it is deployed. The grant of other handlers'
//! interfaces is checked here, and each capability checks its own (`host.rs`). Messages name the setting in
//! `cleave.toml` that adds the grant.

mod suggestions;

use cleave_call::rejection::Rejection;
use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::control::Limits;
use cleave_protocol::{FunctionPath, Grants, HandlerName, InterfaceName};

use super::artifact::Artifact;
use super::host::CAPABILITIES;
pub use suggestions::suggested_grants;

/// The limits and grants of a handler.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HandlerPolicy {
    /// The resource limits.
    pub limits: Limits,
    /// The interfaces, queues and hosts that the handler may use.
    pub grants: Grants,
}

impl HandlerPolicy {
    /// Returns the name of the section of `cleave.toml` that sets this policy of a handler.
    pub(crate) fn section<'n>(&'n self, handler: &'n HandlerName) -> &'n HandlerName {
        self.grants.section.as_ref().unwrap_or(handler)
    }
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
        let is_required = import.kind == ImportKind::Handler && import.alternative.is_none();
        if is_required && !grants.allows_interface(name) {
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
                    "write `interfaces = {list:?}` under [handler.{handler}] in cleave.toml and deploy it again"
                ),
            ));
        }
    }
    let mut capabilities = CAPABILITIES.iter();
    capabilities.try_for_each(|capability| capability.check(artifact, handler, grants))
}

/// Returns warnings about imported functions that always fail.
pub fn import_warnings(artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Vec<String> {
    CAPABILITIES
        .iter()
        .flat_map(|capability| capability.warnings(artifact, handler, grants))
        .collect()
}

/// Returns the functions that the handler may call on any node: its imports, as far as they are granted.
pub fn allowed_functions(artifact: &Artifact, grants: &Grants) -> Vec<FunctionPath> {
    let imports = artifact.imports.iter();
    let mut functions: Vec<FunctionPath> = imports
        .filter(|import| import.kind == ImportKind::Handler && grants.allows_interface(&import.name))
        .flat_map(|import| import.functions.iter().map(|function| (*function.path).clone()))
        .chain(
            CAPABILITIES
                .iter()
                .flat_map(|capability| capability.calls(artifact, grants)),
        )
        .collect();
    functions.sort();
    functions.dedup();
    functions
}
