//! Chooses the files that a start or a deployment applies to one database, and applies them.
//!
//! A start applies only accepted files. A deployment applies the whole folder, except the files that are held for a
//! refused version.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cleave_sql::Error;
use cleave_sql::migrations::{self, Checksums, MigrationFile, Migrations};
use protocol::{HandlerName, InvalidInput};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Database;
use super::accepted::RefusedFile;

/// Time for all new migrations of a database.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time in which a database must list its migrations for a report.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The deployment of a version that has passed its checks.
#[derive(Clone)]
pub(crate) struct Deployment {
    pub(crate) handler: HandlerName,
    /// True if the handler has a version that can go on serving.
    pub(crate) is_replacement: bool,
    /// True if the version is refused when a file is held, because it may need that file.
    pub(crate) needs_all_files: bool,
    /// The handlers whose refused versions keep their files.
    pub(crate) holders: BTreeSet<HandlerName>,
}

impl Database {
    /// Applies the accepted files that the database lacks.
    pub(super) async fn apply_accepted(&self) -> Result<(), Error> {
        self.exclusively(async {
            let migrations = self.read_folder(Migrations::read).await?;
            let wanted = match self.accepted.checksums(&self.settings.name) {
                Some(accepted) => accepted,
                None => self.adopt(&migrations).await?,
            };
            Box::pin(migrations.apply_only(&self.settings, &wanted)).await
        })
        .await
    }

    /// Applies the files of a deployment, and returns them.
    pub(super) async fn apply_deployed(&self, deployment: &Deployment) -> Result<Checksums, Error> {
        self.exclusively(async {
            let migrations = self.read_folder(Migrations::read).await?;
            let held = self.held_files(&migrations, deployment).await?;
            let mut wanted = migrations.checksums();
            wanted.retain(|number, _| !held.contains_key(number));

            let applied = Box::pin(migrations.apply_only(&self.settings, &wanted)).await;
            if matches!(applied, Err(Error::Unreachable(_))) && self.can_wait(deployment) {
                self.accept(&wanted);
            }
            applied?;

            // A file that was moved away is still held when it returns.
            let released = migrations
                .files()
                .filter(|file| !held.contains_key(&file.number()));
            let released: BTreeSet<&String> = released.map(|file| &file.name).collect();
            self.accepted.update(|document| {
                let refused = document.refused.entry(self.settings.name.clone()).or_default();
                refused.retain(|_, file| !released.contains(&file.name));
            });
            Ok(wanted)
        })
        .await
    }

    /// Returns true if a version may serve before the server answers.
    pub(super) fn can_wait(&self, deployment: &Deployment) -> bool {
        !deployment.is_replacement || self.migrations.is_none()
    }

    /// Returns the names of the files that are neither accepted nor applied, by their numbers.
    pub(super) async fn pending(&self) -> Result<BTreeMap<i64, String>, Error> {
        let Some(accepted) = self.accepted.checksums(&self.settings.name) else {
            return Ok(BTreeMap::new());
        };
        let mut files = self.read_folder(migrations::list).await?;
        files.retain(|number, _| !accepted.contains_key(number));
        if !files.is_empty() {
            let applied = self.known_applied().await;
            files.retain(|number, _| !applied.contains(number));
        }
        Ok(files)
    }

    /// Holds the pending files for a handler whose version was refused. Returns their names.
    pub(super) async fn hold_pending(&self, handler: &HandlerName) -> Result<Vec<String>, Error> {
        let pending = self.pending().await?;
        let migrations = self.read_folder(Migrations::read).await?;
        let mut names = Vec::new();
        self.accepted.update(|document| {
            let refused = document.refused.entry(self.settings.name.clone()).or_default();
            for file in migrations
                .files()
                .filter(|file| pending.contains_key(&file.number()))
            {
                let held = refused
                    .entry(file.checksum.clone())
                    .or_insert_with(|| RefusedFile {
                        name: file.name.clone(),
                        handler: handler.clone(),
                    });
                names.extend((held.handler == *handler).then(|| file.name.clone()));
            }
        });
        Ok(names)
    }

