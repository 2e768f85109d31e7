//! `LeasedLabs`: the participants that lessons have deployed.
//!
//! They are files in the handlers folder, so they would survive the node. A document names them before they are written,
//! and the next start removes them. A file that the operator has replaced stays.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cleave_api::{ApiError, HomeApi as _};
use cleave_common::document::{self, Backup, Declaration, Document, SetAside};
use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::Lab;
use cleave_protocol::api::lessons::LessonNumber;
use parking_lot::Mutex;

use crate::former_names;
use crate::home::Home;

pub(crate) const LEASED_LABS: Document<BTreeSet<HandlerName>, SetAside> = Document {
    declaration: Declaration {
        name: "leased-labs",
        backup: Backup::Always,
        is_replicated: false,
        has_id: false,
        risk: "labs that were started on their page run until you remove them",
    },
    format: former_names::NAME_LINES,
    on_damage: SetAside,
};

/// Replaces the names of the participants that the next start removes. Without any, there is no file.
pub(crate) fn record_leased_labs(data: &Path, names: &BTreeSet<HandlerName>) -> Result<(), document::Error> {
    if !names.is_empty() {
        return LEASED_LABS.write(data, names);
    }
    let path = LEASED_LABS.path(data);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(document::Error::Unwritable {
            path,
            error,
            risk: "the labs that it names are removed",
        }),
        _ => Ok(()),
    }
}

pub(in crate::home) struct LeasedLabs {
    /// The lesson of each participant, or `None` if that ended with the last run of the node.
    owners: Mutex<BTreeMap<HandlerName, Option<LessonNumber>>>,
    /// Held while participants are deployed, removed or released, so that a lab starts only after its removal.
    changing: tokio::sync::Mutex<()>,
}

impl LeasedLabs {
    pub(in crate::home) fn open(data: &Path) -> Self {
        let leftovers = LEASED_LABS.read(data).unwrap_or_default();
        Self {
            owners: Mutex::new(leftovers.into_iter().map(|name| (name, None)).collect()),
            changing: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the participants of a lesson.
    pub(super) fn of(&self, lesson: LessonNumber) -> Vec<HandlerName> {
        self.owned_by(Some(lesson))
    }

    fn owned_by(&self, lesson: Option<LessonNumber>) -> Vec<HandlerName> {
        let owners = self.owners.lock();
        let own = owners.iter().filter(|(_, owner)| **owner == lesson);
        own.map(|(name, _)| name.clone()).collect()
    }

    fn record(&self, data: &Path) -> Result<(), document::Error> {
        let names = self.owners.lock().keys().cloned().collect();
        record_leased_labs(data, &names)
    }

    fn forget(&self, data: &Path, names: &[HandlerName]) {
        let count = self
            .owners
            .lock()
            .extract_if(.., |name, _| names.contains(name))
            .count();
        if count > 0
            && let Err(error) = self.record(data)
        {
            tracing::warn!("{error}");
        }
    }
}

impl Home {
    /// Deploys a lab. The lesson gets all participants that the operator has not deployed.
    pub(super) async fn lease_lab(&self, lesson: LessonNumber, lab: Lab) -> Result<(), ApiError> {
        let labs = &self.leased_labs;
        let _changing = labs.changing.lock().await;
        for name in lab.handlers {
            let is_new = self.handlers.listed_path(&name).symlink_metadata().is_err();
            let mut owners = labs.owners.lock();
            if is_new || owners.contains_key(&name) {
                owners.insert(name, Some(lesson));
            }
        }

        labs.record(&self.data).map_err(ApiError::unavailable)?;
        Ok(self.set_lab(lab.name, true).await?)
    }

    /// Makes participants the operator's.
    pub(super) async fn release_participants(&self, names: &[HandlerName]) {
        let _changing = self.leased_labs.changing.lock().await;
        self.leased_labs.forget(&self.data, names);
    }

    /// Removes the participants whose lessons ended with the last run of the node.
    pub(in crate::home) async fn remove_leftover_labs(&self) {
        self.remove_participants(None).await;
    }

    /// Removes the participants of a lesson. After a failure, the next start tries again.
    pub(super) async fn remove_participants(&self, lesson: Option<LessonNumber>) {
        let _changing = self.leased_labs.changing.lock().await;
        let names = self.leased_labs.owned_by(lesson);
        if names.is_empty() {
            return;
        }

        match self.remove_lab_files(names.clone()).await {
            Ok(()) => self.leased_labs.forget(&self.data, &names),
            Err(error) => tracing::warn!("a lab cannot be removed: {error}"),
        }
    }
}
