//! `Databases`: prepares the databases of a handler before a version of it is deployed.
//!
//! The folder of the migrations is read each time. A server that is down does not keep a node from starting: the first
//! version is deployed without it, and the migrations run as soon as it answers.

mod accepted;
mod migrations;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cleave_call::rejection::Rejection;
use cleave_common::shutdown::Tasks;
use cleave_config::{Config, DATABASES_FOLDER};
use cleave_handler_sql::{Error, Inspector, Misconfiguration, Probe, System};
use cleave_protocol::api::attention::Concern;
use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_protocol::format::shell_word;
use cleave_protocol::{DatabaseName, HandlerName};
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::handler_files::HandlerFiles;
use crate::handlers::last_good_file;
use crate::stores::{StoreMonitor, WatchedDatabase};
use accepted::Accepted;
pub(crate) use accepted::{
    ComponentStatus, MIGRATED_FOLDER, MIGRATIONS, keep_later_migrations, refused_handlers,
};
pub(crate) use migrations::Cause;
use migrations::Failure;

/// Maximum number of files that a message names.
const NAMES_MAX: usize = 5;
/// Pause before a server that is down is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The remedy for a server that a temporary node or a copy must not use. No deployment changes that.
const START_WITH_ALLOW: &str = "if it may change that database, run the command again with this option";

/// The names of the migration files of a deployment.
#[derive(Debug, Default)]
pub(crate) struct Migrated {
    pub(crate) applied: Vec<String>,
    /// Those that it has left alone.
    pub(crate) pending: Vec<String>,
}

/// The databases of all handlers.
pub(crate) struct Databases {
    databases: parking_lot::RwLock<BTreeMap<DatabaseName, Arc<Database>>>,
    stores: Arc<StoreMonitor>,
    accepted: Arc<Accepted>,
    data: PathBuf,
    tasks: Tasks,
}

struct Database {
    settings: DatabaseSettings,
    migrations: Option<PathBuf>,
    baseline: Option<String>,
    is_dev: bool,
    accepted: Arc<Accepted>,
    stores: Arc<StoreMonitor>,
    probe: Probe,
    /// Held during migrations, because SQLite has no lock for them.
    migrating: Mutex<()>,
    /// The step for which a task waits for the server.
    awaited: parking_lot::Mutex<Option<Step>>,
    /// True once a handler has needed it.
    is_used: AtomicBool,
    /// Why the last migration has failed, until one succeeds.
    failure: parking_lot::Mutex<Option<Failure>>,
}

impl Databases {
    pub(crate) fn new(
        config: &Config,
        data: &Path,
        settings: Vec<DatabaseSettings>,
        stores: &Arc<StoreMonitor>,
        tasks: Tasks,
    ) -> Self {
        let databases = Self {
            databases: Default::default(),
            stores: Arc::clone(stores),
            accepted: Arc::default(),
            data: std::path::absolute(data).unwrap_or_else(|_| data.to_owned()),
            tasks,
        };
        for one in settings {
            databases.insert(config, one);
        }
        databases
    }

    /// Adds the databases that a deployment grants, unless the node has them already.
    pub(crate) async fn add(&self, config: &Config, settings: &[DatabaseSettings]) {
        for one in settings {
            if self.insert(config, one.clone()) || !self.stores.watches(&one.name) {
                let name = DatabaseName::parse(&one.name);
                let has_migrations = name.is_ok_and(|name| config.migrations_folder(&name).is_some());
                Box::pin(self.stores.watch(WatchedDatabase::new(one, has_migrations))).await;
            }
        }
    }

    /// Returns true if the database is new, or has other settings now.
    fn insert(&self, config: &Config, settings: DatabaseSettings) -> bool {
        let Ok(name) = DatabaseName::parse(&settings.name) else {
            return false;
        };
        self.accepted.open_once(&self.data);

        let migrations = config.migrations_folder(&name);
        let baseline = config.migrations_baseline(&name);
        let mut databases = self.databases.write();
        let is_same = |known: &Arc<Database>| {
            known.settings == settings && known.migrations == migrations && known.baseline == baseline
        };
        if databases.get(&name).is_some_and(is_same) {
            return false;
        }

        let database = Database {
            migrations,
            baseline,
            is_dev: config.is_dev,
            accepted: Arc::clone(&self.accepted),
            stores: Arc::clone(&self.stores),
            probe: Probe::new(&settings),
            settings,
            migrating: Mutex::default(),
            awaited: Default::default(),
            is_used: AtomicBool::new(false),
            failure: Default::default(),
        };
        databases.insert(name, Arc::new(database));
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.databases.read().is_empty()
    }

