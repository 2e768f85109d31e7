//! `Experiments`: the leases of running experiments, and what has happened to the node since each began.
//!
//! One comparison runs alone, or several load tests run together. Each lease has a task (`lease_task`), which alone starts,
//! changes and ends its sides. So a side never outlives its lease, whatever happens to the client.
//!
//! Not here: how a side runs, which is behind [`ExperimentHost`].

mod lease_task;
pub(crate) mod route_effects;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cleave_common::shutdown::Tasks;
use cleave_placement::Inventory;
use cleave_protocol::api::experiments::{
    Experiment, ExperimentKind, LEASE_MS, NewExperiment, OutsideChange, Overlay, Side,
};
use cleave_protocol::api::side_figures::{SideFigures, SideFiguresQuery};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::ApiError;

/// Most leases that are kept, including ended ones whose holders may still ask for the cause.
const LEASES_MAX: usize = 64;
/// Most changes that a load test lists.
const CHANGES_MAX: usize = 100;
/// Longest title or progress. The rest is cut off.
const TEXT_CHARS_MAX: usize = 200;
/// Longest time for which a renewal waits for running changes. The next one must come within the lease.
const PENDING_WAIT_MAX: Duration = Duration::from_millis(LEASE_MS / 2);

/// The node as experiments need it.
pub trait ExperimentHost: Send + Sync + 'static {
    /// Records the beginning of an experiment in the event log, and returns the number of that event.
    fn record_begin(&self, experiment: &Experiment) -> u64;

    /// Starts a side, or replaces its settings.
    fn set_overlay(&self, overlay: Overlay) -> BoxFuture<'_, Result<Side, ApiError>>;

    /// Returns the sides, the oldest first.
    fn sides(&self) -> Vec<Side>;

    /// Returns the counters of a side.
    fn side_figures(&self, query: SideFiguresQuery) -> BoxFuture<'_, Result<SideFigures, ApiError>>;

    /// Ends all sides, and waits for the end of their processes.
    fn end_sides(&self) -> BoxFuture<'_, ()>;

    /// Replaces the text of the event of an experiment that has ended.
    fn record_end(&self, event: u64, text: String);
}

/// The experiments of one home node.
pub struct Experiments {
    host: Arc<dyn ExperimentHost>,
    /// The handlers that get calls.
    routed: watch::Receiver<Arc<Inventory>>,
    tasks: Tasks,
    /// The oldest first.
    leases: Mutex<Vec<Arc<Lease>>>,
    /// Number of leases that have not reached their last stage.
    unfinished: watch::Sender<usize>,
    /// Number of running requests that change the node.
    pending_changes: watch::Sender<usize>,
    /// Number of requests to the API that gave the handlers work.
    api_requests: AtomicU64,
}

/// The stages of a lease, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Held,
    Ended,
    /// Its sides are gone.
    Settled,
}

struct Lease {
    experiment: Mutex<Experiment>,
    began: Instant,
    stage: watch::Sender<Stage>,
    renewed: Notify,
    overlays: mpsc::Sender<OverlayRequest>,
}

struct OverlayRequest {
    overlay: Overlay,
    reply: oneshot::Sender<Result<Side, ApiError>>,
}

impl Experiments {
    /// Creates the experiments of a node. Their leases end with `tasks`.
    pub fn new(
        host: Arc<dyn ExperimentHost>,
        routed: watch::Receiver<Arc<Inventory>>,
        tasks: &Tasks,
    ) -> Self {
        Self {
            host,
            routed,
            tasks: tasks.for_api(),
            leases: Mutex::default(),
            unfinished: watch::Sender::new(0),
            pending_changes: watch::Sender::new(0),
            api_requests: AtomicU64::new(0),
        }
    }

    /// Grants a lease, unless a running experiment excludes it.
    pub(crate) async fn begin(&self, new: &NewExperiment) -> Result<Experiment, ApiError> {
        for lease in self.all().iter().filter(|lease| lease.stage() > Stage::Held) {
            lease.reach(Stage::Settled).await;
        }

        let mut leases = self.leases.lock();
        if leases.len() == LEASES_MAX {
            leases.retain(|lease| lease.stage() < Stage::Settled);
        }
        let needs_node_alone = new.kind == ExperimentKind::Comparison || leases.len() == LEASES_MAX;
        let mut running = leases.iter().filter(|lease| lease.stage() < Stage::Settled);
        if let Some(first) = running.find(|lease| needs_node_alone || lease.is_comparison()) {
            return Err(ApiError::load_test_running(first.experiment().refusal()));
        }

        let experiment = Experiment {
            id: format!("{:016x}", rand::random::<u64>()),
            kind: new.kind,
            title: shortened(&new.title),
            ..Experiment::default()
        };
        leases.push(self.start_lease(experiment.clone()));
        Ok(experiment)
    }

