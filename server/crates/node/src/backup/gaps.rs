//! Finds what a backup lacks, and keeps it from replacing an archive that has more.
//!
//! Servers do not count, because no archive has their data.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use cleave_sqlite::Snapshot;

use super::TRACE_DATABASES;
use super::archive::{self, Gap};
use crate::documents;
use crate::stores::registry::{Entry, Found, Loss, Place, Registry, STORES, is_missing};
use crate::stores::{document_id, folder_id};

/// Returns the lost stores of a data directory.
pub(super) fn lost_stores(data: &Path) -> Vec<Gap> {
    // A damaged registry is a gap itself.
    let stores = Registry::read(data).unwrap_or_default().stores;
    let gap = |entry: &Entry| {
        let loss = match entry.loss {
            // Until it restarts, the node can have another file open than the one that is there now.
            Some(Loss::Missing) => entry.loss,
            // The archive also has the files to which `cleave.toml` no longer leads.
            Some(Loss::Abandoned) if find(data, entry) == Some(Found::Id(entry.id.clone())) => None,
            _ if entry.is_unused => entry.loss,
            _ => entry.compare(&find(data, entry).unwrap_or(Found::NoAnswer)),
        };
        Some(Gap {
            is_uncertain: loss != Some(Loss::Missing) && !entry.has_id(),
            ..Gap::new(&entry.name, entry.explain(loss?))
        })
    };
    let local = stores.iter().filter(|entry| entry.place.is_local());
    local.filter_map(gap).collect()
}

/// Returns `None` for a store that cannot be read. Its copy then reports that.
fn find(data: &Path, entry: &Entry) -> Option<Found> {
    match &entry.place {
        Place::File { .. } if entry.is_empty_database() => None,
        Place::File { path } if is_missing(&data.join(path)) => Some(Found::NoFile),
        Place::File { .. } if !entry.has_id() => None,
        Place::File { path } => {
            let id = Snapshot::begin(&data.join(path)).and_then(|snapshot| snapshot.store_id());
            Some(id.ok()?.map_or(Found::NoId, |id| Found::Id(id.into())))
        }
        Place::Document => document_id::read(&data.join(&entry.name)).ok(),
        Place::Folder => folder_id::read(&data.join(&entry.name)).ok(),
        Place::DatabaseServer | Place::QueueServer { .. } => None,
    }
}

/// Removes the damaged documents from a copy of a data directory, because they would keep the restored node from starting.
pub(super) fn remove_damaged_documents(copies: &Path) -> Result<Vec<Gap>> {
    let mut gaps = Vec::new();
    for document in documents::all().filter(|document| document.check(copies).is_err()) {
        let declared = document.declaration();
        fs::remove_file(copies.join(declared.name))?;
        let reason = format!("it is damaged, so after a restore {}", declared.risk);
        gaps.push(Gap::new(declared.name, reason));
    }
    Ok(gaps)
}

/// Makes the registry in a copy of a data directory fit the archive, whose folders have no ids.
pub(super) fn forget_folders(copies: &Path) -> Result<()> {
    let mut registry = Registry::read(copies)?;
    if !registry.stores.is_empty() {
        // A document can have been created after the others were copied.
        registry
            .stores
            .retain(|entry| !matches!(entry.place, Place::Folder | Place::Document));
        STORES.write(copies, &registry)?;
    }
    Ok(())
}

/// Fails if there is a file that is no backup of this node, or one that lacks less than a backup with these gaps.
pub(super) fn check_replaceable(path: &Path, node: &str, gaps: &[Gap], has_handlers: bool) -> Result<()> {
    let shown = path.display();
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened.with_context(|| format!("cannot read `{shown}`"))?,
    };
    if file.metadata()?.len() == 0 {
        return Ok(());
    }

    let Some(former) = archive::manifest(&mut file) else {
        bail!("`{shown}` is not a backup of Cleave, so it is not replaced; choose another name");
    };
    if former.node.as_ref().is_some_and(|former| former != node) {
        bail!(
            "`{shown}` is the backup of another node, so it is not replaced; choose another name, or delete it"
        );
    }

    let is_new = |gap: &&Gap| {
        let is_left_out = !former.content.has_traces && TRACE_DATABASES.contains(&gap.name.as_str());
        !is_left_out && former.gaps.iter().all(|known| known.name != gap.name)
    };
    let mut new = Vec::from_iter(gaps.iter().filter(is_new).map(Gap::to_string));
    new.extend((former.content.handlers > 0 && !has_handlers).then(|| "lacks all handlers".to_owned()));
    if new.is_empty() {
        return Ok(());
    }
    bail!(
        "`{shown}` is not replaced, because it may be more complete than a new backup; choose another name. The new \
         one {}",
        new.join("; and ")
    )
}