    /// Checks and migrates the databases of a version. `is_replacement` is true if another version can go on serving.
    pub(crate) async fn prepare(
        &self,
        names: &[DatabaseName],
        cause: Cause,
        is_replacement: bool,
    ) -> Result<Migrated, Rejection> {
        let (mut migrating, mut others) = (Vec::new(), Vec::new());
        for database in self.named(names) {
            if Box::pin(database.migrates_for(cause)).await {
                migrating.push(database);
            } else {
                others.push(database);
            }
        }

        // No file runs before all databases are checked. The first one is checked as it migrates.
        for database in migrating.iter().skip(1) {
            self.check_one(database, is_replacement).await?;
        }

        let mut migrated = Migrated::default();
        let mut changes = Vec::new();
        for database in &migrating {
            let (files, outcome) = self.run_in_task(database, Step::Migrate).await;
            if !files.is_empty() {
                changes.push(format!(
                    "{} to the database `{}`",
                    quoted(&files),
                    database.settings.name
                ));
            }
            migrated.applied.extend(files);
            match outcome {
                Ok(()) => {}
                Err(Error::Unreachable(reason)) if database.can_wait(is_replacement) => {
                    self.run_later(database, Step::Migrate, &reason);
                }
                Err(error) => return Err(Box::pin(self.reject(database, &error, &changes)).await),
            }
        }

        for database in &others {
            if is_replacement {
                database.cancel_awaited_migration();
            }
            Box::pin(self.resume(database, &mut migrated)).await;
        }
        Ok(migrated)
    }

    /// Fails if a database would refuse [`Self::prepare`] before its first file. Changes nothing.
    pub(crate) async fn check(
        &self,
        names: &[DatabaseName],
        cause: Cause,
        is_replacement: bool,
    ) -> Result<(), Rejection> {
        for database in self.named(names) {
            if Box::pin(database.migrates_for(cause)).await {
                self.check_one(&database, is_replacement).await?;
            }
        }
        Ok(())
    }

    async fn check_one(&self, database: &Database, is_replacement: bool) -> Result<(), Rejection> {
        match Box::pin(database.pending()).await {
            Err(Error::Unreachable(_)) if database.can_wait(is_replacement) => Ok(()),
            Err(error) => Err(Box::pin(self.reject(database, &error, &[])).await),
            Ok(_) => Ok(()),
        }
    }

    /// Prepares a database for a known component, which serves even if that fails.
    async fn resume(&self, database: &Arc<Database>, migrated: &mut Migrated) {
        let name = &database.settings.name;
        let (files, outcome) = self.run_in_task(database, Step::Resume).await;
        migrated.applied.extend(files);
        match outcome {
            Ok(()) => {
                let pending = database.list_pending().await.unwrap_or_default().files;
                if !pending.is_empty() {
                    tracing::info!(
                        "pending migrations of the database `{name}`: {}",
                        quoted(&pending)
                    );
                }
                migrated.pending.extend(pending);
            }
            Err(Error::Unreachable(reason)) => self.run_later(database, Step::Resume, &reason),
            Err(error) => {
                tracing::warn!("the handlers of the database `{name}` serve as before, but {error}")
            }
        }
    }

    /// `changes` names the files that the deployment has applied before the error.
    async fn reject(&self, database: &Database, error: &Error, changes: &[String]) -> Rejection {
        let mut rejection = to_rejection(error, changes);
        if database.is_withheld() {
            START_WITH_ALLOW.clone_into(&mut rejection.remedy);
        }
        if database.is_dev && matches!(database.list_pending().await, Err(Error::Misconfigured(_))) {
            let reset = match Inspector::new(&database.settings).system() {
                System::Sqlite => format!("delete `{}`", self.data.join(DATABASES_FOLDER).display()),
                System::Postgres => "drop the database and create it again".to_owned(),
            };
            rejection.remedy = format!(
                "{}; to begin with an empty database instead, stop `cleave dev` and {reset}",
                rejection.remedy
            );
        }
        rejection
    }

