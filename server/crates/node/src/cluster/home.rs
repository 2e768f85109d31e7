//! `ClusterHome`: the right of this node to be home of a cluster, and the files that it keeps for the next home node.
//!
//! Until the node is home, it stands by: it has no listeners, but gets the handlers of the cluster and compiles them. So
//! it can take over within seconds.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use cleave_broker::queue::import_state;
use cleave_cluster_store::{ClusterStore, Document, DocumentStorage};
use cleave_common::clock::Clock;
use cleave_common::error_chain;
use cleave_config::{Config, Store};
use cleave_inspect::inspect;
use cleave_queue_engines::postgres::home::{HomeFiles, HomeLease, HomeStore};
use cleave_transport::CertificateAuthority;
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::sealing_key::SealingKey;
use crate::agent::components::ComponentReceiver;
use crate::cluster::cluster_document;
use crate::cluster::files::{ClusterFiles, OtherCluster};
use crate::listen::hostname;
use crate::screening::screen;

/// Interval at which a node that stands by gets changed handlers.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);

/// What a home node has that another one can replace.
#[derive(Debug)]
pub(crate) struct ClusterHome {
    pub(crate) lease: HomeLease,
    pub(crate) files: Arc<ClusterFiles>,
}

impl ClusterHome {
    /// Waits until this node is home of its cluster. Call [`ClusterHome::prepare`] next.
    pub(crate) async fn stand_by(data: &Path, config: &Config, store: &Store) -> Result<Arc<Self>> {
        let invalid = |key: &str, reason: String| anyhow!("`store.{key}` in cleave.toml: {reason}");
        let secret = store
            .secret
            .resolve()
            .map_err(|error| invalid("secret", error.reason))?;
        let url = store
            .engine
            .postgres_url()
            .map_err(|error| invalid("engine", error.reason))?;
        let database = HomeStore::open(url.as_str(), config.queue.durability, store.takeover_after)
            .await
            .map_err(|error| invalid("engine", url.hide_secrets(&error.to_string())))?;
        // Machines of a cluster that had no database before follow only a later epoch.
        let former = ClusterStore::open(cluster_document(data)).await?.data();
        let database = database.after_epoch(former.epoch);
        let files = ClusterFiles::new(data, SealingKey::derive(&secret))?;
        // A wrong secret is noticed now, and not when the node is needed.
        files.restore(&database.files()).await?;
        let name = match config.cluster.listen {
            Some(address) => format!("{} ({address})", hostname()),
            None => hostname(),
        };
        let lease = tokio::select! {
            lease = database.stand_by(&name) => lease,
            error = follow(data, &files, database.files()) => return Err(error),
        };
        Ok(Arc::new(Self { lease, files }))
    }

    /// Gets all files of the former home node, and gives a new cluster the files and the state of this one.
    pub(crate) async fn prepare(&self, data: &Path) -> Result<()> {
        self.files.restore(&self.lease.files()).await?;
        prepare_database(data, &self.lease).await?;
        self.files.store(&self.lease).await?;
        tracing::info!(
            "this node is the home node, with the database at {}",
            self.lease.address()
        );
        Ok(())
    }

    /// Ends this home node, so that another one takes over at once. Call it after everything was stored.
    pub(crate) async fn end(&self) {
        if let Err(error) = self.files.store(&self.lease).await {
            tracing::warn!(
                "the next home node does not get the last changes of the handlers: {}",
                error_chain::describe(&*error)
            );
        }
        self.lease.release().await;
    }
}

/// Gives a new cluster its key, and the state that this node had before. The files are stored afterwards. So if the node
/// fails now, the next one starts again.
async fn prepare_database(data: &Path, lease: &HomeLease) -> Result<()> {
    let clock = Clock::system();
    let former = data.join("queue.db");
    if ClusterFiles::are_missing(&lease.files()).await? {
        if !former.exists() && data.join(crate::data_owner::AUTHORITY).exists() {
            tracing::warn!(
                "the database of [store] is empty, although this node has run before; the cluster begins without state \
                 and messages"
            );
        }
        import_state(&former, lease, &clock).await?;
    } else if former.exists() {
        tracing::warn!(
            "`{}` is not used, because the state of the handlers is in the database of [store]",
            former.display()
        );
    }
    CertificateAuthority::open(&data.join("identity"), &clock)?;
    Ok(())
}

/// Gets the changed handlers of the cluster and compiles them. Returns only if that is impossible.
async fn follow(data: &Path, files: &Arc<ClusterFiles>, stored: HomeFiles) -> anyhow::Error {
    let compiler = match ComponentReceiver::open(&data.join("code")) {
        Ok(compiler) => compiler,
        Err(error) => return error.into(),
    };
    let mut components = files.components().await.unwrap_or_default();
    loop {
        for path in components {
            // Rejected files are reported when they are served.
            let _ = compile(&compiler, path).await;
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        components = match files.restore(&stored).await {
            Err(error) if error.is::<OtherCluster>() => return error,
            // The next attempt follows, and the last one is made when the node is home.
            restored => restored.unwrap_or_default(),
        };
    }
}

async fn compile(compiler: &ComponentReceiver, path: PathBuf) -> Result<()> {
    let cancelled = CancellationToken::new();
    let _cancel = cancelled.clone().drop_guard();
    let inspected = tokio::task::spawn_blocking(move || -> Result<Vec<u8>> {
        let bytes = std::fs::read(path)?;
        screen(&bytes, &cancelled)?;
        Ok(inspect(&bytes)?.component.into_owned())
    });
    let compiled = compiler.compile(inspected.await??).await;
    compiled.context("compile the component")
}

impl DocumentStorage for ClusterHome {
    fn load(&self) -> BoxFuture<'_, Result<Option<Document>, cleave_cluster_store::Error>> {
        Box::pin(async move {
            let document = self.lease.document().await.map_err(failed)?;
            Ok(document.map(|(revision, json)| Document { revision, json }))
        })
    }

    fn replace(&self, document: Document) -> BoxFuture<'_, Result<bool, cleave_cluster_store::Error>> {
        Box::pin(async move {
            let replaced = self.lease.replace_document(document.revision, &document.json);
            replaced.await.map_err(failed)
        })
    }
}

fn failed(error: cleave_queue_engines::Error) -> cleave_cluster_store::Error {
    cleave_cluster_store::Error::Storage {
        place: "the database of [store]".to_owned(),
        reason: error.to_string(),
    }
}
