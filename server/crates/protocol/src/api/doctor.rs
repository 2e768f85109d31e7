//! `doctor`: tests of the connections between the machines of a cluster.

use serde::{Deserialize, Serialize};

use crate::name::{MachineName, NodeName};

/// `POST doctor`: a connection from a machine to a node of another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TestedConnection {
    /// Machine that opened the connection.
    pub from: MachineName,
    /// Node that should respond.
    pub to: NodeName,
    /// Address of that node.
    pub address: String,
    /// Round trip; absent if the connection failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// Reason for which it failed, with the port to open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
