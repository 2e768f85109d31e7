//! `ConnectedEngine`: an engine as the queues of a node use it. It can still be absent, and its errors have no secrets.

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_queue_engines::{Engine, EngineKind, Error, Guarantee, Lease, WatchedQueue, WatchedQueues};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::deferred::DeferredEngine;
use crate::queue::engine_address::{EngineAddress, EngineUrl};

/// Time that a server has to finish accepted operations. A node must also stop while a server does not answer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
enum Opened {
    AtOnce(Arc<dyn Engine>),
    Later(Arc<DeferredEngine>),
}

/// An engine and the URL whose secrets its texts must not show.
#[derive(Debug)]
pub(in crate::queue) struct ConnectedEngine {
    opened: Opened,
    pub(super) url: Option<EngineUrl>,
}

impl ConnectedEngine {
    /// `url` is `None` for the engine that also has the state of the handlers.
    pub(in crate::queue) fn new(engine: Arc<dyn Engine>, url: Option<EngineUrl>) -> Self {
        Self {
            opened: Opened::AtOnce(engine),
            url,
        }
    }

    pub(super) fn deferred(engine: Arc<DeferredEngine>, url: EngineUrl) -> Self {
        Self {
            opened: Opened::Later(engine),
            url: Some(url),
        }
    }

    /// Returns the engine, or what stands in for it while its server has never answered.
    pub(in crate::queue) fn engine(&self) -> Result<&dyn Engine, &DeferredEngine> {
        match &self.opened {
            Opened::AtOnce(engine) => Ok(&**engine),
            Opened::Later(deferred) => deferred.engine.get().map(Arc::as_ref).ok_or(&**deferred),
        }
    }

    /// Executes an operation of the engine. Fails at once while that is absent.
    pub(in crate::queue) async fn call<'a, T>(
        &'a self,
        operation: impl FnOnce(&'a dyn Engine) -> BoxFuture<'a, Result<T, Error>>,
    ) -> Result<T, Error> {
        self.clean(match self.engine() {
            Ok(engine) => operation(engine).await,
            Err(absent) => Err(absent.unavailable()),
        })
    }

    pub(in crate::queue) fn guarantee(&self) -> Guarantee {
        self.engine()
            .map_or_else(|absent| absent.unknown.clone(), Engine::guarantee)
    }

    /// See [`Engine::watch`]. When an absent engine connects, the receiver changes, and must be replaced.
    pub(in crate::queue) fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.engine()
            .map_or_else(|absent| absent.queues.subscribe(), Engine::watch)
    }

    /// Returns the state of a queue, if the engine has it.
    pub(in crate::queue) fn watched(&self, queue: &QueueName) -> Option<WatchedQueue> {
        self.watch().borrow().get(queue).cloned()
    }

    pub(in crate::queue) fn has_queue(&self, queue: &QueueName) -> bool {
        self.engine().is_ok_and(|engine| engine.has_queue(queue))
    }

    /// See [`Engine::ready`].
    pub(in crate::queue) async fn ready(&self, queue: &QueueName) {
        match self.engine() {
            Ok(engine) => engine.ready(queue).await,
            Err(absent) => absent.connected().await,
        }
    }

    /// See [`Engine::lease_when_ready`].
    pub(in crate::queue) async fn lease_when_ready(
        &self,
        queue: &QueueName,
        count: u32,
        length: Duration,
    ) -> Vec<Lease> {
        match self.engine() {
            Ok(engine) => engine.lease_when_ready(queue, count, length).await,
            Err(absent) => {
                absent.connected().await;
                Vec::new()
            }
        }
    }

    /// Returns the address of its server, without user and settings.
    pub(in crate::queue) fn server(&self) -> Option<String> {
        EngineAddress::Url(self.url.clone()?).server()
    }

    /// Returns true for the engine that also has the state of the handlers.
    pub(in crate::queue) fn is_home(&self) -> bool {
        self.url.is_none()
    }

    /// Returns true if it was opened with exactly this address.
    pub(in crate::queue) fn has_address(&self, address: &EngineAddress) -> bool {
        address.resolve().is_ok_and(|url| url == self.url)
    }

    pub(in crate::queue) fn has_url_of(&self, other: &Self) -> bool {
        self.url == other.url
    }

    /// Returns false if the server has never answered. Then only its kind and its address are known.
    pub(in crate::queue) fn is_known(&self) -> bool {
        self.engine().is_ok()
    }

    /// Returns the reason why the engine cannot store messages at the moment.
    pub(in crate::queue) fn problem(&self) -> Option<String> {
        let problem = self
            .engine()
            .map_or_else(|absent| Some(absent.problem()), Engine::problem)?;
        Some(self.hide_secrets(&problem))
    }

    pub(in crate::queue) fn hide_secrets(&self, text: &str) -> String {
        match &self.url {
            Some(url) => url.hide_secrets(text),
            None => text.to_owned(),
        }
    }

    /// Names the server in the error of an operation, and hides secrets, because it gets into logs and responses.
    pub(in crate::queue) fn clean<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        outcome.map_err(|error| match error {
            Error::Failed { engine, source } if engine != EngineKind::Sqlite => {
                let reason = self.hide_secrets(&source.to_string());
                let address = &self.guarantee().address;
                let source = if reason.contains(address.as_str()) {
                    reason
                } else {
                    format!("{address}: {reason}")
                };
                Error::Failed {
                    engine,
                    source: source.into(),
                }
            }
            error => error,
        })
    }

    /// Finishes accepted operations, as far as the server answers, and closes the connections.
    pub(in crate::queue) async fn close(&self) {
        if let Opened::Later(deferred) = &self.opened {
            deferred.closing.cancel();
        }
        if let Ok(engine) = self.engine()
            && tokio::time::timeout(CLOSE_TIMEOUT, engine.close()).await.is_err()
        {
            let Guarantee { engine, address, .. } = self.guarantee();
            tracing::warn!("{engine} at {address} did not finish its operations within {CLOSE_TIMEOUT:?}");
        }
    }
}
