//! Chooses the files that a start or a deployment applies to one database, and applies them.
//!
//! A start applies only accepted files. A deployment applies the whole folder, except the files that are held for a
//! refused version.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cleave_handler_sql::Error;
use cleave_handler_sql::migrations::{self, Applied, Checksums, MigrationFile, Migrations};
use cleave_protocol::{HandlerName, InvalidInput};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Database;
use super::accepted::{MIGRATIONS_FILE, RefusedFile};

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

/// The files that are neither accepted nor known to be applied.
#[derive(Default)]
pub(super) struct Pending {
    /// Their names, by their numbers.
    pub(super) files: BTreeMap<i64, String>,
    /// `None` if the database has not answered. It is not asked if all files are accepted.
    pub(super) applied: Option<Applied>,
}

/// The files that a refusal has held.
#[derive(Default)]
pub(super) struct Held {
    pub(super) names: Vec<String>,
    /// False if the database has not answered, so that some of them may be applied.
    pub(super) are_pending: bool,
}

impl Database {
    /// Applies the accepted files that the database lacks.
    pub(super) async fn apply_accepted(&self) -> Result<(), Error> {
        self.exclusively(async {
            let migrations = self.read_folder(Migrations::read).await?;
            self.check_identity().await?;
            let wanted = match self.accepted.checksums(&self.settings.name) {
                Some(accepted) => accepted,
                None => self.adopt(&migrations).await?,
            };
            Box::pin(migrations.apply_only(&self.settings, &wanted, &|_| {})).await
        })
        .await
    }

    /// Fails if the database would refuse a deployment before its first file.
    pub(super) async fn check_deployed(&self, deployment: &Deployment) -> Result<(), Error> {
        self.exclusively(async {
            let migrations = self.read_folder(Migrations::read).await?;
            let wanted = self.wanted_files(&migrations, deployment).await?;
            self.check_identity().await?;
            Box::pin(migrations.check(&self.settings, &wanted)).await
        })
        .await
    }

