//! Keeps a restore from bringing back tokens and machines that have lost their access since the backup.
//!
//! Sessions of browsers need nothing here, because they end with the process.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use cleave_cluster_store::{ClusterData, ClusterStore};
use tokio::runtime::Handle;

use crate::cluster::cluster_document;

/// Applies the revocations of `former` data directories to an unpacked backup. Returns a warning for each one that is
/// damaged, which is a reason to restore and must not prevent it.
pub(super) fn keep(former: &[PathBuf], unpacked: &Path) -> Result<Vec<String>> {
    Handle::current().block_on(async {
        // No node starts with a damaged document, so that gives nobody access.
        let Ok(restored) = ClusterStore::open(cluster_document(unpacked)).await else {
            return Ok(Vec::new());
        };

        let mut warnings = Vec::new();
        for data in former {
            match ClusterStore::open(cluster_document(data)).await {
                Ok(replaced) => apply(&replaced.data(), &restored).await?,
                Err(_) => warnings.push(format!(
                    "the tokens and machines of `{}` cannot be read, so those of the backup are all valid; check \
                     `cleave token ls` and `cleave machine ls`",
                    data.display()
                )),
            }
        }
        Ok(warnings)
    })
}

async fn apply(replaced: &ClusterData, restored: &ClusterStore) -> Result<()> {
    if *replaced == ClusterData::default() {
        return Ok(());
    }
    let change = |data: &mut ClusterData| {
        data.keep_revocations(replaced);
        Ok(())
    };
    restored
        .update(change)
        .await
        .context("cannot keep the revoked tokens revoked")
}
