//! `HomeOverlay`: lays the settings of an experiment over those of the operator.
//!
//! The placement controller, the policies and the rules of edges each keep both apart. Leases are in `cleave-api`.

use std::sync::Arc;
use std::time::Duration;

use cleave_api::experiments::ExperimentHost;
use cleave_api::{ApiError, HomeApi, PolicyApi};
use cleave_protocol::api::experiments::{Experiment, Overlay};
use cleave_protocol::api::placement::{Accepted, Placement};
use cleave_protocol::{HandlerName, NodeName};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::DropGuard;

use super::Home;
use crate::nodes::CoveringFault;

/// Longest wait for the operator's placement. A client waits ten seconds for the end of its lease.
const SETTLE_MAX: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(20);

pub(super) struct HomeOverlay {
    home: Arc<Home>,
    /// The placement as the experiment has requested it.
    placement: Mutex<Option<Placement>>,
    fault: Mutex<Option<CoveringFault>>,
    killed: Mutex<Option<KilledProcess>>,
}

/// A process that starts again when this is dropped.
struct KilledProcess {
    handler: HandlerName,
    _down: DropGuard,
}

impl HomeOverlay {
    pub(super) fn new(home: &Arc<Home>) -> Self {
        Self {
            home: Arc::clone(home),
            placement: Mutex::default(),
            fault: Mutex::default(),
            killed: Mutex::default(),
        }
    }

    async fn apply(&self, overlay: Overlay) -> Result<Accepted, ApiError> {
        let home = &self.home;
        home.nodes.event_log.hide_experiment();
        home.handlers.cover_deliveries(&overlay.via)?;
        home.policies.cover(overlay.policies);
        self.place(overlay.placement.map(|placement| Placement {
            emulates_only_between_handlers: overlay.emulates_only_between_handlers,
            ..placement
        }))?;
        self.kill(overlay.killed)?;

        let earlier = self.fault.lock().take();
        let fault = home.nodes.cover_fault(earlier, overlay.fault).await;
        *self.fault.lock() = fault;

        let generation = home.placement.status().generation;
        Ok(Accepted { generation })
    }

    fn place(&self, wanted: Option<Placement>) -> Result<(), ApiError> {
        let mut current = self.placement.lock();
        match &wanted {
            _ if *current == wanted => {}
            Some(placement) => _ = self.home.placement.cover(placement.clone())?,
            None => self.home.placement.uncover(),
        }
        *current = wanted;
        Ok(())
    }

    fn kill(&self, wanted: Option<HandlerName>) -> Result<(), ApiError> {
        let mut killed = self.killed.lock();
        killed.take_if(|killed| Some(&killed.handler) != wanted.as_ref());
        let Some(handler) = wanted.filter(|_| killed.is_none()) else {
            return Ok(());
        };

        let place = self.home.placement.status().handlers.remove(&handler);
        let down = place.and_then(|place| self.home.nodes.keep_down(&place.node?));
        let down = down.ok_or_else(|| {
            ApiError::invalid(format!(
                "`{handler}` runs in no child process, so none can be killed; see `cleave node ls`"
            ))
        })?;
        *killed = Some(KilledProcess { handler, _down: down });
        Ok(())
    }

    /// Returns true if the placement has failed, or if it is active and no other process is left.
    fn is_settled(&self) -> bool {
        let status = self.home.placement.status();
        let is_placed = |node: &NodeName| {
            *node == NodeName::home() || status.handlers.values().any(|place| place.nodes.contains(node))
        };
        status.error.is_some()
            || (status.settled && self.home.nodes().iter().all(|node| is_placed(&node.name)))
    }
}

impl ExperimentHost for HomeOverlay {
    fn record_begin(&self, experiment: &Experiment) -> u64 {
        self.home
            .nodes
            .event_log
            .record_experiment(experiment.title.clone())
    }

    fn set_overlay(&self, overlay: Overlay) -> BoxFuture<'_, Result<Accepted, ApiError>> {
        self.apply(overlay).boxed()
    }

    fn settle(&self) -> BoxFuture<'_, ()> {
        let waiting = async {
            self.home.policies.wait_until_applied().await;
            while !self.is_settled() {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::time::timeout(SETTLE_MAX, waiting).map(drop).boxed()
    }

    fn record_end(&self, event: u64, text: String) {
        self.home.nodes.event_log.end_experiment(event, text);
    }
}
