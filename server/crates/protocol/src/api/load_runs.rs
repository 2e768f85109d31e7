//! Stored load tests, as `cleave load ls --json` lists them, and the comparison of two of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::load_tests::{LoadKind, LoadWarning};
use crate::name::HandlerName;

/// Summary of a stored load test.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoadRun {
    /// Number of the run, unique in its folder.
    pub id: u32,
    /// Reason why the run cannot be read. Then only `id` is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damaged: Option<String>,
    /// Name that the user gave it. Several runs can have the same name.
    pub name: Option<String>,
    pub kind: LoadKind,
    /// The handlers that each kind of fault has hit on its sides, such as `{"killed": ["ad"]}`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub injected: BTreeMap<String, BTreeSet<HandlerName>>,
    /// End of the run.
    pub ended_unix_ms: u64,
    /// Version of Cleave that measured it.
    pub version: String,
    /// Kind of build of the Cleave that was measured, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<super::Build>,
    /// Exit code of `cleave load`: 0 if all checks passed.
    pub exit_code: u8,
    /// True if the run was stopped early.
    pub interrupted: bool,
    /// True if the run is still measuring.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub running: bool,
    /// Reasons to distrust the run, and missed thresholds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<LoadWarning>,
    /// The answer of a ranking.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// Name of the scenario.
    pub scenario: String,
    /// URL that received the requests.
    pub target: String,
    /// Scheduled requests per second.
    pub rate_per_s: f64,
    /// Results of the placements, the base first.
    pub placements: Vec<LoadRunPlacement>,
}

/// Results of one placement. A value that was not measured is `None`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoadRunPlacement {
    /// Name of the placement.
    pub name: String,
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Median latency.
    pub p50_ns: Option<u64>,
    /// 99th percentile of the latency.
    pub p99_ns: Option<u64>,
    /// CPU time of the server.
    pub cpu_seconds_per_request: Option<f64>,
}

/// The cut that a ranking has chosen, and the code with which it was measured.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChosenCut {
    /// The handlers that move together into one process.
    pub handlers: Vec<HandlerName>,
    /// The version of each handler that the node had, by its name.
    pub versions: BTreeMap<String, String>,
}

/// Query parameters of `load-runs/{id}/diff`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LoadDiffQuery {
    /// Number of the earlier run.
    pub baseline: u32,
}

/// Query parameters of `load-runs/{id}/report` and `load-runs/{id}/markdown`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadReportQuery {
    /// Number of an earlier run. The report then begins with what has changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<u32>,
}

/// `GET load-runs/{id}/diff`: comparison of a run with an earlier one, in the words and tables of `cleave load diff`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadDiff {
    /// The result in one sentence.
    pub summary: String,
    /// Metrics of each placement, calls between handlers, and limits of the comparison.
    pub sections: Vec<LoadDiffSection>,
}

/// Part of a comparison: sentences, a table, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadDiffSection {
    pub heading: String,
    pub paragraphs: Vec<String>,
    /// Columns of the table. Empty if there is none.
    pub columns: Vec<LoadDiffColumn>,
    /// Rows of the table, with one cell per column.
    pub rows: Vec<Vec<LoadDiffCell>>,
}

/// Column of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadDiffColumn {
    pub name: String,
    /// What its cells mean.
    #[serde(default)]
    pub explanation: String,
    /// True for numbers, which are aligned to the right.
    pub is_number: bool,
}

/// Cell of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadDiffCell {
    pub text: String,
    /// True for an improvement and false for a regression, which the text says too. Absent for all other cells.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_better: Option<bool>,
}
