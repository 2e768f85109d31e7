//! Checks the files that differ from their last good version at a start, as a deployment would.
//!
//! Such a file waits until all others are loaded, because they may be its callers. If it is refused, its last good
//! version serves. The files of `cleave up FILE…` are refused together. Unchanged files wait for nothing.

use std::collections::{BTreeMap, BTreeSet};

use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;

use super::checks::{Refusals, Versions};
use super::loading::{FileLoad, LoadResult};
use super::{Handlers, MigrationState, Version};

/// How far the start is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Loading,
    /// The changed files are checked, and their databases migrate.
    Checking,
    Running,
}

/// A file that is loaded, and waits for its check.
pub(super) struct ChangedFile {
    load: FileLoad,
    version: Version,
    last_good: Option<Version>,
}

type ChangedFiles = BTreeMap<HandlerName, ChangedFile>;

/// The changed files that do not serve.
#[derive(Default)]
struct Verdict {
    /// They do not fit the other handlers, and wait in the table until they do.
    unfit: Refusals,
    rejected: Refusals,
}

impl Handlers {
    /// Keeps a version for [`Self::check_changed_files`], or returns it if it replaces no other one.
    pub(super) async fn hold_if_changed(&self, load: &FileLoad, version: Version) -> Option<Version> {
        let is_unchanged = version.copy.is_none();
        if is_unchanged || self.version(&load.name).is_some() {
            return Some(version);
        }
        let last_good = Box::pin(self.load_last_good(load)).await;
        if last_good.is_none() && !self.config.given_together.contains(&load.name) {
            return Some(version);
        }

        let mut table = self.table.write();
        let loading = table.loading_mut(load)?;
        loading.is_held = true;
        loading.compiling = None;
        let file = ChangedFile {
            load: load.clone(),
            version,
            last_good,
        };
        table.changed_files.insert(load.name.clone(), file);
        drop(table);
        self.notify_changed();
        None
    }

    /// Waits for all files of the start, and then activates the changed ones or their last good versions in one step.
    pub(crate) async fn check_changed_files(&self) {
        let files = self.wait_for_changed_files().await;
        let mut verdict = self.check_and_migrate(&files).await;

        let mut results = Vec::new();
        for (name, file) in files {
            let is_unfit = verdict.unfit.contains_key(&name);
            let rejection = verdict.rejected.remove(&name);
            if is_unfit {
                self.databases.set_refused_file(&name, &file.version.file_hash);
            }

            let mut last_good = None;
            if is_unfit || rejection.is_some() {
                self.note_refusal(&name, &file.version.file_hash).await;
                last_good = self.resume(&name, file.last_good).await;
            }
            let outcome = match rejection {
                Some(rejection) => Err(rejection),
                None if !is_unfit => Ok((file.version, MigrationState::Done)),
                None if last_good.is_some() => Ok((file.version, MigrationState::Waiting)),
                None => Err(verdict.unfit[&name].clone()),
            };
            results.push((file.load, LoadResult { outcome, last_good }));
        }

        let mut table = self.table.write();
        table.phase = Phase::Running;
        for (load, result) in results {
            self.record_load_result(&mut table, &load, result);
        }
        self.resolve_table(&mut table);
        drop(table);
        self.notify_changed();
        self.notify_switched();
    }

    async fn wait_for_changed_files(&self) -> ChangedFiles {
        let mut changes = self.changes();
        loop {
            if let Some(files) = self.take_changed_files() {
                return files;
            }
            changes.changed().await.expect("`self` has the sender");
        }
    }

    /// Returns `None` while other files are loading.
    fn take_changed_files(&self) -> Option<ChangedFiles> {
        let mut table = self.table.write();
        if !table.loads().all(|loading| loading.is_held) {
            return None;
        }

        table.phase = Phase::Checking;
        let mut files = std::mem::take(&mut table.changed_files);
        files.retain(|_, file| table.loading_mut(&file.load).is_some());
        Some(files)
    }

    /// Each rejection repeats the check, because other files may have needed the rejected one.
    async fn check_and_migrate(&self, files: &ChangedFiles) -> Verdict {
        let mut verdict = Verdict::default();
        let mut migrated = BTreeSet::new();
        'check: loop {
            verdict.unfit = self.unfit_files(files, &verdict.rejected);
            if self.reject_given_files(files, &mut verdict) {
                continue;
            }

            for (name, file) in files {
                let is_refused = verdict.unfit.contains_key(name) || verdict.rejected.contains_key(name);
                if !is_refused
                    && migrated.insert(name)
                    && let Err(rejection) = self.migrate_for_file(name, &file.load.path, &file.version).await
                {
                    verdict.rejected.insert(name.clone(), rejection);
                    continue 'check;
                }
            }
            return verdict;
        }
    }

    fn unfit_files(&self, files: &ChangedFiles, rejected: &Refusals) -> Refusals {
        let last_good: Versions = files
            .iter()
            .filter_map(|(name, file)| Some((name.clone(), file.last_good.clone()?)))
            .collect();
        let newer = files
            .iter()
            .filter(|(name, _)| !rejected.contains_key(*name))
            .map(|(name, file)| (name.clone(), file.version.clone()));

        let before = self.table.read().with_versions(&last_good);
        before.refusals(newer.collect(), &self.config)
    }

    /// Rejects all changed files of the command line if one of its files is refused. Returns true if that adds any.
    fn reject_given_files(&self, files: &ChangedFiles, verdict: &mut Verdict) -> bool {
        let table = self.table.read();
        let is_refused = |name: &&HandlerName| {
            let has_failed = table
                .entries
                .get(*name)
                .is_some_and(|entry| entry.rejection.is_some());
            has_failed || verdict.unfit.contains_key(*name) || verdict.rejected.contains_key(*name)
        };
        let given = &self.config.given_together;
        let Some(cause) = given.iter().find(is_refused) else {
            return false;
        };

        let before = verdict.rejected.len();
        for name in given.iter().filter(|name| files.contains_key(*name)) {
            let rejection = verdict.unfit.remove(name).unwrap_or_else(|| {
                Rejection::new(
                    format!("it was given together with `{cause}`, which is rejected"),
                    "correct that file, and start the command again",
                )
            });
            verdict.rejected.entry(name.clone()).or_insert(rejection);
        }
        verdict.rejected.len() > before
    }
}
