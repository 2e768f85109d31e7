//! How home nodes of a cluster replace each other: what one does before it is home, and what it keeps for the next one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use cleave_cluster_store::{ClusterData, ClusterStore};
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_config::Config;
use cleave_placement::PlacementController;
use cleave_protocol::api::placement::Placement;

use super::Home;
use crate::cluster::home::ClusterHome;

/// Time to end requests and to store traces after another node has become home.
const STEP_DOWN_MAX: Duration = Duration::from_secs(5);
/// Pause after the placement could not be stored.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How a node comes to be home.
pub(super) enum Standby {
    /// No other node can be home.
    NotNeeded,
    /// The node is home now. Later signals end it.
    Ended(Arc<ClusterHome>, ShutdownSignals),
    /// The user has stopped the node before.
    Interrupted,
}

/// Waits until no other node is home, if the configuration has a database for several.
pub(super) async fn stand_by(data: &Path, config: &Config) -> anyhow::Result<Standby> {
    let Some(store) = &config.store else {
        return Ok(Standby::NotNeeded);
    };
    // A missing setting is noticed now, and not when the node is needed.
    config.read_settings()?;
    let mut interrupts = ShutdownSignals::listen()?.with_hangup()?;
    let cluster = tokio::select! {
        cluster = ClusterHome::stand_by(data, config, store) => cluster?,
        () = interrupts.next() => return Ok(Standby::Interrupted),
    };
    // Boxed, because the import needs a large future.
    let preparing = Box::pin(cluster.prepare(data));
    let prepared = finish_or_release(preparing, &cluster, interrupts.next()).await?;
    Ok(match prepared {
        Some(()) => Standby::Ended(cluster, interrupts),
        None => Standby::Interrupted,
    })
}

/// Waits for a step of the start of this node, which is home already. Returns `None` if the user stops the node before. If
/// the step is not finished, another node can take over at once.
pub(super) async fn finish_or_release<T>(
    step: impl Future<Output = anyhow::Result<T>>,
    cluster: &ClusterHome,
    interrupted: impl Future<Output = ()>,
) -> anyhow::Result<Option<T>> {
    let finished = tokio::select! {
        finished = step => finished.map(Some),
        () = interrupted => Ok(None),
    };
    if !matches!(finished, Ok(Some(_))) {
        cluster.lease.release().await;
    }
    finished
}

/// Returns the placement with which home starts: the one that was requested from the home node before, unless
/// `--placement` requests another one.
pub(super) fn placement_to_start(
    store: Option<&ClusterStore>,
    requested: Placement,
    config: &Config,
) -> Placement {
    if requested != config.placement {
        return requested;
    }
    let stored = store.and_then(|store| store.data().placement.clone());
    stored.unwrap_or(requested)
}

impl Home {
    /// Keeps the handlers and the placement up to date in the database of the cluster.
    pub(super) fn store_for_successor(&self) {
        let Some((cluster, store)) = self.cluster.clone().zip(self.cluster_store.clone()) else {
            return;
        };
        let token = self.listener_tasks.token();
        let storing = async move { Arc::clone(&cluster.files).keep_storing(&cluster.lease).await };
        self.listener_tasks
            .spawn("cluster files", token.clone().run_until_cancelled_owned(storing));
        let storing = store_placement(self.placement.clone(), store);
        self.listener_tasks
            .spawn("stored placement", token.run_until_cancelled_owned(storing));
    }

    /// Waits until another node is home. Returns its name.
    pub(super) async fn successor(&self) -> String {
        match &self.cluster {
            Some(cluster) => cluster.lease.lost().await,
            None => std::future::pending().await,
        }
    }

    /// Ends this node after another one has become home. It can store nothing but traces and logs any more.
    pub(super) async fn step_down(self: Arc<Self>, successor: &str) -> anyhow::Result<()> {
        let _ = tokio::time::timeout(STEP_DOWN_MAX, self.stop()).await;
        bail!("{successor} is the home node now; start this node again, so that it stands by")
    }

    /// Stops the node, and lets another one take over at once.
    pub(super) async fn stop_and_hand_over(self: Arc<Self>) {
        let cluster = self.cluster.clone();
        self.stop().await;
        if let Some(cluster) = cluster {
            cluster.end().await;
        }
    }
}

/// Stores each placement of the operator for the next home node. That of `cleave.toml` is not stored, so that changes of the
/// file have an effect.
async fn store_placement(placement: PlacementController, store: ClusterStore) {
    let mut changes = placement.changes();
    loop {
        changes.borrow_and_update();
        let status = placement.status();
        let requested = Some(status.of_operator().clone()).filter(|placement| *placement != status.file);
        let change = |data: &mut ClusterData| {
            data.placement = requested.clone();
            Ok(())
        };
        if store.data().placement != requested
            && let Err(error) = store.update(change).await
        {
            tracing::warn!("the placement cannot be stored for the next home node, trying again: {error}");
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use cleave_queue_engines::Durability;
    use cleave_queue_engines::conformance::servers;
    use cleave_queue_engines::postgres::home::HomeStore;

    use super::*;
    use crate::cluster::files::ClusterFiles;
    use crate::cluster::sealing_key::SealingKey;

    /// Longer than the test. So another node takes over only if the lease is released.
    const TAKEOVER_AFTER: Duration = Duration::from_secs(3_600);
    const WATCHDOG: Duration = Duration::from_secs(60);

    #[tokio::test]
    #[ignore = "needs postgres"]
    async fn interrupted_start_lets_another_node_take_over() {
        let server = servers::postgres(&[]);
        let url = server.url();
        let open = || HomeStore::open(&url, Durability::Disk, TAKEOVER_AFTER);
        let folder = tempfile::tempdir().unwrap();
        let cluster = ClusterHome {
            lease: open().await.unwrap().stand_by("a").await,
            files: ClusterFiles::new(folder.path(), SealingKey::derive("secret")).unwrap(),
        };
        let endless = std::future::pending::<anyhow::Result<()>>();
        let finished = finish_or_release(endless, &cluster, std::future::ready(())).await;
        assert!(finished.unwrap().is_none());
        let next = open().await.unwrap();
        let taken_over = tokio::time::timeout(WATCHDOG, next.stand_by("b")).await;
        assert!(taken_over.is_ok());
    }
}
