//! Lists queues and topics for the API, with their statistics and the reason if nothing processes their messages.
//!
//! All engines are asked at the same time, and each server has a timeout. Queues and topics of an engine that does not
//! answer are listed with the reason, and their numbers are marked as unknown. A queue that is moving has the numbers of
//! both its engines.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::api::queues::{self, DeliveryFailure, Queue, QueueDetail, Subscriber, Topic};
use cleave_protocol::{ErrorCode, Outcome, QueueName};
use cleave_queue_engines::{
    EngineKind, Error, QueueStatus, Result, TopicStatus, WatchedQueue, WatchedQueues,
};
use futures_util::future::join_all;

use super::engines::{ConnectedEngine, Routes};
use super::settings::section;
use super::stats::{QueueCounts, QueueStats};
use super::{Queues, steady_ms};

/// Time that a server has for its numbers if they are read regularly. A scrape of the metrics must end within 2 s.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The same if a user asks for them, unless the server is known to have a problem.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Time that a list waits for the batch of a move. After that, it can miscount the messages of this batch.
const BATCH_TIMEOUT: Duration = Duration::from_millis(300);

/// All queues and their engines at one moment.
#[derive(Debug)]
pub struct QueueListing {
    /// Sorted by name, without leftovers.
    pub queues: Vec<Queue>,
    /// All engines, with the one that has the state of the handlers. Those that did not answer have a `problem`.
    pub engines: Vec<(EngineKind, queues::Engine)>,
    /// True if the default engine did not answer, so that it may have further queues.
    pub is_partial: bool,
    /// Queues whose move makes no progress, with the reason and the remedy.
    pub stuck_moves: Vec<(QueueName, String)>,
    /// Set if no engine answered.
    failure: Option<Error>,
}

/// Why the handler of a queue does not process its messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandlerProblem {
    /// Somebody must act, for this reason.
    Fault(String),
    /// The handler is being loaded, which is a part of every start. The text says what the messages wait for.
    Loading(String),
    /// The handler is deployed only on request. Its queues are not listed until then.
    NotRequested,
}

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

/// What the move of a queue adds to the state of its new engine.
struct Moving<'a> {
    source: &'a EngineSnapshot,
    /// The pause that the operator wants, while the move has paused the new engine.
    paused: Option<bool>,
}

fn add_status(one: QueueStatus, other: QueueStatus) -> QueueStatus {
    QueueStatus {
        ready: one.ready + other.ready,
        waiting: one.waiting + other.waiting,
        leased: one.leased + other.leased,
        dead: one.dead + other.dead,
        done: one.done + other.done,
        oldest_sent_ms: one.oldest_sent_ms.into_iter().chain(other.oldest_sent_ms).min(),
        oldest_ready_ms: one.oldest_ready_ms.into_iter().chain(other.oldest_ready_ms).min(),
    }
}

fn to_lag(topic: &TopicStatus, cursor: i64) -> u64 {
    (topic.last_offset - cursor).max(0).unsigned_abs()
}

/// Reads from an engine. A server has `timeout` for its answer. A file has none, because it cannot be silent.
async fn ask<T>(
    connected: &ConnectedEngine,
    timeout: Duration,
    reading: impl Future<Output = Result<T>>,
) -> Result<T> {
    let engine = connected.guarantee().engine;
    if engine == EngineKind::Sqlite {
        return reading.await;
    }
    let timeout = connected.problem().map_or(timeout, |_| SAMPLE_TIMEOUT);
    let outcome = tokio::time::timeout(timeout, reading).await.unwrap_or_else(|_| {
        let reason = format!("no response within {timeout:?}; check the server and the network");
        let source = reason.into();
        Err(Error::Failed { engine, source })
    });
    connected.clean(outcome)
}

/// Returns an engine with its promise and its current problem.
fn describe_engine(connected: &ConnectedEngine) -> queues::Engine {
    let guarantee = connected.guarantee();
    queues::Engine {
        name: format!("{} {}", guarantee.engine, guarantee.version)
            .trim_end()
            .to_owned(),
        address: guarantee.address,
        durability: if connected.is_known() {
            guarantee.durability.as_str().to_owned()
        } else {
            "unknown".to_owned()
        },
        settings: guarantee.settings,
        advice: guarantee.advice,
        problem: connected.problem(),
    }
}

