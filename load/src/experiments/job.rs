//! `Job`: what the API of a node hands to the process that it starts, as JSON on standard input.
//!
//! It can have the passwords of a scenario, so it is never part of a command line or a file.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::reports::experiment::{Checks, Experiment, RequestChoice};

/// The arguments with which `cleave` reads a job.
pub const COMMAND: [&str; 2] = ["load", "job"];

/// A task, with the node that it is about and the places of its result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Job {
    pub task: Task,
    /// URL of the node's ingress.
    pub target: String,
    /// URL of its API.
    pub server: String,
    /// Folder of the stored runs.
    pub runs: PathBuf,
    /// True if the run is stored there.
    pub is_stored: bool,
    /// Name of the stored run.
    pub name: Option<String>,
    /// File for the report as HTML.
    pub page: Option<PathBuf>,
}

/// The work of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    Experiment(Box<Experiment>),
    Repetition(Box<Repetition>),
    Prediction(Prediction),
}

/// The experiment of a stored run again, with the identical schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Repetition {
    /// Number or name of the run, or the file of its report.
    pub run: String,
    /// Where the original scenario is, which has the secret values.
    pub requests: RequestChoice,
    /// Checks that replace those of the run.
    pub checks: Checks,
    /// With a rate, a ranking stays as it is, and only the size of its choice is measured.
    pub size_for_per_s: Option<f64>,
}

/// The options of `cleave predict` that the API offers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prediction {
    pub split: Vec<String>,
    /// Names of handlers that become one process, separated by commas.
    pub merge: Option<String>,
    pub processes: Option<u16>,
    pub seed: Option<u32>,
}
