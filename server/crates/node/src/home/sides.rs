//! `HomeSides`: the sides of the running comparison. Its lease is in `cleave-api`, which makes one change at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use cleave_api::ApiError;
use cleave_api::experiments::ExperimentHost;
use cleave_protocol::SideId;
use cleave_protocol::api::experiments::{self as api, Experiment, Overlay, SIDES_MAX};
use cleave_protocol::api::side_figures::{SideFigures, SideFiguresQuery};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::Home;
use super::side::Side;
use crate::backup::data_folders::FOLDER_COPIES;

pub(super) struct HomeSides {
    home: Arc<Home>,
    ingress: Arc<cleave_ingress::Context>,
    /// The oldest first.
    sides: Mutex<Vec<Arc<Side>>>,
    started: AtomicU32,
}

impl HomeSides {
    pub(super) fn new(home: &Arc<Home>, ingress: &Arc<cleave_ingress::Context>) -> Self {
        // They exist only if the node was killed during an experiment.
        let _ = std::fs::remove_dir_all(home.data.join(FOLDER_COPIES));

        Self {
            home: Arc::clone(home),
            ingress: Arc::clone(ingress),
            sides: Mutex::default(),
            started: AtomicU32::new(0),
        }
    }

    fn find(&self, name: &str) -> Option<Arc<Side>> {
        self.sides.lock().iter().find(|side| side.name == name).cloned()
    }

    fn find_running(&self, name: &str) -> Result<Arc<Side>, ApiError> {
        self.find(name).ok_or_else(|| {
            ApiError::not_found(format!(
                "the experiment has no side `{name}`; set an overlay with that name"
            ))
        })
    }

    async fn set(&self, overlay: Overlay) -> Result<api::Side, ApiError> {
        if overlay.ends {
            let side = self.find_running(&overlay.side)?;
            self.stop(&side).await;
            return Ok(side.describe());
        }

        let known = self.find(&overlay.side);
        if let Some(side) = known.as_ref().filter(|side| side.has_placement_of(&overlay)) {
            side.change(&overlay).await?;
            return Ok(side.describe());
        }
        let preparing = self.sides.lock().iter().find(|side| side.prepares).cloned();
        let has_own_place = preparing.is_some() || overlay.prepares;
        if known.is_none() && self.sides.lock().len() >= SIDES_MAX + usize::from(has_own_place) {
            return Err(ApiError::invalid(format!(
                "the experiment has {SIDES_MAX} sides, which is the maximum; compare fewer at once"
            )));
        }

        let id = SideId(self.started.fetch_add(1, Ordering::Relaxed) + 1);
        let side = Side::start(&self.home, &self.ingress, id, &overlay, preparing.as_deref()).await?;
        self.sides.lock().push(Arc::clone(&side));

        if let Some(replaced) = known {
            self.stop(&replaced).await;
        }
        Ok(side.describe())
    }

    async fn stop(&self, side: &Side) {
        self.sides.lock().retain(|other| other.id != side.id);
        side.stop().await;
    }

    async fn stop_all(&self) {
        let sides = std::mem::take(&mut *self.sides.lock());
        join_all(sides.iter().map(|side| side.stop())).await;
        let _ = std::fs::remove_dir(self.home.data.join(FOLDER_COPIES));
    }
}

impl ExperimentHost for HomeSides {
    fn record_begin(&self, experiment: &Experiment) -> u64 {
        let event_log = &self.home.nodes.event_log;
        event_log.record_experiment(experiment.title.clone())
    }

    fn set_overlay(&self, overlay: Overlay) -> BoxFuture<'_, Result<api::Side, ApiError>> {
        self.set(overlay).boxed()
    }

    fn sides(&self) -> Vec<api::Side> {
        self.sides.lock().iter().map(|side| side.describe()).collect()
    }

    fn side_figures(&self, query: SideFiguresQuery) -> BoxFuture<'_, Result<SideFigures, ApiError>> {
        Box::pin(async move {
            let side = self.find_running(&query.side)?;
            side.figures(&query).await
        })
    }

    fn end_sides(&self) -> BoxFuture<'_, ()> {
        self.stop_all().boxed()
    }

    fn record_end(&self, event: u64, text: String) {
        self.home.nodes.event_log.end_experiment(event, text);
    }
}
