//! `ServerLink`: the connection to the server, which is replaced after errors.
//!
//! - A call waits for as long as earlier ones are answered. While there is no connection, it waits for a new one as long
//!   as [`Health`] allows. It is never sent twice.
//! - A connection is replaced if it is silent for [`SILENCE_MAX`], if its server became a replica, or if the Sentinels
//!   change the master. Its calls then end at once.
//! - The settings of the server are read at each check. While they are too weak, only new messages are refused.

use std::sync::Arc;
use std::time::Duration;

use ::redis::{RedisError, Value};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;

use super::events::Events;
use super::failure::{Consequence, explain, failed, full, temporary};
use super::ids::Ids;
use super::keys::{self, Keys};
use super::replicas;
use super::script::{self, Call};
use super::sentinel::FAILOVER;
use super::server::ServerSettings;
use super::target::{Connected, Connection, SILENCE_MAX, Target};
use crate::health::{self, Health, Obstacle, SILENT};
use crate::{EngineKind, Error, Guarantee, Result};

/// Time that one answer with messages may take to arrive, while the connection for events shows that the server is there.
const READING_MAX: Duration = Duration::from_secs(30);
/// Time that replicas have to confirm a change. It is enough to find out that one of them is lost.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(8);
/// Interval at which the server and the Sentinels are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
enum State {
    Connected(Connection),
    Interrupted,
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
    weakness: Option<String>,
}

/// Connection to the server.
#[derive(Debug)]
pub(super) struct ServerLink {
    pub ids: Mutex<Ids>,
    target: Target,
    events: Arc<Events>,
    state: watch::Sender<State>,
    health: Health,
    promise: Mutex<Promise>,
    /// Reason why the server accepts no new messages at the moment.
    refusal: Mutex<Option<String>>,
    /// Time of the last answer to a call.
    answered: Mutex<Instant>,
    /// Calls that wait for bodies of messages.
    readings: TaskTracker,
}

impl ServerLink {
    /// Connects for the first time. Waits for a server that is just starting.
    pub(super) async fn open(target: Target, events: Arc<Events>) -> Result<Self> {
        let connect = || async {
            target
                .connect(0, &events)
                .await
                .map_err(|obstacle| match obstacle {
                    Obstacle::Temporary(error) => temporary(&format!(
                        "{}; check the address, and whether the port needs redis:// or rediss://",
                        error.reason()
                    )),
                    permanent => permanent,
                })
        };
        let connected = health::open(EngineKind::Redis, connect).await?;
        let link = Self {
            ids: Mutex::default(),
            promise: Mutex::new(Promise {
                guarantee: target.guarantee(&connected.settings),
                weakness: None,
            }),
            health: Health::new(EngineKind::Redis, target.address.shown()),
            target,
            events,
            state: watch::Sender::new(State::Closed),
            refusal: Mutex::default(),
            answered: Mutex::new(Instant::now()),
            readings: TaskTracker::new(),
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
            State::Connected(connection) => self.risk(connection).or_else(|| self.refusal.lock().clone()),
            State::Interrupted => self.health.problem(),
            State::Closed => Some("the connection is closed".into()),
        }
    }

    /// Returns the reason why the server would accept new messages, but might not keep them.
    fn risk(&self, connection: &Connection) -> Option<String> {
        if connection.replicas.is_missing() {
            return Some(replicas::MISSING.into());
        }
        self.promise.lock().weakness.clone()
    }

    /// Sends a call and returns the answer. After an error it is unknown whether it took effect.
    pub(super) async fn call(&self, call: Call) -> Result<Value> {
        self.execute(call, false).await
    }

    pub(super) async fn read_settings(&self) -> Result<ServerSettings> {
        let connection = self.connection().await?;
        let settings = ServerSettings::read(&mut connection.events.clone()).await;
        settings.map_err(|error| self.fail(connection.number, &error))
    }

    /// Like [`ServerLink::call`], for a change that a failover must not undo.
    pub(super) async fn commit(&self, call: Call) -> Result<Value> {
        self.execute(call, true).await
    }

    async fn execute(&self, mut call: Call, needs_replicas: bool) -> Result<Value> {
        let connection = self.connection().await?;
        if call.is_sending()
            && let Some(reason) = self.risk(&connection)
        {
            return Err(failed(&reason));
        }
        if call.needs_ids() {
            // Only now, because each connection raises them.
            let arguments = self.ids.lock().to_arguments();
            call = call.arg(&arguments[..]);
        }
        let answer = async {
            let answer = self.send(&connection, &call).await?;
            if needs_replicas && connection.replicas.must_confirm() {
                let confirmed = timeout(CONFIRM_TIMEOUT, connection.replicas.confirm(&connection.calls))
                    .await
                    .map_err(|_| failed(replicas::MISSING))?;
                confirmed.map_err(|error| self.fail(connection.number, &error))?;
            }
            Ok(answer)
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            failure = self.lost(connection.number) => Err(failure),
        }
    }

