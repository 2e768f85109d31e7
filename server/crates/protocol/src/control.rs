//! Control messages between nodes: routes from the home node; readiness, spans, log lines and metrics from children.
//!
//! Each connection has one control stream per direction, which keeps their order. Snapshots are complete and numbered,
//! so that the next one makes up for a lost one.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::api::faults::Fault;
use crate::encoding_layout::EncodingLayout;
use crate::grants::Grants;
use crate::log_record::LogRecord;
use crate::name::{FunctionPath, HandlerName, InterfaceName, NodeName, QueueName};
use crate::parts::{FileRoute, OwnedInstances, ProcessId};
use crate::pod::{PodOrders, PodStatus};
use crate::policy::{Policies, PolicyMetrics};
use crate::span::Span;
use crate::transport::{Transport, TransportConfig};

/// Maximum size of a control message. Batches of spans are much smaller.
pub const CONTROL_BYTES_MAX: usize = 16 << 20;

/// A control message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Control {
    /// Home → child: routes, which also assign handlers to the receiver.
    Routes(Box<Routes>),
    /// Child → home: calls are now routed by this generation of routes.
    Ready {
        /// Generation of the routes.
        generation: u64,
        /// Handlers that could not be loaded, with the reason.
        failed: Vec<(HandlerName, String)>,
    },
    /// Home → all nodes: the process of a node has ended. Calls to it must fail now.
    PeerDown {
        node: NodeName,
        /// Incarnation that ended.
        incarnation: u64,
    },
    /// Child → home: finished spans.
    Spans(Vec<Span>),
    /// Child → home: metrics, once a second.
    Metrics(Box<NodeMetrics>),
    /// Home → child: finish accepted calls, then exit.
    Drain,
    /// Home → child: load the handlers that these routes assign, in addition to the current ones. Do not route by them
    /// yet.
    Prepare(Box<Routes>),
    /// Child → home: the handlers of this generation of routes are loaded.
    Prepared {
        /// Generation of the routes.
        generation: u64,
        /// Handlers that could not be loaded, with the reason.
        failed: Vec<(HandlerName, String)>,
    },
    /// Home → child: use these credentials from now on, because the old ones expire.
    Credentials(Box<Credentials>),
    /// Child → home: lines that handlers logged.
    Logs(Vec<LogRecord>),
    /// Home → child: the faults of all handlers, instead of the earlier ones.
    Faults {
        /// Number of the snapshot.
        generation: u64,
        faults: Vec<NumberedFault>,
    },
    /// Child → home: these faults affect all calls from now on.
    FaultsApplied {
        /// Generation of the faults.
        generation: u64,
    },
    /// Home → child: end all instances of a handler, as a crash would.
    Kill { handler: HandlerName },
    /// Child → home → child: the instances of composed files that a process owns.
    OwnedInstances(OwnedInstances),
    /// Home → child: send the metrics now.
    Report {
        /// Number of the request.
        number: u64,
    },
    /// Child → home: the metrics for this request were sent before this message.
    Reported {
        /// Number of the request.
        number: u64,
    },
    /// Home → pod: what it shall compile, and whether it may end.
    PodOrders(Box<PodOrders>),
    /// Pod → home: what it can serve.
    PodStatus(Box<PodStatus>),
}

/// An injected fault with its number. A fault that replaces another one has a new number. It names no replica, because a
/// node gets only the faults that apply to it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NumberedFault {
    pub number: u64,
    pub handler: HandlerName,
    /// The only caller whose calls are affected.
    pub caller: Option<HandlerName>,
    pub fault: Fault,
}

