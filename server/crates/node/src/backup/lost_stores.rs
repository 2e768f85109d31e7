//! Refuses a backup while a store is lost, because it would take the place of one that still has the data.
//!
//! Files and folders are read here. About servers, the backup knows what the node has last seen.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use cleave_sqlite::Snapshot;

use crate::stores::registry::{Entry, Found, Loss, Place, Registry, is_missing};
use crate::stores::{document_id, folder_id};

/// Fails if a store of a data directory is lost.
pub(super) fn check(data: &Path) -> Result<()> {
    let mut losses = Vec::new();
    for entry in Registry::read(data)?.stores {
        let loss = match entry.loss {
            // Until it restarts, the node can have another file open than the one that is there now.
            Some(Loss::Missing) => entry.loss,
            _ if entry.is_unused => entry.loss,
            _ => entry.compare(&find(data, &entry)?),
        };
        losses.extend(loss.map(|loss| format!("store {}: {}", entry.name, entry.explain(loss))));
    }
    ensure!(
        losses.is_empty(),
        "no backup is made while a store is lost, so keep your earlier ones; {}",
        losses.join("; ")
    );
    Ok(())
}

/// Makes the registry in a copy of a data directory fit the archive, whose folders have no ids.
pub(super) fn forget_folders(copies: &Path) -> Result<()> {
    let mut registry = Registry::read(copies)?;
    if !registry.stores.is_empty() {
        // A document can have been created after the others were copied.
        registry
            .stores
            .retain(|entry| !matches!(entry.place, Place::Folder | Place::Document));
        registry.write(copies)?;
    }
    Ok(())
}

fn find(data: &Path, entry: &Entry) -> Result<Found> {
    match &entry.place {
        Place::File { path } if is_missing(&data.join(path)) => Ok(Found::NoFile),
        Place::File { path } => {
            let id = Snapshot::begin(&data.join(path)).and_then(|snapshot| snapshot.store_id());
            let id = id.map_err(|error| anyhow!("{error}; keep your earlier backups"))?;
            Ok(id.map_or(Found::NoId, |id| Found::Id(id.into())))
        }
        Place::Document => document_id::read(&data.join(&entry.name))
            .with_context(|| format!("cannot read `{}`", entry.name)),
        Place::Folder => {
            folder_id::read(&data.join(&entry.name)).with_context(|| format!("cannot read `{}`", entry.name))
        }
        Place::DatabaseServer | Place::QueueServer { .. } => Ok(Found::NoAnswer),
    }
}
