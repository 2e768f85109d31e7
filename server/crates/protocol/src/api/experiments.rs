//! `experiments`: the lease with which a load generator tells a node that it measures, and the sides of a comparison.
//!
//! A side runs all handlers in processes of its own, beside those of the operator, which it never changes. Sides are not
//! stored, and end with the lease.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::edges::Delivery;
use super::faults::HandlerFault;
use super::nodes::Node;
use super::placement::{Placement, PlacementStatus};
use crate::edge::pattern::EdgePattern;
use crate::name::{HandlerName, SideId};

/// Time after its last renewal at which a lease expires, in ms.
pub const LEASE_MS: u64 = 10_000;
/// Maximum number of sides of one experiment, besides one that prepares it.
pub const SIDES_MAX: usize = 32;
/// Request header with the token of the side that must serve the request. No handler gets it.
pub const SIDE_HEADER: &str = "cleave-side";

/// What an experiment needs of the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ExperimentKind {
    /// It changes nothing, goes on after a change of the operator, and can run beside other load tests.
    #[default]
    LoadTest,
    /// It excludes other experiments, and may have sides. A change of the operator ends it.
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
    /// What the experiment does now, such as `warming up`.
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

/// `PUT experiments/{id}/overlay`: all settings of one side. What is absent is as the operator has set it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Overlay {
    /// Name of the side, such as `apart+uds`. A new name starts a side. Another placement replaces it with a new one.
    pub side: String,
    /// Handlers that it leaves on the home node run in the side's node `side-N.home`.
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
    /// A handler whose process is killed, and starts again only when the overlay no longer names it. Of replicas, it is the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub killed: Option<HandlerName>,
    /// Confines the processes on the home node's machine to cores, also after a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cores: Option<CoreDivision>,
    /// True if the side gets the requests that prepare a scenario. Later sides copy its data folders instead of the node's.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prepares: bool,
    /// True ends the side before the lease ends. The other settings then have no effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ends: bool,
}

/// How the processes of a side share the `cores` of its figures. If it is empty, each may use all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CoreDivision {
    /// Handlers whose processes get cores of their own.
    pub handlers: Vec<HandlerName>,
    /// Number of those cores. All other processes share the rest.
    pub count: u32,
}

/// One way to run the handlers in a comparison.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Side {
    /// `side` of its overlay.
    pub name: String,
    /// The names of its nodes begin with `side-ID.`.
    pub id: SideId,
    /// A request with this value in the header `cleave-side` is served by the side.
    pub token: String,
    /// The nodes of its handlers. The side is ready when this is `settled`, and cannot become so if it has an `error`.
    pub placement: PlacementStatus,
    /// Its processes, without the home node.
    pub nodes: Vec<Node>,
}
