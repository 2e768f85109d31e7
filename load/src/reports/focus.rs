//! `Focus`: the operations that use the handlers that a comparison moves, and a mix that consists mostly of them.

use cleave_load_model::scenario::Scenario;
use cleave_protocol::HandlerName;
use cleave_report::format;
use serde::{Deserialize, Serialize};

/// What a comparison spends its time on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Focus {
    /// Handlers that the placements run in different places.
    pub handlers: Vec<HandlerName>,
    /// Those of them that no request of a trial has reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<HandlerName>,
    /// Names of the operations that use one of them, or that may.
    pub operations: Vec<String>,
    /// Those of the operations that had no trace, so that their handlers are unknown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub untraced: Vec<String>,
    /// Weights that replace those of the scenario, by index of the operation.
    pub weights: Vec<u32>,
    /// True if no trial has used more than one of the handlers.
    #[serde(skip)]
    pub has_no_inner_call: bool,
}

impl Focus {
    /// Returns the scenario with the weights of this focus.
    pub fn apply(&self, scenario: &Scenario) -> Scenario {
        let mut scenario = scenario.clone();
        for (operation, weight) in scenario.operations.iter_mut().zip(&self.weights) {
            operation.weight = (*weight).max(1);
        }
        scenario
    }

    /// Names the handlers, or counts them if there are many: `ad and cart`.
    pub(crate) fn handlers_text(&self) -> String {
        match self.handlers.as_slice() {
            few @ [_, ..] if few.len() <= 3 => format::list(few),
            many => format::plural(many.len() as u64, "handler", "handlers"),
        }
    }
}
