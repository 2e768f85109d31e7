//! Messages between home and the agents of other machines, as JSON.
//!
//! A machine sends a [`JoinRequest`] to join the cluster. Later home calls the interface [`INTERFACE`] of its agent:
//! `request` takes a [`MachineRequest`] and returns a [`MachineReply`], `component` takes a [`ComponentPart`].
//!
//! Neighbouring versions understand each other: new fields have `#[serde(default)]`, and home sends a new kind of
//! request only to agents whose [`MachineStatus::release`] knows it.

use std::net::SocketAddr;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::control::NodeBootstrap;
use crate::name::{FunctionPath, HandlerName, InterfaceName, MachineName, NodeName};
use crate::pod::PodAdmission;

/// Interface that agents serve to home.
pub const INTERFACE: &str = "cleave:cluster/machine@0.1.0";
/// Maximum number of bytes of a component in one [`ComponentPart`].
pub const COMPONENT_PART_BYTES_MAX: usize = 4 << 20;

/// A function of the interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// Takes a [`MachineRequest`] and returns a [`MachineReply`], both as JSON.
    Request,
    /// Takes a [`ComponentPart`] and returns a [`MachineReply`].
    Component,
}

crate::enum_names!(Function {
    Request => "request",
    Component => "component",
});

impl Function {
    /// Returns the function with its interface.
    pub fn path(self) -> FunctionPath {
        let interface = InterfaceName::parse(INTERFACE).expect("the constant is an interface name");
        FunctionPath::new(interface, self.as_str())
    }
}

/// Returns the handler under which agents serve the interface.
pub fn handler() -> HandlerName {
    HandlerName::parse("machine").expect("a word of letters is a handler name")
}

/// Request of a machine to join the cluster, or to renew its certificate and address.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Join token, or the token of a pod's service account; absent if the machine has a certificate.
    #[serde(default)]
    pub token: Option<String>,
    pub name: MachineName,
    /// Address on which the agent will listen.
    pub listen: SocketAddr,
    /// Certificate signing request in PEM. Home uses only its public key.
    pub csr_pem: String,
    /// Version of Cleave.
    pub release: String,
    /// Lowest and highest version of the wire protocol.
    pub wire: (u32, u32),
    /// Wall time of the machine.
    pub unix_ms: u64,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest")
            .field("name", &self.name)
            .field("listen", &self.listen)
            .field("release", &self.release)
            .finish_non_exhaustive()
    }
}

/// Answer to a [`JoinRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JoinReply {
    /// The machine belongs to the cluster.
    Accepted {
        /// Certificate of the certificate authority, in PEM.
        authority_pem: String,
        /// Certificate of the agent, in PEM.
        certificate_pem: String,
    },
    /// The sender is a pod of this application.
    Pod(Box<PodAdmission>),
    /// The machine may not join.
    Refused {
        /// Object, reason and remedy, for the operator of the machine.
        reason: String,
        /// True if another attempt can succeed, because home cannot store its decision at the moment.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_temporary: bool,
    },
}

/// A node and the incarnation of its process.
pub type ProcessKey = (NodeName, u64);

/// Request of home to an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MachineRequest {
    /// Begins or renews home's control of the machine, and ends all other processes than those in `keep`. The reply is
    /// the status.
    Hello {
        /// Epoch of home. Agents refuse a lower one than before.
        epoch: u32,
        /// Time without a request of home after which the agent ends all processes.
        lease_ms: u64,
        /// Processes that continue to run.
        keep: Vec<ProcessKey>,
    },
    /// Asks for the status, and renews the lease.
    Status,
    /// Starts a node. The reply is `Started`.
    Start(Box<NodeBootstrap>),
    /// Waits until a process ends. The reply is `Ended`, or `Running` after 30 s.
    Wait { node: NodeName, incarnation: u64 },
    /// Ends a process. The reply is `Ended`.
    Stop {
        node: NodeName,
        incarnation: u64,
        /// Time for the process to end by itself.
        grace_ms: u64,
        /// Time between the request to end and the kill.
        kill_after_ms: u64,
    },
    /// Kills a process, as a crash would.
    Kill { node: NodeName, incarnation: u64 },
    /// Asks which of these components the machine lacks. The reply is `Missing`.
    Missing {
        /// BLAKE3 hashes.
        components: Vec<String>,
    },
    /// Asks for a signing request, to renew the agent's certificate. The reply is `Csr`.
    Renew,
    /// Replaces the agent's certificate.
    Certificate {
        /// Certificate of the certificate authority, in PEM.
        authority_pem: String,
        /// Certificate of the agent, in PEM.
        certificate_pem: String,
    },
    /// Measures the round trip to other nodes. The reply is `Probed`.
    Probe { targets: Vec<(NodeName, SocketAddr)> },
}