    /// Remembers the component that a handler has now.
    pub(crate) fn accept(&self, handler: &HandlerName, file_hash: &str) {
        self.accepted.accept(handler, file_hash);
    }

    pub(crate) fn status(
        &self,
        handler: &HandlerName,
        file_hash: &str,
        version_hash: &str,
    ) -> ComponentStatus {
        self.accepted.status(handler, file_hash, version_hash)
    }

    /// Returns true if this is the accepted component of a handler, or an earlier one.
    pub(crate) fn was_accepted(&self, handler: &HandlerName, file_hash: &str) -> bool {
        self.accepted.knows(handler, file_hash)
    }

    /// Remembers a refused file that stays in the handlers directory, because a start would take it for a new component.
    pub(crate) fn set_refused_file(&self, handler: &HandlerName, file_hash: &str) {
        self.accepted.set_refused_file(handler, file_hash);
    }

    /// Remembers that a component was refused or rolled back, so that deploying the current one applies none of its files.
    pub(crate) async fn note_refusal(&self, names: &[DatabaseName]) {
        for database in &self.named(names) {
            if database.may_have_pending().await {
                self.accepted.set_refusal(&database.settings.name);
                database.cancel_awaited_migration();
            }
        }
    }

    /// Returns the problems of the databases and their migrations. `users` has the handlers of each one.
    pub(crate) async fn concerns(&self, users: &BTreeMap<DatabaseName, Vec<HandlerName>>) -> Vec<Concern> {
        let databases = self.databases.read().clone();
        let mut concerns = Vec::new();
        for (name, database) in &databases {
            concerns.push(self.concern(database, users.get(name).map_or(&[], Vec::as_slice)));
        }
        join_all(concerns).await.into_iter().flatten().collect()
    }

    async fn concern(&self, database: &Database, users: &[HandlerName]) -> Option<Concern> {
        let name = &database.settings.name;
        if database.is_used.load(Ordering::Relaxed)
            && let Err(error) = Box::pin(database.probe.run(&database.settings)).await
        {
            return Some(Concern::new("database", name, error));
        }
        if database.migrating.try_lock().is_err() {
            let text = "running, or waiting for a lock; see the node's log";
            return Some(Concern::new("migration", name, text));
        }

        let pending = self.describe_pending(database, users).await;
        let failure = database.failure.lock().clone();
        let text = match (failure.map(|failure| failure.reason), pending) {
            (None, pending) => pending?,
            (Some(failure), Some(pending)) if failure != pending => format!("{failure}; {pending}"),
            (Some(failure), _) if database.is_withheld() => format!("{failure}; {START_WITH_ALLOW}"),
            (Some(failure), _) => format!("{failure}; correct that, then deploy one of its handlers again"),
        };
        Some(Concern::new("migration", name, text))
    }

    /// Names the pending files with the command that applies them, or says why the folder cannot be used.
    async fn describe_pending(&self, database: &Database, users: &[HandlerName]) -> Option<String> {
        let user = users.first()?;
        let pending = match database.list_pending().await {
            Ok(pending) if !pending.files.is_empty() => pending,
            // The probe reports a server that is down.
            Ok(_) | Err(Error::Unreachable(_)) => return None,
            Err(error) => return Some(error.to_string()),
        };

        let copy = last_good_file(&self.data, user);
        let component = copy.unwrap_or_else(|| HandlerFiles::read(&self.data).path(user));
        let deploy = format!("cleave deploy {}", shell_word(&component.to_string_lossy()));
        let files = quoted(&pending.files);
        let (verb, them) = if pending.files.len() == 1 { ("is", "it") } else { ("are", "them") };
        let request = format!("apply {them} to the current version with `{deploy} --migrate`");
        Some(if database.has_undone(&pending) {
            format!(
                "{files} {verb} pending, because the database was restored or lost; load a newer dump, deploy a new \
                 version, or {request}"
            )
        } else if database.may_be_unwanted(&pending) {
            format!(
                "{files} {verb} pending after a refusal, a rollback or a restore; remove {them}, deploy a new version, or {request}"
            )
        } else {
            format!("{files} {verb} pending; apply {them} with `{deploy}`")
        })
    }

