//! `BindingsFile`: stores the schemas that functions are bound to, so that their field numbers outlast a restart.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use cleave_common::atomic_file;
use cleave_grpc::history::Histories;
use cleave_queue_engines::StoreId;
use serde_json::{Map, Value};

use crate::stores::document_id;

/// The file for gRPC services that handlers call.
pub(crate) const SERVICE_BINDINGS: &str = "service-bindings.json";
/// The file for public interfaces with a configured `.proto` file.
pub(crate) const PUBLIC_BINDINGS: &str = "public-bindings.json";

/// A file of the data directory, with its content.
pub(crate) struct BindingsFile {
    path: PathBuf,
    id: StoreId,
    stored: Histories,
    /// The reason why the last change is not stored.
    problem: Option<String>,
}

impl BindingsFile {
    /// Reads the file, if it exists.
    pub(crate) fn open(path: PathBuf) -> anyhow::Result<Self> {
        let content = path.exists().then(|| read(&path)).transpose().with_context(|| {
            format!(
                "cannot read `{}`; restore it, or delete it to bind all gRPC fields by their present names",
                path.display()
            )
        })?;
        let (id, stored) = content.unwrap_or_default();
        Ok(Self {
            path,
            id: id.unwrap_or_else(StoreId::random),
            stored,
            problem: None,
        })
    }

    pub(crate) fn stored(&self) -> &Histories {
        &self.stored
    }

    pub(crate) fn problem(&self) -> Option<&String> {
        self.problem.as_ref()
    }

    /// Writes the file if its content differs, and waits for the disk.
    pub(crate) fn store(&mut self, histories: &Histories) {
        let earlier_problem = self.problem.take();
        if self.stored == *histories {
            return;
        }

        let mut document = serde_json::to_value(histories).expect("the keys of all maps are texts");
        document[document_id::KEY] = self.id.as_str().into();
        let text = format!("{document:#}");
        let Err(error) = atomic_file::write_private(&self.path, text.as_bytes()) else {
            self.stored.clone_from(histories);
            return;
        };

        let path = self.path.display();
        let problem = format!(
            "cannot write `{path}`: {error}; the numbers of gRPC fields may change at the next start"
        );
        if earlier_problem.is_none() {
            tracing::error!("{problem}");
        }
        self.problem = Some(problem);
    }
}

fn read(path: &Path) -> anyhow::Result<(Option<StoreId>, Histories)> {
    let mut document: Map<String, Value> = serde_json::from_slice(&std::fs::read(path)?)?;
    let id = document.remove(document_id::KEY).unwrap_or_default();
    Ok((
        serde_json::from_value(id)?,
        serde_json::from_value(document.into())?,
    ))
}
