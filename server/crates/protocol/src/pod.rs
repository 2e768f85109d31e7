//! Messages between the home node and the pods of Kubernetes.
//!
//! Both sides send their whole state, and send it again until the other one confirms it. So a lost message, a new
//! connection and a new home process need no steps of their own.

use serde::{Deserialize, Serialize};

use crate::control::NodeRoute;
use crate::name::{FunctionPath, HandlerName, InterfaceName, NodeName};

/// Size of the parts in which a pod fetches an item. A shorter part is the last one.
pub const PART_BYTES: usize = 8 << 20;

/// Returns the function of home that takes a [`Fetch`] as JSON, and returns the bytes of that part.
pub fn fetch_function() -> FunctionPath {
    let interface =
        InterfaceName::parse("cleave:state/pods@0.1.0").expect("the constant is an interface name");
    FunctionPath::new(interface, "fetch")
}

/// Home's answer to a pod that has proved who it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodAdmission {
    /// The name of the pod, and that of its machine.
    pub node: NodeName,
    /// Certificate of the certificate authority, in PEM.
    pub authority_pem: String,
    /// Certificate of the pod, in PEM.
    pub certificate_pem: String,
    pub home: NodeRoute,
    /// True if sampled calls record their arguments.
    pub record_arguments: bool,
    /// Silence after which a pod leaves the routes.
    pub lost_after_ms: u64,
}

/// What home wants of one pod, beside the routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodOrders {
    /// Grows with each change. Each home process counts anew.
    pub number: u64,
    /// The sender. A pod reports to the home process that has sent its last orders.
    pub home: NodeRoute,
    /// BLAKE3 hashes of the components to compile: those of the routes, and those that the next routes will have.
    pub components: Vec<String>,
    /// The incarnation that may drain and exit, because no node routes calls to it any more.
    pub released: Option<u64>,
    /// The settings of the ingress as JSON, for its pods. They have no secrets.
    pub ingress: Option<String>,
}

/// What a pod tells home after each change, and several times within [`PodAdmission::lost_after_ms`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PodStatus {
    pub report: PodReport,
    pub process: PodProcess,
    /// What the ingress of this pod tells home, as JSON.
    pub ingress: Option<String>,
}

/// The part of a status on which the routes depend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodReport {
    /// Number of the start of its container.
    pub incarnation: u64,
    /// Generation of its routes.
    pub generation: u64,
    /// Number of its orders.
    pub orders: u64,
    /// BLAKE3 hashes of the components that it has compiled.
    pub compiled: Vec<String>,
    /// Handlers that it can serve without home, because it has their code and their settings.
    pub loaded: Vec<HandlerName>,
    /// Reasons for which it lacks a component or a handler.
    pub problems: Vec<String>,
    /// True once it was told to end.
    pub is_leaving: bool,
}

/// The process of a pod. A figure is absent if the operating system does not tell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct PodProcess {
    /// Process id within the container.
    pub pid: u32,
    pub started_unix_ms: u64,
    pub cpu_seconds: Option<f64>,
    /// Proportional set size (PSS).
    pub memory_bytes: Option<u64>,
    /// Resident set size (RSS).
    pub resident_bytes: Option<u64>,
}

/// A request for [`PART_BYTES`] of an item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    pub item: Item,
    pub offset: u64,
}

/// Bytes that home has for pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Item {
    /// The component with this BLAKE3 hash.
    Component(String),
    /// Something that [`PodOrders::ingress`] names. Only pods of the ingress get it.
    Ingress(String),
}

impl Item {
    /// Returns the name in which a pod must ask for the item.
    pub fn caller(&self) -> HandlerName {
        match self {
            Self::Component(_) => HandlerName::node(),
            Self::Ingress(_) => HandlerName::ingress(),
        }
    }
}
