//! The step of a deployment between its checks and the switch: the migration of the handler's databases.
//!
//! A version that fails a check changes no database. After a restart, the last migrated version serves even if newer
//! migrations fail.

use std::path::Path;

use cleave_core::rejection::Rejection;
use protocol::HandlerName;

use super::{Handlers, Version};

impl Handlers {
    /// Checks and migrates the databases of a handler.
    pub(super) async fn migrate(&self, name: &HandlerName) -> Result<(), Rejection> {
        let databases = self.config.grants(name).databases;
        let is_replacement = self.version(name).is_some();
        self.databases.prepare(&databases, is_replacement).await
    }

    /// Migrates for a loaded file, unless it first has to be checked against the callers of another version. Returns a
    /// failure that does not keep the version from serving.
    pub(super) async fn migrate_for_file(
        &self,
        name: &HandlerName,
        path: &Path,
        version: &Version,
    ) -> Result<Option<Rejection>, Rejection> {
        let active = self.version(name);
        let hash = &version.artifact().hash;
        if active
            .as_ref()
            .is_some_and(|active| active.artifact().hash != *hash)
        {
            return Ok(None);
        }
        // The upload of the active version has already answered. Files that appeared since then are not its migrations.
        if active.is_some() && self.is_uploaded(name, path).await {
            return Ok(None);
        }
        match self.migrate(name).await {
            Ok(()) => self.record_migrated(name, hash),
            Err(failure) if active.is_none() && self.databases.is_last_migrated(name, hash) => {
                return Ok(Some(failure));
            }
            Err(rejection) => return Err(rejection),
        }
        Ok(None)
    }

    /// Returns the pending versions that fit their callers, and wait only for migrations. Each is returned once.
    pub(crate) fn take_due_migrations(&self) -> Vec<(HandlerName, String)> {
        std::mem::take(&mut self.table.write().due_migrations)
    }

    /// Migrates for the pending version with a hash, and then activates it together with those that wait for it.
    pub(crate) async fn migrate_for_pending(&self, name: &HandlerName, hash: &str) {
        let outcome = self.migrate(name).await;
        if outcome.is_ok() {
            self.record_migrated(name, hash);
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
            Ok(()) => entry.migration = MigrationState::Done,
            Err(rejection) => {
                self.log_rejection(name, &rejection);
                entry.pending_version = None;
                entry.rejection = Some(rejection);
            }
        }
        self.resolve_table(&mut table);
        drop(table);
        self.notify_changed();
        self.notify_switched();
    }

    /// Records that the databases of a handler have all migrations.
    fn record_migrated(&self, name: &HandlerName, hash: &str) {
        if !self.config.grants(name).databases.is_empty() {
            self.databases.record_migrated(name, hash);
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
