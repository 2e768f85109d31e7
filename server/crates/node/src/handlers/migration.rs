//! The step of a deployment between its checks and the switch: the migration of the handler's databases.
//!
//! A version that fails a check changes no database. The start of an accepted component is no deployment.

use std::collections::BTreeMap;
use std::path::Path;

use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;
use cleave_protocol::api::attention::Concern;

use super::file_names::file_name;
use super::{Handlers, Version};
use crate::databases::{Cause, ComponentStatus, Migrated};

impl Handlers {
    /// Checks and migrates the databases of a handler for a version that a user deploys. `is_requested` is true if the user
    /// asks for the pending files in any case.
    pub(super) async fn migrate(
        &self,
        name: &HandlerName,
        version: &Version,
        is_requested: bool,
    ) -> Result<Migrated, Rejection> {
        let cause = self.cause(name, version, is_requested);
        if cause == Cause::Return {
            // A script may repeat its rollback.
            Box::pin(self.databases.note_refusal(&version.grants().databases)).await;
        }
        self.prepare_databases(name, version, cause).await
    }

    /// Fails if a database would refuse [`Self::migrate`] before its first file. Changes nothing.
    pub(super) async fn check_databases(
        &self,
        name: &HandlerName,
        version: &Version,
        is_requested: bool,
    ) -> Result<(), Rejection> {
        let cause = self.cause(name, version, is_requested);
        let is_replacement = self.version(name).is_some();
        Box::pin(
            self.databases
                .check(&version.grants().databases, cause, is_replacement),
        )
        .await
    }

    fn cause(&self, name: &HandlerName, version: &Version, is_requested: bool) -> Cause {
        match self.status(name, version) {
            // Undoing an edit is no rollback.
            _ if is_requested || self.config.is_dev => Cause::Migration,
            ComponentStatus::Current => Cause::Repetition,
            ComponentStatus::Earlier => Cause::Return,
            ComponentStatus::Unrecorded | ComponentStatus::Refused | ComponentStatus::New => Cause::Migration,
        }
    }

    pub(super) async fn prepare_databases(
        &self,
        name: &HandlerName,
        version: &Version,
        cause: Cause,
    ) -> Result<Migrated, Rejection> {
        let is_replacement = self.version(name).is_some();
        Box::pin(
            self.databases
                .prepare(&version.grants().databases, cause, is_replacement),
        )
        .await
    }

    /// Remembers that the file with this hash was refused, if it is a new component.
    pub(super) async fn note_refusal(&self, name: &HandlerName, file_hash: &str) {
        if !self.databases.was_accepted(name, file_hash) {
            Box::pin(self.databases.note_refusal(&self.grants(name).databases)).await;
        }
    }

    /// Migrates for a loaded file, unless it first has to be checked against the callers of another version.
    pub(super) async fn migrate_for_file(
        &self,
        name: &HandlerName,
        path: &Path,
        version: &Version,
    ) -> Result<MigrationState, Rejection> {
        let status = self.status(name, version);
        let is_at_start = !self.is_initial_scan_done();
        let is_known =
            self.was_accepted(name, version) || status == ComponentStatus::Unrecorded && is_at_start;
        match self.version(name) {
            _ if version.grants().databases.is_empty() => {}
            None if status == ComponentStatus::Earlier && !self.config.is_dev => {
                drop(self.migrate(name, version, false).await?)
            }
            None if is_known => drop(self.prepare_databases(name, version, Cause::Return).await?),
            None if is_at_start
                && status == ComponentStatus::Refused
                && self.last_good.instead_of(name, path).is_some() =>
            {
                return Err(Rejection::new(
                    "it was refused before this start",
                    "deploy it again, which repeats its checks and its migrations",
                ));
            }
            None if is_at_start && status == ComponentStatus::Refused => {
                // The file of the accepted version is gone, so this one serves. It does not become the accepted one.
                tracing::warn!(handler = %name, "`{}` was refused, and serves without its migrations", file_name(path));
                self.prepare_databases(name, version, Cause::Return).await?;
                return Ok(MigrationState::Done);
            }
            Some(active) if active.artifact().hash != version.artifact().hash => {
                // The table reports the refusal, and checks again when a caller changes.
                if self.check_with_pending(name, version).is_err() {
                    self.databases.set_refused_file(name, &version.file_hash);
                    self.note_refusal(name, &version.file_hash).await;
                }
                return Ok(MigrationState::Waiting);
            }
            _ => drop(self.migrate(name, version, false).await?),
        }
        self.databases.accept(name, &version.file_hash);
        Ok(MigrationState::Done)
    }

    /// Returns the pending versions that fit their callers, and wait only for migrations. Each is returned once.
    pub(crate) fn take_due_migrations(&self) -> Vec<(HandlerName, String)> {
        std::mem::take(&mut self.table.write().due_migrations)
    }

    /// Migrates for the pending version with a hash, and then activates it together with those that wait for it.
    pub(crate) async fn migrate_for_pending(&self, name: &HandlerName, hash: &str) {
        let pending = self
            .table
            .read()
            .entries
            .get(name)
            .and_then(|entry| entry.pending_version.clone());
        let Some(version) = pending.filter(|pending| pending.artifact().hash == hash) else {
            return;
        };
        let outcome = self.migrate(name, &version, false).await;
        if outcome.is_err() {
            self.databases.set_refused_file(name, &version.file_hash);
            self.note_refusal(name, &version.file_hash).await;
        }

        let mut table = self.table.write();
        let Some(entry) = table.entries.get_mut(name) else {
            return;
        };
        if entry
            .pending_version
            .as_ref()
            .is_none_or(|pending| pending.artifact().hash != hash)
        {
            return;
        }
        match outcome {
            Ok(_) => {
                self.databases.accept(name, &version.file_hash);
                entry.migration = MigrationState::Done;
            }
            Err(rejection) => {
                self.log_rejection(name, &entry.file, &rejection);
                entry.pending_version = None;
                entry.rejection = Some(rejection);
            }
        }
        self.resolve_table(&mut table);
        drop(table);
        self.notify_changed();
        self.notify_switched();
    }

    /// Returns the problems of the databases that handlers use, and of their migrations.
    pub(crate) async fn database_concerns(&self) -> Vec<Concern> {
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for name in self.artifacts().into_keys() {
            for database in self.grants(&name).databases {
                users.entry(database).or_default().push(name.clone());
            }
        }
        self.databases.concerns(&users).await
    }

    fn status(&self, name: &HandlerName, version: &Version) -> ComponentStatus {
        self.databases
            .status(name, &version.file_hash, &version.artifact().hash)
    }

    pub(super) fn was_accepted(&self, name: &HandlerName, version: &Version) -> bool {
        matches!(
            self.status(name, version),
            ComponentStatus::Current | ComponentStatus::Earlier
        )
    }
}

/// How far the databases are ready for the latest version of a handler.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum MigrationState {
    /// The version does not fit its callers yet.
    Waiting,
    Running,
    #[default]
    Done,
}