    /// Renews a lease, unless it has ended. A change can take effect before its request ends, so this waits for those.
    pub(crate) async fn renew(&self, id: &str, progress: &str) -> Result<Experiment, ApiError> {
        let lease = self.find(id)?;
        lease.experiment.lock().progress = shortened(progress);
        lease.renewed.notify_one();

        let mut pending = self.pending_changes.subscribe();
        let _ = tokio::time::timeout(PENDING_WAIT_MAX, pending.wait_for(|count| *count == 0)).await;
        Ok(lease.experiment())
    }

    /// Starts or changes a side of a running comparison.
    pub(crate) async fn set_overlay(&self, id: &str, overlay: Overlay) -> Result<Side, ApiError> {
        let lease = self.running_comparison(id)?;
        let (reply, replied) = oneshot::channel();
        // If the task has ended, the reply is dropped.
        let _ = lease.overlays.send(OverlayRequest { overlay, reply }).await;
        replied.await.map_err(|_| has_ended())?
    }

    /// Returns the sides of a running comparison.
    pub(crate) fn sides(&self, id: &str) -> Result<Vec<Side>, ApiError> {
        self.running_comparison(id).map(|_| self.host.sides())
    }

    /// Returns the counters of a side of a running comparison.
    pub(crate) async fn side_figures(
        &self,
        id: &str,
        query: SideFiguresQuery,
    ) -> Result<SideFigures, ApiError> {
        self.running_comparison(id)?;
        self.host.side_figures(query).await
    }

    /// Ends a lease, and waits for the end of its sides.
    pub(crate) async fn end(&self, id: &str) -> Result<Experiment, ApiError> {
        let lease = self.find(id)?;
        lease.advance(Stage::Ended);
        lease.reach(Stage::Settled).await;
        Ok(lease.experiment())
    }

    /// Tells the running experiments about a change of the operator, which ends a comparison.
    pub fn note_change(&self, text: &str) {
        self.all().iter().for_each(|lease| lease.note_change(text));
    }

    /// Returns the oldest running experiment.
    pub(crate) fn running(&self) -> Option<Experiment> {
        let leases = self.leases.lock();
        let oldest = leases.iter().find(|lease| lease.stage() == Stage::Held);
        oldest.map(|lease| lease.experiment())
    }

    /// Returns a receiver of the number of experiments that use the node.
    pub(crate) fn count(&self) -> watch::Receiver<usize> {
        self.unfinished.subscribe()
    }

    /// Returns the number of requests to the API that gave the handlers work.
    pub(crate) fn api_requests(&self) -> u64 {
        self.api_requests.load(Ordering::Relaxed)
    }

    fn all(&self) -> Vec<Arc<Lease>> {
        self.leases.lock().clone()
    }

    fn running_comparison(&self, id: &str) -> Result<Arc<Lease>, ApiError> {
        let lease = self.find(id)?;
        if !lease.is_comparison() {
            return Err(ApiError::invalid(
                "a load test has no sides; begin a `comparison`",
            ));
        }
        if lease.stage() > Stage::Held {
            return Err(has_ended());
        }
        Ok(lease)
    }

    fn find(&self, id: &str) -> Result<Arc<Lease>, ApiError> {
        let found = self
            .all()
            .into_iter()
            .find(|lease| lease.experiment.lock().id == id);
        found.ok_or_else(|| ApiError::not_found("no experiment has this id; a restart of the node ends all"))
    }
}

impl Lease {
    fn experiment(&self) -> Experiment {
        // Read first, so that an experiment that has ended has its cause.
        let has_ended = self.stage() > Stage::Held;
        Experiment {
            has_ended,
            ..self.experiment.lock().clone()
        }
    }

    fn is_comparison(&self) -> bool {
        self.experiment.lock().kind == ExperimentKind::Comparison
    }

    fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    fn advance(&self, next: Stage) {
        self.stage.send_modify(|stage| *stage = next.max(*stage));
    }

    async fn reach(&self, wanted: Stage) {
        // This cannot fail, because the lease has the sender.
        let _ = self.stage.subscribe().wait_for(|stage| *stage >= wanted).await;
    }

    fn note_change(&self, text: &str) {
        let mut experiment = self.experiment.lock();
        if self.stage() == Stage::Held && experiment.changes.len() < CHANGES_MAX {
            experiment.changes.push(OutsideChange {
                after_ms: self.began.elapsed().as_millis() as u64,
                text: shortened(text),
            });
        }
        if experiment.kind == ExperimentKind::Comparison {
            self.advance(Stage::Ended);
        }
    }
}

fn has_ended() -> ApiError {
    ApiError::not_found("the experiment has ended; begin a new one")
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
pub(crate) mod tests;