/// Credentials by which a node is authenticated.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// Certificate of the certificate authority, in PEM.
    pub ca_certificate_pem: String,
    /// Certificate of the node, in PEM.
    pub certificate_pem: String,
    /// Private key of the node, in PEM.
    pub key_pem: String,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// Routes of all calls. A call goes to the first provider of the interface that is not the caller itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// Number of the snapshot.
    pub generation: u64,
    /// Active mode, for spans: `together`, `apart` or `groups`.
    pub placement: String,
    pub nodes: Vec<NodeRoute>,
    /// Handlers, with one entry per replica.
    pub handlers: Vec<HandlerRoute>,
    /// Composed files that run as their parts.
    pub files: Vec<FileRoute>,
    /// Providers by interface.
    pub interfaces: Vec<InterfaceRoute>,
    /// Edges whose provider is not the first one of the interface.
    pub edge_providers: Vec<EdgeProvider>,
    /// Edges that go through a queue.
    pub queued_edges: Vec<QueuedEdge>,
    /// Edges with a timeout of their own.
    pub edge_timeouts: Vec<EdgeTimeout>,
    /// Functions whose calls are assigned to a replica by a parameter.
    pub affinities: Vec<Affinity>,
    /// Transport settings of edges without their own.
    pub transport: TransportConfig,
    /// Edges with transport settings of their own.
    pub edge_transports: Vec<EdgeTransport>,
    /// Functions that handlers may call on other nodes. A handler without an entry may call none.
    pub permissions: Vec<Permission>,
    /// gRPC services that provide interfaces. Every node calls them itself.
    pub services: Vec<ServiceRoute>,
    pub policies: WithNames<Policies>,
    /// Handlers that pods keep loaded and may call for, but that get no calls there. Such a pod starts, ends or is silent.
    pub standby: Vec<HandlerRoute>,
    /// Reserved names in which pods may call, such as `ingress`.
    pub reserved_callers: Vec<(NodeName, HandlerName)>,
}

impl Routes {
    /// Returns each handler on each node that must load it.
    pub fn loaded(&self) -> impl Iterator<Item = &HandlerRoute> {
        self.handlers.iter().chain(&self.standby)
    }

    /// Returns each node with each name in which it may call.
    pub fn callers(&self) -> impl Iterator<Item = (&NodeName, &HandlerName)> {
        let handlers = self.loaded().map(|handler| (&handler.node, &handler.name));
        handlers.chain(self.reserved_callers.iter().map(|(node, name)| (node, name)))
    }

    /// Returns the pods that accept requests, as home does.
    pub fn ingress_pods(&self) -> impl Iterator<Item = &NodeName> {
        let ingress = HandlerName::ingress();
        let callers = self.reserved_callers.iter();
        callers
            .filter(move |(_, name)| *name == ingress)
            .map(|(node, _)| node)
    }
}

/// A gRPC service outside of Cleave. Only `cleave-grpc` reads the details. They contain no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRoute {
    /// `grpc:NAME`.
    pub name: HandlerName,
    /// Address, trusted authorities and rules, in JSON.
    pub settings: String,
    /// A `FileDescriptorSet` of protobuf. Empty if the node gets it by reflection.
    pub descriptors: Vec<u8>,
}

/// Functions that a handler may call on any node: its imports, as far as they are granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    pub caller: HandlerName,
    /// Functions as the caller imports them.
    pub functions: Vec<FunctionPath>,
}

/// Address of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRoute {
    pub name: NodeName,
    /// Address that it listens on.
    pub address: SocketAddr,
    /// Number of the process start, as [`incarnation`] returns it.
    pub incarnation: u64,
}

impl NodeRoute {
    pub fn process(&self) -> ProcessId {
        ProcessId::new(&self.name, self.incarnation)
    }
}

/// Returns the number of a process start: the epoch of its cluster in the upper half, the starts within that epoch in
/// the lower one. So the processes of an earlier home have lower numbers. The epoch is 0 without a cluster.
pub const fn incarnation(epoch: u32, start: u32) -> u64 {
    ((epoch as u64) << 32) | start as u64
}

/// Returns the epoch of an incarnation.
pub const fn epoch_of(incarnation: u64) -> u32 {
    (incarnation >> 32) as u32
}

