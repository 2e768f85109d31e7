//! `PublicInterfaces`: keeps the public functions up to date with the handlers.
//!
//! Generated `.proto` files are stored in the data directory, so that their numbers outlast versions and restarts.
//! So are the schemas that configured files have had.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use cleave_core::atomic_file;
use cleave_grpc::public::PublicApi;
use parking_lot::{Mutex, RwLock};

use super::HandlerTable;
use crate::bindings_file::{BindingsFile, PUBLIC_BINDINGS};
use crate::config::{Config, PublicSections};

/// File with the generated `.proto` files, as a JSON object of their texts by name.
pub(crate) const PROTOS_FILE: &str = "protos.json";

/// The public interfaces of a home node.
pub(crate) struct PublicInterfaces {
    sections: PublicSections,
    file: PathBuf,
    bindings: Mutex<BindingsFile>,
    api: RwLock<Arc<PublicApi>>,
}

impl PublicInterfaces {
    /// Reads the configured and the generated `.proto` files.
    pub(crate) fn open(config: &Config, data: &Path) -> anyhow::Result<Self> {
        let file = data.join(PROTOS_FILE);
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&file)?)?);
        let unreadable = || {
            let file = file.display();
            format!(
                "cannot read `{file}`; restore it, or delete it if no gRPC client depends on its field numbers"
            )
        };
        let generated = file.exists().then(read).transpose().with_context(unreadable)?;
        let bindings = BindingsFile::open(data.join(PUBLIC_BINDINGS))?;
        Ok(Self {
            sections: config.public_sections()?,
            api: RwLock::new(Arc::new(PublicApi::with_histories(
                &[],
                config.public_interfaces(),
                generated.unwrap_or_default(),
                bindings.stored().clone(),
            ))),
            file,
            bindings: Mutex::new(bindings),
        })
    }

    pub(super) fn api(&self) -> Arc<PublicApi> {
        Arc::clone(&self.api.read())
    }

    /// Binds the functions again if a public interface has changed. A stopped handler keeps its functions, so that
    /// clients learn that it is unavailable.
    pub(super) fn update(&self, table: &HandlerTable) {
        let versions = table
            .entries
            .iter()
            .filter_map(|(name, entry)| Some((name, entry, entry.version.as_ref()?)));
        let mut exported = Vec::new();
        for (name, entry, version) in versions {
            for wit in &version.accepted.exports {
                let is_shadowed = table
                    .resolution
                    .shadowed_by
                    .contains_key(&(name.clone(), wit.name.clone()));
                exported.push(((entry.is_stopped, is_shadowed), (name, wit)));
            }
        }
        exported.sort_by_key(|(rank, _)| *rank);
        let exported: Vec<_> = exported.into_iter().map(|(_, export)| export).collect();
        let listed = self.sections.select(&exported);
        let before = self.api();
        if before.listed == listed {
            return;
        }
        let mut api = PublicApi::with_histories(
            &listed,
            before.configured.clone(),
            before.generated.clone(),
            before.histories.clone(),
        );
        self.bindings.lock().store(&api.histories);
        api.note_breaking_changes(&before);
        let is_new = |note: &&String| {
            !before
                .interfaces
                .iter()
                .any(|interface| interface.notes.contains(note))
        };
        for note in api
            .interfaces
            .iter()
            .flat_map(|interface| &interface.notes)
            .filter(is_new)
        {
            tracing::warn!("{note}");
        }
        if api.generated != before.generated {
            let text = serde_json::to_vec_pretty(&api.generated).expect("names and texts");
            if let Err(error) = atomic_file::write(&self.file, &text) {
                let file = self.file.display();
                tracing::error!(%error, "cannot write `{file}`; the numbers of gRPC fields may change at the next start");
            }
        }
        *self.api.write() = Arc::new(api);
    }
}
