//! `Databases`: prepares the databases of a handler before a version of it is deployed.
//!
//! The folder of the migrations is read each time. A server that is down does not keep a node from starting: the first
//! version is deployed without it, and the migrations run as soon as it answers. The same holds for a database that is lost
//! or exchanged, until it is back or its loss is accepted.

mod accepted;
mod migrations;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cleave_call::rejection::Rejection;
use cleave_common::shutdown::Tasks;
use cleave_handler_sql::{Error, Probe};
use cleave_protocol::api::attention::Concern;
use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_protocol::format::shell_word;
use cleave_protocol::{DatabaseName, HandlerName};
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::config::Config;
use crate::handler_files::HandlerFiles;
use crate::stores::StoreMonitor;
use accepted::{Accepted, Component};
pub(crate) use accepted::{
    ComponentStatus, MIGRATED_FOLDER, MIGRATIONS_FILE, Migrated, keep_held_migrations,
};
pub(crate) use migrations::Deployment;

/// Maximum number of files that a message names.
const NAMES_MAX: usize = 20;
/// Pause before a server that is down is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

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
    accepted: Arc<Accepted>,
    stores: Arc<StoreMonitor>,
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
                Box::pin(self.stores.watch(one)).await;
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
        let mut databases = self.databases.write();
        let known = databases.get(&name);
        if known.is_some_and(|known| known.settings == settings && known.migrations == migrations) {
            return false;
        }

        let database = Database {
            migrations,
            accepted: Arc::clone(&self.accepted),
            stores: Arc::clone(&self.stores),
            probe: Probe::new(&settings),
            settings,
            migrating: Mutex::default(),
            is_awaited: AtomicBool::new(false),
            is_used: AtomicBool::new(false),
            failure: Default::default(),
        };
        databases.insert(name, Arc::new(database));
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.databases.read().is_empty()
    }

    /// Checks databases, and applies the migrations of a deployment. Returns these.
    pub(crate) async fn deploy(
        &self,
        names: &[DatabaseName],
        deployment: &Deployment,
    ) -> Result<Migrated, Rejection> {
        let databases = self.named(names);
        // No file runs before all databases are checked. The first one is checked as it migrates.
        for database in databases.iter().skip(1) {
            let own_database = Arc::clone(database);
            let own_deployment = deployment.clone();
            let checked = async move { own_database.check_deployed(&own_deployment).await };
            match self.migrate_in_task(Box::pin(checked)).await {
                Err(Error::Unreachable(_)) if database.can_wait(deployment) => {}
                checked => checked.map_err(|error| to_rejection(&error, &[]))?,
            }
        }

        let mut migrated = Migrated::new();
        let mut changes = Vec::new();
        for database in &databases {
            let own_database = Arc::clone(database);
            let own_deployment = deployment.clone();
            let files = Arc::new(parking_lot::Mutex::new(Vec::new()));
            let own_files = Arc::clone(&files);
            let on_applied = move |name: &str| own_files.lock().push(name.to_owned());
            let applied = async move { own_database.apply_deployed(&own_deployment, &on_applied).await };
            let outcome = self.migrate_in_task(Box::pin(applied)).await;

            let files = std::mem::take(&mut *files.lock());
            if !files.is_empty() {
                changes.push(format!(
                    "{} to the database `{}`",
                    quoted(&files),
                    database.settings.name
                ));
            }
            match outcome {
                Ok(checksums) => {
                    migrated.insert(database.settings.name.clone(), checksums);
                }
                Err(Error::Unreachable(reason)) if database.can_wait(deployment) => {
                    self.migrate_later(database, &reason);
                }
                Err(error) => return Err(to_rejection(&error, &changes)),
            }
        }
        Ok(migrated)
    }

    /// Prepares databases for an accepted version, which serves even if that fails.
    pub(crate) async fn resume(&self, names: &[DatabaseName], handler: &HandlerName) {
        for database in &self.named(names) {
            let own_database = Arc::clone(database);
            let applied = async move { own_database.apply_accepted().await };
            match self.migrate_in_task(Box::pin(applied)).await {
                Ok(()) => {
                    if let Some(pending) = self
                        .describe_pending(database, std::slice::from_ref(handler))
                        .await
                    {
                        tracing::info!(
                            "migrations of the database `{}`: {pending}",
                            database.settings.name
                        );
                    }
                }
                Err(Error::Unreachable(reason)) => self.migrate_later(database, &reason),
                Err(error) => tracing::warn!(%handler, "`{handler}` serves as before, but {error}"),
            }
        }
    }

    /// Stores a component with its migrations. Its later starts apply no others.
    pub(crate) fn accept(&self, handler: &HandlerName, file_hash: &str, migrated: Migrated) {
        self.accepted.update(|document| {
            document
                .handlers
                .insert(handler.clone(), Component::File(file_hash.to_owned()));
            document.remember(handler, file_hash);
            document
                .incompatible
                .retain(|name, hash| name != handler || hash != file_hash);
            document.databases.extend(migrated);
        });
    }

    /// Adds the files that other deployments have got accepted since these ran.
    pub(crate) fn with_accepted(&self, mut migrated: Migrated) -> Migrated {
        for (database, checksums) in &mut migrated {
            checksums.extend(self.accepted.checksums(database).unwrap_or_default());
        }
        migrated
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

    /// Remembers a file that does not fit its callers, because a start has no other version to compare it with.
    pub(crate) fn set_incompatible(&self, handler: &HandlerName, file_hash: &str) {
        self.accepted.update(|document| {
            document
                .incompatible
                .insert(handler.clone(), file_hash.to_owned());
        });
    }

    pub(crate) async fn has_pending(&self, names: &[DatabaseName]) -> bool {
        for database in &self.named(names) {
            if Box::pin(database.pending())
                .await
                .is_ok_and(|pending| !pending.files.is_empty())
            {
                return true;
            }
        }
        false
    }

    /// Holds the pending migrations for a handler whose version is refused, and names them in the rejection.
    pub(crate) async fn refuse(
        &self,
        names: &[DatabaseName],
        handler: &HandlerName,
        rejection: Rejection,
    ) -> Rejection {
        let mut pending = Vec::new();
        let mut unknown = Vec::new();
        for database in &self.named(names) {
            let held = Box::pin(database.hold_pending(handler)).await;
            let files = if held.are_pending { &mut pending } else { &mut unknown };
            files.extend(held.names);
        }
        if pending.is_empty() && unknown.is_empty() {
            return rejection;
        }

        let lists = [
            (!pending.is_empty()).then(|| quoted(&pending)),
            (!unknown.is_empty()).then(|| describe_unknown(&unknown)),
        ];
        let remedy = format!(
            "{}; the next new version of `{handler}` applies what is still pending: {}",
            rejection.remedy,
            Vec::from_iter(lists.into_iter().flatten()).join("; ")
        );
        Rejection::new(rejection.reason, remedy)
    }

    /// Names the migrations that are held for refused versions.
    pub(crate) fn warnings(&self, names: &[DatabaseName]) -> Vec<String> {
        let mut warnings = Vec::new();
        for database in &self.named(names) {
            let Some(folder) = &database.migrations else {
                continue;
            };
            for file in self.accepted.refused(&database.settings.name).into_values() {
                if folder.join(&file.name).exists() {
                    warnings.push(format!(
                        "the migration `{}` waits for `{}`, whose new version was refused",
                        file.name, file.handler
                    ));
                }
            }
        }
        warnings.sort();
        warnings.dedup();
        warnings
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

        let failure = database.failure.lock().clone();
        let text = match (failure, self.describe_pending(database, users).await) {
            (None, pending) => pending?,
            (Some(failure), Some(pending)) if failure != pending => format!("{failure}; {pending}"),
            (Some(failure), _) => format!("{failure}; correct that, then deploy one of its handlers again"),
        };
        Some(Concern::new("migration", name, text))
    }

    /// Names the pending files with the command that applies them, or says why the folder cannot be used.
    async fn describe_pending(&self, database: &Database, users: &[HandlerName]) -> Option<String> {
        let first_user = users.first()?;
        let pending = match Box::pin(database.pending()).await {
            Ok(pending) if pending.files.is_empty() => return None,
            Ok(pending) => pending,
            Err(error) => return Some(error.to_string()),
        };
        let names = Vec::from_iter(pending.files.values().cloned());
        let holders = match database.holders(&pending).await {
            Ok(_) if pending.applied.is_none() => return Some(describe_unknown(&names)),
            Ok(holders) => holders,
            Err(error) => return Some(error.to_string()),
        };

        let handler_files = HandlerFiles::read(&self.data);
        let component = |handler: &HandlerName| handler_files.path(handler);
        let command = |handler: &HandlerName| {
            format!(
                "`cleave deploy {}`",
                shell_word(&component(handler).to_string_lossy())
            )
        };
        let holder = holders.into_iter().find(|handler| component(handler).exists());
        let files = quoted(&names);
        let (verb, them) = if names.len() == 1 { ("is", "it") } else { ("are", "them") };
        Some(match holder {
            None => format!(
                "{files} {verb} pending; apply {them} with {}",
                command(first_user)
            ),
            Some(handler) => format!(
                "{files} {verb} pending, and a version of `{handler}` was refused; remove {them}, or apply {them} \
                 with `cleave deploy FILE --name {handler}` of the new version; for the former version, add a comment to \
                 {them} and run {}",
                command(&handler)
            ),
        })
    }

    fn named(&self, names: &[DatabaseName]) -> Vec<Arc<Database>> {
        let all = self.databases.read();
        names.iter().filter_map(|name| all.get(name).cloned()).collect()
    }

    /// Migrates in a task, because a file without a transaction must not stop when its deployment is given up.
    async fn migrate_in_task<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, Result<T, Error>>,
    ) -> Result<T, Error> {
        let migrated = self.tasks.token().run_until_cancelled_owned(work);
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
        tracing::warn!("{reason}; its migrations wait for that");
        let database = Arc::clone(database);
        let retry = async move {
            loop {
                sleep(RETRY_PAUSE).await;
                match database.apply_accepted().await {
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

/// `changes` names the files that the deployment has applied before the error.
fn to_rejection(error: &Error, changes: &[String]) -> Rejection {
    let error = error.to_string();
    let (reason, remedy) = error.split_once("; ").unwrap_or((&error, "correct that"));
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

fn describe_unknown(files: &[String]) -> String {
    format!(
        "it is not known whether the database has {}, because it does not respond",
        quoted(files)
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