/// Returns the number of the process start within its epoch, counted from 1.
pub const fn start_of(incarnation: u64) -> u32 {
    incarnation as u32
}

/// Node of a handler, with its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandlerRoute {
    pub name: HandlerName,
    /// Node that runs it.
    pub node: NodeName,
    /// BLAKE3 hash of the component, which is the key of its compiled code in the cache.
    pub artifact: String,
    /// True if the handler serves HTTP requests.
    pub http: bool,
    #[serde(with = "with_names")]
    pub limits: Limits,
    #[serde(with = "with_names")]
    pub grants: Grants,
}

/// A value that is sent with the names of its fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "T: Serialize + serde::de::DeserializeOwned")]
pub struct WithNames<T>(#[serde(with = "with_names")] pub T);

/// Encodes a value as JSON within postcard, which has no field names itself. The API has the same types, and
/// leaves out their empty fields.
mod with_names {
    use serde::de::{DeserializeOwned, Error as _};
    use serde::ser::Error as _;
    use serde::{Deserialize as _, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(value: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&serde_json::to_string(value).map_err(S::Error::custom)?)
    }

    pub(super) fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(
        from: D,
    ) -> Result<T, D::Error> {
        serde_json::from_str(&String::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Limits of a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Limits {
    /// Maximum linear memory of one instance, summed over its memories.
    pub memory_bytes_max: u64,
    /// Maximum number of table elements of one instance, summed over its tables.
    pub table_elements_max: u32,
    /// Maximum amount of data that one host call, or one of its results, copies out of the instance's memory.
    pub host_call_bytes_max: u64,
    /// Maximum number of instances.
    pub instances_max: u32,
    /// Maximum number of concurrent calls per node, including those that wait for an instance.
    pub calls_max: u32,
    /// Timeout of a call. It can shorten the caller's deadline, but not extend it.
    pub timeout_ms: Option<u64>,
    /// Lifetime of the instances. The default is `shared` for components that export async functions, else `pooled`.
    pub policy: Option<InstancePolicy>,
    /// Maximum number of concurrent calls per shared instance.
    pub instance_calls_max: u32,
    /// Number of instances that are created in advance.
    pub warm: u32,
    /// Waiting time above which a call counts as late. The default is that of the policies.
    pub wait_ms_max: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        // 64 MiB is enough for a guest in Rust or JavaScript, and 64 instances for deep and wide call trees on two busy
        // cores.
        Self {
            memory_bytes_max: 64 << 20,
            // The tables of a component with an interpreter have about 10,000 elements.
            table_elements_max: 100_000,
            // Four times the limit for arguments on the wire, because strings are counted with their capacity.
            host_call_bytes_max: 64 << 20,
            instances_max: 64,
            // A peak of this size is served within a second or two. Beyond that, waiting does not help.
            calls_max: 4_096,
            // The deadline of the call is sufficient by default.
            timeout_ms: None,
            policy: None,
            // Waiting calls cost little, and computing ones take turns, whatever their number.
            instance_calls_max: 64,
            // Avoids a cold start for the first call after a deployment, a move or an idle time.
            warm: 1,
            wait_ms_max: None,
        }
    }
}

/// Lifetime of a handler's instances.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum InstancePolicy {
    /// An instance serves one call after another. It is replaced after many calls, a failure, a long idle time or if
    /// its memory has grown too far.
    #[default]
    Pooled,
    /// An instance serves a single call, so no data remains for the next one.
    Fresh,
    /// An instance serves many calls at a time. This requires a component with async functions.
    Shared,
}

/// Providers of an interface, in order of preference.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceRoute {
    /// Interface as the provider exports it.
    pub interface: InterfaceName,
    /// Handlers that export it. The first one that is not the caller is called.
    pub providers: Vec<HandlerName>,
}

/// Provider of an interface for one caller, because the first provider lacks the functions that the caller imports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeProvider {
    pub caller: HandlerName,
    /// Interface as the caller imports it.
    pub interface: InterfaceName,
    pub provider: HandlerName,
}

