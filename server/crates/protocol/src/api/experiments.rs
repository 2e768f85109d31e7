//! `experiments`: the lease with which a load generator tells a node that it measures, and changes the node meanwhile.
//!
//! The settings of an experiment lie over those of the operator. They are never stored, and end with the lease.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::edges::Delivery;
use super::faults::HandlerFault;
use super::placement::Placement;
use crate::edge::pattern::EdgePattern;
use crate::name::HandlerName;

/// Time after its last renewal at which a lease expires, in ms.
pub const LEASE_MS: u64 = 10_000;

/// What an experiment needs of the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ExperimentKind {
    /// It changes nothing, goes on after a change of the operator, and can run beside other load tests.
    #[default]
    LoadTest,
    /// It has the node alone, and may set an overlay. A change of the operator ends it.
    Comparison,
}

/// `POST experiments`: asks for a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewExperiment {
    pub kind: ExperimentKind,
    /// What is measured, such as `comparison of together and apart`.
    pub title: String,
}

/// `PATCH experiments/{id}`: renews a lease.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExperimentProgress {
    /// What the experiment does now, such as `apart, round 2 of 6`.
    pub progress: String,
}

/// An experiment that runs or has just ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Experiment {
    /// Identifies its lease. No later start of the node uses it again.
    pub id: String,
    pub kind: ExperimentKind,
    /// What is measured.
    pub title: String,
    /// What the experiment does now.
    pub progress: String,
    /// What has happened to the node since its start, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<OutsideChange>,
    /// True if the lease has ended. Unless its holder has ended it, the last change is the cause.
    pub has_ended: bool,
}

impl Experiment {
    /// Says why another experiment cannot begin, and what to do.
    pub fn refusal(&self) -> String {
        format!(
            "another experiment is running ({self}); wait for its end, or stop its command; one whose command was killed ends within {} s",
            LEASE_MS / 1_000
        )
    }
}

/// Formats the title with the progress.
impl fmt::Display for Experiment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.progress.as_str() {
            "" => f.write_str(&self.title),
            progress => write!(f, "{}: {progress}", self.title),
        }
    }
}

/// Something that has happened to a node during an experiment, and was no part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OutsideChange {
    /// Time since the start of the experiment.
    pub after_ms: u64,
    /// A clause such as `the placement was changed`.
    pub text: String,
}

/// `PUT experiments/{id}/overlay`: all settings of an experiment. What is absent is as the operator has set it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Overlay {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// True if the emulated network of `placement` leaves out the ingress, the state and the queues.
    pub emulates_only_between_handlers: bool,
    /// True if the policies are on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<bool>,
    /// Edges that are direct or queued.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub via: BTreeMap<EdgePattern, Delivery>,
    /// An injected fault, in place of the operator's fault with the same target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<HandlerFault>,
    /// A handler whose process is killed, and starts again only when no overlay names it. Of replicas, it is the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub killed: Option<HandlerName>,
}
