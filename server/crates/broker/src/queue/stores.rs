//! `QueueStore`: the stores behind the engines, for the node that remembers their ids.

use std::collections::HashSet;
use std::sync::Arc;

use cleave_protocol::QueueName;
use cleave_queue_engines::{Result, StoreId};
use cleave_sqlite::Db;

use super::Queues;
use super::engines::ConnectedEngine;
use super::home_engine::HomeEngine;
use super::moves::count_all;

/// The store of one engine.
#[derive(Debug)]
pub struct QueueStore {
    /// The address without secrets. `None` for the database with the state of the handlers.
    pub server: Option<String>,
    /// The queues whose new messages the server gets.
    pub queues: HashSet<QueueName>,
    pub(super) engine: Arc<ConnectedEngine>,
}

impl QueueStore {
    pub async fn id(&self) -> Result<StoreId> {
        self.engine.call(|engine| engine.store_id()).await
    }

    /// Returns true if every restart of the server empties it. Ask after it has answered.
    pub fn is_volatile(&self) -> bool {
        self.engine.guarantee().is_volatile()
    }

    /// Returns true if one of its queues has messages that are not done.
    pub async fn has_messages(&self) -> Result<bool> {
        let all = self.engine.call(|engine| engine.status()).await?;
        Ok(self
            .queues
            .iter()
            .filter_map(|queue| all.get(queue))
            .any(|status| count_all(status) > 0))
    }
}

impl Queues {
    /// Returns the stores that are in use, that with the state of the handlers first.
    pub fn stores(&self) -> Vec<QueueStore> {
        let routes = self.shared.engines.routes();
        let home = Arc::new(ConnectedEngine::new(self.shared.engines.home().engine(), None));
        let servers = routes.engines().iter().filter(|engine| !engine.is_home());
        let to_store = |engine: &Arc<ConnectedEngine>| {
            let stored = Arc::clone(&engine.watch().borrow());
            let queues = stored.keys().chain(self.shared.settings.consumers.keys());
            let own = queues.filter(|queue| Arc::ptr_eq(routes.of_queue(queue), engine));
            QueueStore {
                server: engine.server(),
                queues: own.cloned().collect(),
                engine: Arc::clone(engine),
            }
        };
        [&home].into_iter().chain(servers).map(to_store).collect()
    }

    /// Returns a future that ends when a move begins or ends after this call.
    pub fn stores_changed(&self) -> impl Future<Output = ()> + use<> {
        let mut routes = self.shared.engines.watch();
        async move {
            let _ = routes.changed().await;
        }
    }

    /// Returns the file with the state of the handlers. A cluster with a database has none.
    pub fn file(&self) -> Option<&Db> {
        match self.shared.engines.home() {
            HomeEngine::Sqlite(engine) => Some(engine.file()),
            HomeEngine::Postgres(_) => None,
        }
    }
}