/// An edge that goes through a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedEdge {
    pub caller: HandlerName,
    pub interface: InterfaceName,
    /// Queue, named `<caller>.<callee>`.
    pub queue: QueueName,
}

/// Timeout of calls along an edge. It can shorten a deadline, but not extend it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeTimeout {
    pub caller: HandlerName,
    pub interface: InterfaceName,
    pub timeout_ms: u64,
}

/// Transport settings of an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeTransport {
    pub caller: HandlerName,
    pub interface: InterfaceName,
    pub transport: TransportConfig,
}

/// Session affinity of a function: calls with an equal parameter go to the same replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affinity {
    /// Handler that provides the function.
    pub handler: HandlerName,
    pub function: FunctionPath,
    /// Encodings of the parameters before it.
    pub preceding: Vec<EncodingLayout>,
    pub parameter: EncodingLayout,
}

/// Metrics of a child node, as totals since its start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeMetrics {
    /// The process that has counted. It is not encoded: the receiver takes it from the connection.
    #[serde(skip)]
    pub incarnation: u64,
    /// Number of finished spans, including dropped ones.
    pub spans_finished: u64,
    /// Number of dropped spans.
    pub spans_dropped: u64,
    /// Bytes sent to other nodes: UDP payload for QUIC, stream data for other transports.
    pub network_bytes_sent: u64,
    /// Bytes received from other nodes.
    pub network_bytes_received: u64,
    /// Rejected connections and calls of other nodes.
    pub rejections: RejectionCounters,
    /// Calls made by its handlers.
    pub edges: Vec<EdgeMetrics>,
    pub instances: Vec<(HandlerName, InstanceMetrics)>,
    pub policies: WithNames<PolicyMetrics>,
}

/// Connections and calls that a node has rejected, as totals since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectionCounters {
    /// Connections rejected during the handshake: invalid certificate or token, wrong protocol version, too many
    /// connections, or a node that is shutting down.
    pub unauthenticated: u64,
    /// Connections closed because of malformed frames.
    pub malformed: u64,
    /// Calls for a handler that the peer may not act as, or to a function that the caller may not call.
    pub unauthorized: u64,
}

/// Counters of one edge, as totals since the start of the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EdgeMetrics {
    pub caller: HandlerName,
    pub callee: HandlerName,
    pub interface: InterfaceName,
    /// Transport of the last call.
    pub transport: Transport,
    /// Number of calls.
    pub calls: u64,
    pub errors: crate::ErrorCounts,
    /// Number of calls that returned `err`.
    pub returned_errors: u64,
    /// Total size of the arguments.
    pub bytes_in: u64,
    /// Total size of the results.
    pub bytes_out: u64,
    /// Latency histogram: (value in ns, count) of the non-empty buckets.
    pub latency_ns: Vec<(u64, u64)>,
}

/// Instances of a handler on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceMetrics {
    /// Number of instances that wait for a call.
    pub idle: u64,
    /// Number of instances that run a call.
    pub busy: u64,
    /// Number of instances created since the start of the node.
    pub created: u64,
    /// Number of created instances that a call had to wait for.
    pub cold_starts: u64,
    /// Median time to create an instance; 0 if none was created.
    pub start_p50_us: u64,
    /// Ended instances by reason.
    pub ended: InstanceEnds,
    /// Linear memory of all instances.
    pub memory_bytes: u64,
    /// Time that sampled calls spent in guest code.
    pub run_ns: u64,
    /// Number of these calls.
    pub run_calls: u64,
}

