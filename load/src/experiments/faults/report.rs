//! The result of a comparison of placements under faults, as JSON (schema 1) or as a document.

use cleave_protocol::api::Build;
use cleave_protocol::api::load_tests::LoadWarning;
use serde::Serialize;

use super::description::describe;
use super::impact::Impact;
use crate::node::machine::Machine;
use crate::reports::document::Document;
use crate::reports::report::indented_json;

/// Result of all faults in both placements.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct FaultReport {
    /// Version of the JSON schema, [`crate::reports::report::SCHEMA`].
    pub schema: u32,
    /// Reasons to distrust the run.
    pub warnings: Vec<LoadWarning>,
    /// Name of the scenario.
    pub scenario: String,
    /// URL of the target.
    pub target: String,
    /// Requests per second. All operations are equally frequent.
    pub rate_per_s: f64,
    /// Time for which a handler was slow or overloaded.
    pub fault_seconds: f64,
    /// Time after which a request without a response counted as failed.
    pub patience_seconds: f64,
    /// Seed of the variables' values.
    pub seed: u64,
    /// Effect of each fault, in the order in which they were injected.
    #[serde(rename = "faults")]
    pub impacts: Vec<Impact>,
    /// Machine of the load generator.
    pub machine: Machine,
    /// Kind of build of the server, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// True if the run was stopped early.
    pub interrupted: bool,
    /// Remarks that limit the validity of the result.
    pub notes: Vec<String>,
}

impl FaultReport {
    /// Returns indented JSON that ends with a newline.
    pub fn to_json(&self) -> String {
        indented_json(self)
    }

    /// Describes the result for people.
    pub fn to_document(&self) -> Document {
        describe(self)
    }
}
