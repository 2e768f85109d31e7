//! `Connections`: up to eight connections to one server, and what is known about its health.
//!
//! - While the server is unreachable, operations wait for it for [`RECONNECT_TIMEOUT`]. After that, those of an engine
//!   fail at once, and only its monitor tries again.
//! - Each new connection checks the settings and the data, because it can lead to another server after a failover.
//! - A connection is reused only after a complete answer. Dropping a [`Session`] closes it.
//! - Connections of a home node end when another node becomes home ([`Connections::of_home`]).

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_postgres::preflight::{COMMIT, Settings};
use cleave_postgres::{Address, Connector, Obstacle, Purpose};
use parking_lot::Mutex;
use sqlx::Connection;
use sqlx::postgres::PgConnection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::catalog::Catalog;
use super::failure::{Failure, FailureKind};
use super::guarantee::{commit, guarantee};
use super::{OPERATION_TIMEOUT, store};
use crate::health::{self, Health, SILENT};
use crate::{Durability, EngineKind, Guarantee};

/// Maximum number of connections for operations. The monitor has another one.
const CONNECTIONS_MAX: u32 = 7;
/// Time that operations wait for a new connection.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which an operation that waits for a new connection looks for one that has become free.
const FREE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which an unused connection is tested before it is used again.
const TRUSTED_TIME: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(4);
/// Time that a fault is reported after it last occurred.
const FAULT_REPORT_TIME: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connections to one server.
pub(super) struct Connections {
    connector: Arc<Connector>,
    required: Durability,
    /// Epoch of the home node that uses the connections, see [`store::home::hold_epoch`].
    epoch: Option<u32>,
    /// What the database must contain. Only the connections of a running engine have it, and a monitor.
    catalog: OnceLock<Arc<Catalog>>,
    permits: Arc<Semaphore>,
    /// Unused connections with the time since which they are unused.
    idle: Mutex<Vec<(PgConnection, Instant)>>,
    pub health: Health,
    server: Mutex<ServerState>,
    /// Shared by all connections of a home node.
    cutoff: watch::Sender<Option<Cutoff>>,
}

/// What is known about the server while it answers.
#[derive(Debug, Default)]
struct ServerState {
    settings: Settings,
    /// Why the settings promise less than required.
    weakness: Option<String>,
    /// Last fault of a connected server.
    fault: Option<(Instant, String)>,
}

/// Ends operations that may wait for a connection which will never answer.
#[derive(Debug, Clone, Copy)]
struct Cutoff {
    begun_before: Instant,
    end_at: Instant,
}

impl Connections {
    /// Reads the URL. Does not connect yet.
    pub fn new(url: &str, required: Durability) -> crate::Result<Self> {
        let address = Address::parse(url, Purpose::Engine(&store::fixed_settings()))
            .map_err(|error| Failure::new(FailureKind::Operation, error.to_string()))?;
        Ok(Self::with_connector(Arc::new(Connector::new(address)), required))
    }

    /// Returns new connections to the same server for the home node of an epoch. The server ends them when another node
    /// becomes home.
    pub fn of_home(&self, epoch: u32) -> Self {
        Self {
            epoch: Some(epoch),
            cutoff: self.cutoff.clone(),
            ..Self::with_connector(Arc::clone(&self.connector), self.required)
        }
    }

