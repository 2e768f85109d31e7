//! The report of a run that has started, and has no measurements yet. It stays if the process of the run is killed.

use super::{Report, SCHEMA, UNKNOWN_SAMPLING};
use crate::reports::experiment::Experiment;

impl Report {
    /// Returns the report with which a run is stored at its start.
    pub fn unmeasured(experiment: &Experiment, scenario: &str, target: &str) -> Self {
        Self {
            schema: SCHEMA,
            scenario: scenario.to_owned(),
            target: target.to_owned(),
            sampling: UNKNOWN_SAMPLING.to_owned(),
            interrupted: true,
            experiment: Some(Box::new(experiment.without_requests())),
            ..Self::default()
        }
    }

    /// If the run has no measurements, says why, as the rest of a sentence that begins with its name.
    pub fn without_result(&self) -> Option<&'static str> {
        if !self.placements.is_empty() || self.ranking.is_some() || self.experiment.is_none() {
            None
        } else if self.running {
            Some("is still being measured, and has no result yet")
        } else {
            Some("was stopped before it had a result")
        }
    }
}
