//! `DeferredEngine`: the engine of a server that could not be used when the node started.
//!
//! It connects as soon as the server is there and passes the checks that otherwise decide about the start of the node. Until
//! then it accepts nothing: operations fail with the reason, and consumers wait.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_common::shutdown::Tasks;
use cleave_queue_engines::{Durability, Engine, Error, Guarantee, WatchedQueues};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::plan::EnginePlan;
use super::{ConnectError, connect, features};
use crate::queue::engine_address::EngineUrl;
use crate::queue::settings::QueueSettings;

/// Time between two attempts to connect. Each of them also waits for the server.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Engine that may not be connected yet.
#[derive(Debug)]
pub(in crate::queue) struct DeferredEngine {
    /// What is known about the server without a connection.
    pub(super) unknown: Guarantee,
    pub(super) engine: OnceLock<Arc<dyn Engine>>,
    /// The engine with its hosts.
    server: String,
    problem: Mutex<ConnectError>,
    /// Empty. It changes when the engine has connected, which then has the queues.
    pub(super) queues: watch::Sender<WatchedQueues>,
    pub(super) closing: CancellationToken,
}

impl DeferredEngine {
    /// Starts to connect to the server with this index in the plan. `problem` is the reason why there is no connection yet.
    pub(super) fn start(
        plan: Arc<EnginePlan>,
        index: usize,
        url: EngineUrl,
        settings: QueueSettings,
        problem: ConnectError,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let deferred = Arc::new(Self {
            unknown: unknown_guarantee(&url),
            engine: OnceLock::new(),
            server: url.server(),
            problem: Mutex::new(problem),
            queues: watch::Sender::default(),
            closing: tasks.token().child_token(),
        });
        let connecting = Arc::clone(&deferred);
        let closing = deferred.closing.clone();
        let retry = async move {
            loop {
                tokio::time::sleep(RETRY_DELAY).await;
                match connecting.connect(&plan, index, &url, &settings).await {
                    Ok(engine) => return connecting.adopt(engine),
                    Err(problem) => connecting.set_problem(problem),
                }
            }
        };
        tasks.spawn("queue-engine", closing.run_until_cancelled_owned(retry));
        deferred
    }

    /// Connects once, and checks the server as at the start of the node.
    async fn connect(
        &self,
        plan: &EnginePlan,
        index: usize,
        url: &EngineUrl,
        settings: &QueueSettings,
    ) -> Result<Arc<dyn Engine>, ConnectError> {
        let engine = connect(url, plan.options(index, &settings.options), settings).await?;
        // Only the features that its own queues need are checked.
        let checked = features::check(settings, |destination| {
            if plan.has(index, destination) {
                engine.guarantee()
            } else {
                self.unknown.clone()
            }
        });
        if let Err(error) = checked {
            engine.close().await;
            return Err(ConnectError::Unsuitable(error.to_string()));
        }
        Ok(engine)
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
    fn set_problem(&self, problem: ConnectError) {
        let mut known = self.problem.lock();
        if *known != problem {
            let reason = problem.describe(&self.server);
            tracing::warn!("an engine of queues cannot be used, trying again: {reason}");
            *known = problem;
        }
    }

    /// Returns why there is no connection.
    pub(super) fn problem(&self) -> String {
        self.problem.lock().describe(&self.server)
    }

    /// Returns the error of all operations without a connection.
    pub(super) fn unavailable(&self) -> Error {
        if self.closing.is_cancelled() {
            return Error::Closed;
        }
        // The error names the engine itself.
        Error::Failed {
            engine: self.unknown.engine,
            source: self.problem.lock().describe(&self.unknown.address).into(),
        }
    }

    /// Waits until there is a connection, or the engine is closed.
    pub(super) async fn connected(&self) {
        // Before the check, so that the connection is not missed.
        let mut connected = self.queues.subscribe();
        if self.engine.get().is_none() {
            self.closing.run_until_cancelled(connected.changed()).await;
        }
    }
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
