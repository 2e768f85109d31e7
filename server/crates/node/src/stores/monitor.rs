//! `StoreMonitor`: compares the ids of all stores with the [`Registry`] while home runs.
//!
//! It asks at the start and the end, regularly, and for each list of what needs attention. Traces and log lines have no
//! id: they expire anyway, and deleting their files is a way to make room. Neither has any store of `cleave dev`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_api::ApiError;
use cleave_broker::queue::{QueueStore, Queues};
use cleave_common::{api_cpu, document};
use cleave_config::DATA_FOLDERS;
use cleave_protocol::api::attention::Concern;
use cleave_queue_engines::StoreId;
use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::database_id::store_name;
use super::registry::{
    CLUSTER, Entry, Found, Loss, Observation, Place, QUEUE_FILE, Registry, SHARED_STORES, STORES,
};
use super::{WatchedDatabase, document_id, folder_id};
use crate::backup::OBJECTS;
use crate::documents;

/// Pause between two regular checks.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same for the databases of handlers, each of which needs a new connection.
const DATABASE_INTERVAL: Duration = Duration::from_secs(60);

/// Why the stores are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// Nothing has the databases of the handlers open yet, so a missing file can be replaced.
    Start,
    Regular,
    /// Somebody waits for the result.
    Request,
    /// No more messages are sent. So a server that has none can leave the configuration.
    Shutdown,
}

impl Occasion {
    /// Returns the time that servers have.
    fn timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::Regular => 15,
            Self::Start | Self::Request => 2,
            Self::Shutdown => 5,
        })
    }
}

pub(crate) struct StoreMonitor {
    data: PathBuf,
    queues: Queues,
    databases: parking_lot::Mutex<Vec<Arc<WatchedDatabase>>>,
    is_dev: bool,
    state: Mutex<State>,
}

struct State {
    registry: Registry,
    /// The content of the file, once this process has written it.
    written: Option<Registry>,
    /// For each store, the start of the newest check that it has answered, or the time at which its loss was accepted.
    /// Answers to earlier checks are outdated.
    known_at: HashMap<String, Instant>,
}

impl StoreMonitor {
    pub(super) fn new(
        data: &Path,
        registry: Registry,
        queues: Queues,
        databases: Vec<WatchedDatabase>,
        is_dev: bool,
    ) -> Arc<Self> {
        let state = State {
            registry,
            written: None,
            known_at: HashMap::new(),
        };
        Arc::new(Self {
            data: data.to_owned(),
            queues,
            databases: parking_lot::Mutex::new(databases.into_iter().map(Arc::new).collect()),
            is_dev,
            state: Mutex::new(state),
        })
    }

    fn databases(&self) -> Vec<Arc<WatchedDatabase>> {
        self.databases.lock().clone()
    }

    /// Returns true if this database of handlers is checked.
    pub(crate) fn watches(&self, database: &str) -> bool {
        self.databases
            .lock()
            .iter()
            .any(|one| one.inspector.name() == database)
    }

    /// Checks a database from now on.
    pub(crate) async fn watch(self: &Arc<Self>, database: WatchedDatabase) {
        {
            let mut databases = self.databases.lock();
            databases.retain(|one| one.name() != database.name());
            databases.push(Arc::new(database));
        }
        self.check(Occasion::Request).await;
    }

    /// Gives a migrated database its id, unless it has one, before a handler writes to it.
    pub(crate) async fn refresh_database(self: &Arc<Self>, database: &str) {
        let name = store_name(database);
        let has_id = self
            .state
            .lock()
            .await
            .registry
            .entry(&name)
            .is_some_and(Entry::has_id);
        if !has_id {
            self.check(Occasion::Request).await;
        }
    }

    /// Makes the first check. Returns true if `queue.db` is not the remembered file.
    pub(super) async fn start(self: &Arc<Self>) -> bool {
        let (losses, left) = tokio::join!(self.check(Occasion::Start), self.left_behind());
        left.iter().for_each(|concern| tracing::warn!("{concern}"));
        losses.iter().any(|loss| loss.name == QUEUE_FILE)
    }

