//! `QueueStore`: the stores behind the engines, for the node that remembers their ids. Also finds the messages that a
//! change of `engine` has left behind.

use std::collections::HashSet;
use std::sync::Arc;

use cleave_db::Db;
use messaging::{QueueStatus, Result, StoreId};
use protocol::QueueName;
use protocol::api::attention::Concern;
use protocol::format::plural;

use super::Queues;
use super::engines::ConnectedEngine;
use super::home_engine::HomeEngine;
use super::settings::full_key;

/// The store of one engine.
#[derive(Debug)]
pub struct QueueStore {
    /// The address without secrets. `None` for the database with the state of the handlers.
    pub server: Option<String>,
    /// The queues whose new messages the server gets.
    pub queues: HashSet<QueueName>,
    engine: Arc<ConnectedEngine>,
}

impl QueueStore {
    pub async fn id(&self) -> Result<StoreId> {
        self.engine.call(|engine| engine.store_id()).await
    }

    /// Returns true if one of its queues has messages that are not done.
    pub async fn has_messages(&self) -> Result<bool> {
        let all = self.engine.call(|engine| engine.status()).await?;
        Ok(self
            .queues
            .iter()
            .filter_map(|queue| all.get(queue))
            .any(|status| unfinished(status) > 0))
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

    /// Returns the queues that have messages in the database with the state of the handlers, but use another engine.
    pub async fn left_behind(&self) -> Result<Vec<Concern>> {
        let home = self.shared.engines.home();
        let engine = home.engine();
        let is_elsewhere = |queue: &&QueueName| {
            let routes = self.shared.engines.routes();
            !routes.of_queue(queue).is_home() && routes.old_route(queue).is_none()
        };
        let stored = Arc::clone(&engine.watch().borrow());
        let mut queues: Vec<_> = stored.keys().filter(is_elsewhere).collect();
        if queues.is_empty() {
            return Ok(Vec::new());
        }
        queues.sort();

        // If another node can become home, queues cannot move.
        let alternative = if home.is_shared() {
            ""
        } else {
            ", or until `cleave queue move` has moved them"
        };
        let status = engine.status().await?;
        let to_concern = |queue: &QueueName| {
            let count = status.get(queue).map(unfinished).filter(|count| *count > 0)?;
            let text = format!(
                "{} in `{}` will not be processed, because the queue has another engine now; set `{} = \"sqlite\"` until \
                 they are done or deleted{alternative}",
                plural(count, "message", "messages"),
                engine.guarantee().address,
                full_key("queue", queue.as_str(), "engine")
            );
            Some(Concern::new("queue", queue, text))
        };
        // A move can have begun meanwhile.
        Ok(queues
            .into_iter()
            .filter(is_elsewhere)
            .filter_map(to_concern)
            .collect())
    }
}

fn unfinished(status: &QueueStatus) -> u64 {
    status.ready + status.waiting + status.leased + status.dead
}
