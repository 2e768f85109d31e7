//! Long operations of the reconciler: starting, preparing and draining nodes, each with a timeout. It handles events
//! meanwhile.

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::control::{NodeRoute, Routes};
use cleave_protocol::{HandlerName, NodeName};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;

use super::{DRAIN_TIMEOUT, NodeHealth, PREPARE_TIMEOUT, PendingNode, Reconciler, START_TIMEOUT, StartPhase};
use crate::node_manager::NodeManager;
use crate::plan::NodeSpec;
use crate::routes;

/// Operations in progress.
pub(super) type RunningSteps = FuturesUnordered<BoxFuture<'static, StepOutcome>>;

/// Handlers that could not be loaded, with the reasons, or the reason why loading failed altogether.
pub(super) type LoadResult = Result<Vec<(HandlerName, String)>, String>;

/// Outcome of an operation.
pub(super) enum StepOutcome {
    /// It was cancelled.
    Cancelled,
    /// A new node's process has started, or failed to.
    Started {
        name: NodeName,
        outcome: Result<NodeRoute, String>,
    },
    /// A node of the transition has loaded its handlers, or failed to.
    Prepared { name: NodeName, outcome: LoadResult },
    /// A restarted node has loaded its handlers, or failed to.
    Reloaded { name: NodeName, outcome: LoadResult },
    /// An old node has ended.
    Drained(NodeName),
}

impl<F: NodeManager> Reconciler<F> {
    /// Starts a node's process, after an older one with the same name has ended.
    pub(super) fn launch_start(&mut self, spec: NodeSpec) {
        let name = spec.name.clone();
        let cancel = CancellationToken::new();
        let mut phase = StartPhase::WaitingForDrain;
        if !self.draining.contains(&name) {
            phase = StartPhase::Starting;
            let nodes = Arc::clone(&self.nodes);
            let spec = spec.clone();
            self.running_steps.push(cancellable(&cancel, async move {
                let name = spec.name.clone();
                let outcome = with_timeout("start", START_TIMEOUT, nodes.start(spec)).await;
                StepOutcome::Started { name, outcome }
            }));
        }
        let pending = PendingNode {
            spec,
            phase,
            is_serving: false,
            died_early: None,
            cancel,
        };
        self.pending.insert(name, pending);
    }

    /// Starts loading the handlers on every node of the transition that is ready for it.
    pub(super) fn launch_prepares(&mut self) {
        let Some(transition) = &self.transition else {
            return;
        };
        let is_started = |pending: &PendingNode| matches!(pending.phase, StartPhase::Started(_));
        if !self.pending.values().any(is_started) {
            return;
        }
        let started = self
            .pending
            .values()
            .filter_map(|pending| pending.phase.route().cloned());
        let others = self
            .serving
            .iter()
            .filter(|(name, _)| !self.pending.contains_key(*name));
        let nodes = started
            .chain(others.map(|(_, node)| node.route.clone()))
            .collect();
        let places = routes::nodes_by_handler(&transition.plan.nodes);
        self.routes_generation += 1;
        let placement = &transition.placement;
        let inventory = &transition.desired.inventory;
        let routes = Arc::new(routes::build_routes(
            self.routes_generation,
            placement,
            nodes,
            &places,
            inventory,
        ));
        for (name, pending) in &mut self.pending {
            if let StartPhase::Started(route) = &pending.phase {
                let route = route.clone();
                pending.phase = StartPhase::Preparing(route.clone());
                let name = name.clone();
                let step = prepare_node(Arc::clone(&self.nodes), route, Arc::clone(&routes))
                    .map(|outcome| StepOutcome::Prepared { name, outcome });
                self.running_steps.push(cancellable(&pending.cancel, step));
            }
        }
    }

    /// Starts loading the handlers on a node whose process has restarted.
    pub(super) fn launch_reload(&mut self, route: NodeRoute) {
        let (Some(node), Some(applied)) = (self.serving.get_mut(&route.name), &self.applied) else {
            return;
        };
        if let NodeHealth::Restoring(_, cancel) = &node.health {
            cancel.cancel();
        }
        let cancel = CancellationToken::new();
        node.health = NodeHealth::Restoring(route.clone(), cancel.clone());
        let others = self
            .serving
            .values()
            .filter(|node| node.route.name != route.name)
            .map(|node| node.route.clone());
        let nodes = [self.home.clone(), route.clone()]
            .into_iter()
            .chain(others)
            .collect();
        self.routes_generation += 1;
        let placement = &applied.placement;
        let routes = routes::build_routes(
            self.routes_generation,
            placement,
            nodes,
            &applied.places,
            &applied.inventory,
        );
        let name = route.name.clone();
        let step = prepare_node(Arc::clone(&self.nodes), route, Arc::new(routes))
            .map(|outcome| StepOutcome::Reloaded { name, outcome });
        self.running_steps.push(cancellable(&cancel, step));
    }

    /// Starts draining a node, which ends its process.
    pub(super) fn launch_drain(&mut self, name: NodeName) {
        self.draining.insert(name.clone());
        let node_manager = Arc::clone(&self.nodes);
        self.running_steps.push(Box::pin(async move {
            if tokio::time::timeout(DRAIN_TIMEOUT, node_manager.drain(name.clone()))
                .await
                .is_err()
            {
                tracing::warn!(node.name = %name, "node `{name}` did not drain in time");
            }
            StepOutcome::Drained(name)
        }));
    }
}

async fn prepare_node(nodes: Arc<impl NodeManager>, route: NodeRoute, routes: Arc<Routes>) -> LoadResult {
    with_timeout("load its handlers", PREPARE_TIMEOUT, nodes.prepare(route, routes)).await
}

/// Returns a step that ends when it is cancelled. Its own outcome is then ignored, even if it is ready.
fn cancellable(
    cancel: &CancellationToken,
    step: impl Future<Output = StepOutcome> + Send + 'static,
) -> BoxFuture<'static, StepOutcome> {
    let cancel = cancel.clone();
    Box::pin(async move {
        tokio::select! {
            biased;
            () = cancel.cancelled() => StepOutcome::Cancelled,
            outcome = step => outcome,
        }
    })
}

async fn with_timeout<T>(
    operation: &str,
    limit: Duration,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    tokio::time::timeout(limit, work)
        .await
        .map_err(|_| format!("did not {operation} within {}", humantime::format_duration(limit)))?
}

/// Formats handlers that could not be loaded, for messages.
pub(super) fn describe_failures(failures: &[(HandlerName, String)]) -> String {
    let failures = failures
        .iter()
        .map(|(handler, reason)| format!("handler `{handler}`: {reason}"));
    failures.collect::<Vec<_>>().join("; ")
}
