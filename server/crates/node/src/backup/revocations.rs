//! Keeps a restore from bringing back tokens and machines that have lost their access since the backup.
//!
//! Each keeps its access only if the replaced data confirms that. Sessions of browsers end with the process.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use cleave_cluster_store::{ClusterData, ClusterStore};
use cleave_common::clock::Clock;
use cleave_protocol::MachineName;
use tokio::runtime::Handle;

use crate::cluster::cluster_document;

/// Applies the revocations of `former` data directories to an unpacked backup. Returns warnings for the access that has
/// ended because these cannot confirm it.
pub(super) fn keep(former: &[PathBuf], unpacked: &Path) -> Result<Vec<String>> {
    Handle::current().block_on(async {
        // No node starts with a damaged document, so that gives nobody access.
        let Ok(restored) = ClusterStore::open(cluster_document(unpacked)).await else {
            return Ok(Vec::new());
        };
        let replaced = read_all(former).await;

        let mut data = ClusterData::clone(&restored.data());
        replaced
            .iter()
            .for_each(|replaced| data.keep_revocations(replaced));
        let revoked = data.revoke_unconfirmed(&replaced, Clock::system().now_ms());
        let removed = data.remove_unconfirmed(&replaced);
        let warnings = [tokens_warning(&revoked), machines_warning(&removed)];

        if data != *restored.data() {
            let change = |stored: &mut ClusterData| {
                stored.clone_from(&data);
                Ok(())
            };
            let stored = restored.update(change).await;
            stored.context("cannot keep the revoked tokens revoked")?;
        }
        Ok(warnings.into_iter().flatten().collect())
    })
}

/// Leaves out a damaged document, which is a reason to restore and must not prevent it.
async fn read_all(directories: &[PathBuf]) -> Vec<ClusterData> {
    let mut documents = Vec::new();
    for directory in directories {
        if let Ok(store) = ClusterStore::open(cluster_document(directory)).await {
            documents.push(ClusterData::clone(&store.data()));
        }
    }
    documents
}

fn tokens_warning(revoked: &[String]) -> Option<String> {
    (!revoked.is_empty()).then(|| {
        format!(
            "these tokens are now invalid, because the data directory cannot tell whether they were revoked after the \
             backup: `{}`; replace them with `cleave token create` or `cleave machine token create`",
            revoked.join("`, `")
        )
    })
}

fn machines_warning(removed: &[MachineName]) -> Option<String> {
    let names = Vec::from_iter(removed.iter().map(MachineName::as_str));
    (!names.is_empty()).then(|| {
        format!(
            "these machines must join again, because the data directory cannot tell whether they were removed after the \
             backup: `{}`; give each a token from `cleave machine token create`",
            names.join("`, `")
        )
    })
}
