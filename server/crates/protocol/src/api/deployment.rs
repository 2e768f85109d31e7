//! `PATCH handlers`: the deployment of several components in one step.

use serde::{Deserialize, Serialize};

use super::problem::Problem;
use crate::name::HandlerName;

/// How several components are deployed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeploymentQuery {
    /// The handlers whose composed files become one handler for each part, separated by commas.
    pub parts: Option<String>,
    /// True if pending migrations are applied although the components have been deployed before.
    pub migrate: Option<bool>,
}

impl DeploymentQuery {
    pub fn with_parts<'a>(names: impl IntoIterator<Item = &'a HandlerName>) -> Self {
        let names: Vec<&str> = names.into_iter().map(HandlerName::as_str).collect();
        Self {
            parts: (!names.is_empty()).then(|| names.join(",")),
            migrate: None,
        }
    }
}

/// A body of the type `multipart/form-data` with one component in each field, which has the name of its handler.
#[derive(Debug, Clone, PartialEq)]
pub struct WasmForm {
    boundary: String,
}

impl WasmForm {
    pub const MEDIA_TYPE: &str = "multipart/form-data";
    /// The text behind each component.
    pub const FIELD_END: &str = "\r\n";

    /// The number must be random, so that no component contains the boundary.
    pub fn new(random: u64) -> Self {
        Self {
            boundary: format!("cleave-{random:016x}"),
        }
    }

    pub fn content_type(&self) -> String {
        format!("{}; boundary={}", Self::MEDIA_TYPE, self.boundary)
    }

    /// Returns the text before a component.
    pub fn field_start(&self, name: &HandlerName) -> String {
        format!(
            "--{}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n",
            self.boundary
        )
    }

    /// Returns the text behind the last field.
    pub fn end(&self) -> String {
        format!("--{}--\r\n", self.boundary)
    }

    pub fn encode(&self, components: &[(HandlerName, Vec<u8>)]) -> Vec<u8> {
        let mut body = Vec::new();
        for (name, component) in components {
            body.extend(self.field_start(name).bytes());
            body.extend_from_slice(component);
            body.extend(Self::FIELD_END.bytes());
        }
        body.extend(self.end().bytes());
        body
    }
}

/// Returns the name of the handler because of whose file nothing was deployed.
pub fn rejected_handler(problem: &Problem) -> Option<&str> {
    problem.pointer.as_deref()?.strip_prefix('/')
}
