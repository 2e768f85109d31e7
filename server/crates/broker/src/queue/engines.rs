//! `Engines`: the connected engines, selected by the name of a queue or topic.
//!
//! Queues with the same address share a connection. A topic is on the engine of the queues that subscribe to it. If the
//! configuration needs a feature that an engine lacks, opening fails and names the key.
//!
//! Only the server of the default engine must be there at the start. `deferred` connects to the others later.
//!
//! The database with the state of the handlers is always open ([`HomeEngine`]).

mod connected;
mod deferred;
mod features;
mod plan;
mod routes;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::QueueName;
use cleave_protocol::format::plural;
use cleave_queue_engines::{Engine, EngineKind, EngineOptions, Error, Guarantee, StoreId};
use futures_util::future::join_all;
use tokio::sync::watch;

use super::engine_address::{EngineAddress, EngineUrl};
use super::home_engine::{HomeEngine, HomeStorage};
use super::moves::{MOVES_FILE, MoveRecord};
use super::schedule::Destination;
use super::settings::QueueSettings;

pub(super) use connected::ConnectedEngine;
pub(super) use features::check_queue;
pub(super) use routes::{MoveProblem, OldRoute, Routes};

use deferred::DeferredEngine;
use plan::{EnginePlan, options_without_topics};

/// Time that the start of the node waits for a server that does not have to be there.
const OPTIONAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });

/// Reason why an engine cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A setting cannot be applied.
    #[error("`{key}` in cleave.toml: {reason}")]
    Setting {
        key: String,
        /// Reason and remedy, without secrets.
        reason: String,
    },
    /// A queue was moved, and one of its engines cannot be used.
    #[error(
        "an engine of the moved queue `{queue}`: {reason}; to give its messages up, delete its entry in `{}` in the data \
         directory",
        MOVES_FILE
    )]
    Moved {
        queue: QueueName,
        /// Reason and remedy, without secrets.
        reason: String,
    },
    /// The file that records the moves cannot be read.
    #[error(transparent)]
    Document(#[from] cleave_common::document::Error),
    /// The recorded moves cannot be applied.
    #[error("`{}`: {reason}", file.display())]
    Moves { file: PathBuf, reason: String },
    /// The node was alone before, and its messages cannot move to the database of its new cluster.
    #[error(
        "`{}` has {}, which cannot move to the database of [store]; start once without [store] until they are processed, \
         or delete them with `cleave queue purge`",
        file.display(),
        plural(*messages, "message", "messages")
    )]
    FormerMessages { file: PathBuf, messages: u64 },
    /// The state of a node that was alone before cannot be read.
    #[error("the state of the handlers cannot move to the database of [store]: {0}")]
    FormerState(String),
    /// The database with the state of the handlers cannot be used.
    #[error(transparent)]
    Database(#[from] Error),
}

/// All engines of a node.
#[derive(Debug)]
pub(super) struct Engines {
    routes: watch::Sender<Arc<Routes>>,
    tasks: Tasks,
    /// The engine that also has the state of the handlers.
    home: HomeEngine,
}

impl Engines {
    /// Opens all engines that the settings and the moves name. `storage` is the database with the state of the handlers.
    /// Its tasks run in `tasks`.
    pub(super) async fn open(
        storage: HomeStorage<'_>,
        settings: &QueueSettings,
        moves: &BTreeMap<QueueName, MoveRecord>,
        clock: &Clock,
        tasks: &Tasks,
    ) -> Result<Self, OpenError> {
        let plan = Arc::new(EnginePlan::new(settings, moves)?);
        let home = HomeEngine::open(storage, plan.home_options(&settings.options), clock, tasks).await?;
        let mut engines = Vec::new();
        let opened = connect_all(&plan, settings, &home, tasks, &mut engines).await;
        let checked = opened.and_then(|()| {
            let routes = to_routes(&plan, moves, &engines);
            features::check(settings, |destination| guarantee(&routes, destination))?;
            Ok(routes)
        });
        match checked {
            Ok(routes) => Ok(Self {
                routes: watch::Sender::new(Arc::new(routes)),
                tasks: tasks.clone(),
                home,
            }),
            Err(error) => {
                close_servers(&engines).await;
                home.close().await;
                Err(error)
            }
        }
    }

    /// Returns the engine that also has the state of the handlers.
    pub(super) fn home(&self) -> &HomeEngine {
        &self.home
    }

