//! Finds the messages that a change of `engine` has left in an engine to which the node is still connected.
//!
//! In a server, only the queues that this node has had there count, until they are empty or moved. Messages are counted
//! only while there is such a queue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::attention::Concern;
use cleave_protocol::format::plural;
use cleave_queue_engines::{Result, StoreId};
use futures_util::future::{join, join_all};

use super::engines::ConnectedEngine;
use super::moves::count_all;
use super::settings::full_key;
use super::used_servers::QueuesByStore;
use super::{QueueStore, Queues};

/// Time for the answers of one server, so that a silent one does not hide the others.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Queues {
    /// Remembers which queues are in a server whose store has this id.
    pub async fn remember_queues(&self, store: &QueueStore, id: &StoreId) {
        if store.server.is_none() {
            return;
        }
        // A move can have ended since `store` was made.
        let is_here = |queue: &QueueName| Arc::ptr_eq(&self.connected(queue), &store.engine);
        let change = |queues: &mut BTreeSet<QueueName>| {
            queues.retain(|queue| !is_here(queue));
            queues.extend(store.queues.iter().filter(|queue| is_here(queue)).cloned());
        };
        self.shared.used_servers.update(id, change).await;
    }

    /// Returns the queues that have messages in one engine, but use another one.
    pub async fn left_behind(&self) -> Result<Vec<Concern>> {
        let used = self.shared.used_servers.all().await;
        let engines = self.shared.engines.routes().engines().to_vec();
        let mut searches = Vec::new();
        for server in &engines {
            if !server.is_home() {
                searches.push(tokio::time::timeout(
                    ANSWER_TIMEOUT,
                    self.left_in_server(server, &used),
                ));
            }
        }
        let (at_home, in_servers) = join(self.left_at_home(), join_all(searches)).await;

        let mut all = at_home?;
        // A server that does not answer needs attention by itself.
        all.extend(
            in_servers
                .into_iter()
                .filter_map(|found| found.ok()?.ok())
                .flatten(),
        );
        Ok(all)
    }

    /// Searches the database with the state of the handlers, which no other installation uses.
    async fn left_at_home(&self) -> Result<Vec<Concern>> {
        let home = ConnectedEngine::new(self.shared.engines.home().engine(), None);
        let stored = Arc::clone(&home.watch().borrow());
        let queues = self.elsewhere(&home, stored.keys());
        if queues.is_empty() {
            return Ok(Vec::new());
        }

        let status = home.call(|engine| engine.status()).await?;
        let to_concern = |queue| self.describe_left(&home, queue, count_all(status.get(queue)?));
        Ok(queues.iter().filter_map(to_concern).collect())
    }

    async fn left_in_server(&self, server: &ConnectedEngine, used: &QueuesByStore) -> Result<Vec<Concern>> {
        if self.elsewhere(server, used.values().flatten()).is_empty() {
            return Ok(Vec::new());
        }
        let id = server.call(|engine| engine.store_id()).await?;
        let mut queues = self.elsewhere(server, used.get(&id).into_iter().flatten());
        self.remove_aliased(server, &id, &mut queues).await;
        if queues.is_empty() {
            return Ok(Vec::new());
        }

        let status = server.call(|engine| engine.status()).await?;
        let count = |queue: &QueueName| status.get(queue).map_or(0, count_all);
        let forget_empty = |known: &mut BTreeSet<QueueName>| {
            known.retain(|queue| !queues.contains(queue) || count(queue) > 0);
        };
        self.shared.used_servers.update(&id, forget_empty).await;

        let to_concern = |queue| self.describe_left(server, queue, count(queue));
        Ok(queues.iter().filter_map(to_concern).collect())
    }

    /// Removes the queues whose engine may be the store of `server` under another address.
    async fn remove_aliased(&self, server: &ConnectedEngine, id: &StoreId, queues: &mut BTreeSet<QueueName>) {
        let engines = self.shared.engines.routes().engines().to_vec();
        for other in &engines {
            let is_there = |queue: &QueueName| Arc::ptr_eq(&self.connected(queue), other);
            if other.guarantee().engine != server.guarantee().engine || !queues.iter().any(is_there) {
                continue;
            }
            let other_id = other.call(|engine| engine.store_id()).await.ok();
            if other_id.is_none_or(|other_id| other_id == *id) {
                queues.retain(|queue| !is_there(queue));
            }
        }
    }

    fn elsewhere<'a>(
        &self,
        engine: &ConnectedEngine,
        queues: impl Iterator<Item = &'a QueueName>,
    ) -> BTreeSet<QueueName> {
        queues
            .filter(|queue| self.is_elsewhere(engine, queue))
            .cloned()
            .collect()
    }

    /// Returns true if a queue uses another engine, and is not moving.
    fn is_elsewhere(&self, engine: &ConnectedEngine, queue: &QueueName) -> bool {
        let routes = self.shared.engines.routes();
        !routes.of_queue(queue).has_url_of(engine) && routes.old_route(queue).is_none()
    }

    fn describe_left(&self, engine: &ConnectedEngine, queue: &QueueName, count: u64) -> Option<Concern> {
        // A move can have begun meanwhile.
        if count == 0 || !self.is_elsewhere(engine, queue) {
            return None;
        }

        let key = full_key("queue", queue.as_str(), "engine");
        let (place, setting) = match engine.server() {
            Some(server) => (server, format!("`{key}` to that server")),
            None => (engine.guarantee().address, format!("`{key} = \"sqlite\"`")),
        };
        // If another node can become home, queues cannot move.
        let alternative = if self.shared.engines.home().is_shared() {
            ""
        } else {
            ", or until `cleave queue move` has moved them"
        };
        let text = format!(
            "{} in `{place}` will not be processed, because the queue has another engine now; set {setting} until they \
             are done or deleted{alternative}",
            plural(count, "message", "messages"),
        );
        Some(Concern::new("queue", queue, text))
    }
}
