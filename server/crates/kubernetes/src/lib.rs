//! Runs the groups of a placement as Deployments of Kubernetes.

pub mod groups;
pub mod names;
