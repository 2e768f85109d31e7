//! `Composition`: what the file of a handler is composed of, and the request to deploy it as its parts.

use serde::{Deserialize, Serialize};

use super::next_steps::{NextStep, NextStepKind};
use crate::name::HandlerName;

/// How a component is deployed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeployQuery {
    /// True if a composed file becomes one handler for each of its parts. The default keeps it whole.
    pub parts: Option<bool>,
    /// True if pending migrations are applied although the component has been deployed before.
    pub migrate: Option<bool>,
}

/// The parts of a file that was composed of several components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Composition {
    /// Number of handlers that the file can become, with its own. 1 if it must stay whole.
    pub parts: usize,
    /// True if the parts run as handlers.
    pub is_apart: bool,
    /// Why some components stay in one handler.
    pub reasons: Vec<String>,
}

impl Composition {
    /// Returns true if it runs whole, and could run as several handlers.
    pub fn can_come_apart(&self) -> bool {
        !self.is_apart && self.parts > 1
    }

    /// Says how the file runs, and why some components stay together.
    pub fn describe(&self) -> String {
        let parts = self.parts;
        let reasons = self.reasons.join("; ");
        let state = match (parts, self.is_apart) {
            (..=1, _) => return format!("it is a composed file, but stays one handler: {reasons}"),
            (_, true) => format!("its {parts} parts run as handlers"),
            (_, false) => {
                format!("it is a composed file with {parts} parts, whose calls Cleave does not see")
            }
        };
        if reasons.is_empty() {
            state
        } else {
            format!("{state} (some components share a part: {reasons})")
        }
    }

    /// Returns the description, with the command that takes the file apart. `file` is its path as
    /// a word for a shell, which only the user's side knows.
    pub fn step(&self, handler: &HandlerName, file: &str) -> NextStep {
        let text = self.describe();
        if !self.can_come_apart() {
            return NextStep {
                kind: NextStepKind::Provide,
                text,
                code: None,
            };
        }

        let derived =
            HandlerName::from_file_name(file.trim_matches('\'').rsplit('/').next().unwrap_or_default());
        let name = if derived == *handler { String::new() } else { format!(" --name {handler}") };
        NextStep {
            kind: NextStepKind::Command,
            text: format!("{text}; to trace and split them, deploy it as its parts"),
            code: Some(format!("cleave deploy {file}{name} --parts")),
        }
    }
}
