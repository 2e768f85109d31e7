//! Lists queues and topics for the API, with their statistics and the reason if nothing processes their messages.
//!
//! Queues of an engine that cannot be reached are listed with the reason and without numbers.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;
use messaging::{Error, QueueStatus, Result, TopicStatus, WatchedQueue, WatchedQueues};
use protocol::QueueName;
use protocol::api::queues::{self, Queue, QueueDetail, Subscriber, Topic};

use super::engines::ConnectedEngine;
use super::settings::section;
use super::stats::{QueueCounts, QueueStats};
use super::{Queues, steady_ms};

/// State of one engine with all its queues.
struct EngineSnapshot {
    engine: queues::Engine,
    /// Statistics of all queues. They are read first, so that a processed message is not also counted as leased.
    counts: HashMap<QueueName, QueueCounts>,
    watched: WatchedQueues,
    status: HashMap<QueueName, QueueStatus>,
    topics: Vec<TopicStatus>,
    /// Reason why the numbers are missing.
    failure: Option<Error>,
}

impl EngineSnapshot {
    /// Returns the number of messages that a queue has not received from its topic yet.
    fn lag(&self, queue: &QueueName) -> u64 {
        let lags = self.topics.iter().filter_map(|topic| {
            let (_, cursor) = topic.cursors.iter().find(|(subscriber, _)| subscriber == queue)?;
            Some(to_lag(topic, *cursor))
        });
        lags.sum()
    }
}

fn to_lag(topic: &TopicStatus, cursor: i64) -> u64 {
    (topic.last_offset - cursor).max(0).unsigned_abs()
}

impl Queues {
    /// Returns all queues, sorted by name, except leftovers. Fails only if no engine answers.
    pub async fn list(&self) -> Result<Vec<Queue>> {
        let routes = self.shared.engines.routes();
        let mut reading = Vec::new();
        for connected in routes.engines() {
            reading.push(self.snapshot(connected));
        }
        let mut snapshots = join_all(reading).await;
        if snapshots.iter().all(|snapshot| snapshot.failure.is_some())
            && let Some(error) = snapshots.iter_mut().find_map(|snapshot| snapshot.failure.take())
        {
            return Err(error);
        }
        let mut queues = Vec::new();
        for (connected, snapshot) in routes.engines().iter().zip(&snapshots) {
            // Another engine can still have messages of a queue that was moved to this one.
            let is_own = |name: &&QueueName| Arc::ptr_eq(routes.of_queue(name), connected);
            let configured = self.shared.settings.options.queues.keys();
            let known = snapshot.watched.keys().chain(configured).chain(routes.moving());
            let names: BTreeSet<&QueueName> = known.filter(is_own).collect();
            let own = names.into_iter().map(|name| self.describe(name, snapshot));
            queues.extend(own.filter(|queue| snapshot.failure.is_some() || !self.is_leftover(queue)));
        }
        queues.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(queues)
    }

    /// Returns true if a queue has no settings, no consumer and no messages, as after a message to a wrong name was
    /// deleted.
    fn is_leftover(&self, queue: &Queue) -> bool {
        let stored = queue.ready + queue.delayed + queue.leased + queue.dead;
        let is_configured = self.settings().options.queues.contains_key(&queue.name);
        queue.without_consumer && !queue.paused && !is_configured && stored + queue.done == 0
    }

    /// Returns a queue with its recent history, or `None` if there is none.
    pub async fn detail(&self, queue: &QueueName) -> Result<Option<QueueDetail>> {
        if !self.contains(queue) {
            return Ok(None);
        }
        let snapshot = self.snapshot(&self.connected(queue)).await;
        let description = self.describe(queue, &snapshot);
        if let Some(error) = snapshot.failure {
            return Err(error);
        }
        let now_ms = steady_ms(&self.shared.clock);
        let shift_ms = self.shared.clock.unix_ms() - now_ms;
        let stats = self.shared.stats.lock().get(queue).cloned().unwrap_or_default();
        Ok(Some(QueueDetail {
            queue: description,
            history: stats.history(self.shared.started_ms, now_ms, shift_ms),
        }))
    }