    fn with_connector(connector: Arc<Connector>, required: Durability) -> Self {
        Self {
            health: Health::new(EngineKind::Postgres, connector.shown().to_owned()),
            connector,
            required,
            epoch: None,
            catalog: OnceLock::new(),
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX as usize)),
            idle: Mutex::default(),
            server: Mutex::default(),
            cutoff: watch::Sender::new(None),
        }
    }

    /// Returns the address without user and password.
    pub fn address(&self) -> &str {
        self.connector.shown()
    }

    /// Returns the promise of the server, as last read.
    pub fn guarantee(&self) -> Guarantee {
        self.guarantee_of(&self.server.lock().settings)
    }

    fn guarantee_of(&self, settings: &Settings) -> Guarantee {
        guarantee(self.address(), self.connector.follows_failovers(), settings)
    }

    /// Makes the first connection. Fails if the server promises less than required.
    pub async fn open(&self) -> crate::Result<()> {
        self.keep(
            self.connect_until(Instant::now() + health::open_timeout())
                .await?,
        );
        self.guarantee().require(self.required).map(drop)
    }

    /// Makes each further connection repair the database if it lacks something of the catalog.
    pub fn maintain(&self, catalog: &Arc<Catalog>) {
        self.catalog.get_or_init(|| Arc::clone(catalog));
    }

    /// Runs an operation for at most [`OPERATION_TIMEOUT`], and not longer than the server answers.
    pub fn limited<T>(
        &self,
        operation: impl Future<Output = Result<T, Failure>>,
    ) -> impl Future<Output = Result<T, Failure>> {
        self.within(OPERATION_TIMEOUT, operation)
    }

    /// Runs an operation for at most `limit`, and not longer than the server answers.
    pub async fn within<T>(
        &self,
        limit: Duration,
        operation: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let begun = Instant::now();
        let cut_off = async {
            let mut cutoffs = self.cutoff.subscribe();
            let applies = |cutoff: &Option<Cutoff>| cutoff.is_some_and(|cutoff| begun <= cutoff.begun_before);
            let cutoff = cutoffs.wait_for(applies).await.ok().and_then(|cutoff| *cutoff);
            sleep_until(cutoff.map_or(begun, |cutoff| cutoff.end_at)).await;
        };
        tokio::select! {
            biased;
            result = timeout(limit, operation) => result.unwrap_or_else(|_| {
                let failure = Failure::timed_out(limit);
                self.server.lock().fault = Some((Instant::now(), failure.reason.clone()));
                self.idle.lock().clear();
                self.connector.skip_host(begun);
                Err(failure)
            }),
            () = cut_off => Err(Failure::new(FailureKind::Connection, SILENT)),
        }
    }

    /// Confirms a change only while the server promises what is required.
    pub async fn durably<T>(&self, change: impl Future<Output = crate::Result<T>>) -> crate::Result<T> {
        let check = || match &self.server.lock().weakness {
            Some(reason) => Err(Failure::new(FailureKind::Server, reason)),
            None => Ok(()),
        };
        check()?;
        let outcome = change.await?;
        // The change can have made the first connection to another server.
        check()?;
        Ok(outcome)
    }

    /// Lends a connection to some work, within the limits of [`Connections::limited`].
    pub async fn query<T>(
        self: &Arc<Self>,
        work: impl AsyncFnOnce(&mut PgConnection) -> sqlx::Result<T>,
    ) -> crate::Result<T> {
        Ok(self.limited(self.lend(work)).await?)
    }

    /// Lends a connection to some work. The caller must limit the time.
    pub async fn lend<T>(
        self: &Arc<Self>,
        work: impl AsyncFnOnce(&mut PgConnection) -> sqlx::Result<T>,
    ) -> Result<T, Failure> {
        let mut session = self.acquire().await?;
        let result = work(session.connection()).await;
        session.finish(result)
    }

    /// Waits for a free connection, or makes a new one.
    pub async fn acquire(self: &Arc<Self>) -> Result<Session, Failure> {
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .map_err(|_| Failure::closed())?;
        let connection = match self.reuse().await {
            Some(connection) => connection,
            None => {
                let connected = self.connect_unless_lost().await;
                connected.map_err(|reason| Failure::new(FailureKind::Connection, reason))?
            }
        };
        Ok(Session {
            connection,
            connections: Arc::clone(self),
            permit,
        })
    }

    /// Returns a connection for the monitor, which does not give it back. Tries only once to connect.
    pub async fn take(&self) -> Result<PgConnection, Obstacle> {
        match self.reuse().await {
            Some(connection) => Ok(connection),
            None => self.connect().await,
        }
    }

    async fn reuse(&self) -> Option<PgConnection> {
        let (mut connection, since) = self.idle.lock().pop()?;
        if since.elapsed() < TRUSTED_TIME
            || matches!(timeout(PING_TIMEOUT, connection.ping()).await, Ok(Ok(())))
        {
            return Some(connection);
        }
        // The others are probably lost too, and testing each of them could take long.
        self.discard_idle();
        None
    }

    /// Connects, but fails at once if a monitor has been trying for [`RECONNECT_TIMEOUT`].
    async fn connect_unless_lost(&self) -> Result<PgConnection, String> {
        let begun = Instant::now();
        let lost = self.catalog.get().and_then(|_| self.health.loss());
        let since = match lost {
            Some(loss) if loss.since.elapsed() >= RECONNECT_TIMEOUT => return Err(loss.reason),
            Some(loss) => loss.since,
            None => begun,
        };
        // The server or a pooler can allow fewer connections than the engine would use.
        let freed = async {
            loop {
                sleep(FREE_CHECK_INTERVAL).await;
                if let Some(connection) = self.reuse().await {
                    return connection;
                }
            }
        };
        tokio::select! {
            connected = self.connect_until(since + RECONNECT_TIMEOUT) => {
                connected.map_err(|error| error.reason()).inspect_err(|reason| self.health.set_lost_since(begun, reason))
            }
            connection = freed => Ok(connection),
        }
    }

    /// Connects. Repeats failed attempts until the deadline, unless waiting cannot help.
    async fn connect_until(&self, deadline: Instant) -> crate::Result<PgConnection> {
        let unfinished = Mutex::new(None);
        let connect = || async {
            *unfinished.lock() = Some(Instant::now());
            let connected = self.connect().await;
            *unfinished.lock() = None;
            connected.map_err(health::Obstacle::from)
        };
        let connected = health::connect_until(EngineKind::Postgres, deadline, connect).await;
        if let Some(begun) = unfinished.into_inner() {
            self.connector.skip_host(begun);
        }
        connected
    }

    async fn connect(&self) -> Result<PgConnection, Obstacle> {
        let (mut connection, settings) = self.connector.connect().await?;
        let preparing = async {
            store::prepare_connection(&mut connection, commit(&settings)).await?;
            if let Some(epoch) = self.epoch
                && !store::home::hold_epoch(&mut connection, epoch).await?
            {
                return Err(Obstacle::Permanent(
                    "another node is the home node now".to_owned(),
                ));
            }
            if let Some(catalog) = self.catalog.get() {
                catalog.reconnect(&mut connection).await?;
            }
            Ok(())
        };
        let prepared = timeout(OPERATION_TIMEOUT, Box::pin(preparing)).await;
        prepared.map_err(|_| Obstacle::Temporary(SILENT.to_owned()))??;
        self.note_settings(settings);
        Ok(connection)
    }

    /// Notes the settings that a connection has read again.
    pub fn report_answer(&self, mut settings: Settings) {
        // The engine has replaced this one, so only a new connection shows the value of the server.
        let commit = self.server.lock().settings.get(COMMIT).cloned();
        settings.extend(commit.map(|commit| (COMMIT.to_owned(), commit)));
        self.note_settings(settings);
    }

    fn note_settings(&self, settings: Settings) {
        let required = self.guarantee_of(&settings).require(self.required);
        let weakness = required.err().map(|error| error.to_string());
        self.health.set_connected();
        let mut server = self.server.lock();
        if let Some(reason) = &weakness
            && server.weakness.is_none()
            && self.catalog.get().is_some()
        {
            tracing::warn!("sending fails: {reason}");
        }
        server.weakness = weakness;
        server.settings = settings;
    }

    /// Notes that the server has not answered since `begun`, and ends all running operations.
    pub fn report_silence(&self, begun: Instant) {
        self.health.set_lost_since(begun, SILENT);
        self.connector.skip_host(begun);
        self.cut_off(Duration::ZERO);
    }

    /// Notes that a connection broke. Running operations get the time to notice that about their own.
    pub fn report_break(&self) {
        self.cut_off(RECONNECT_TIMEOUT);
    }

    fn cut_off(&self, delay: Duration) {
        self.discard_idle();
        let now = Instant::now();
        self.cutoff.send_replace(Some(Cutoff {
            begun_before: now,
            end_at: now + delay,
        }));
    }

    /// Closes the unused connections, so that the next operation makes a new one with all checks.
    pub fn discard_idle(&self) {
        self.idle.lock().clear();
        self.connector.distrust();
    }

    /// Returns the reason why sending fails at the moment, if it does.
    pub fn problem(&self) -> Option<String> {
        let server = self.server.lock();
        let fault = server
            .fault
            .as_ref()
            .filter(|(at, _)| at.elapsed() < FAULT_REPORT_TIME);
        let reason = fault.map(|(_, reason)| reason).or(server.weakness.as_ref());
        self.health.problem().or_else(|| reason.cloned())
    }

    fn keep(&self, connection: PgConnection) {
        self.idle.lock().push((connection, Instant::now()));
    }

    /// Waits until no connection is used, and closes all.
    pub async fn close(&self) {
        let all = self.permits.acquire_many(CONNECTIONS_MAX).await;
        self.permits.close();
        drop(all);
        let idle = std::mem::take(&mut *self.idle.lock());
        for (connection, _) in idle {
            // The server also notices without a farewell.
            let _ = timeout(CLOSE_TIMEOUT, connection.close()).await;
        }
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The options contain the password.
        f.debug_struct("Connections")
            .field("address", &self.address())
            .finish_non_exhaustive()
    }
}

/// A connection that an operation uses.
pub(super) struct Session {
    connection: PgConnection,
    connections: Arc<Connections>,
    permit: OwnedSemaphorePermit,
}

impl Session {
    pub fn connection(&mut self) -> &mut PgConnection {
        &mut self.connection
    }

    /// Returns the connection after a complete answer, or closes it after a fault.
    pub fn finish<T>(self, result: sqlx::Result<T>) -> Result<T, Failure> {
        let Self {
            connection,
            connections,
            permit,
        } = self;
        let result = result.map_err(|error| Failure::from(&error));
        match &result {
            Err(failure) if failure.kind == FailureKind::Connection => {
                // The others are probably lost too.
                connections.discard_idle();
            }
            Err(failure) if failure.kind == FailureKind::Server => {
                connections.server.lock().fault = Some((Instant::now(), failure.reason.clone()));
            }
            _ => connections.keep(connection),
        }
        drop(permit);
        result
    }
}
