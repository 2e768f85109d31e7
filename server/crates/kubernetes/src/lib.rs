//! Runs the groups of a placement as Deployments of Kubernetes.

pub mod groups;
pub mod manifests;
pub mod names;
pub mod workloads;
