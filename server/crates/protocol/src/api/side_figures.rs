//! `experiments/{id}/figures`: the counters of one side of an experiment. No figure of the operator includes them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::edges::Edge;
use super::handlers::HandlerStats;
use super::nodes::Node;
use crate::name::HandlerName;

/// Parameters of `experiments/{id}/figures`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SideFiguresQuery {
    /// Name of the side.
    pub side: String,
    /// True if its nodes are asked for their counters first. Otherwise these are up to a second old.
    pub fresh: bool,
    /// True if the memory of its nodes is measured first, which takes some milliseconds for each.
    pub memory: bool,
}

/// What a side has done since its start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SideFigures {
    /// Number of its requests that the ingress has answered.
    pub requests: u64,
    /// Its nodes, after `home`. All sides share the process of `home`, so only the bytes of that node are their own.
    pub nodes: Vec<Node>,
    pub handlers: BTreeMap<HandlerName, HandlerStats>,
    /// Its edges, including those to databases.
    pub edges: Vec<Edge>,
    /// Its messages that have left their queues, and wait for its handlers or are being processed.
    pub backlog: Backlog,
    /// Number of cores that the affinity and the CPU quota of the home node allow. Absent if its system cannot confine
    /// processes to cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cores: Option<u32>,
}

/// Messages that are due and not processed yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Backlog {
    pub messages: u64,
    /// Time for which the oldest one has waited whose attempt has not begun.
    pub oldest_ms: u64,
}