    /// Returns the files that a deployment must leave out. Fails if it cannot do without them.
    async fn held_files(&self, migrations: &Migrations, deployment: &Deployment) -> Result<Checksums, Error> {
        let database = &self.settings.name;
        let mut refused = self.accepted.refused(database);
        refused.retain(|_, file| deployment.holders.contains(&file.handler));
        if refused.is_empty() {
            return Ok(Checksums::new());
        }

        let pending = self.pending().await?;
        let mut held = Checksums::new();
        let mut first = None::<(&MigrationFile, &HandlerName)>;
        for file in migrations
            .files()
            .filter(|file| pending.contains_key(&file.number()))
        {
            let name = &file.name;
            match (refused.get(&file.checksum), first) {
                (Some(RefusedFile { handler, .. }), _) if deployment.needs_all_files => {
                    return Err(Error::Misconfigured(format!(
                        "the migration `{name}` of the database `{database}` came with a refused version of \
                         `{handler}`; deploy a corrected `{handler}` first, or move the file away if `{}` does not need it",
                        deployment.handler
                    )));
                }
                (Some(RefusedFile { handler, .. }), _) => {
                    first.get_or_insert((file, handler));
                    held.insert(file.number(), file.checksum.clone());
                }
                (None, Some((earlier, handler))) => {
                    return Err(Error::Misconfigured(format!(
                        "the migration `{name}` of the database `{database}` follows `{}`, which came with a refused \
                         version of `{handler}`; remove that file, or deploy a corrected `{handler}`",
                        earlier.name
                    )));
                }
                (None, None) => {}
            }
        }
        Ok(held)
    }

    /// Accepts the files of a database without a record: those that it has, or all if it is new.
    async fn adopt(&self, migrations: &Migrations) -> Result<Checksums, Error> {
        let applied = Box::pin(migrations::applied(&self.settings)).await?;
        let mut checksums = migrations.checksums();
        checksums.retain(|number, _| applied.is_empty() || applied.contains(number));
        self.accept(&checksums);
        Ok(checksums)
    }

    fn accept(&self, checksums: &Checksums) {
        self.accepted.update(|document| {
            document
                .databases
                .insert(self.settings.name.clone(), checksums.clone());
        });
    }

    /// Returns the numbers of the applied files, or none if the database does not answer.
    async fn known_applied(&self) -> BTreeSet<i64> {
        let listed = timeout(LIST_TIMEOUT, Box::pin(migrations::applied(&self.settings))).await;
        listed.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Runs migrations while no others run, and remembers their failure.
    async fn exclusively<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let _migrating = self.migrating.lock().await;
        let outcome = timeout(MIGRATION_TIMEOUT, work).await.unwrap_or_else(|_| {
            Err(Error::Misconfigured(format!(
                "the migrations of the database `{}` did not end within {} minutes; end what holds their locks, or \
                 apply them by hand",
                self.settings.name,
                MIGRATION_TIMEOUT.as_secs() / 60
            )))
        });
        *self.failure.lock() = match &outcome {
            // The probe knows if the server has returned.
            Ok(_) | Err(Error::Unreachable(_)) => None,
            Err(error) => Some(error.to_string()),
        };
        self.is_used.store(true, Ordering::Relaxed);
        outcome
    }

    async fn read_folder<T: Default + Send + 'static>(
        &self,
        read: fn(&Path) -> Result<T, InvalidInput>,
    ) -> Result<T, Error> {
        let Some(folder) = self.migrations.clone() else {
            return Ok(T::default());
        };
        let read = spawn_blocking(move || read(&folder)).await;
        let read = read.unwrap_or_else(|error| Err(error.to_string().into()));
        read.map_err(|reason| Error::Misconfigured(format!("[database.{}]: {reason}", self.settings.name)))
    }
}
