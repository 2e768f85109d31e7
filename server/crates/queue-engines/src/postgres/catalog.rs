//! `Catalog`: the queues that this machine knows, and the settings of its configuration.
//!
//! Queues are never deleted, and their kind never changes. So a known queue needs no question to the server.
//! If the database is emptied or set back, the catalog stores everything again and raises the ids.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use cleave_protocol::QueueName;
use sqlx::Connection;
use sqlx::postgres::PgConnection;
use tokio::sync::watch;

use super::store::{self, HighestId};
use crate::{EngineOptions, NewMessage, RejectReason, ReplayFrom, WatchedQueue, WatchedQueues};

/// Maximum number of queues with messages. In total there can be ten times as many.
const QUEUES_MAX: usize = 1_000;

/// Known queues and the settings of all.
#[derive(Debug)]
pub(super) struct Catalog {
    pub options: EngineOptions,
    pub highest_id: HighestId,
    queues: watch::Sender<WatchedQueues>,
    /// Time at which the subscriptions were first stored, in ms since the Unix epoch.
    subscribed_ms: OnceLock<i64>,
}

impl Catalog {
    pub fn new(options: EngineOptions) -> Self {
        Self {
            options,
            highest_id: HighestId::default(),
            queues: watch::Sender::new(Arc::default()),
            subscribed_ms: OnceLock::new(),
        }
    }

    pub fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.queues.subscribe()
    }

    /// Adds queues and updates known ones. Notifies the receivers if something changed.
    pub fn update(&self, changes: HashMap<QueueName, WatchedQueue>) {
        self.queues.send_if_modified(|queues| {
            let is_known = |(name, queue): (&QueueName, &WatchedQueue)| queues.get(name) == Some(queue);
            if changes.iter().all(is_known) {
                return false;
            }
            let mut changed = HashMap::clone(queues);
            changed.extend(changes);
            *queues = Arc::new(changed);
            true
        });
    }

    /// Creates or updates the schema, raises the ids, and stores the catalog.
    pub async fn store(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        store::migrate(connection).await?;
        store::raise_ids(connection, &self.highest_id, 0).await?;
        let now_ms = store::now_ms(connection).await?;
        let mut transaction = connection.begin().await?;
        let stored = self.load(&mut transaction).await?;
        transaction.commit().await?;
        self.subscribed_ms.get_or_init(|| now_ms);
        self.update(stored);
        Ok(())
    }

    /// Returns false if the database has lost something that this machine knows.
    pub async fn is_stored(&self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        let known = Arc::clone(&self.queues.borrow());
        let subscribed = self
            .options
            .queues
            .iter()
            .filter(|(_, options)| options.subscription.is_some());
        let names = [
            known.keys().map(QueueName::as_str).collect(),
            self.options.topics.keys().map(QueueName::as_str).collect(),
            subscribed.map(|(name, _)| name.as_str()).collect(),
        ];
        store::has_all(connection, &self.highest_id, names).await
    }

    /// Prepares the database behind a new connection, which can be empty or older than that of the last one.
    pub async fn reconnect(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        if self.is_stored(connection).await? {
            return store::raise_ids(connection, &self.highest_id, 0).await;
        }
        tracing::warn!("the database in Postgres has lost data; creating its queues and topics again");
        self.store(connection).await
    }

    /// Stores the settings, and creates the known and the subscribed queues. Returns all queues.
    async fn load(&self, connection: &mut PgConnection) -> sqlx::Result<HashMap<QueueName, WatchedQueue>> {
        for (topic, options) in &self.options.topics {
            store::put_topic(connection, topic, options).await?;
        }
        // Sorted, so that machines that start at the same time change the rows in the same order.
        let mut queues = BTreeMap::from_iter(HashMap::clone(&self.queues.borrow()));
        queues.extend(store::all_queues(connection).await?);
        for (name, options) in &self.options.queues {
            if options.subscription.is_some() {
                queues.entry(name.clone()).or_insert(WatchedQueue {
                    calls: false,
                    paused: false,
                    tries: options.tries,
                });
            }
        }
        let mut stored = HashMap::new();
        for (name, queue) in &queues {
            let options = self.options.queue(name);
            if let Some(queue) = store::put_queue(connection, name, queue, options, QUEUES_MAX).await? {
                stored.insert(name.clone(), queue);
            }
            if let Some(mut subscription) = options.subscription.clone() {
                // A lost subscription must get what other machines have published before this one noticed the loss.
                if let Some(subscribed_ms) = self.subscribed_ms.get()
                    && matches!(subscription.start, ReplayFrom::Latest | ReplayFrom::Offset(_))
                {
                    subscription.start = ReplayFrom::Time(*subscribed_ms);
                }
                store::subscribe(connection, name, &subscription).await?;
            }
        }
        Ok(stored)
    }

    /// Creates the queues of new messages if necessary. Returns for each message the reason why it is rejected, if
    /// there is one.
    pub async fn admit(
        &self,
        connection: &mut PgConnection,
        messages: &[&NewMessage],
    ) -> sqlx::Result<Vec<Option<RejectReason>>> {
        let known = Arc::clone(&self.queues.borrow());
        let mut changes: HashMap<QueueName, WatchedQueue> = HashMap::new();
        let mut reasons = Vec::with_capacity(messages.len());
        for message in messages {
            let name = &message.queue;
            let calls = message.function.is_some();
            if !known.contains_key(name) && !changes.contains_key(name) {
                let new = WatchedQueue {
                    calls,
                    paused: false,
                    tries: message.tries,
                };
                let options = self.options.queue(name);
                let Some(queue) = store::put_queue(connection, name, &new, options, QUEUES_MAX).await? else {
                    reasons.push(Some(RejectReason::TooManyQueues(QUEUES_MAX)));
                    continue;
                };
                changes.insert(name.clone(), queue);
            }
            let queue = changes.get(name).or_else(|| known.get(name));
            let Some(queue) = queue.filter(|queue| queue.calls == calls) else {
                reasons.push(Some(RejectReason::KindMismatch));
                continue;
            };
            if queue.tries != message.tries {
                let tries = message.tries;
                let queue = WatchedQueue {
                    tries,
                    ..queue.clone()
                };
                changes.insert(name.clone(), queue);
            }
            reasons.push(None);
        }
        for (name, queue) in &changes {
            if known.get(name).is_none_or(|known| known.tries != queue.tries) {
                store::set_tries(connection, name, queue.tries).await?;
            }
        }
        self.update(changes);
        Ok(reasons)
    }
}
