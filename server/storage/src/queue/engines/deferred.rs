//! `DeferredEngine`: the engine of a server that could not be used when the node started.
//!
//! It connects as soon as the server is there and passes the checks that otherwise decide about the start of the node. Until
//! then it accepts nothing: operations fail with the reason, and consumers wait.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_core::shutdown::Tasks;
use futures_util::future::BoxFuture;
use messaging::{
    Durability, Edit, Engine, Error, Fence, Guarantee, Lease, MessageId, NewMessage, QueueStatus, ReplayFrom,
    Result, Selection, Settled, Settlement, StoredMessage, TopicStatus, WatchedQueues,
};
use parking_lot::Mutex;
use protocol::QueueName;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::plan::EnginePlan;
use super::{CONNECT_TIMEOUT, ConnectError, connect, features};
use crate::queue::engine_address::EngineUrl;
use crate::queue::settings::QueueSettings;

/// Time between two attempts to connect. Each of them also waits for the server.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The engine, or the reason why it cannot be used.
type Connected = std::result::Result<Arc<dyn Engine>, String>;
/// Connects once.
pub(super) type Attempt = Box<dyn Fn() -> BoxFuture<'static, Connected> + Send + Sync>;

/// Engine that may not be connected yet.
#[derive(Debug)]
pub(super) struct DeferredEngine {
    /// What is known about the server without a connection.
    unknown: Guarantee,
    engine: OnceLock<Arc<dyn Engine>>,
    /// Why there is no connection.
    problem: Mutex<String>,
    /// Empty. It changes when the engine has connected, which then has the queues.
    queues: watch::Sender<WatchedQueues>,
    closing: CancellationToken,
}

impl DeferredEngine {
    /// Starts to connect in the background. `problem` is the reason why there is no connection yet.
    pub(super) fn start(
        url: &EngineUrl,
        problem: String,
        tasks: &Tasks,
        attempt: Attempt,
    ) -> Arc<dyn Engine> {
        let deferred = Arc::new(Self {
            unknown: unknown_guarantee(url),
            engine: OnceLock::new(),
            problem: Mutex::new(problem),
            queues: watch::Sender::default(),
            closing: tasks.token().child_token(),
        });
        let connecting = Arc::clone(&deferred);
        let closing = deferred.closing.clone();
        tasks.spawn("queue-engine", async move {
            closing.run_until_cancelled(connecting.run(attempt)).await;
        });
        deferred
    }

    async fn run(&self, attempt: Attempt) {
        loop {
            tokio::time::sleep(RETRY_DELAY).await;
            let connecting = attempt();
            match connecting.await {
                Ok(engine) => return self.adopt(engine),
                Err(problem) => self.set_problem(problem),
            }
        }
    }

    fn adopt(&self, engine: Arc<dyn Engine>) {
        let Guarantee {
            engine: kind,
            address,
            ..
        } = engine.guarantee();
        tracing::info!("connected to {kind} at {address}; its queues can be used now");
        // Nothing else sets it.
        let _ = self.engine.set(engine);
        self.queues.send_modify(|_| ());
    }

    /// Logs a new reason once, because a server can be unreachable for long.
    fn set_problem(&self, problem: String) {
        let mut known = self.problem.lock();
        if *known != problem {
            tracing::warn!("an engine of queues cannot be used, trying again: {problem}");
            *known = problem;
        }
    }

    /// Returns the error of all operations without a connection.
    fn unavailable(&self) -> Error {
        if self.closing.is_cancelled() {
            return Error::Closed;
        }
        let engine = self.unknown.engine;
        let problem = self.problem.lock();
        // The error names the engine itself.
        let reason = problem.strip_prefix(&format!("{engine} at ")).unwrap_or(&problem);
        Error::Failed {
            engine,
            source: reason.into(),
        }
    }

    /// Passes an operation on, or fails without a connection.
    fn forward<'a, T: Send + 'a>(
        &'a self,
        operation: impl FnOnce(&'a dyn Engine) -> BoxFuture<'a, Result<T>>,
    ) -> BoxFuture<'a, Result<T>> {
        match self.engine.get() {
            Some(engine) => operation(&**engine),
            None => Box::pin(std::future::ready(Err(self.unavailable()))),
        }
    }
}

/// Returns what connects to the server of a plan, and checks it as at the start of the node.
pub(super) fn attempt(
    plan: &Arc<EnginePlan>,
    index: usize,
    url: &EngineUrl,
    settings: &QueueSettings,
) -> Attempt {
    let plan = Arc::clone(plan);
    let url = url.clone();
    let settings = settings.clone();
    Box::new(move || -> BoxFuture<'static, Connected> {
        let plan = Arc::clone(&plan);
        let url = url.clone();
        let settings = settings.clone();
        Box::pin(async move {
            let options = plan.options(index, &settings.options);
            let connected = connect(&url, options, &settings, CONNECT_TIMEOUT).await;
            let engine = connected.map_err(ConnectError::into_reason)?;
            let others = unknown_guarantee(&url);
            let missing = missing_feature(&plan, index, &settings, &engine.guarantee(), &others);
            match missing {
                Some(reason) => {
                    engine.close().await;
                    Err(reason)
                }
                None => Ok(engine),
            }
        })
    })
}

