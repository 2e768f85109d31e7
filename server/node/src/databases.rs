//! `Databases`: prepares the databases of a handler before a version of it is deployed.
//!
//! The folder of the migrations is read each time. A server that is down does not keep a node from starting: the first
//! version is deployed without it, and the migrations run as soon as it answers.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cleave_core::atomic_file;
use cleave_core::rejection::Rejection;
use cleave_core::shutdown::Tasks;
use cleave_sql::migrations::Migrations;
use cleave_sql::{Error, Probe};
use futures_util::future::join_all;
use protocol::api::attention::Concern;
use protocol::builtin::settings::DatabaseSettings;
use protocol::{DatabaseName, HandlerName};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::config::Config;

/// Time for all new migrations of a database.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Pause before a server that is down is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The databases of all handlers.
pub(crate) struct Databases {
    databases: BTreeMap<DatabaseName, Arc<Database>>,
    /// Folder with a file for each handler, which has the hash of its last migrated version.
    migrated: PathBuf,
    tasks: Tasks,
}

struct Database {
    settings: DatabaseSettings,
    migrations: Option<PathBuf>,
    probe: Probe,
    /// Held during migrations, because SQLite has no lock for them.
    migrating: Mutex<()>,
    /// True while a task waits for the server.
    is_awaited: AtomicBool,
    /// True once a handler has needed it.
    is_used: AtomicBool,
    /// Why the last migration has failed, until one succeeds.
    failure: parking_lot::Mutex<Option<String>>,
}

impl Databases {
    pub(crate) fn new(config: &Config, data: &Path, settings: Vec<DatabaseSettings>, tasks: Tasks) -> Self {
        let database = |settings: DatabaseSettings| {
            let name = DatabaseName::parse(&settings.name).ok()?;
            let database = Database {
                migrations: config.migrations_folder(&name),
                probe: Probe::new(&settings),
                settings,
                migrating: Mutex::default(),
                is_awaited: AtomicBool::new(false),
                is_used: AtomicBool::new(false),
                failure: Default::default(),
            };
            Some((name, Arc::new(database)))
        };
        Self {
            databases: settings.into_iter().filter_map(database).collect(),
            migrated: data.join("migrated"),
            tasks,
        }
    }

    /// Checks and migrates databases. `is_replacement` is true if the handler has a version that can go on serving.
    pub(crate) async fn prepare(
        &self,
        names: &[DatabaseName],
        is_replacement: bool,
    ) -> Result<(), Rejection> {
        for database in names.iter().filter_map(|name| self.databases.get(name)) {
            match self.migrate_in_task(database).await {
                Ok(()) => {}
                Err(Error::Unreachable(reason)) if !is_replacement || database.migrations.is_none() => {
                    self.migrate_later(database, &reason);
                }
                Err(error) => {
                    let error = error.to_string();
                    let (reason, remedy) = error.split_once("; ").unwrap_or((&error, "correct that"));
                    return Err(Rejection::new(
                        reason,
                        format!("{remedy}; then deploy the handler again"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the problems of the databases that handlers use, and of their migrations.
    pub(crate) async fn concerns(&self) -> impl Iterator<Item = Concern> {
        let concerns = self.databases.values().map(|database| database.concern());
        join_all(concerns).await.into_iter().flatten()
    }

    /// Remembers across restarts that the databases were ready for a version of a handler.
    pub(crate) fn record_migrated(&self, name: &HandlerName, hash: &str) {
        let file = self.migrated.join(name.as_str());
        let written =
            fs::create_dir_all(&self.migrated).and_then(|()| atomic_file::write(&file, hash.as_bytes()));
        if let Err(error) = written {
            tracing::warn!("cannot write `{}`: {error}", file.display());
        }
    }

    /// Returns true if this is the last version of a handler for which the databases were ready.
    pub(crate) fn is_last_migrated(&self, name: &HandlerName, hash: &str) -> bool {
        fs::read_to_string(self.migrated.join(name.as_str())).is_ok_and(|last| last == hash)
    }

    /// Migrates in a task, because a file without a transaction must not stop when its deployment is given up.
    async fn migrate_in_task(&self, database: &Arc<Database>) -> Result<(), Error> {
        let database = Arc::clone(database);
        let migrated = self
            .tasks
            .token()
            .run_until_cancelled_owned(async move { database.migrate().await });
        let outcome = self.tasks.spawn("migrations", migrated).await;
        outcome.ok().flatten().flatten().unwrap_or_else(|| {
            Err(Error::Misconfigured(
                "the migrations were interrupted; see the node's log".to_owned(),
            ))
        })
    }

    fn migrate_later(&self, database: &Arc<Database>, reason: &str) {
        if database.is_awaited.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::warn!("{reason}; statements fail until it answers");
        let database = Arc::clone(database);
        let retry = async move {
            loop {
                sleep(RETRY_PAUSE).await;
                match database.migrate().await {
                    Err(Error::Unreachable(_)) => continue,
                    Err(error) => tracing::error!("{error}"),
                    Ok(()) => tracing::info!("the database `{}` is ready", database.settings.name),
                }
                return database.is_awaited.store(false, Ordering::Relaxed);
            }
        };
        self.tasks
            .spawn("migrations", self.tasks.token().run_until_cancelled_owned(retry));
    }
}

impl Database {
    async fn concern(&self) -> Option<Concern> {
        let name = &self.settings.name;
        if self.is_used.load(Ordering::Relaxed)
            && let Err(error) = Box::pin(self.probe.run(&self.settings)).await
        {
            return Some(Concern::new("database", name, error));
        }
        let text = match self.migrating.try_lock() {
            Ok(_) => format!(
                "{}; correct that, then deploy one of its handlers again",
                self.failure.lock().as_ref()?
            ),
            Err(_) => "running, or waiting for a lock; see the node's log".to_owned(),
        };
        Some(Concern::new("migration", name, text))
    }

    async fn migrate(&self) -> Result<(), Error> {
        let _migrating = self.migrating.lock().await;
        let outcome = self.apply_folder().await;
        *self.failure.lock() = match &outcome {
            // The probe knows if the server has returned.
            Ok(()) | Err(Error::Unreachable(_)) => None,
            Err(error) => Some(error.to_string()),
        };
        self.is_used.store(true, Ordering::Relaxed);
        outcome
    }

    async fn apply_folder(&self) -> Result<(), Error> {
        let name = &self.settings.name;
        let folder = self.migrations.clone();
        let read = spawn_blocking(move || {
            folder.map_or_else(|| Ok(Migrations::default()), |folder| Migrations::read(&folder))
        });
        let read = read.await.unwrap_or_else(|error| Err(error.to_string().into()));
        let migrations =
            read.map_err(|reason| Error::Misconfigured(format!("[database.{name}]: {reason}")))?;
        let applied = timeout(MIGRATION_TIMEOUT, Box::pin(migrations.apply(&self.settings))).await;
        applied.unwrap_or_else(|_| {
            Err(Error::Misconfigured(format!(
                "the migrations of the database `{name}` did not end within {} minutes; end what holds their locks, or apply them by hand",
                MIGRATION_TIMEOUT.as_secs() / 60
            )))
        })
    }
}