    /// Applies the files of a deployment, and returns them. `on_applied` gets the name of each new one.
    pub(super) async fn apply_deployed(
        &self,
        deployment: &Deployment,
        on_applied: &(dyn Fn(&str) + Sync),
    ) -> Result<Checksums, Error> {
        self.exclusively(async {
            let migrations = self.read_folder(Migrations::read).await?;
            let wanted = self.wanted_files(&migrations, deployment).await?;

            let applied = match self.check_identity().await {
                Ok(()) => Box::pin(migrations.apply_only(&self.settings, &wanted, on_applied)).await,
                lost => lost,
            };
            if matches!(applied, Err(Error::Unreachable(_))) && self.can_wait(deployment) {
                self.accept(&wanted);
            }
            applied?;

            // A file that was moved away is still held when it returns.
            let released = migrations
                .files()
                .filter(|file| wanted.contains_key(&file.number()));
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

    pub(super) async fn pending(&self) -> Result<Pending, Error> {
        let Some(accepted) = self.accepted.checksums(&self.settings.name) else {
            return Ok(Pending::default());
        };
        let mut files = self.read_folder(migrations::list).await?;
        files.retain(|number, _| !accepted.contains_key(number));
        if files.is_empty() {
            return Ok(Pending::default());
        }

        let applied = self.known_applied().await;
        let recorded = applied.as_ref().map(Applied::checksums).unwrap_or_default();
        files.retain(|number, _| !recorded.contains_key(number));
        Ok(Pending { files, applied })
    }

    /// Returns the handlers with whose refused versions pending files came. Fails if no deployment could apply them.
    pub(super) async fn holders(&self, pending: &Pending) -> Result<Vec<HandlerName>, Error> {
        let migrations = self.read_folder(Migrations::read).await?;
        if let Some(applied) = &pending.applied {
            migrations.compare(applied)?;
        }

        let files = migrations
            .files()
            .filter(|file| pending.files.contains_key(&file.number()));
        let (names, checksums): (BTreeSet<_>, BTreeSet<_>) =
            files.map(|file| (&file.name, &file.checksum)).unzip();
        let mut refused = self.accepted.refused(&self.settings.name);
        refused.retain(|checksum, file| checksums.contains(checksum) || names.contains(&file.name));
        Ok(refused.into_values().map(|file| file.handler).collect())
    }

    /// Holds the pending files for a handler whose version was refused.
    pub(super) async fn hold_pending(&self, handler: &HandlerName) -> Held {
        let Some(mut known) = self.accepted.checksums(&self.settings.name) else {
            return Held::default();
        };
        let files = self
            .read_folder(|folder| Ok(migrations::readable_files(folder)))
            .await;
        let mut files = files.unwrap_or_default();
        let applied = if let Ok(pending) = self.pending().await {
            let names = BTreeSet::from_iter(pending.files.into_values());
            files.retain(|name, _| names.contains(name));
            pending.applied
        } else {
            // The numbers of an invalid folder say nothing. So each known text stands for one file.
            let applied = self.known_applied().await;
            let mut recorded = applied.as_ref().map(Applied::checksums).unwrap_or_default();
            recorded.append(&mut known);
            let mut texts = BTreeSet::from_iter(recorded.into_values());
            files.retain(|_, checksum| !texts.remove(checksum.as_str()));
            applied
        };

        let mut names = Vec::new();
        self.accepted.update(|document| {
            let refused = document.refused.entry(self.settings.name.clone()).or_default();
            for (name, checksum) in files {
                let held = refused.entry(checksum).or_insert_with(|| RefusedFile {
                    name: name.clone(),
                    handler: handler.clone(),
                });
                names.extend((held.handler == *handler).then_some(name));
            }
        });
        Held {
            names,
            are_pending: applied.is_some(),
        }
    }

    /// Gives held files their present names.
    fn rename_held(&self, migrations: &Migrations, pending: &BTreeMap<i64, String>) {
        self.accepted.update(|document| {
            let refused = document.refused.entry(self.settings.name.clone()).or_default();
            for file in migrations
                .files()
                .filter(|file| pending.contains_key(&file.number()))
            {
                if let Some(held) = refused.get_mut(&file.checksum) {
                    held.name.clone_from(&file.name);
                }
            }
        });
    }

    /// Returns the files of a deployment without the held ones. Fails if it cannot do without those.
    async fn wanted_files(
        &self,
        migrations: &Migrations,
        deployment: &Deployment,
    ) -> Result<Checksums, Error> {
        let database = &self.settings.name;
        // Without the record, nobody knows which of the pending files came with a refused version.
        if let Some(loss) = self.stores.known_loss(MIGRATIONS_FILE).await
            && !self.pending().await?.files.is_empty()
        {
            return Err(Error::Misconfigured(format!(
                "the database `{database}` has pending migrations, but `{MIGRATIONS_FILE}` is lost: {loss}"
            )));
        }

        let mut wanted = migrations.checksums();
        let mut refused = self.accepted.refused(database);
        if refused.is_empty() {
            return Ok(wanted);
        }

        let pending = self.pending().await?.files;
        self.rename_held(migrations, &pending);
        refused.retain(|_, file| deployment.holders.contains(&file.handler));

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
                    wanted.remove(&file.number());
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
        Ok(wanted)
    }

    /// Fails as for a server that is down if another database is in the place of this one. Migrations could destroy it.
    async fn check_identity(&self) -> Result<(), Error> {
        if self.migrations.is_none() {
            return Ok(());
        }
        let name = &self.settings.name;
        match Box::pin(self.stores.database_loss(name)).await {
            Some(loss) => Err(Error::Unreachable(format!(
                "the database `{name}` is lost: {loss}"
            ))),
            None => Ok(()),
        }
    }

    /// Accepts the files of a database without a record: those that it has, or all if it is new.
    async fn adopt(&self, migrations: &Migrations) -> Result<Checksums, Error> {
        let applied = Box::pin(migrations::applied(&self.settings)).await?.checksums();
        let mut checksums = migrations.checksums();
        checksums.retain(|number, _| applied.is_empty() || applied.contains_key(number));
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

    /// Returns `None` if the database does not answer.
    async fn known_applied(&self) -> Option<Applied> {
        let listed = timeout(LIST_TIMEOUT, Box::pin(migrations::applied(&self.settings))).await;
        listed.ok().and_then(Result::ok)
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