/// Numbers of instances that ended since the start, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InstanceEnds {
    /// The instance failed to start.
    pub start: u64,
    /// The instance served the maximum number of calls.
    pub uses: u64,
    /// The handler uses a new instance for each call.
    pub fresh: u64,
    /// The instance was idle for too long.
    pub idle: u64,
    /// There were more idle instances than are kept.
    pub surplus: u64,
    /// The memory of the instance had grown too far.
    pub memory: u64,
    /// The call trapped.
    pub trap: u64,
    /// A nested call failed, and its error type has no case for that.
    pub callee: u64,
    /// The arguments did not match the type of the function.
    #[serde(rename = "misfit")]
    pub type_mismatch: u64,
    /// The result exceeded the maximum size.
    pub result: u64,
    /// The call exceeded its deadline.
    pub deadline: u64,
    /// The caller cancelled the call.
    pub cancelled: u64,
    /// The version of the handler was replaced or removed.
    pub withdrawn: u64,
}

impl InstanceEnds {
    /// Returns each reason, by its name in the API, with its count.
    pub fn by_reason(&self) -> [(&'static str, u64); 13] {
        [
            ("start", self.start),
            ("uses", self.uses),
            ("fresh", self.fresh),
            ("idle", self.idle),
            ("surplus", self.surplus),
            ("memory", self.memory),
            ("trap", self.trap),
            ("callee", self.callee),
            ("misfit", self.type_mismatch),
            ("result", self.result),
            ("deadline", self.deadline),
            ("cancelled", self.cancelled),
            ("withdrawn", self.withdrawn),
        ]
    }
}

impl std::ops::AddAssign for InstanceEnds {
    fn add_assign(&mut self, other: Self) {
        self.start += other.start;
        self.uses += other.uses;
        self.fresh += other.fresh;
        self.idle += other.idle;
        self.surplus += other.surplus;
        self.memory += other.memory;
        self.trap += other.trap;
        self.callee += other.callee;
        self.type_mismatch += other.type_mismatch;
        self.result += other.result;
        self.deadline += other.deadline;
        self.cancelled += other.cancelled;
        self.withdrawn += other.withdrawn;
    }
}

/// Start parameters of a child, sent on stdin as length-prefixed JSON. Secrets never appear in its arguments or
/// environment.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeBootstrap {
    /// Name of the child.
    pub node: NodeName,
    /// Number of the process start.
    pub incarnation: u64,
    /// QUIC address of the home node.
    pub home: SocketAddr,
    /// Certificate of the certificate authority, in PEM.
    pub ca_certificate_pem: String,
    /// Certificate of the child, in PEM.
    pub certificate_pem: String,
    /// Private key of the child, in PEM.
    pub key_pem: String,
    /// Directory of compiled code.
    pub cache_dir: PathBuf,
    /// Directory of the nodes' Unix sockets.
    pub socket_dir: PathBuf,
    /// Sampling mode: `100/s`, `all` or `off`.
    pub sampling: String,
    /// True if sampled calls record their arguments.
    pub record_arguments: bool,
    /// IP address to listen on; loopback if absent.
    #[serde(default)]
    pub listen: Option<IpAddr>,
    /// First and last port to try; any free port if absent.
    #[serde(default)]
    pub ports: Option<(u16, u16)>,
}

impl std::fmt::Debug for NodeBootstrap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeBootstrap")
            .field("node", &self.node)
            .field("home", &self.home)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incarnations_of_a_later_epoch_are_higher() {
        let number = incarnation(7, 3);
        assert_eq!((epoch_of(number), start_of(number)), (7, 3));
        assert!(incarnation(7, 1) > incarnation(6, u32::MAX));
        assert_eq!(incarnation(0, 5), 5);
    }

    #[test]
    fn debug_output_names_the_type_without_the_key() {
        let credentials = Credentials {
            ca_certificate_pem: String::new(),
            certificate_pem: String::new(),
            key_pem: "secret".to_owned(),
        };
        assert_eq!(format!("{credentials:?}"), "Credentials { .. }");
    }
}
