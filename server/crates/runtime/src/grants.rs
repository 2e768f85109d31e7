//! Checks the imports of a component against its handler's grants. Pure.
//!
//! A component that cannot work without a missing grant is rejected before it is deployed. The grant of other handlers'
//! interfaces is checked here, and each capability checks its own (`host.rs`). Messages name the setting in
//! `cleave.toml` that adds the grant.

mod suggestions;

use std::fmt;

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

/// The section of `cleave.toml` with the limits and grants of a handler, as messages name it. A part of a composed file
/// has that of its file.
#[derive(Debug, Clone)]
pub struct ConfigSection(HandlerName);

impl ConfigSection {
    pub(crate) fn of(handler: &HandlerName, grants: &Grants) -> Self {
        Self(grants.section.as_ref().unwrap_or(handler).clone())
    }
}

impl fmt::Display for ConfigSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[handler.{}]", self.0)
    }
}

impl HandlerPolicy {
    pub(crate) fn section(&self, handler: &HandlerName) -> ConfigSection {
        ConfigSection::of(handler, &self.grants)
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
            let section = ConfigSection::of(handler, grants);
            return Err(Rejection::new(
                format!("it imports `{name}`, which is not in `interfaces` of {section}"),
                format!("write `interfaces = {list:?}` under {section} in cleave.toml and deploy it again"),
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