    fn named(&self, names: &[DatabaseName]) -> Vec<Arc<Database>> {
        let all = self.databases.read();
        names.iter().filter_map(|name| all.get(name).cloned()).collect()
    }

    /// Works in a task, because a file without a transaction must not stop when its deployment is given up. Returns the
    /// applied files with the outcome.
    async fn run_in_task(&self, database: &Arc<Database>, step: Step) -> (Vec<String>, Result<(), Error>) {
        let files = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let own_files = Arc::clone(&files);
        let database = Arc::clone(database);
        let work = async move {
            let on_applied = |name: &str| own_files.lock().push(name.to_owned());
            step.run(&database, &on_applied).await
        };

        let work = self.tasks.token().run_until_cancelled_owned(work);
        let outcome = self.tasks.spawn("migrations", work).await;
        let outcome = outcome.ok().flatten().flatten().unwrap_or_else(|| {
            Err(Misconfiguration::new("the migrations were interrupted", "see the node's log").into())
        });
        (std::mem::take(&mut *files.lock()), outcome)
    }

    /// Repeats a step until the server answers.
    fn run_later(&self, database: &Arc<Database>, step: Step, reason: &str) {
        {
            let mut awaited = database.awaited.lock();
            let before = *awaited;
            *awaited = before.max(Some(step));
            if before.is_some() {
                return;
            }
        }

        tracing::warn!("{reason}; its handlers serve without it meanwhile");
        let database = Arc::clone(database);
        let retry = async move {
            loop {
                sleep(RETRY_PAUSE).await;
                let Some(step) = *database.awaited.lock() else {
                    return;
                };
                match step.run(&database, &|_| {}).await {
                    Err(Error::Unreachable(_)) => continue,
                    Err(error) => tracing::error!("{error}"),
                    Ok(()) => tracing::info!("the database `{}` is ready", database.settings.name),
                }
                if database
                    .awaited
                    .lock()
                    .take_if(|awaited| *awaited == step)
                    .is_some()
                {
                    return;
                }
            }
        };
        self.tasks
            .spawn("migrations", self.tasks.token().run_until_cancelled_owned(retry));
    }
}

impl Database {
    /// Returns true if the node is isolated from its server, and so has no URL for it.
    fn is_withheld(&self) -> bool {
        self.settings.address.is_empty()
    }

    /// Returns true if a version is deployed although the server is down.
    fn can_wait(&self, is_replacement: bool) -> bool {
        !is_replacement || self.migrations.is_none()
    }

    /// Keeps the return of a server from applying the files of a version that has been refused or rolled back meanwhile.
    fn cancel_awaited_migration(&self) {
        if let Some(step) = self.awaited.lock().as_mut() {
            *step = Step::Resume;
        }
    }
}

/// What a version needs of a database. The later one includes the earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Resume,
    Migrate,
}

impl Step {
    fn run<'a>(
        self,
        database: &'a Database,
        on_applied: &'a (dyn Fn(&str) + Sync),
    ) -> BoxFuture<'a, Result<(), Error>> {
        match self {
            Self::Resume => Box::pin(database.resume(on_applied)),
            Self::Migrate => Box::pin(database.migrate(on_applied)),
        }
    }
}

fn to_rejection(error: &Error, changes: &[String]) -> Rejection {
    let Misconfiguration { reason, remedy } = match error {
        Error::Misconfigured(cause) => cause.clone(),
        other => other.to_string().into(),
    };
    let remedy = remedy.as_deref().unwrap_or("correct that");
    let remedy = format!("{remedy}; then deploy the handler again");
    if changes.is_empty() {
        return Rejection::new(reason, remedy);
    }
    Rejection::new(
        format!(
            "{reason}; this deployment has already applied {}",
            changes.join(", and ")
        ),
        remedy,
    )
}

fn quoted(files: &[String]) -> String {
    let names: Vec<String> = files
        .iter()
        .take(NAMES_MAX)
        .map(|name| format!("`{name}`"))
        .collect();
    match files.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
