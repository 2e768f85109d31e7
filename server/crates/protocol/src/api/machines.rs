//! `machines`: the machines of the cluster.

use serde::{Deserialize, Serialize};

use crate::machine::MachineStatus;
use crate::name::{MachineName, NodeName};

/// State of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MachineState {
    /// The machine belongs to the cluster, but the home node has not reached it since its own start.
    Joining,
    /// The machine gets and compiles the components, and can then run handlers.
    Preparing,
    /// The machine can run handlers.
    Ready,
    /// The machine runs its handlers until they have moved, and gets no new ones.
    Draining,
    /// The home node does not reach the machine, and its handlers run elsewhere.
    Lost,
}

crate::enum_names!(MachineState {
    Joining => "joining",
    Preparing => "preparing",
    Ready => "ready",
    Draining => "draining",
    Lost => "lost",
});

/// `GET machines`: a machine. That of the home node comes first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Machine {
    pub name: MachineName,
    /// True for the machine of the home node.
    pub is_home: bool,
    pub state: MachineState,
    /// Address of its agent; absent for the home node without a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Last known status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<MachineStatus>,
    /// Time by which its clock is ahead of the home node's; negative if it is behind.
    #[serde(default)]
    pub clock_offset_ns: i64,
    /// Largest possible error of the offset.
    #[serde(default)]
    pub clock_error_ns: u64,
    /// Nodes on the machine.
    #[serde(default)]
    pub nodes: Vec<NodeName>,
    /// Reason for which it was last lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// A copy of its data directory that was started and refused in the last ten minutes, with the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<String>,
}

/// `PUT machines/{name}/draining`: whether the handlers of a machine move to others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Draining {
    pub draining: bool,
}

/// `GET machine-tokens`: a token with which machines can join, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MachineToken {
    /// Identifies the token. It is a part of it.
    pub id: String,
    /// Note of the user who created it.
    pub name: String,
    /// Time of expiry; never if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_unix_ms: Option<u64>,
    /// Number of machines that can still join with it; any number if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
}

/// `POST machine-tokens`. Without any field, one machine can join within an hour.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct NewMachineToken {
    /// Note for the list of tokens.
    pub name: String,
    /// Time until the token expires; 0 for never.
    pub expires_in_ms: u64,
    /// Number of machines that can join with it; 0 for any number.
    pub uses: u32,
}

impl Default for NewMachineToken {
    fn default() -> Self {
        Self {
            name: String::new(),
            expires_in_ms: 3_600_000,
            uses: 1,
        }
    }
}

/// Response to `POST machine-tokens`. Only this response contains the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CreatedMachineToken {
    pub id: String,
    pub token: String,
    /// Address of the home node, for `cleave join`.
    pub home: String,
}

impl std::fmt::Debug for CreatedMachineToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedMachineToken")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