/// Answer of an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MachineReply {
    /// The request was executed.
    Done,
    /// State of the machine.
    Status(Box<MachineStatus>),
    /// The process runs.
    Started {
        /// Process id on the machine.
        pid: u32,
        /// Address on which the node listens.
        address: SocketAddr,
    },
    /// The process still runs.
    Running,
    /// The process has ended.
    Ended {
        /// Exit status and last output.
        reason: String,
    },
    /// Components that the machine lacks.
    Missing {
        /// BLAKE3 hashes.
        components: Vec<String>,
    },
    /// A certificate signing request.
    Csr {
        /// The request in PEM.
        csr_pem: String,
    },
    /// Results of a `Probe`, in the order of its targets.
    Probed {
        /// Round trip in µs, or the reason why the node cannot be reached.
        results: Vec<(NodeName, Result<u64, String>)>,
    },
}

/// State of a machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MachineStatus {
    /// Version of Cleave.
    pub release: String,
    /// Lowest and highest version of the wire protocol.
    pub wire: (u32, u32),
    /// Processor architecture, such as `x86_64`.
    pub architecture: String,
    /// Wall time of the machine when it responded.
    pub unix_ns: u64,
    /// Number of processor cores.
    pub cpus: u32,
    /// CPU usage of the whole machine, in cores.
    /// Absent if the operating system does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<f64>,
    /// Main memory.
    /// Absent if the operating system does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Memory that processes can still allocate.
    /// Absent if the operating system does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_free_bytes: Option<u64>,
    /// True if the machine wants to be drained, because its agent is about to end.
    pub leaving: bool,
    /// Problem that its operator has to solve, such as a full disk.
    pub problem: Option<String>,
    /// Processes that the agent has started.
    pub processes: Vec<ProcessUsage>,
}

/// Resources that a process uses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProcessUsage {
    pub node: NodeName,
    /// CPU time since its start.
    /// Absent if the operating system does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_seconds: Option<f64>,
    /// Memory as the proportional set size (PSS).
    /// Absent if the operating system does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Resident set size (RSS).
    /// Absent if the operating system does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
}

/// A part of a component. The parts of a component arrive in order, and the last one completes it.
#[derive(Clone, PartialEq, Eq)]
pub struct ComponentPart {
    /// BLAKE3 hash of the component.
    pub hash: [u8; 32],
    /// Size of the component in bytes.
    pub total: u64,
    /// Position of this part in bytes.
    pub offset: u64,
    /// At most [`COMPONENT_PART_BYTES_MAX`].
    pub bytes: Bytes,
}

impl std::fmt::Debug for ComponentPart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ComponentPart")
            .field("total", &self.total)
            .field("offset", &self.offset)
            .field("bytes", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

impl ComponentPart {
    /// Encodes the part: hash, total and offset as 8 bytes each, big-endian, then the bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(48 + self.bytes.len());
        out.put_slice(&self.hash);
        out.put_u64(self.total);
        out.put_u64(self.offset);
        out.put_slice(&self.bytes);
        out.freeze()
    }

    /// Decodes a part. Returns `None` if it is too short, too long or beyond the end of the component.
    pub fn decode(part: &Bytes) -> Option<Self> {
        let (hash, rest) = part.split_first_chunk::<32>()?;
        let (total, rest) = rest.split_first_chunk::<8>()?;
        let (offset, bytes) = rest.split_first_chunk::<8>()?;
        let total = u64::from_be_bytes(*total);
        let offset = u64::from_be_bytes(*offset);
        let end = offset.checked_add(bytes.len() as u64)?;
        (bytes.len() <= COMPONENT_PART_BYTES_MAX && end <= total).then(|| Self {
            hash: *hash,
            total,
            offset,
            bytes: part.slice_ref(bytes),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_parts_round_trip_and_truncated_ones_are_rejected() {
        let part = ComponentPart {
            hash: [7; 32],
            total: 10,
            offset: 6,
            bytes: Bytes::from_static(b"last"),
        };
        let encoded = part.encode();
        assert_eq!(ComponentPart::decode(&encoded), Some(part.clone()));
        assert_eq!(ComponentPart::decode(&encoded.slice(..47)), None);
        for (total, offset) in [(9, 6), (10, 7), (10, u64::MAX)] {
            let beyond = ComponentPart {
                total,
                offset,
                ..part.clone()
            };
            assert_eq!(ComponentPart::decode(&beyond.encode()), None);
        }
    }

    #[test]
    fn debug_output_hides_the_token() {
        let request = JoinRequest {
            token: Some("cleave1-secret".to_owned()),
            name: MachineName::parse("b").unwrap(),
            listen: SocketAddr::from(([10, 0, 0, 2], 7443)),
            csr_pem: String::new(),
            release: "0.1.0".to_owned(),
            wire: (2, 3),
            unix_ms: 0,
        };
        let shown = format!("{request:?}");
        assert!(
            shown.contains("10.0.0.2:7443") && !shown.contains("secret"),
            "{shown}"
        );
    }
}
