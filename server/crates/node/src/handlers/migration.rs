//! The step of a deployment between its checks and the switch: the migration of the handler's databases.
//!
//! A version that fails a check changes no database, and the pending files are held for the next new component of its
//! handler. The start of an accepted component is no deployment: it applies no file that came later.

use std::collections::BTreeMap;
use std::path::Path;

use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;
use cleave_protocol::api::attention::Concern;

use super::file_names::file_name;
use super::{Handlers, Version};
use crate::databases::{ComponentStatus, Deployment, Migrated};

impl Handlers {
    /// Checks and migrates the databases of a handler for a version that a user deploys.
    pub(super) async fn migrate(&self, name: &HandlerName, version: &Version) -> Result<Migrated, Rejection> {
        let databases = version.grants().databases.clone();
        let migrated = self
            .databases
            .deploy(&databases, &self.deployment(name, version))
            .await;
        if self.was_accepted(name, version) {
            return migrated;
        }
        self.hold_if_refused(name, migrated).await
    }

    /// Holds the pending migrations of a handler if a check of its new version has failed.
    pub(super) async fn hold_if_refused<T>(
        &self,
        name: &HandlerName,
        checked: Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        match checked {
            Ok(passed) => Ok(passed),
            Err(rejection) => {
                let wanted = self.sections.last_databases.lock().get(name).cloned();
                let databases = wanted.unwrap_or_else(|| self.grants(name).databases);
                Err(self.databases.refuse(&databases, name, rejection).await)
            }
        }
    }

    /// Migrates for a loaded file, unless it first has to be checked against the callers of another version.
    pub(super) async fn migrate_for_file(
        &self,
        name: &HandlerName,
        path: &Path,
        version: &Version,
    ) -> Result<MigrationState, Rejection> {
        let databases = version.grants().databases.clone();
        let status = self.status(name, version);
        let is_at_start = !self.is_initial_scan_done();
        let is_accepted =
            status == ComponentStatus::Accepted || status == ComponentStatus::Unrecorded && is_at_start;
        // An upload has migrated already. Files that appeared since then are not its migrations.
        let is_uploaded = self.is_uploaded(name, path).await;
        let migrated = match self.version(name) {
            _ if databases.is_empty() || is_uploaded && is_accepted => Migrated::new(),
            None if is_accepted => {
                self.databases.resume(&databases, name).await;
                Migrated::new()
            }
            None if is_at_start && self.databases.has_pending(&databases).await => {
                if status == ComponentStatus::Incompatible {
                    // The file of the accepted version is gone, so this one serves. It does not become the accepted one.
                    tracing::warn!(handler = %name, "`{}` was refused, and serves without its migrations", file_name(path));
                    self.databases.resume(&databases, name).await;
                    return Ok(MigrationState::Done);
                }
                if !self.was_accepted(name, version) {
                    self.wait_for_other_checks(name).await;
                }
                self.migrate(name, version).await?
            }
            Some(active) if active.artifact().hash != version.artifact().hash => {
                // The table reports the refusal, and checks again when a caller changes.
                if let Err(rejection) = self.check_replaces(name, version) {
                    self.databases.set_incompatible(name, &version.file_hash);
                    self.databases.refuse(&databases, name, rejection).await;
                }
                return Ok(MigrationState::Waiting);
            }
            _ => self.migrate(name, version).await?,
        };
        self.databases.accept(name, &version.file_hash, migrated);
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
        let outcome = self.migrate(name, &version).await;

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
            Ok(migrated) => {
                self.databases.accept(name, &version.file_hash, migrated);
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
        self.status(name, version) == ComponentStatus::Accepted
            || self.databases.was_accepted(name, &version.file_hash)
    }

    fn deployment(&self, name: &HandlerName, version: &Version) -> Deployment {
        let is_replacement = self.version(name).is_some();
        let is_new = !self.was_accepted(name, version);
        let table = self.table.read();
        // New versions that have passed their checks together share their files.
        let others = table.entries.iter().filter(|(other, entry)| {
            let has_passed = entry.migration != MigrationState::Waiting
                && entry
                    .pending_version
                    .as_ref()
                    .is_some_and(|pending| !self.was_accepted(other, pending))
                || entry
                    .loading
                    .as_ref()
                    .is_some_and(|loading| loading.is_ready_to_migrate);
            *other != name && !(is_new && has_passed)
        });
        let holders = others.map(|(other, _)| other).chain((!is_new).then_some(name));
        Deployment {
            handler: name.clone(),
            is_replacement,
            // At the start, a refusal would leave the handler without a version.
            needs_all_files: is_new && (is_replacement || self.is_initial_scan_done()),
            holders: holders.cloned().collect(),
        }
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