impl Queues {
    /// Returns all queues, sorted by name, except leftovers. Fails only if no engine answers.
    pub async fn list(&self) -> Result<Vec<Queue>> {
        let listing = self.list_within(REQUEST_TIMEOUT).await;
        listing.failure.map_or(Ok(listing.queues), Err)
    }

    /// Returns all queues and engines for metrics and events, which must not fail or wait long.
    pub async fn sample(&self) -> QueueListing {
        self.list_within(SAMPLE_TIMEOUT).await
    }

    /// Returns the number of messages of successful attempts that other engines have not accepted yet, or `None` if the
    /// database does not answer soon.
    pub async fn sample_outbox(&self) -> Option<u64> {
        let home = self.shared.engines.home();
        let connected = ConnectedEngine::new(home.engine(), None);
        ask(&connected, SAMPLE_TIMEOUT, home.outbox_length()).await.ok()
    }

    async fn list_within(&self, timeout: Duration) -> QueueListing {
        // Queues are sampled regularly, so this frees the memory of questions that nobody has answered.
        self.shared.counted.lock().expire(steady_ms(&self.shared.clock));

        let routes = self.shared.engines.routes();
        let snapshots = self.snapshots(&routes, routes.engines(), timeout).await;
        let moves = self.moving(&routes, routes.engines(), &snapshots).await;
        let stuck_moves = self.stuck_moves(&routes).await;

        let mut engines = Vec::new();
        let mut queues = Vec::new();
        for (connected, snapshot) in routes.engines().iter().zip(&snapshots) {
            // Another engine can still have messages of a queue that was moved to this one.
            let is_own = |name: &&QueueName| Arc::ptr_eq(routes.of_queue(name), connected);
            let declared = self.declared_names();
            let known = snapshot
                .watched
                .keys()
                .chain(&declared)
                .chain(routes.moving())
                .filter(|name| self.handler_problem(name) != Some(HandlerProblem::NotRequested));
            let names: BTreeSet<&QueueName> = known.filter(is_own).collect();
            let own = names
                .into_iter()
                .map(|name| self.describe(name, snapshot, moves.get(name)));
            queues.extend(own.filter(|queue| queue.uncounted || !self.is_leftover(queue)));
            engines.push((connected.guarantee().engine, snapshot.engine.clone()));
        }
        queues.sort_by(|a, b| a.name.cmp(&b.name));
        if !routes.engines().iter().any(|connected| connected.is_home()) {
            let home = ConnectedEngine::new(self.shared.engines.home().engine(), None);
            engines.push((home.guarantee().engine, describe_engine(&home)));
        }
        let is_partial = snapshots.first().is_some_and(|default| default.failure.is_some());
        let failures: Option<Vec<Error>> = snapshots.into_iter().map(|snapshot| snapshot.failure).collect();
        QueueListing {
            queues,
            engines,
            is_partial,
            stuck_moves,
            failure: failures.into_iter().flatten().next(),
        }
    }

    /// Returns true if a queue has no settings, no consumer and no messages, as after a message to a wrong name was
    /// deleted.
    fn is_leftover(&self, queue: &Queue) -> bool {
        let stored = queue.ready + queue.delayed + queue.leased + queue.dead;
        queue.without_consumer && !queue.paused && !self.is_declared(&queue.name) && stored + queue.done == 0
    }

