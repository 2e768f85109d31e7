//! `OperationCalls`: how often handlers call each other when an operation runs once.

use serde::{Deserialize, Serialize};

/// Calls of one operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationCalls {
    /// Name of the operation.
    pub operation: String,
    /// Edges with their number of calls.
    pub edges: Vec<EdgeCalls>,
}

/// Calls from one handler to another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeCalls {
    /// The calling handler.
    pub caller: String,
    /// The called handler.
    pub callee: String,
    /// Number of calls that one operation causes.
    pub calls: u64,
}

impl OperationCalls {
    /// Returns the number of calls along an edge.
    pub(crate) fn calls(&self, caller: &str, callee: &str) -> u64 {
        let mut edges = self.edges.iter();
        let edge = edges.find(|edge| edge.caller == caller && edge.callee == callee);
        edge.map_or(0, |edge| edge.calls)
    }
}
