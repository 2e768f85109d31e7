//! `Objects`: what the controller knows of pods and Deployments, and the changes that it wants.
//!
//! [`crate::ApiServer`] keeps the channels current. Tests and benchmarks fill them themselves.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use cleave_protocol::api::placement::Placement;
use cleave_protocol::name::NAME_BYTES_MAX;
use cleave_protocol::{InvalidInput, MachineName, NodeName};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1 as core_v1;
use tokio::sync::watch;

use crate::names;
use crate::workloads::placement_of;

/// Pods by their names.
pub type Pods = BTreeMap<String, Pod>;
/// Deployments by their names.
pub type Workloads = BTreeMap<String, Workload>;

/// The controller's ends of the channels to the API server. A list is `None` until it is complete for the first time.
#[derive(Debug)]
pub struct Objects {
    pub pods: watch::Receiver<Option<Pods>>,
    pub workloads: watch::Receiver<Option<Workloads>>,
    /// The changes that are still missing. Each is repeated until the lists show it.
    pub changes: watch::Sender<Vec<Change>>,
    /// The last failure of each activity that does not work at the moment.
    pub problems: watch::Receiver<BTreeMap<&'static str, String>>,
}

/// A pod of a group that has a machine, and has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    pub uid: String,
    /// `POD@MACHINE`.
    pub node: NodeName,
    pub group: String,
    /// `None` until Kubernetes has given it one.
    pub address: Option<SocketAddr>,
    pub is_ready: bool,
    pub is_terminating: bool,
}

/// The Deployment of a group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Workload {
    pub replicas: u32,
    /// Only that of the ingress has one.
    pub placement: Option<Result<Placement, InvalidInput>>,
    /// The whole object of the ingress, from which those of new groups are made.
    pub template: Option<Arc<Deployment>>,
}

/// A change of a Deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets the annotation with the placement.
    Place {
        annotation: String,
    },
    Create {
        group: String,
        replicas: u32,
    },
    Scale {
        group: String,
        replicas: u32,
    },
    Delete {
        group: String,
    },
}

impl Pod {
    /// Returns `None` for a pod that cannot run a node.
    pub(crate) fn from_object(pod: core_v1::Pod) -> Option<Self> {
        let status = pod.status.unwrap_or_default();
        if matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
            return None;
        }

        let name = NodeName::parse(pod.metadata.name.as_deref()?).ok()?;
        let ip = status.pod_ip.and_then(|ip| ip.parse::<IpAddr>().ok());
        let mut conditions = status.conditions.iter().flatten();
        Some(Self {
            uid: pod.metadata.uid?,
            node: name.on(&machine_name(&pod.spec?.node_name?)),
            group: pod.metadata.labels?.remove(names::GROUP_LABEL)?,
            address: ip.map(|ip| SocketAddr::new(ip, names::NODE_PORT)),
            is_ready: conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True"),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
        })
    }
}

impl Workload {
    pub(crate) fn from_object(mut deployment: Deployment) -> Option<Self> {
        let replicas = deployment.spec.as_ref()?.replicas.unwrap_or(1);
        let is_ingress = deployment.metadata.name.as_deref() == Some(names::INGRESS);
        deployment.metadata.managed_fields = None;
        Some(Self {
            replicas: replicas.max(0).unsigned_abs(),
            placement: is_ingress.then(|| placement_of(&deployment)),
            template: is_ingress.then(|| Arc::new(deployment)),
        })
    }
}

/// Returns the machine for a node of Kubernetes: its host name without the domain, as for `cleave join`.
fn machine_name(node: &str) -> MachineName {
    let host = node.split('.').next().unwrap_or_default();
    // Some nodes are named by their address, and `home` stands for the home pod.
    let whole = format!("node-{node}").replace(|c: char| !c.is_ascii_lowercase() && !c.is_ascii_digit(), "-");
    MachineName::parse(host)
        .ok()
        .filter(|name| *name != MachineName::home())
        .or_else(|| MachineName::parse(&whole[..whole.len().min(NAME_BYTES_MAX)]).ok())
        .expect("letters, digits and hyphens after a letter are a name")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(change: impl FnOnce(&mut Value)) -> Option<Pod> {
        let mut pod = json!({
            "metadata": { "name": "cleave-cart-5d-x2", "uid": "7", "labels": { "cleave/group": "cart" } },
            "spec": { "nodeName": "worker-1.example.org", "containers": [] },
            "status": {
                "phase": "Running",
                "podIP": "10.0.0.7",
                "conditions": [{ "type": "Ready", "status": "True" }],
            },
        });
        change(&mut pod);
        Pod::from_object(serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn node_is_named_after_its_pod_and_its_machine() {
        let pod = read(|_| {}).unwrap();
        assert_eq!(pod.node.as_str(), "cleave-cart-5d-x2@worker-1");
        assert_eq!(
            pod.address,
            Some(SocketAddr::from(([10, 0, 0, 7], names::NODE_PORT)))
        );
        assert!(pod.is_ready && !pod.is_terminating);

        assert_eq!(machine_name("10.0.0.1").as_str(), "node-10-0-0-1");
        assert_eq!(machine_name("home").as_str(), "node-home");
        assert_eq!(machine_name(&"9".repeat(200)).as_str().len(), NAME_BYTES_MAX);
    }

    #[test]
    fn pod_without_a_machine_or_a_group_or_after_its_end_is_none() {
        assert_eq!(read(|pod| pod["spec"] = json!({ "containers": [] })), None);
        assert_eq!(read(|pod| pod["metadata"]["labels"] = json!({})), None);
        assert_eq!(read(|pod| pod["status"]["phase"] = json!("Failed")), None);
    }
}