    /// Waits until a connection is given up.
    async fn lost(&self, number: u64) -> Error {
        let mut state = self.state.subscribe();
        if matches!(
            state.wait_for(|state| !state.has(number)).await.as_deref(),
            Ok(State::Closed)
        ) {
            return Error::Closed;
        }
        failed(
            self.health
                .problem()
                .as_deref()
                .unwrap_or("the connection was replaced"),
        )
    }

    /// Returns the connection. Waits for a new one at the start of an interruption.
    async fn connection(&self) -> Result<Connection> {
        let mut state = self.state.subscribe();
        let connected = async {
            match state
                .wait_for(|state| !matches!(state, State::Interrupted))
                .await
                .as_deref()
            {
                Ok(State::Connected(connection)) => Ok(connection.clone()),
                _ => Err(Error::Closed),
            }
        };
        tokio::select! {
            biased;
            connection = connected => connection,
            error = self.health.lost() => Err(error),
        }
    }

    async fn send(&self, connection: &Connection, call: &Call) -> Result<Value> {
        let _reading = call.is_reading().then(|| self.readings.token());
        let answer = call.send(&mut connection.calls.clone()).await;
        *self.answered.lock() = Instant::now();
        answer.map_err(|error| self.fail(connection.number, &error))
    }

    /// Draws the conclusions from an error.
    fn fail(&self, connection: u64, error: &RedisError) -> Error {
        let (consequence, reason) = explain(error);
        match consequence {
            Consequence::None => {}
            Consequence::Refusing | Consequence::Full => {
                *self.refusal.lock() = Some(reason.clone());
                self.events.free_space();
            }
            Consequence::Reconnect => self.interrupt(connection, &reason),
        }
        match consequence {
            Consequence::Full => full(),
            _ => failed(&reason),
        }
    }

    /// Gives up a connection, unless it was already replaced.
    fn interrupt(&self, number: u64, reason: &str) {
        // Calls have waited long enough for a silent server.
        let since = if reason == SILENT { *self.answered.lock() } else { Instant::now() };
        self.state.send_if_modified(|state| {
            let is_current = state.has(number);
            if is_current {
                self.health.set_lost_since(since, reason);
                *state = State::Interrupted;
            }
            is_current
        });
    }

    /// Checks the connection and replaces it when it is lost. Never ends.
    pub(super) async fn maintain(self: Arc<Self>) {
        for number in 1..=u64::MAX {
            self.watch_connection().await;
            let connected = self
                .health
                .reconnect(|| self.target.connect(number, &self.events))
                .await;
            self.adopt(connected);
            self.events.check_all();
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
            () = self.follow_replicas(&connection) => FAILOVER.to_owned(),
        };
        self.interrupt(connection.number, &reason);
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
                if answered > since {
                    since = answered;
                } else if !self.readings.is_empty() && answered.elapsed() < READING_MAX {
                    since = Instant::now();
                } else {
                    return;
                }
            };
            *self.refusal.lock() = answer.err().map(|error| error.reason());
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
                    let reason = format!("its settings cannot be read: {}", failure.reason());
                    self.promise.lock().weakness = Some(reason);
                }
            }
        }
    }

    fn judge(&self, settings: &ServerSettings) {
        let guarantee = self.target.guarantee(settings);
        let weakness = self
            .target
            .require(settings)
            .err()
            .map(|obstacle| obstacle.reason());
        let mut promise = self.promise.lock();
        if let Some(reason) = &weakness
            && promise.weakness != weakness
        {
            tracing::warn!(address = guarantee.address, %reason, "Redis gets no new messages");
        }
        *promise = Promise { guarantee, weakness };
    }

    /// Keeps the number of needed replicas current. Ends when the Sentinels change the master.
    async fn follow_replicas(&self, connection: &Connection) {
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
                connection.replicas.update(connected, view.as_ref());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Uses a new connection for all further calls.
    fn adopt(&self, connected: Connected) {
        self.judge(&connected.settings);
        self.ids.lock().connect(connected.now_ms);
        *self.refusal.lock() = None;
        self.health.set_connected();
        self.state.send_replace(State::Connected(connected.connection));
    }

    /// Closes the connection. [`ServerLink::maintain`] must have ended.
    pub(super) fn close(&self) {
        self.state.send_replace(State::Closed);
    }
}
