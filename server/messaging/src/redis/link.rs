//! `ServerLink`: the connection to the server, which is replaced after errors.
//!
//! - A call ends within [`CALL_TIMEOUT`]. While there is no connection, it waits for a new one, but only in the first
//!   [`GRACE`] of an interruption, so that short ones stay unnoticed. It is never sent twice.
//! - A connection is replaced if it is silent for [`SILENCE_MAX`], if its server became a replica, or if the Sentinels
//!   change the master. Its calls then end at once.
//! - The settings of the server are read at each check. While they are too weak, only new messages are refused.

use std::sync::Arc;
use std::time::Duration;

use ::redis::{RedisError, Value};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::events::Events;
use super::failure::{Consequence, Failure, Obstacle, SILENT, explain, failed};
use super::ids::Ids;
use super::keys::{self, Keys};
use super::replicas::{self, Replicas};
use super::script::{self, Call};
use super::sentinel::FAILOVER;
use super::server::ServerSettings;
use super::target::{Connected, Connection, SILENCE_MAX, Target};
use crate::{Error, Guarantee};

/// Maximum duration of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that replicas have to confirm a change. It is enough to find out that one of them is lost.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(8);
/// Time from the loss of a connection in which calls wait for a new one. Later ones fail at once.
const GRACE: Duration = Duration::from_secs(3);
/// Time for which the first connection is tried.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Interval at which the server and the Sentinels are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
enum State {
    Connected(Connection),
    /// Calls wait for a new connection up to `until`.
    Interrupted {
        reason: Arc<str>,
        until: Instant,
    },
    Closed,
}

impl State {
    /// Returns true if the connection with this number is in use.
    fn has(&self, number: u64) -> bool {
        matches!(self, Self::Connected(current) if current.number == number)
    }
}

/// What the settings of the server mean.
#[derive(Debug)]
struct Promise {
    guarantee: Guarantee,
    /// Reason why the server must not get new messages.
    weakness: Option<Arc<str>>,
}

/// Connection to the server.
#[derive(Debug)]
pub(super) struct ServerLink {
    pub ids: Mutex<Ids>,
    target: Target,
    events: Arc<Events>,
    state: watch::Sender<State>,
    promise: Mutex<Promise>,
    /// Reason why the server accepts no new messages at the moment.
    refusal: Mutex<Option<Arc<str>>>,
    /// Time of the last answer to a call.
    answered: Mutex<Instant>,
}

impl ServerLink {
    /// Connects for the first time. Waits for a server that is just starting.
    pub(super) async fn open(target: Target, events: Arc<Events>) -> Result<Self, Error> {
        let deadline = Instant::now() + OPEN_TIMEOUT;
        let mut reason = SILENT.to_owned();
        let connected = loop {
            match timeout_at(deadline, target.connect(0, &events)).await {
                Ok(Ok(connected)) => break connected,
                Ok(Err(Obstacle::Permanent(error))) => return Err(error),
                Ok(Err(Obstacle::Temporary(latest))) if Instant::now() < deadline => reason = latest,
                _ => {
                    let advice = "check the address, and whether the port needs redis:// or rediss://";
                    return Err(failed(&format!("{reason}; {advice}")));
                }
            }
            sleep(RETRY_DELAY).await;
        };
        let link = Self {
            ids: Mutex::default(),
            promise: Mutex::new(Promise {
                guarantee: target.guarantee(&connected.settings),
                weakness: None,
            }),
            target,
            events,
            state: watch::Sender::new(State::Closed),
            refusal: Mutex::default(),
            answered: Mutex::new(Instant::now()),
        };
        link.adopt(connected);
        Ok(link)
    }

    pub(super) fn keys(&self) -> &Keys {
        &self.target.keys
    }

    pub(super) fn guarantee(&self) -> Guarantee {
        self.promise.lock().guarantee.clone()
    }

    /// Returns the reason why the server cannot store messages at the moment, if there is one.
    pub(super) fn problem(&self) -> Option<String> {
        match &*self.state.borrow() {
            State::Connected(connection) => {
                let reason = self.risk(connection).or_else(|| self.refusal.lock().clone());
                reason.map(|reason| reason.to_string())
            }
            State::Interrupted { reason, .. } => Some(reason.to_string()),
            State::Closed => Some("the connection is closed".into()),
        }
    }