    /// Returns which engine has which queue. Keep the result while a message is sent, so that a move does not miss it.
    pub(super) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.routes.borrow())
    }

    /// Returns the routes and their changes.
    pub(super) fn watch(&self) -> watch::Receiver<Arc<Routes>> {
        self.routes.subscribe()
    }

    /// Returns the engine with this address. Connects to it if necessary, with the settings of all queues. The error has
    /// no secrets.
    pub(super) async fn connect(
        &self,
        address: &EngineAddress,
        settings: &QueueSettings,
    ) -> Result<Arc<ConnectedEngine>, String> {
        let url = address.resolve()?;
        let routes = self.routes();
        let place = |url: &Option<EngineUrl>| url.as_ref().map(EngineUrl::place);
        // A second connection would apply its limits to the queues of the first one.
        if let Some(known) = routes
            .engines()
            .iter()
            .find(|known| place(&known.url) == place(&url))
        {
            if known.url != url {
                tracing::warn!(
                    "the node is already connected to {}, and keeps its password and limits; change them in cleave.toml",
                    known.guarantee().address
                );
            }
            return match known.problem().filter(|_| !known.is_known()) {
                Some(problem) => Err(problem),
                None => Ok(Arc::clone(known)),
            };
        }

        // Other moves wait until nobody uses their former routes.
        drop(routes);
        let engine: Arc<dyn Engine> = match &url {
            Some(url) => {
                let options = options_without_topics(&settings.options, |_| false);
                let connected = connect(url, options, settings).await;
                connected.map_err(|error| error.describe(&url.server()))?
            }
            None => self.home.engine(),
        };
        Ok(Arc::new(ConnectedEngine::new(engine, url)))
    }

    /// Gives a queue to another engine. Returns the routes before, which operations can still use.
    pub(super) fn switch(&self, queue: &QueueName, target: &Arc<ConnectedEngine>) -> Arc<Routes> {
        let before = self.routes();
        self.replace(|routes| {
            let source = Arc::clone(routes.of_queue(queue));
            let old = match routes.old_route(queue) {
                Some(running) => running.reversed(source),
                None => OldRoute::new(queue.clone(), source, true),
            };
            if !routes.engines.iter().any(|known| Arc::ptr_eq(known, target)) {
                routes.engines.push(Arc::clone(target));
            }
            routes.queues.insert(queue.clone(), Arc::clone(target));
            routes.moving.insert(queue.clone(), Arc::new(old));
        });
        before
    }

    /// Ends the move of a queue, and closes the old engine if nothing else uses it.
    pub(super) async fn end_move(&self, queue: &QueueName) {
        let mut old = None;
        self.replace(|routes| old = routes.moving.remove(queue));
        if let Some(old) = old {
            self.disconnect(&old.engine).await;
        }
    }

    /// Closes an engine unless it is used. The one with the state of the handlers stays open.
    pub(super) async fn disconnect(&self, engine: &Arc<ConnectedEngine>) {
        if engine.is_home() || self.routes().uses(engine) {
            return;
        }
        self.replace(|routes| routes.engines.retain(|known| !Arc::ptr_eq(known, engine)));
        engine.close().await;
    }

    /// Replaces the routes.
    fn replace(&self, change: impl FnOnce(&mut Routes)) {
        self.routes.send_modify(|routes| {
            let mut changed = Routes::clone(routes);
            change(&mut changed);
            *routes = Arc::new(changed);
        });
    }

    /// Starts a task that ends with the engines.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks
            .spawn(name, self.tasks.token().run_until_cancelled_owned(task));
    }

    /// Finishes accepted operations and closes all connections.
    pub(super) async fn close(&self) {
        close_servers(self.routes().engines()).await;
        self.home.close().await;
    }
}

/// Closes all engines except the one with the state of the handlers.
async fn close_servers(engines: &[Arc<ConnectedEngine>]) {
    let mut closing = Vec::new();
    for connected in engines.iter().filter(|connected| !connected.is_home()) {
        closing.push(connected.close());
    }
    join_all(closing).await;
}

/// Opens the engines of a plan. The first one must be there, the others can follow.
async fn connect_all(
    plan: &Arc<EnginePlan>,
    settings: &QueueSettings,
    home: &HomeEngine,
    tasks: &Tasks,
    engines: &mut Vec<Arc<ConnectedEngine>>,
) -> Result<(), OpenError> {
    for (index, (url, origin)) in plan.addresses.iter().enumerate() {
        let engine: Arc<dyn Engine> = match url {
            Some(url) => {
                let options = plan.options(index, &settings.options);
                let connecting = Box::pin(connect(url, options, settings));
                let connected = if index == 0 { connecting.await } else { unless_slow(connecting).await };
                match connected {
                    Ok(engine) => engine,
                    Err(problem @ ConnectError::Unavailable(_)) if index > 0 => {
                        tracing::warn!(
                            "{}; its queues wait until the server can be used",
                            origin.error(problem.describe(&url.server()))
                        );
                        let deferred = DeferredEngine::start(
                            Arc::clone(plan),
                            index,
                            url.clone(),
                            settings.clone(),
                            problem,
                            tasks,
                        );
                        engines.push(Arc::new(ConnectedEngine::deferred(deferred, url.clone())));
                        continue;
                    }
                    Err(error) => return Err(origin.error(error.describe(&url.server()))),
                }
            }
            None => home.engine(),
        };
        engines.push(Arc::new(ConnectedEngine::new(engine, url.clone())));
    }
    Ok(())
}

