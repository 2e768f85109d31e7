//! `BindingsFile`: stores the schemas that functions are bound to, so that their field numbers outlast a restart.

use std::path::{Path, PathBuf};

use cleave_common::document::{Backup, Declaration, Document, RefuseStart};
use cleave_grpc::history::Histories;

use crate::stores::document_id::Identified;

type Bindings = Document<Identified<Histories>, RefuseStart>;

/// The file for gRPC services that handlers call.
pub(crate) const SERVICE_BINDINGS: Bindings = declare("service-bindings.json");
/// The file for public interfaces with a configured `.proto` file.
pub(crate) const PUBLIC_BINDINGS: Bindings = declare("public-bindings.json");

const fn declare(name: &'static str) -> Bindings {
    Document {
        declaration: Declaration {
            name,
            backup: Backup::Always,
            is_replicated: true,
            has_id: true,
            risk: "gRPC fields are bound by their present names, and can get other numbers",
        },
        format: Identified::FORMAT,
        on_damage: RefuseStart,
    }
}

/// A file of the data directory, with its content.
pub(crate) struct BindingsFile {
    document: Bindings,
    data: PathBuf,
    stored: Identified<Histories>,
    /// The reason why the last change is not stored.
    problem: Option<String>,
}

impl BindingsFile {
    /// Reads the file, if it exists.
    pub(crate) fn open(document: Bindings, data: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            stored: document.read(data)?.unwrap_or_default().with_id(),
            document,
            data: data.to_owned(),
            problem: None,
        })
    }

    pub(crate) fn stored(&self) -> &Histories {
        &self.stored.content
    }

    pub(crate) fn problem(&self) -> Option<&String> {
        self.problem.as_ref()
    }

    /// Writes the file if its content differs, and waits for the disk.
    pub(crate) fn store(&mut self, histories: &Histories) {
        let earlier_problem = self.problem.take();
        if self.stored.content == *histories {
            return;
        }

        let changed = Identified {
            id: self.stored.id.clone(),
            content: histories.clone(),
        };
        let Err(error) = self.document.write(&self.data, &changed) else {
            self.stored = changed;
            return;
        };

        if earlier_problem.is_none() {
            tracing::error!("{error}");
        }
        self.problem = Some(error.to_string());
    }
}