/// Returns the reason if an engine lacks a feature that its queues need. `others` stands for all other engines.
fn missing_feature(
    plan: &EnginePlan,
    index: usize,
    settings: &QueueSettings,
    own: &Guarantee,
    others: &Guarantee,
) -> Option<String> {
    let checked = features::check(settings, |destination| {
        if plan.has(index, destination) { own } else { others }.clone()
    });
    checked.err().map(|error| error.to_string())
}

/// Returns what is known about a server that has never answered. It has no version, and must not prevent the start.
fn unknown_guarantee(url: &EngineUrl) -> Guarantee {
    Guarantee {
        engine: url.kind(),
        address: url.hosts().to_owned(),
        version: String::new(),
        durability: Durability::Memory,
        settings: Vec::new(),
        advice: None,
        keeps_done: true,
    }
}

impl Engine for DeferredEngine {
    fn guarantee(&self) -> Guarantee {
        match self.engine.get() {
            Some(engine) => engine.guarantee(),
            None => self.unknown.clone(),
        }
    }

    fn problem(&self) -> Option<String> {
        match self.engine.get() {
            Some(engine) => engine.problem(),
            None => Some(self.problem.lock().clone()),
        }
    }

    fn watch(&self) -> watch::Receiver<WatchedQueues> {
        match self.engine.get() {
            Some(engine) => engine.watch(),
            None => self.queues.subscribe(),
        }
    }

    fn enqueue(&self, message: NewMessage) -> BoxFuture<'_, Result<MessageId>> {
        self.forward(|engine| engine.enqueue(message))
    }

    fn raise_ids(&self, id: MessageId) -> BoxFuture<'_, Result<()>> {
        self.forward(move |engine| engine.raise_ids(id))
    }

    fn lease<'a>(
        &'a self,
        queue: &'a QueueName,
        count: u32,
        length: Duration,
    ) -> BoxFuture<'a, Result<Vec<Lease>>> {
        self.forward(move |engine| engine.lease(queue, count, length))
    }

    fn ready<'a>(&'a self, queue: &'a QueueName) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // Before the check, so that the connection is not missed.
            let mut connected = self.queues.subscribe();
            if self.engine.get().is_none() {
                self.closing.run_until_cancelled(connected.changed()).await;
            }
            if let Some(engine) = self.engine.get() {
                engine.ready(queue).await;
            }
        })
    }

    fn extend(&self, fence: Fence, length: Duration) -> BoxFuture<'_, Result<bool>> {
        self.forward(move |engine| engine.extend(fence, length))
    }

    fn settle(&self, fence: Fence, settlement: Settlement) -> BoxFuture<'_, Result<Settled>> {
        self.forward(move |engine| engine.settle(fence, settlement))
    }

    fn status(&self) -> BoxFuture<'_, Result<HashMap<QueueName, QueueStatus>>> {
        self.forward(|engine| engine.status())
    }

    fn messages<'a>(
        &'a self,
        selection: &'a Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<StoredMessage>>> {
        self.forward(move |engine| engine.messages(selection, before, limit))
    }

    fn message<'a>(
        &'a self,
        queue: &'a QueueName,
        id: MessageId,
    ) -> BoxFuture<'a, Result<Option<StoredMessage>>> {
        self.forward(move |engine| engine.message(queue, id))
    }

    fn ids_after<'a>(
        &'a self,
        queue: &'a QueueName,
        after: MessageId,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        self.forward(move |engine| engine.ids_after(queue, after, limit))
    }

    fn count<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.forward(move |engine| engine.count(selection))
    }

    fn retry<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.forward(move |engine| engine.retry(selection))
    }

    fn delete<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.forward(move |engine| engine.delete(selection))
    }

    fn edit<'a>(&'a self, queue: &'a QueueName, id: MessageId, edit: Edit) -> BoxFuture<'a, Result<bool>> {
        self.forward(move |engine| engine.edit(queue, id, edit))
    }

    fn create(&self, first: NewMessage) -> BoxFuture<'_, Result<()>> {
        self.forward(|engine| engine.create(first))
    }

    fn pause<'a>(&'a self, queue: &'a QueueName, paused: bool) -> BoxFuture<'a, Result<bool>> {
        self.forward(move |engine| engine.pause(queue, paused))
    }

    fn publish(&self, message: NewMessage) -> BoxFuture<'_, Result<i64>> {
        self.forward(|engine| engine.publish(message))
    }

    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicStatus>>> {
        self.forward(|engine| engine.topics())
    }

    fn replay<'a>(&'a self, queue: &'a QueueName, from: ReplayFrom) -> BoxFuture<'a, Result<Option<u64>>> {
        self.forward(move |engine| engine.replay(queue, from))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.closing.cancel();
            if let Some(engine) = self.engine.get() {
                engine.close().await;
            }
        })
    }
}