    /// Returns a queue with its recent history, or `None` if there is none.
    pub async fn detail(&self, queue: &QueueName) -> Result<Option<QueueDetail>> {
        if !self.contains(queue) {
            return Ok(None);
        }
        let routes = self.shared.engines.routes();
        let mut engines = vec![Arc::clone(routes.of_queue(queue))];
        engines.extend(routes.old_route(queue).map(|old| Arc::clone(&old.engine)));
        let mut snapshots = self.snapshots(&routes, &engines, REQUEST_TIMEOUT).await;
        let moves = self.moving(&routes, &engines, &snapshots).await;
        let description = self.describe(queue, &snapshots[0], moves.get(queue));
        if let Some(error) = snapshots.swap_remove(0).failure {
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

    /// Returns all topics, sorted by name. Fails only if none of their engines answers.
    pub async fn topics(&self) -> Result<Vec<Topic>> {
        let routes = self.shared.engines.routes();
        let mut reading = Vec::new();
        for connected in routes.engines() {
            reading.push(ask(connected, REQUEST_TIMEOUT, self.topics_of(connected)));
        }
        let mut topics = Vec::new();
        let mut failure = None;
        for (connected, outcome) in routes.engines().iter().zip(join_all(reading).await) {
            match outcome {
                Ok(found) => topics.extend(found.into_iter().map(to_api_topic)),
                Err(error) => {
                    let names = self.topic_names(connected).into_iter();
                    topics.extend(names.map(|name| self.uncounted_topic(name, &error)));
                    failure = Some(error);
                }
            }
        }
        let is_requested =
            |one: &Subscriber| self.handler_problem(&one.queue) != Some(HandlerProblem::NotRequested);
        topics.retain(|topic| topic.queues.is_empty() || topic.queues.iter().any(is_requested));
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        let failure = failure.filter(|_| topics.iter().all(|topic| topic.problem.is_some()));
        failure.map_or(Ok(topics), Err)
    }

    /// Returns the configured topics of an engine.
    fn topic_names(&self, connected: &ConnectedEngine) -> Vec<&QueueName> {
        let routes = self.shared.engines.routes();
        let is_own = |topic: &&QueueName| std::ptr::eq(&**routes.of_topic(topic), connected);
        self.settings().options.topics.keys().filter(is_own).collect()
    }

    /// Returns the topics of an engine. Does not ask it if it has none.
    async fn topics_of(&self, connected: &ConnectedEngine) -> Result<Vec<TopicStatus>> {
        if self.topic_names(connected).is_empty() {
            return Ok(Vec::new());
        }
        connected.call(|engine| engine.topics()).await
    }

    /// Returns what the configuration says about a topic whose engine has failed.
    fn uncounted_topic(&self, name: &QueueName, error: &Error) -> Topic {
        let queues = self.settings().options.queues.iter();
        let subscribers = queues.filter_map(|(queue, options)| {
            options.subscription.as_ref().filter(|own| own.topic == *name)?;
            Some(Subscriber {
                queue: queue.clone(),
                cursor: 0,
                lag: 0,
                etag: name.to_string(),
            })
        });
        Topic {
            name: name.clone(),
            messages: 0,
            last_offset: 0,
            oldest_unix_ms: None,
            queues: subscribers.collect(),
            problem: Some(error.to_string()),
        }
    }

    /// Reads the state of engines, if possible between two batches of each move.
    async fn snapshots(
        &self,
        routes: &Routes,
        engines: &[Arc<ConnectedEngine>],
        timeout: Duration,
    ) -> Vec<EngineSnapshot> {
        let mut turns = Vec::new();
        for old in routes.moving().filter_map(|queue| routes.old_route(queue)) {
            turns.push(tokio::time::timeout(BATCH_TIMEOUT, old.turn()));
        }
        let turns = join_all(turns).await;

        let mut reading = Vec::new();
        for connected in engines {
            reading.push(self.snapshot(connected, timeout));
        }
        let mut reading = join_all(reading);
        // A silent server must not hold up the moves.
        if !turns.is_empty()
            && let Ok(snapshots) = tokio::time::timeout(BATCH_TIMEOUT, &mut reading).await
        {
            return snapshots;
        }
        drop(turns);
        reading.await
    }

    /// Returns the queues that are leaving one of the engines.
    async fn moving<'a>(
        &self,
        routes: &Routes,
        engines: &[Arc<ConnectedEngine>],
        snapshots: &'a [EngineSnapshot],
    ) -> HashMap<QueueName, Moving<'a>> {
        let mut moves = HashMap::new();
        for queue in routes.moving() {
            let record = self.shared.moves.get(queue).await;
            let paused = record.and_then(|record| record.sections.hold_target().then_some(record.was_paused));
            for (connected, source) in engines.iter().zip(snapshots) {
                if routes
                    .old_route(queue)
                    .is_some_and(|old| Arc::ptr_eq(&old.engine, connected))
                {
                    moves.insert(queue.clone(), Moving { source, paused });
                }
            }
        }
        moves
    }

