//! Background tasks of the runtime: drop idle instances, release memory, and create instances before calls need them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_common::shutdown::Tasks;
use cleave_protocol::{CallError, HandlerName};

use super::deployed::Deployed;
use super::instance::Instance;
use super::memory_release::ReleaseRule;
use super::prewarm::PREWARMED_MAX;
use super::store_state::CallContext;
use super::{Runtime, shared};

/// The interval between two checks for idle instances.
pub(super) const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between two checks whether another instance waits for a data folder.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(50);

/// If a version has a data folder, drops its idle instance whenever another version or node waits for the folder.
pub(super) fn hand_over_data_folder(deployed: &Arc<Deployed>) {
    if deployed.policy.grants.data_folder.is_none() {
        return;
    }
    let version = Arc::downgrade(deployed);
    let checking = async move {
        while let Some(deployed) = version.upgrade() {
            match &deployed.shared {
                _ if !deployed.folders.is_wanted() => {}
                Some(shared) => shared.drop_all_idle(),
                None => deployed.pool.drop_all_idle(),
            }
            drop(deployed);
            tokio::time::sleep(HANDOVER_INTERVAL).await;
        }
    };
    let tasks = &deployed.tasks;
    tasks.spawn("data folder", tasks.token().run_until_cancelled_owned(checking));
}

impl Runtime {
    /// Starts the background tasks.
    pub fn start_maintenance(self: &Arc<Self>, tasks: &Tasks) {
        // Shared instances also use this registry. No handler is deployed yet, so it is not set.
        let _ = self.tasks.set(tasks.clone());
        let runtime = Arc::clone(self);
        let token = tasks.token();
        tasks.spawn("idle-instances", async move {
            let mut interval = tokio::time::interval(MAINTENANCE_INTERVAL);
            interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            let mut release_rule = ReleaseRule::default();
            loop {
                tokio::select! {
                    biased;
                    () = token.cancelled() => break,
                    _ = interval.tick() => {
                        runtime.drop_idle(Instant::now());
                        runtime.recorder.report_lost_log_lines();
                        runtime.release_memory_if_due(&mut release_rule).await;
                    }
                }
            }
        });
        let runtime = Arc::clone(self);
        let token = tasks.token();
        tasks.spawn_with_handoff("warm-instances", async move {
            loop {
                tokio::select! {
                    biased;
                    () = token.cancelled() => break,
                    () = runtime.prewarm_needed.notified() => runtime.prewarm().await,
                }
            }
            // `cleave dev` starts the next node in the same process, and that needs the data folders.
            for deployed in runtime.all_versions() {
                deployed.pool.drop_all_idle();
            }
        });
    }

    /// Loads the settings of all versions now, so that no later instance needs home. Returns the handlers that lack them.
    pub async fn load_settings(&self, deadline: Instant) -> Vec<(HandlerName, CallError)> {
        let mut failed = Vec::new();
        for deployed in self.all_versions() {
            if let Err(error) = deployed.settings.load(deadline).await {
                failed.push((deployed.name.clone(), error));
            }
        }
        failed
    }

    pub(super) fn drop_idle(&self, now: Instant) {
        for deployed in self.all_versions() {
            deployed.maintain(now);
        }
        self.parts.maintain(now);
        self.prewarm_needed.notify_one();
    }

    /// Creates the wanted instances, one after the other.
    async fn prewarm(&self) {
        // The request that has taken an instance comes first.
        tokio::task::yield_now().await;

        let versions = self.all_versions();
        let mut free: u64 = versions.iter().map(|deployed| deployed.idle_count()).sum();
        for deployed in &versions {
            while free < PREWARMED_MAX && self.prewarm_one(deployed).await {
                free += 1;
            }
        }
    }

    /// Creates one instance of a handler if its pool wants more. Returns true if it was created.
    async fn prewarm_one(&self, deployed: &Deployed) -> bool {
        // Only a call may take the data folder from the instance that serves.
        if deployed.policy.grants.data_folder.is_some() {
            return false;
        }
        if deployed.awaits_routes() {
            return false;
        }
        if let Some(shared) = &deployed.shared {
            return shared.prewarm_one();
        }
        let Some(permit) = deployed.pool.try_prewarm() else {
            return false;
        };
        let began = Instant::now();
        let context = CallContext::without_caller(began + shared::START_MAX);
        permit.count_started();
        match Box::pin(Instance::create_if_room(deployed, context)).await {
            Ok(instance) => {
                deployed.stats().record_start_time(began.elapsed());
                permit.release(instance);
                true
            }
            Err(failed) => {
                tracing::debug!(handler = %deployed.name, error = %failed.error, "cannot prewarm an instance");
                permit.mark_failed();
                false
            }
        }
    }
}