    /// Checks regularly, and when a move changes the engines.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changed = self.queues.stores_changed();
        loop {
            let _ = timeout(INTERVAL, changed).await;
            changed = self.queues.stores_changed();
            self.check(Occasion::Regular).await;
        }
    }

    /// Returns the lost stores, the messages in unused ones, and the stuck checkpoints of handlers' databases.
    pub(super) async fn concerns(self: &Arc<Self>) -> Vec<Concern> {
        let (mut all, left) = tokio::join!(self.check(Occasion::Request), self.left_behind());
        all.extend(left);
        for database in self.databases() {
            let problem = database.inspector.checkpoint_problem().await;
            all.extend(problem.map(|text| Concern::new("database", database.inspector.name(), text)));
        }
        all
    }

    /// Accepts the loss of a store, and remembers the one in its place.
    pub(crate) async fn accept(self: &Arc<Self>, name: String) -> Result<(), ApiError> {
        self.check(Occasion::Request).await;
        let monitor = Arc::clone(self);
        let accepted = api_cpu::spawn_blocking(move || monitor.forget(&name)).await;
        accepted.map_err(|error| ApiError::internal(&error))??;
        self.check(Occasion::Request).await;
        Ok(())
    }

    /// Asks all stores, and returns the losses.
    pub(crate) async fn check(self: &Arc<Self>, occasion: Occasion) -> Vec<Concern> {
        let begun = Instant::now();
        let (known, known_at) = {
            let state = self.state.lock().await;
            (state.registry.clone(), state.known_at.clone())
        };
        let engines = join_all(
            self.queues
                .stores()
                .into_iter()
                .map(|store| self.observe_engine(store, &known, occasion)),
        );
        let watched = if self.is_dev { Vec::new() } else { self.databases() };
        let databases = join_all(
            watched
                .iter()
                .map(|one| observe_database(one, &known, &known_at, occasion)),
        );
        let (mut all, databases) = tokio::join!(engines, databases);
        all.extend(databases);

        let monitor = Arc::clone(self);
        let recorded = api_cpu::spawn_blocking(move || monitor.record(all, begun, occasion)).await;
        recorded.unwrap_or_else(|_| describe_losses(&known))
    }

    /// A database that does not answer needs attention by itself.
    async fn left_behind(&self) -> Vec<Concern> {
        let found = timeout(Occasion::Request.timeout(), self.queues.left_behind()).await;
        found.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn observe_engine(&self, store: QueueStore, known: &Registry, occasion: Occasion) -> Observation {
        let id = timeout(occasion.timeout(), store.id())
            .await
            .ok()
            .and_then(Result::ok);
        if let (None, Some(file), Some(id)) = (&store.server, self.queues.file().cloned(), id.clone()) {
            let check = api_cpu::spawn_blocking(move || {
                file.check_id(id.as_str())
                    .map_or(Found::Id(id), |_| Found::NoFile)
            });
            return Observation {
                name: QUEUE_FILE.to_owned(),
                place: Place::queue_file(),
                found: check.await.unwrap_or(Found::NoAnswer),
            };
        }

        if let Some(id) = &id {
            self.queues.remember_queues(&store, id).await;
        }

        let may_have_data = if store.server.is_none() {
            true
        } else if occasion == Occasion::Shutdown && id.is_some() {
            !matches!(
                timeout(occasion.timeout(), store.has_messages()).await,
                Ok(Ok(false))
            )
        } else {
            !store.queues.is_empty()
        };
        let name = store.server.clone().unwrap_or_else(|| CLUSTER.to_owned());
        // A server can lose its persistence together with its data.
        let is_lost = |id: &StoreId| {
            known
                .entry(&name)
                .is_some_and(|entry| entry.is_persistent && entry.id != *id)
        };
        let found = match &id {
            None => Found::NoAnswer,
            Some(id) if store.is_volatile() && !is_lost(id) => Found::Unwatched,
            Some(id) => Found::Id(id.clone()),
        };
        Observation {
            name,
            place: Place::QueueServer { may_have_data },
            found,
        }
    }

    /// Returns what is in the place of the folders and the documents. Blocks.
    fn observe_files(&self, known: &Registry) -> Vec<Observation> {
        let folders = [OBJECTS, DATA_FOLDERS].map(|name| Observation {
            name: name.to_owned(),
            place: Place::Folder,
            found: folder_id::find(&self.data.join(name), known.entry(name)).unwrap_or(Found::NoAnswer),
        });
        let declarations = documents::all().map(|document| document.declaration());
        let documents = declarations.filter(|one| one.has_id).map(|one| Observation {
            name: one.name.to_owned(),
            place: Place::Document,
            found: document_id::read(&self.data.join(one.name)).unwrap_or(Found::NoAnswer),
        });
        folders.into_iter().chain(documents).collect()
    }

    /// Updates the registry and its file. Returns the losses. Blocks.
    fn record(&self, mut all: Vec<Observation>, begun: Instant, occasion: Occasion) -> Vec<Concern> {
        let mut state = self.state.blocking_lock();
        let before = describe_losses(&state.registry);
        for seen in all.iter_mut().filter(|seen| seen.found != Found::NoAnswer) {
            let newest = state.known_at.entry(seen.name.clone()).or_insert(begun);
            if *newest > begun {
                seen.found = Found::NoAnswer;
            } else {
                *newest = begun;
            }
        }

        if self.is_dev {
            state.registry = Registry::default();
        } else {
            all.extend(self.observe_files(&state.registry));
            state.registry.update(&all);
        }
        let mut losses = describe_losses(&state.registry);
        for loss in losses
            .iter()
            .filter(|loss| occasion == Occasion::Start || !before.contains(loss))
        {
            tracing::warn!("{loss}");
        }

        // A node must run although its disk is full. The next check tries again.
        if state.written.as_ref() != Some(&state.registry) {
            match self.write(&state.registry) {
                Ok(()) => state.written = Some(state.registry.clone()),
                Err(error) => losses.push(Concern::new("store", "identity", error.to_string())),
            }
        }
        losses
    }

    /// Removes a lost store from the registry and its file. Blocks.
    fn forget(&self, name: &str) -> Result<(), ApiError> {
        let mut state = self.state.blocking_lock();
        let loss = state.registry.losses().find(|(entry, _)| entry.name == name);
        let Some((_, loss)) = loss else {
            return Err(ApiError::not_found(format!(
                "no store `{name}` is lost; `cleave status` names those that are"
            )));
        };
        if loss == Loss::Missing {
            return Err(ApiError::restart_required(format!(
                "the node has no file in the place of `{name}`; restart it, then accept the loss"
            )));
        }

        let mut registry = state.registry.clone();
        registry.accept(name);
        self.write(&registry)
            .map_err(|error| ApiError::store_unavailable(error.to_string()))?;
        state.written = Some(registry.clone());
        state.registry = registry;
        state.known_at.insert(name.to_owned(), Instant::now());
        tracing::info!("the loss of the store `{name}` is accepted");
        Ok(())
    }

    fn write(&self, registry: &Registry) -> Result<(), document::Error> {
        if self.queues.file().is_none() {
            SHARED_STORES.write(&self.data, registry)?;
        }
        STORES.write(&self.data, registry)
    }
}

async fn observe_database(
    database: &WatchedDatabase,
    known: &Registry,
    known_at: &HashMap<String, Instant>,
    occasion: Occasion,
) -> Observation {
    let name = database.name();
    let place = database.place();
    if occasion == Occasion::Regular
        && known_at
            .get(&name)
            .is_some_and(|at| at.elapsed() < DATABASE_INTERVAL)
    {
        let found = Found::NoAnswer;
        return Observation { name, place, found };
    }

    let finding = async {
        if occasion == Occasion::Start {
            database.inspector.create_missing_file().await?;
        }
        Box::pin(database.find(known.entry(&name), occasion.timeout())).await
    };
    let found = finding.await.unwrap_or_else(|error| {
        tracing::debug!(%error, "the id of `{name}` cannot be read");
        Found::NoAnswer
    });
    Observation { name, place, found }
}

fn describe_losses(registry: &Registry) -> Vec<Concern> {
    registry
        .losses()
        .map(|(entry, loss)| Concern::new("store", &entry.name, entry.explain(loss)))
        .collect()
}
