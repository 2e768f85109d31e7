//! Runs the groups of a placement as Deployments of Kubernetes.