fn to_routes(
    plan: &EnginePlan,
    moves: &BTreeMap<QueueName, MoveRecord>,
    engines: &[Arc<ConnectedEngine>],
) -> Routes {
    let to_engines = |indexes: &HashMap<QueueName, usize>| -> HashMap<QueueName, Arc<ConnectedEngine>> {
        let indexes = indexes.iter();
        indexes
            .map(|(name, index)| (name.clone(), Arc::clone(&engines[*index])))
            .collect()
    };
    let moving = to_engines(&plan.sources).into_iter().map(|(queue, engine)| {
        let takes_keys = !moves[&queue].sections.are_open();
        (queue.clone(), Arc::new(OldRoute::new(queue, engine, takes_keys)))
    });
    Routes {
        engines: engines.to_vec(),
        queues: to_engines(&plan.queues),
        topics: to_engines(&plan.topics),
        moving: moving.collect(),
    }
}

/// Returns the promise of the engine of a queue or topic, or of the default engine.
fn guarantee(routes: &Routes, destination: Option<&Destination>) -> Guarantee {
    let connected = match destination {
        Some(Destination::Queue(queue)) => routes.of_queue(queue),
        Some(Destination::Topic(topic)) => routes.of_topic(topic),
        None => &routes.engines[0],
    };
    connected.guarantee()
}

/// Connects to a server only to read the id of its store. Returns `None` if that fails.
pub(super) async fn read_store_id(url: &EngineUrl, settings: &QueueSettings) -> Option<StoreId> {
    let options = options_without_topics(&settings.options, |_| false);
    let engine = unless_slow(Box::pin(connect(url, options, settings)))
        .await
        .ok()?;
    let connected = ConnectedEngine::new(engine, Some(url.clone()));
    let id = connected.call(|engine| engine.store_id()).await;
    connected.close().await;
    id.ok()
}

/// Why there is no connection to a server. The texts have no secrets.
#[derive(Debug, PartialEq, Eq)]
enum ConnectError {
    /// The server does not answer, or refuses the connection. The text does not name it.
    Unavailable(String),
    /// It does not suit the settings.
    Unsuitable(String),
}

impl ConnectError {
    /// Returns the whole reason, which names the server as given.
    fn describe(&self, server: &str) -> String {
        match self {
            Self::Unavailable(cause) if !server.is_empty() => format!("{server}: {cause}"),
            Self::Unavailable(reason) | Self::Unsuitable(reason) => reason.clone(),
        }
    }
}

/// Connects to a server. An engine gives up a silent one by itself, but reads a backlog for as long as that takes.
async fn connect(
    url: &EngineUrl,
    options: EngineOptions,
    settings: &QueueSettings,
) -> Result<Arc<dyn Engine>, ConnectError> {
    let required = settings.durability;
    let connected = match url.kind() {
        EngineKind::Redis => cleave_queue_engines::redis::open(url.as_str(), options, required).await,
        EngineKind::Postgres => cleave_queue_engines::postgres::open(url.as_str(), options, required).await,
        EngineKind::Nats => cleave_queue_engines::nats::open(url.as_str(), options, required).await,
        EngineKind::ZooKeeper => cleave_queue_engines::zookeeper::open(url.as_str(), options, required).await,
        EngineKind::Sqlite => unreachable!("a URL never selects SQLite"),
    };
    match connected {
        Ok(engine) => Ok(engine),
        Err(Error::Failed { source, .. }) => {
            Err(ConnectError::Unavailable(url.hide_secrets(&source.to_string())))
        }
        Err(error) => Err(ConnectError::Unsuitable(url.hide_secrets(&error.to_string()))),
    }
}

/// Gives up connecting after [`OPTIONAL_CONNECT_TIMEOUT`].
async fn unless_slow<T>(
    connecting: impl Future<Output = Result<T, ConnectError>>,
) -> Result<T, ConnectError> {
    match tokio::time::timeout(OPTIONAL_CONNECT_TIMEOUT, connecting).await {
        Ok(connected) => connected,
        Err(_) => Err(ConnectError::Unavailable(format!(
            "it did not respond within {} s; check the address and whether the server runs",
            OPTIONAL_CONNECT_TIMEOUT.as_secs()
        ))),
    }
}

#[cfg(test)]
mod tests;