    /// Returns the reason why the server would accept new messages, but might not keep them.
    fn risk(&self, connection: &Connection) -> Option<Arc<str>> {
        if connection.replicas.as_deref().is_some_and(Replicas::is_missing) {
            return Some(replicas::MISSING.into());
        }
        self.promise.lock().weakness.clone()
    }

    /// Sends a call and returns the answer. After an error it is unknown whether it took effect.
    pub(super) async fn call(&self, call: Call) -> Result<Value, Failure> {
        self.execute(call, false).await
    }

    /// Like [`ServerLink::call`], for a change that a failover must not undo.
    pub(super) async fn commit(&self, call: Call) -> Result<Value, Failure> {
        self.execute(call, true).await
    }

    async fn execute(&self, mut call: Call, needs_replicas: bool) -> Result<Value, Failure> {
        let connection = self.connection().await?;
        if call.is_sending()
            && let Some(reason) = self.risk(&connection)
        {
            return Err(Failure::Server(reason));
        }
        if call.needs_ids() {
            // Only now, because each connection raises them.
            let arguments = self.ids.lock().to_arguments();
            call = call.arg(&arguments[..]);
        }
        let answer = async {
            let answer = self.send(&connection, &call).await?;
            if needs_replicas && let Some(replicas) = &connection.replicas {
                let confirmed = timeout(CONFIRM_TIMEOUT, replicas.confirm(&connection.calls)).await;
                let confirmed = confirmed.map_err(|_| Failure::new(replicas::MISSING))?;
                confirmed.map_err(|error| self.fail(connection.number, &error))?;
            }
            Ok(answer)
        };
        tokio::select! {
            biased;
            answer = timeout(CALL_TIMEOUT, answer) => answer.unwrap_or_else(|_| Err(Failure::new(SILENT))),
            failure = self.lost(connection.number) => Err(failure),
        }
    }

    /// Waits until a connection is given up.
    async fn lost(&self, number: u64) -> Failure {
        let mut state = self.state.subscribe();
        let state = state.wait_for(|state| !state.has(number)).await;
        match state.as_deref() {
            Ok(State::Interrupted { reason, .. }) => Failure::Server(Arc::clone(reason)),
            Ok(State::Connected(_)) => Failure::new("the connection was replaced"),
            Ok(State::Closed) | Err(_) => Failure::Closed,
        }
    }

    /// Returns the connection. Waits for a new one at the start of an interruption.
    async fn connection(&self) -> Result<Connection, Failure> {
        let mut state = self.state.subscribe();
        loop {
            let (reason, until) = match &*state.borrow_and_update() {
                State::Connected(connection) => return Ok(connection.clone()),
                State::Interrupted { reason, until } => (Arc::clone(reason), *until),
                State::Closed => return Err(Failure::Closed),
            };
            if timeout_at(until, state.changed()).await.is_err() {
                return Err(Failure::Server(reason));
            }
        }
    }

    async fn send(&self, connection: &Connection, call: &Call) -> Result<Value, Failure> {
        let answer = call.send(&mut connection.calls.clone()).await;
        *self.answered.lock() = Instant::now();
        answer.map_err(|error| self.fail(connection.number, &error))
    }

    /// Draws the conclusions from an error.
    fn fail(&self, connection: u64, error: &RedisError) -> Failure {
        let (consequence, reason) = explain(error);
        let reason: Arc<str> = reason.into();
        match consequence {
            Consequence::None => {}
            Consequence::Refusing => {
                *self.refusal.lock() = Some(Arc::clone(&reason));
                self.events.free_space();
            }
            Consequence::Reconnect => self.interrupt(connection, &reason),
        }
        Failure::Server(reason)
    }

    /// Gives up a connection, unless it was already replaced.
    fn interrupt(&self, number: u64, reason: &Arc<str>) {
        // Calls have waited long enough for a silent server.
        let grace = if **reason == *SILENT { Duration::ZERO } else { GRACE };
        let is_interrupted = self.state.send_if_modified(|state| {
            let is_current = state.has(number);
            if is_current {
                *state = State::Interrupted {
                    reason: Arc::clone(reason),
                    until: Instant::now() + grace,
                };
            }
            is_current
        });
        if is_interrupted {
            tracing::warn!(address = self.target.address.shown(), %reason, "connection to Redis lost; connecting again");
        }
    }

