//! `Health`: whether an engine has a connection to its server, and the loop that tries to make one.
//!
//! - Operations wait for a lost server for [`GRACE`], so that short interruptions stay unnoticed. Later ones fail at once.
//! - The log has each new reason of a loss once.

use std::time::Duration;

use cleave_common::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{EngineKind, Error, Result};

/// Pauses between tries to connect.
pub(crate) const PAUSES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// Time for which the first connection is tried.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// Environment variable with which tests replace [`OPEN_TIMEOUT`], in seconds.
const OPEN_TIMEOUT_VARIABLE: &str = "CLEAVE_ENGINE_OPEN_SECONDS";
/// Time without a connection after which operations fail.
const GRACE: Duration = Duration::from_millis(3_500);
pub(crate) const SILENT: &str = "the server does not respond";

/// Why a try to connect failed.
#[derive(Debug)]
pub(crate) enum Obstacle {
    /// Waiting can help.
    Temporary(Error),
    /// A setting must be changed.
    Permanent(Error),
}

impl Obstacle {
    /// Returns the reason without the name of the engine.
    pub(crate) fn reason(&self) -> String {
        let (Self::Temporary(error) | Self::Permanent(error)) = self;
        error.reason()
    }
}

/// Returns the time for which the first connection is tried.
pub(crate) fn open_timeout() -> Duration {
    let Ok(text) = std::env::var(OPEN_TIMEOUT_VARIABLE) else {
        return OPEN_TIMEOUT;
    };
    match text.parse::<u16>() {
        Ok(seconds) => Duration::from_secs(seconds.into()),
        Err(error) => {
            tracing::warn!("ignored `{OPEN_TIMEOUT_VARIABLE}={text}`: {error}; write a number such as `5`");
            OPEN_TIMEOUT
        }
    }
}