    async fn snapshot(&self, connected: &ConnectedEngine, timeout: Duration) -> EngineSnapshot {
        let counts = self.counts();
        let reading = async {
            tokio::try_join!(
                connected.call(|engine| engine.status()),
                self.topics_of(connected)
            )
        };
        let outcome = ask(connected, timeout, reading).await;
        let mut snapshot = EngineSnapshot {
            engine: describe_engine(connected),
            counts,
            watched: connected.watch().borrow().clone(),
            status: HashMap::new(),
            topics: Vec::new(),
            failure: None,
        };
        match outcome {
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

    fn describe(&self, name: &QueueName, snapshot: &EngineSnapshot, moving: Option<&Moving<'_>>) -> Queue {
        let declared = self.declared(name);
        let watched = snapshot.watched.get(name).or(declared.as_ref());
        let holders = [snapshot].into_iter().chain(moving.map(|moving| moving.source));
        let uncounted = holders.clone().any(|holder| holder.failure.is_some());
        let status = holders
            .filter_map(|holder| holder.status.get(name).copied())
            .fold(QueueStatus::default(), add_status);
        let options = self.options(name);
        let counts = snapshot.counts.get(name).cloned().unwrap_or_default();
        let unix_ms = self.shared.clock.unix_ms();
        let age_ms = |at_ms: i64| (unix_ms - at_ms).max(0).unsigned_abs();
        let failures_in_row = counts.failures_in_row(status.oldest_sent_ms);
        let consumer_problem = watched
            .and_then(|watched| self.consumer_problem(name, watched))
            .or_else(|| status.oldest_sent_ms.and_then(|_| self.callee_problem(name)))
            .or_else(|| {
                let is_unsolved = counts.failures.in_row > 0 && status.oldest_sent_ms.is_some();
                missing_handler(counts.failures.last.as_ref().filter(|_| is_unsolved)?)
            });
        Queue {
            name: name.clone(),
            ready: status.ready,
            delayed: status.waiting,
            leased: status.leased,
            leased_by_sides: self.held_by_sides(name).min(status.leased),
            dead: status.dead,
            done: counts.done,
            kept_done: status.done,
            failed_attempts: counts.failed_attempts,
            returned_errors: counts.failures.returned_errors,
            refused_attempts: counts.failures.refused,
            stopped_attempts: counts.failures.stopped,
            failures_in_row,
            last_failure: counts.failures.last,
            oldest_ms: status.oldest_sent_ms.map(age_ms),
            oldest_ready_ms: status.oldest_ready_ms.map_or(0, age_ms),
            enqueue_rate_per_s: counts.enqueue_rate_per_s,
            done_rate_per_s: counts.done_rate_per_s,
            tries: declared
                .as_ref()
                .or(watched)
                .map_or(options.tries, |watched| watched.tries),
            paused: self.is_paused_by_lesson(name)
                || moving
                    .and_then(|moving| moving.paused)
                    .unwrap_or_else(|| watched.is_some_and(|watched| watched.paused)),
            without_consumer: consumer_problem.is_some(),
            consumer_problem,
            takes_messages: watched.is_none_or(|watched| !watched.calls),
            handler: self.settings().handler(name).cloned(),
            engine: Some(snapshot.engine.clone()),
            topic: options
                .subscription
                .as_ref()
                .map(|subscription| subscription.topic.clone()),
            lag: snapshot.lag(name),
            messages_max: options.messages_max,
            uncounted,
        }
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
                "`consume = false` leaves its messages to `cleave queue work {queue}`, which is not running"
            ));
        }
        if let Some(handler) = self.stopped_handler(queue) {
            return Some(format!(
                "`{handler}` is stopped; run `cleave handler start {handler}`"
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
        match self.handler_problem(queue)? {
            HandlerProblem::Fault(reason) | HandlerProblem::Loading(reason) => Some(reason),
            HandlerProblem::NotRequested => Some("its handler is not deployed".to_owned()),
        }
    }

    pub(super) fn handler_problem(&self, queue: &QueueName) -> Option<HandlerProblem> {
        self.shared.handler_problems.borrow().get(queue).cloned()
    }
}

/// Returns the reason if an attempt has found no handler that serves its function.
fn missing_handler(failure: &DeliveryFailure) -> Option<String> {
    let is_missing = failure.outcome != Outcome::Failed && failure.error.code == ErrorCode::NotFound.as_str();
    is_missing.then(|| failure.error.message.clone())
}

fn to_api_topic(topic: TopicStatus) -> Topic {
    let subscribers = topic.cursors.iter().map(|(queue, cursor)| Subscriber {
        queue: queue.clone(),
        cursor: *cursor,
        lag: to_lag(&topic, *cursor),
        etag: topic.name.to_string(),
    });
    Topic {
        queues: subscribers.collect(),
        name: topic.name,
        messages: topic.messages,
        last_offset: topic.last_offset,
        oldest_unix_ms: topic.oldest_ms,
        problem: None,
    }
}
