//! `PodNodes`: the pods of Kubernetes in the registry, so that lists, faults and certificates treat them like children.

use std::sync::Arc;

use cleave_kubernetes::{HomeNode, PodEnd};
use cleave_placement::children::ChildStatus;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::nodes::NodeState;
use cleave_protocol::control::{NodeMetrics, NodeRoute, Routes};
use cleave_protocol::machine::ProcessUsage;
use cleave_protocol::parts::ProcessId;
use cleave_protocol::pod::PodProcess;
use cleave_transport::CERT_ROTATION_INTERVAL;

use super::replies::FailedHandlers;
use super::{ChildState, NodeRegistry};
use crate::local_node::served_by;

const SILENT: &str = "the pod is no longer ready, or does not report to the home node";

/// A pod in the registry.
pub(super) struct PodState {
    route: NodeRoute,
    process: PodProcess,
}

impl PodState {
    pub(super) fn status(&self, state: NodeState) -> ChildStatus {
        let is_up = state != NodeState::Down;
        ChildStatus {
            pid: is_up.then_some(self.process.pid),
            address: is_up.then_some(self.route.address),
            incarnation: self.route.incarnation,
            started_unix_ms: self.process.started_unix_ms,
            last_error: (!is_up).then(|| SILENT.to_owned()),
            ended: false,
        }
    }

    pub(super) fn usage(&self) -> ProcessUsage {
        ProcessUsage {
            node: self.route.name.clone(),
            cpu_seconds: self.process.cpu_seconds,
            memory_bytes: self.process.memory_bytes,
            resident_bytes: self.process.resident_bytes,
        }
    }
}

/// The registry, as the controller uses it.
pub(crate) struct PodNodes(pub(crate) Arc<NodeRegistry>);

impl PodNodes {
    /// Sends a pod what it has missed while this home process did not hear from it.
    fn catch_up(&self, route: &NodeRoute, certificate_issued_unix_ms: u64) {
        let (nodes, route) = (Arc::clone(&self.0), route.clone());
        let sending = async move {
            if let Err(error) = nodes.send_faults(&route).await {
                tracing::debug!("cannot send the faults: {error}");
            }
            // Each start of home postpones the rotation.
            let age_ms = nodes
                .clock
                .reread()
                .now_ms()
                .saturating_sub(certificate_issued_unix_ms);
            if u128::from(age_ms) > CERT_ROTATION_INTERVAL.as_millis() {
                nodes.renew_certificate(&route).await;
            }
        };
        let tasks = &self.0.local_node.tasks;
        tasks.spawn("pod", tasks.token().run_until_cancelled_owned(sending));
    }
}

impl HomeNode for PodNodes {
    fn apply_routes(&self, routes: &Arc<Routes>) -> FailedHandlers {
        let failed = self.0.apply_on_home(routes);
        self.0.record_handlers(routes);
        failed
    }

    fn confirm_routes(&self, routes: Arc<Routes>) {
        self.0.published.send_replace(routes);
    }

    fn update_pod(&self, route: &NodeRoute, state: NodeState, process: PodProcess) {
        let nodes = &self.0;
        let mut children = nodes.child_states.lock();
        let entry = children.entry(route.name.clone()).or_insert_with(|| ChildState {
            child: None,
            pod: None,
            handlers: served_by(&nodes.local_node.routes(), &route.name),
            stats: NodeMetrics::default(),
            state: NodeState::Down,
            first_incarnation: route.incarnation,
            certificate_issued_unix_ms: process.started_unix_ms,
            is_serving_logged: false,
        });
        entry.pod = Some(PodState {
            route: route.clone(),
            process,
        });
        let before = std::mem::replace(&mut entry.state, state);
        let certificate_issued_unix_ms = entry.certificate_issued_unix_ms;
        drop(children);
        if before == state {
            return;
        }

        if before == NodeState::Down {
            self.catch_up(route, certificate_issued_unix_ms);
        }
        let (kind, text) = match state {
            NodeState::Starting => (EventKind::NodeStarted, "loads its handlers"),
            NodeState::Ready => (EventKind::NodeReady, "ready"),
            NodeState::Draining => (EventKind::NodeDraining, "draining"),
            NodeState::Down => (EventKind::NodeDied, SILENT),
        };
        nodes.event_log.record_node(&route.name, kind, text);
        nodes.update_children(|_| {});
    }

    fn end_pod(&self, route: &NodeRoute, end: PodEnd) {
        let nodes = &self.0;
        nodes.update_children(|children| children.remove(&route.name));
        nodes.forget_process(&route.name, route.incarnation);
        nodes.broadcast_peer_down(&route.name, route.incarnation);
        nodes.instance_totals.lock().forget(&route.name);
        if end != PodEnd::Restarted {
            nodes.local_node.router.forget_node(&route.name);
        }

        let (kind, text) = match end {
            PodEnd::Drained => (EventKind::NodeStopped, "the pod has drained"),
            PodEnd::Lost => (EventKind::NodeDied, "the pod has ended without a drain"),
            PodEnd::Restarted => (EventKind::NodeDied, "its container has started again"),
        };
        nodes.event_log.record_node(&route.name, kind, text);
    }

    fn is_needed(&self, process: ProcessId) -> bool {
        let needed = self.0.needed_processes.borrow();
        needed.values().any(|of_owner| of_owner.contains(&process))
    }
}