/// Makes the first connection. Waits up to [`OPEN_TIMEOUT`] for a server that is just starting.
pub(crate) async fn open<T, F>(engine: EngineKind, connect: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = std::result::Result<T, Obstacle>>,
{
    // Client libraries use the default of the process. rustls has none by itself, because `zookeeper-client` enables a
    // second one. An error means that it is already set.
    let _ = cleave_common::connector::crypto_provider().install_default();
    connect_until(engine, Instant::now() + open_timeout(), connect).await
}

/// Tries to connect until the deadline, unless waiting cannot help. The error is that of the last complete try.
pub(crate) async fn connect_until<T, F>(
    engine: EngineKind,
    deadline: Instant,
    mut connect: impl FnMut() -> F,
) -> Result<T>
where
    F: Future<Output = std::result::Result<T, Obstacle>>,
{
    let mut last = Error::failed(engine, SILENT);
    let tries = async {
        let mut pauses = PAUSES;
        loop {
            // On the heap, because the futures of client libraries are large.
            match Box::pin(connect()).await {
                Ok(connected) => return Ok(connected),
                Err(Obstacle::Permanent(error)) => return Err(error),
                Err(Obstacle::Temporary(error)) => last = error,
            }
            sleep(pauses.next_pause()).await;
        }
    };
    let outcome = timeout_at(deadline, tries).await;
    outcome.unwrap_or(Err(last))
}

/// A time without a connection.
#[derive(Debug, Clone)]
pub(crate) struct Loss {
    pub since: Instant,
    /// The latest one.
    pub reason: String,
}

/// State of the connection to a server. It begins as connected.
#[derive(Debug)]
pub(crate) struct Health {
    engine: EngineKind,
    /// Without user name and password.
    address: String,
    loss: watch::Sender<Option<Loss>>,
}

impl Health {
    pub(crate) fn new(engine: EngineKind, address: String) -> Self {
        Self {
            engine,
            address,
            loss: watch::Sender::new(None),
        }
    }

    /// Notes that there is no connection. Further calls only change the reason.
    pub(crate) fn set_lost(&self, reason: &str) {
        self.set_lost_since(Instant::now(), reason);
    }

    /// Like [`Health::set_lost`], for a loss that was noticed late.
    pub(crate) fn set_lost_since(&self, since: Instant, reason: &str) {
        self.loss.send_modify(|loss| {
            if loss.as_ref().is_none_or(|loss| loss.reason != reason) {
                tracing::warn!(server.address = %self.address, %reason, "no connection to {}; trying again", self.engine);
            }
            *loss = Some(Loss {
                since: loss.as_ref().map_or(since, |loss| loss.since),
                reason: reason.to_owned(),
            });
        });
    }

    pub(crate) fn set_connected(&self) {
        if self.loss.send_if_modified(|loss| loss.take().is_some()) {
            tracing::info!(server.address = %self.address, "connected to {} again", self.engine);
        }
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.loss.borrow().clone()
    }

    /// Returns the reason why there is no connection at the moment.
    pub(crate) fn problem(&self) -> Option<String> {
        self.loss().map(|loss| loss.reason)
    }

    /// Waits until the connection has been missing for [`GRACE`], and returns the error for operations.
    pub(crate) async fn lost(&self) -> Error {
        let mut changes = self.loss.subscribe();
        loop {
            let loss = changes.borrow_and_update().clone();
            match loss {
                Some(loss) if timeout_at(loss.since + GRACE, changes.changed()).await.is_err() => {
                    return Error::failed(self.engine, loss.reason);
                }
                Some(_) => {}
                None => drop(changes.changed().await),
            }
        }
    }

    /// Tries to connect until it succeeds, and notes each failure. Permanent ones do not end it, because an
    /// administrator can correct the server. The caller reports with [`Health::set_connected`] when it can work again.
    pub(crate) async fn reconnect<T, F>(&self, mut connect: impl FnMut() -> F) -> T
    where
        F: Future<Output = std::result::Result<T, Obstacle>>,
    {
        let mut pauses = PAUSES;
        loop {
            let begun = Instant::now();
            match Box::pin(connect()).await {
                Ok(connected) => return connected,
                Err(obstacle) => self.set_lost_since(begun, &obstacle.reason()),
            }
            sleep(pauses.next_pause()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::FutureExt;

    use super::*;

    const ENGINE: EngineKind = EngineKind::Redis;

    #[tokio::test(start_paused = true)]
    async fn operations_fail_only_after_a_long_loss_and_with_its_last_reason() {
        let health = Health::new(ENGINE, "host".into());
        let mut lost = Box::pin(health.lost());
        health.set_lost("short");
        assert!(timeout_at(Instant::now() + GRACE / 2, &mut lost).await.is_err());
        health.set_connected();
        assert!(timeout_at(Instant::now() + GRACE * 2, &mut lost).await.is_err());
        assert_eq!(health.problem(), None);
        health.set_lost("first");
        sleep(GRACE * 2).await;
        health.set_lost("last");
        assert_eq!(lost.now_or_never().unwrap().reason(), "last");
        assert_eq!(health.problem().as_deref(), Some("last"));
    }

    #[tokio::test(start_paused = true)]
    async fn opening_repeats_only_temporary_failures() {
        let failed = |reason| Error::failed(ENGINE, reason);
        let mut outcomes = vec![
            Ok(()),
            Err(Obstacle::Permanent(failed("password"))),
            Err(Obstacle::Temporary(failed("starting"))),
        ];
        let refused = open(ENGINE, || ready(outcomes.pop().unwrap())).await;
        assert_eq!(refused.unwrap_err().reason(), "password");
        let begun = Instant::now();
        let absent = open::<(), _>(ENGINE, || ready(Err(Obstacle::Temporary(failed("absent"))))).await;
        assert_eq!(absent.unwrap_err().reason(), "absent");
        assert!(begun.elapsed() >= OPEN_TIMEOUT);
    }
}
