//! Handlers, groups and Deployments for the tests of the controller.

use cleave_placement::{DeployedHandler, Inventory};
use cleave_protocol::control::Limits;
use cleave_protocol::{Grants, HandlerName};

#[cfg(test)]
use crate::groups::{Group, Groups};
use crate::names::{INGRESS_GROUP, deployment_name};
use crate::objects::{Workload, Workloads};

pub(super) fn name(text: &str) -> HandlerName {
    HandlerName::parse(text).expect("the caller names handlers validly")
}

/// Returns handlers whose components are called `NAME-VERSION`.
pub(super) fn inventory(handlers: &[&str], version: u32) -> Inventory {
    let deployed = |handler: &&str| DeployedHandler {
        name: name(handler),
        artifact: format!("{handler}-{version}"),
        http: false,
        limits: Limits::default(),
        grants: Grants::default(),
        calls: Vec::new(),
        local_edges: Vec::new(),
    };
    Inventory {
        handlers: handlers.iter().map(deployed).collect(),
        ..Inventory::default()
    }
}

/// Returns an ingress without handlers, and a group for each of these.
#[cfg(test)]
pub(super) fn groups(handlers: &[&str]) -> Groups {
    let group = |handler: &&str| Group {
        name: (*handler).to_owned(),
        handlers: vec![name(handler)],
        replicas: 1,
    };
    Groups {
        ingress: Group {
            handlers: Vec::new(),
            ..group(&INGRESS_GROUP)
        },
        others: handlers.iter().map(group).collect(),
        on_home: Vec::new(),
    }
}

/// Returns the ingress with one replica, and these groups with theirs.
pub(super) fn workloads(groups: &[(&str, u32)]) -> Workloads {
    let workload = |&(group, replicas): &(&str, u32)| {
        let workload = Workload {
            replicas,
            ..Workload::default()
        };
        (deployment_name(group), workload)
    };
    groups.iter().chain(&[(INGRESS_GROUP, 1)]).map(workload).collect()
}
