//! Handles events: processes that end or restart, and the outcomes of long operations.

use cleave_protocol::control::NodeRoute;
use cleave_protocol::{HandlerName, NodeName};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use super::step::{LoadResult, StepOutcome, describe_failures};
use super::{NodeHealth, PendingNode, RETRY_PAUSE, Reconciler, StartPhase};
use crate::node_manager::{NodeEvent, NodeManager};

impl<F: NodeManager> Reconciler<F> {
    /// Handles the restart or the end of a child's process.
    pub(super) async fn handle_event(&mut self, event: NodeEvent) {
        match event {
            NodeEvent::Up(route) => {
                let node = self.serving.get(&route.name);
                if node.is_some_and(|node| node.incarnation() < route.incarnation) {
                    self.launch_reload(route);
                }
            }
            NodeEvent::Down {
                node,
                incarnation,
                reason,
            } => self.handle_down(&node, incarnation, reason).await,
        }
    }

    async fn handle_down(&mut self, name: &NodeName, incarnation: u64, reason: String) {
        let loads_versions = |pending: &PendingNode| pending.is_serving && *name != NodeName::home();
        if self.pending.get(name).is_some_and(loads_versions) {
            // After its restart it loads the handlers of the placement applied by then. The transition continues
            // without it.
            if let Some(pending) = self.pending.remove(name) {
                pending.cancel.cancel();
            }
            self.record_early_death(name, incarnation);
            return self.advance().await;
        }
        if let Some(pending) = self.pending.get_mut(name) {
            match &pending.phase {
                StartPhase::Started(route) | StartPhase::Preparing(route) | StartPhase::Ready(route)
                    if route.incarnation == incarnation =>
                {
                    pending.cancel.cancel();
                    pending.phase = StartPhase::Failed {
                        reason,
                        started: true,
                    };
                    self.advance().await;
                }
                StartPhase::Starting => pending.died_early = Some((incarnation, reason)),
                _ => {}
            }
        } else {
            self.record_early_death(name, incarnation);
        }
    }

    fn record_early_death(&mut self, name: &NodeName, incarnation: u64) {
        let node = self.serving.get_mut(name);
        if let Some(node) = node.filter(|node| node.incarnation() == incarnation) {
            if let NodeHealth::Restoring(_, cancel) = &node.health {
                cancel.cancel();
            }
            node.health = NodeHealth::Down(incarnation);
        }
    }

    /// Handles the outcome of an operation, and those of others that have ended as well. So many nodes that start
    /// together do not each update the status.
    pub(super) async fn handle_steps(&mut self, first: StepOutcome) {
        let mut remaining = self.running_steps.len();
        let mut next = Some(first);
        while let Some(step) = next {
            self.handle_step(step).await;
            next = match remaining {
                0 => None,
                _ => self.running_steps.next().now_or_never().flatten(),
            };
            remaining = remaining.saturating_sub(1);
        }
    }

    /// Handles the outcome of an operation.
    pub(super) async fn handle_step(&mut self, step: StepOutcome) {
        match step {
            StepOutcome::Cancelled => {}
            StepOutcome::Started { name, outcome } => {
                self.handle_started(&name, outcome);
                self.advance().await;
            }
            StepOutcome::Prepared { name, outcome } => {
                self.handle_prepared(&name, outcome);
                self.advance().await;
            }
            StepOutcome::Reloaded { name, outcome } => self.handle_restored(&name, outcome).await,
            StepOutcome::Drained(name) => {
                self.draining.remove(&name);
                let waiting = self
                    .pending
                    .get(&name)
                    .filter(|pending| matches!(pending.phase, StartPhase::WaitingForDrain));
                if let Some(spec) = waiting.map(|pending| pending.spec.clone()) {
                    self.launch_start(spec);
                }
            }
        }
    }

    fn handle_started(&mut self, name: &NodeName, outcome: Result<NodeRoute, String>) {
        let Some(pending) = self.pending.get_mut(name) else {
            return;
        };
        pending.phase = match (outcome, pending.died_early.take()) {
            (Ok(route), Some((incarnation, reason))) if route.incarnation == incarnation => {
                StartPhase::Failed {
                    reason,
                    started: true,
                }
            }
            (Ok(route), _) => StartPhase::Started(route),
            (Err(reason), _) => StartPhase::Failed {
                reason,
                started: false,
            },
        };
    }

    fn handle_prepared(&mut self, name: &NodeName, outcome: LoadResult) {
        let (Some(pending), Some(transition)) = (self.pending.get_mut(name), &mut self.transition) else {
            return;
        };
        let StartPhase::Preparing(route) = &pending.phase else {
            return;
        };
        let served = |handler: &HandlerName| {
            let applied = self.applied.as_ref().filter(|_| pending.is_serving);
            applied.is_some_and(|applied| applied.is_loaded(handler, name))
        };
        let reason = match outcome {
            Ok(failures) if failures.is_empty() => None,
            Ok(failures) if transition.is_atomic => Some(describe_failures(&failures)),
            Ok(failures) if !pending.is_serving && failures.len() >= pending.spec.handlers.len() => {
                Some(describe_failures(&failures))
            }
            Ok(failures) => {
                let (stale, failures): (Vec<_>, Vec<_>) =
                    failures.into_iter().partition(|(handler, _)| served(handler));
                transition.failed_updates.extend(stale);
                let failures = failures
                    .into_iter()
                    .map(|(handler, reason)| ((handler, name.clone()), reason));
                transition.load_failures.extend(failures);
                None
            }
            Err(reason) => {
                if pending.is_serving {
                    // Handlers that it already serves keep running in their old version.
                    for handler in pending.spec.handlers.iter().cloned() {
                        if served(&handler) {
                            transition.failed_updates.insert(handler, reason.clone());
                        } else {
                            transition
                                .load_failures
                                .insert((handler, name.clone()), reason.clone());
                        }
                    }
                }
                Some(reason)
            }
        };
        pending.phase = match reason {
            None => StartPhase::Ready(route.clone()),
            Some(reason) => StartPhase::Failed {
                reason,
                started: true,
            },
        };
    }

    async fn handle_restored(&mut self, name: &NodeName, outcome: LoadResult) {
        let (Some(node), Some(applied)) = (self.serving.get_mut(name), &mut self.applied) else {
            return;
        };
        let NodeHealth::Restoring(route, _) = &node.health else {
            return;
        };
        match outcome {
            Ok(failures) => {
                node.route = route.clone();
                node.health = NodeHealth::Up;
                applied.load_failures.retain(|(_, node), _| node != name);
                if !failures.is_empty() {
                    tracing::warn!(node.name = %name, "node `{name}` restarted, but could not load {}", describe_failures(&failures));
                    self.retry_at = Some(Instant::now() + RETRY_PAUSE);
                }
                let failures = failures
                    .into_iter()
                    .map(|(handler, reason)| ((handler, name.clone()), reason));
                applied.load_failures.extend(failures);
                self.publish_routes().await;
            }
            Err(reason) => {
                tracing::warn!(node.name = %name, "node `{name}` restarted, but could not load its handlers: {reason}");
                node.health = NodeHealth::Failed(route.clone());
                self.retry_at = Some(Instant::now() + RETRY_PAUSE);
            }
        }
    }
}