    /// Checks the connection and replaces it when it is lost. Never ends.
    pub(super) async fn maintain(self: Arc<Self>) {
        let mut number = 0;
        loop {
            self.watch_connection().await;
            number += 1;
            self.reconnect(number).await;
        }
    }

    /// Checks the connection until it is lost.
    async fn watch_connection(&self) {
        let State::Connected(connection) = self.state.borrow().clone() else {
            return;
        };
        let reason = tokio::select! {
            _ = self.lost(connection.number) => return,
            () = connection.closed.notified() => "it has closed the connection".to_owned(),
            () = self.probe_until_silent(&connection) => SILENT.to_owned(),
            obstacle = self.read_settings_until_unsuitable(&connection) => obstacle.reason(),
            () = self.follow_sentinels(&connection) => FAILOVER.to_owned(),
        };
        self.interrupt(connection.number, &reason.into());
    }

    /// Finds out again and again whether the server accepts messages.
    async fn probe_until_silent(&self, connection: &Connection) {
        let probe = Call::new(&script::PROBE, &[self.keys().format()]).arg(keys::FORMAT_VERSION);
        loop {
            let mut answer = std::pin::pin!(self.send(connection, &probe));
            let mut since = Instant::now();
            let answer = loop {
                if let Ok(answer) = timeout_at(since + SILENCE_MAX, &mut answer).await {
                    break answer;
                }
                // A server that answers earlier calls is only busy.
                let answered = *self.answered.lock();
                if answered <= since {
                    return;
                }
                since = answered;
            };
            *self.refusal.lock() = answer.err().map(|failure| failure.to_string().into());
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Uses the connection for events, which is checked in this way too.
    async fn read_settings_until_unsuitable(&self, connection: &Connection) -> Obstacle {
        loop {
            sleep(CHECK_INTERVAL).await;
            match ServerSettings::read(&mut connection.events.clone()).await {
                Ok(settings) => match settings.check() {
                    Ok(()) => self.judge(&settings),
                    Err(obstacle) => return obstacle,
                },
                Err(error) => {
                    let failure = self.fail(connection.number, &error);
                    let reason = format!("its settings cannot be read: {failure}");
                    self.promise.lock().weakness = Some(reason.into());
                }
            }
        }
    }

    fn judge(&self, settings: &ServerSettings) {
        let guarantee = self.target.guarantee(settings);
        let weakness: Option<Arc<str>> = self
            .target
            .require(settings)
            .err()
            .map(|obstacle| obstacle.reason().into());
        let mut promise = self.promise.lock();
        if let Some(reason) = &weakness
            && promise.weakness != weakness
        {
            tracing::warn!(address = guarantee.address, %reason, "Redis gets no new messages");
        }
        *promise = Promise { guarantee, weakness };
    }

    /// Keeps the number of needed replicas current. Ends when the Sentinels change the master.
    async fn follow_sentinels(&self, connection: &Connection) {
        let Some(replicas) = &connection.replicas else {
            return std::future::pending().await;
        };
        loop {
            // First, so that the Sentinels already know of a failover that has taken a replica away.
            let connected = replicas::count(&mut connection.events.clone()).await;
            let view = self.target.ask_sentinels().await.ok().flatten();
            if view
                .as_ref()
                .is_some_and(|view| view.master.as_ref() != Some(&*connection.host))
            {
                return;
            }
            if let Ok(connected) = connected {
                replicas.update(connected, view.is_some_and(|view| view.is_certain));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Uses a new connection for all further calls.
    fn adopt(&self, connected: Connected) {
        self.judge(&connected.settings);
        self.ids.lock().connect(connected.now_ms);
        *self.refusal.lock() = None;
        self.state.send_replace(State::Connected(connected.connection));
    }

    async fn reconnect(&self, number: u64) {
        loop {
            match self.target.connect(number, &self.events).await {
                Ok(connected) => {
                    self.adopt(connected);
                    tracing::info!(address = self.target.address.shown(), "connected to Redis again");
                    self.events.check_all();
                    return;
                }
                Err(obstacle) => self.state.send_modify(|state| {
                    if let State::Interrupted { reason, .. } = state {
                        *reason = obstacle.reason().into();
                    }
                }),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Closes the connection. [`ServerLink::maintain`] must have ended.
    pub(super) fn close(&self) {
        self.state.send_replace(State::Closed);
    }
}