    /// Returns all topics, sorted by name.
    pub async fn topics(&self) -> Result<Vec<Topic>> {
        let mut topics = Vec::new();
        for connected in self.shared.engines.routes().engines() {
            let found = self.topics_of(connected).await?;
            topics.extend(found.into_iter().map(to_api_topic));
        }
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Returns the topics of an engine. Does not ask it if it has none.
    async fn topics_of(&self, connected: &ConnectedEngine) -> Result<Vec<TopicStatus>> {
        let mut configured = self.shared.settings.options.topics.keys();
        let routes = self.shared.engines.routes();
        if configured.any(|topic| std::ptr::eq(&**routes.of_topic(topic), connected)) {
            connected.clean(connected.engine.topics().await)
        } else {
            Ok(Vec::new())
        }
    }

    async fn snapshot(&self, connected: &ConnectedEngine) -> EngineSnapshot {
        let counts = self.counts();
        let (status, topics) = tokio::join!(connected.engine.status(), self.topics_of(connected));
        let guarantee = connected.engine.guarantee();
        let mut snapshot = EngineSnapshot {
            engine: queues::Engine {
                name: format!("{} {}", guarantee.engine, guarantee.version)
                    .trim_end()
                    .to_owned(),
                address: guarantee.address.clone(),
                durability: if connected.is_known() {
                    guarantee.durability.as_str().to_owned()
                } else {
                    "unknown".to_owned()
                },
                settings: guarantee.settings.clone(),
                advice: guarantee.advice.clone(),
                problem: connected.problem(),
            },
            counts,
            watched: connected.engine.watch().borrow().clone(),
            status: HashMap::new(),
            topics: Vec::new(),
            failure: None,
        };
        match connected.clean(status.and_then(|status| Ok((status, topics?)))) {
            Ok((status, topics)) => {
                snapshot.status = status;
                snapshot.topics = topics;
            }
            Err(error) => {
                snapshot.engine.problem.get_or_insert_with(|| error.to_string());
                snapshot.failure = Some(error);
            }
        }
        snapshot
    }

    fn counts(&self) -> HashMap<QueueName, QueueCounts> {
        let now_ms = steady_ms(&self.shared.clock);
        let stats = self.shared.stats.lock();
        let counts = stats
            .iter()
            .map(|(name, stats)| (name.clone(), stats.counts(now_ms)));
        counts.collect()
    }

    fn describe(&self, name: &QueueName, snapshot: &EngineSnapshot) -> Queue {
        let watched = snapshot.watched.get(name);
        let status = snapshot.status.get(name).copied().unwrap_or_default();
        let options = self.options(name);
        let counts = snapshot.counts.get(name).copied().unwrap_or_default();
        let unix_ms = self.shared.clock.unix_ms();
        let consumer_problem = watched
            .and_then(|watched| self.consumer_problem(name, watched))
            .or_else(|| {
                self.missing_handler(name)
                    .filter(|_| status.ready + status.waiting > 0)
            });
        Queue {
            name: name.clone(),
            ready: status.ready,
            delayed: status.waiting,
            leased: status.leased,
            dead: status.dead,
            done: counts.done,
            failed_attempts: counts.failed_attempts,
            oldest_ready_ms: status
                .oldest_ready_ms
                .map_or(0, |at| (unix_ms - at).max(0).unsigned_abs()),
            enqueue_rate_per_s: counts.enqueue_rate_per_s,
            done_rate_per_s: counts.done_rate_per_s,
            tries: watched.map_or(options.tries, |watched| watched.tries),
            paused: watched.is_some_and(|watched| watched.paused),
            without_consumer: consumer_problem.is_some(),
            consumer_problem,
            handler: self.settings().handler(name).cloned(),
            engine: Some(snapshot.engine.clone()),
            topic: options
                .subscription
                .as_ref()
                .map(|subscription| subscription.topic.clone()),
            lag: snapshot.lag(name),
            messages_max: options.messages_max,
        }
    }

    /// Returns the reason if no handler could process the last message.
    fn missing_handler(&self, queue: &QueueName) -> Option<String> {
        self.shared.stats.lock().get(queue)?.missing_handler.clone()
    }

    /// Returns the reason why no consumer processes the messages of a queue, with the remedy.
    pub(super) fn consumer_problem(&self, queue: &QueueName, watched: &WatchedQueue) -> Option<String> {
        let has_worker = |stats: &QueueStats| stats.workers > 0;
        if self.shared.stats.lock().get(queue).is_some_and(has_worker) {
            return None;
        }
        let settings = self.settings();
        if !settings.is_consumed(queue) {
            return Some(format!(
                "`consume = false` leaves its messages to `cleave work --queue {queue}`, which is not running"
            ));
        }
        if watched.calls {
            return None;
        }
        if settings.handler(queue).is_none() {
            return Some(format!(
                "it has no handler; write `handler = \"NAME\"` under [{}] in cleave.toml and restart Cleave",
                section("queue", queue.as_str())
            ));
        }
        self.shared.handler_problems.borrow().get(queue).cloned()
    }
}

fn to_api_topic(topic: TopicStatus) -> Topic {
    let subscribers = topic.cursors.iter().map(|(queue, cursor)| Subscriber {
        queue: queue.clone(),
        cursor: *cursor,
        lag: to_lag(&topic, *cursor),
    });
    Topic {
        queues: subscribers.collect(),
        name: topic.name,
        messages: topic.messages,
        last_offset: topic.last_offset,
        oldest_unix_ms: topic.oldest_ms,
    }
}
