//! Decides whether a version migrates one database, and does that.
//!
//! A new component and an explicit request apply the pending files. Anything else only lists them, unless the node uses an
//! empty database for the first time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cleave_handler_sql::migrations::{Migrations, Pending};
use cleave_handler_sql::{Error, Misconfiguration};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Database;

/// Time for all new migrations of a database.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time in which a database must list its migrations for a report.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a version needs its databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Its component is new, or the user has asked for the migrations.
    Migration,
    /// The current component is deployed again. That asks for the migrations too, unless it may be part of a rollback.
    Repetition,
    /// A start, a restore or a rollback.
    Return,
}

/// Why the last migration has failed.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// True if files were left, so that their removal ends the failure.
    has_files: bool,
}

impl Database {
    /// Returns true if the version gets the pending files, and is refused without them.
    pub(super) async fn migrates_for(&self, cause: Cause) -> bool {
        match cause {
            Cause::Migration => true,
            Cause::Repetition => !self.may_be_unwanted(&self.list_pending().await.unwrap_or_default()),
            Cause::Return => false,
        }
    }

    /// Returns true if pending files may belong to a version that was refused or rolled back, or were undone.
    pub(super) fn may_be_unwanted(&self, pending: &Pending) -> bool {
        self.accepted.follows_refusal(&self.settings.name) || self.has_undone(pending)
    }

    /// Returns true if a pending file has run before. The database was then restored or lost.
    pub(super) fn has_undone(&self, pending: &Pending) -> bool {
        let name = &self.settings.name;
        pending
            .files
            .iter()
            .any(|file| self.accepted.has_applied(name, file))
    }

    /// Applies the pending files. `on_applied` gets the name of each.
    pub(super) async fn migrate(&self, on_applied: &(dyn Fn(&str) + Sync)) -> Result<(), Error> {
        self.exclusively(self.apply(on_applied)).await
    }

    /// Checks that handlers can use the database. Migrates it only if it is empty at its first use.
    pub(super) async fn resume(&self, on_applied: &(dyn Fn(&str) + Sync)) -> Result<(), Error> {
        self.exclusively(async {
            let name = &self.settings.name;
            // `cleave dev` deploys after its start, and prints what that applies.
            if self.migrations.is_some() && !self.accepted.has_used(name) && !self.is_dev {
                if !self.pending().await?.has_content {
                    return self.apply(on_applied).await;
                }
                self.accepted.set_used(name);
            }
            Box::pin(Migrations::default().apply(&self.settings, on_applied)).await
        })
        .await
    }

    /// Fails if the database would refuse a migration before its first file.
    pub(super) async fn pending(&self) -> Result<Pending, Error> {
        let pending = Box::pin(self.read_folder().await?.pending(&self.settings)).await?;
        if pending.files.is_empty() {
            self.accepted.clear_refusal(&self.settings.name);
            self.failure.lock().take_if(|failure| failure.has_files);
        }
        Ok(pending)
    }

    /// Returns true unless it is known that the folder has nothing new.
    pub(super) async fn may_have_pending(&self) -> bool {
        !self
            .list_pending()
            .await
            .is_ok_and(|pending| pending.files.is_empty())
    }

    /// Like [`Self::pending`], without waiting long for a server.
    pub(super) async fn list_pending(&self) -> Result<Pending, Error> {
        if self.migrations.is_none() {
            return Ok(Pending::default());
        }

        let listed = timeout(LIST_TIMEOUT, Box::pin(self.pending())).await;
        listed.map_err(|_| Error::Unreachable("it does not respond".to_owned()))?
    }

    async fn apply(&self, on_applied: &(dyn Fn(&str) + Sync)) -> Result<(), Error> {
        let name = &self.settings.name;
        let report = |file: &str| {
            self.accepted.set_applied(name, file);
            on_applied(file);
        };
        Box::pin(self.read_folder().await?.apply(&self.settings, &report)).await?;

        if self.migrations.is_some() {
            self.accepted.set_used(name);
            self.accepted.clear_refusal(name);
            Box::pin(self.stores.refresh_database(name)).await;
        }
        Ok(())
    }

    /// Runs migrations while no others run, and remembers their failure.
    async fn exclusively(&self, work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
        let _migrating = self.migrating.lock().await;
        let outcome = timeout(MIGRATION_TIMEOUT, work).await.unwrap_or_else(|_| {
            let (name, minutes) = (&self.settings.name, MIGRATION_TIMEOUT.as_secs() / 60);
            Err(Error::from(Misconfiguration::new(
                format!("the migrations of the database `{name}` did not end within {minutes} minutes"),
                "end what holds their locks, or apply them by hand",
            )))
        });
        let failure = match &outcome {
            // The probe knows if the server has returned.
            Ok(()) | Err(Error::Unreachable(_)) => None,
            Err(error) => Some(Failure {
                reason: error.to_string(),
                has_files: Box::pin(self.may_have_pending()).await,
            }),
        };
        *self.failure.lock() = failure;
        self.is_used.store(true, Ordering::Relaxed);
        outcome
    }

    async fn read_folder(&self) -> Result<Migrations, Error> {
        let Some(folder) = self.migrations.clone() else {
            return Ok(Migrations::default());
        };
        let baseline = self.baseline.clone();
        let read = spawn_blocking(move || Migrations::read(&folder, baseline)).await;
        let read = read.unwrap_or_else(|error| Err(error.to_string().into()));
        read.map_err(|cause| cause.about(&format!("[database.{}]:", self.settings.name)).into())
    }
}
