//! `Connections`: up to eight connections to one server, and what is known about its health.
//!
//! - While the server is unreachable, operations wait for it for [`RECONNECT_TIMEOUT`]. After that they fail at once,
//!   and only [`Connections::reconnect`] tries again.
//! - Each new connection checks the settings of the server, because it can lead to another one after a failover.
//! - A connection is reused only after a complete answer. Dropping a [`Session`] closes it.
//! - Connections of a home node end when another node becomes home ([`Connections::of_home`]).

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use common::backoff::Backoff;
use parking_lot::Mutex;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{ConnectOptions, Connection};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::failure::{Failure, FailureKind};
use super::preflight::{self, Obstacle};
use super::store;
use crate::{Durability, Guarantee};

/// Maximum number of connections of one machine.
const CONNECTIONS_MAX: u32 = 8;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that operations wait for a lost server.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pauses between attempts to connect.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Time after which an unused connection is tested before it is used again.
const TRUSTED_TIME: Duration = Duration::from_secs(1);
/// Time that a fault is reported after it last occurred.
const FAULT_REPORT_TIME: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connections to one server.
pub(super) struct Connections {
    options: PgConnectOptions,
    /// Address without user and password.
    address: String,
    required: Durability,
    /// Epoch of the home node that uses the connections, see [`store::home::hold_epoch`].
    epoch: Option<u32>,
    permits: Arc<Semaphore>,
    /// Unused connections with the time since which they are unused.
    idle: Mutex<Vec<(PgConnection, Instant)>>,
    health: Mutex<Health>,
}

#[derive(Debug, Default)]
struct Health {
    /// True if there ever was a connection. Before, the caller of [`Connections::open`] reports the failure.
    was_connected: bool,
    /// Time of the first failed attempt to connect, and the reason of the last one.
    lost: Option<(Instant, String)>,
    /// Last fault of a connected server.
    fault: Option<(Instant, String)>,
}

/// Why no connection could be made.
#[derive(Debug)]
pub(super) enum ConnectError {
    /// Another attempt can succeed.
    Temporary(String),
    /// A setting must be changed first.
    Permanent(String),
    /// The server promises less than required.
    TooWeak(Box<Guarantee>),
}

impl ConnectError {
    fn reason(&self) -> String {
        match self {
            Self::Temporary(reason) | Self::Permanent(reason) => reason.clone(),
            Self::TooWeak(guarantee) => format!(
                "the server promises only `{}` now; {}",
                guarantee.durability.as_str(),
                guarantee.advice.as_deref().unwrap_or_default()
            ),
        }
    }
}

impl From<sqlx::Error> for ConnectError {
    fn from(error: sqlx::Error) -> Self {
        let reason = Failure::from(&error).reason;
        let code = error.as_database_error().and_then(|error| error.code());
        // A wrong password, or a database that does not exist.
        let is_refusal = code.is_some_and(|code| code.starts_with("28") || code.starts_with("3D"));
        if is_refusal || matches!(error, sqlx::Error::Configuration(_)) {
            Self::Permanent(reason)
        } else {
            Self::Temporary(reason)
        }
    }
}

impl Connections {
    /// Reads the URL. Does not connect yet.
    pub fn new(url: &str, required: Durability) -> crate::Result<Self> {
        let options = PgConnectOptions::from_str(url).map_err(|error| Failure::from(&error))?;
        let address = address(&options);
        // The parser keeps the brackets of IPv6 addresses, and the resolver does not accept them.
        let host = options.get_host().trim_matches(['[', ']']).to_owned();
        let options = options
            .host(&host)
            .application_name("cleave")
            .disable_statement_logging();
        Ok(Self::with_options(options, address, required, None))
    }

    /// Returns new connections to the same server for the home node of an epoch. The server ends them when another node
    /// becomes home.
    pub fn of_home(&self, epoch: u32) -> Self {
        Self::with_options(
            self.options.clone(),
            self.address.clone(),
            self.required,
            Some(epoch),
        )
    }

    fn with_options(
        options: PgConnectOptions,
        address: String,
        required: Durability,
        epoch: Option<u32>,
    ) -> Self {
        Self {
            options,
            address,
            required,
            epoch,
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX as usize)),
            idle: Mutex::default(),
            health: Mutex::default(),
        }
    }

    /// Returns the address without user and password.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Makes the first connection and returns the promise of the server.
    pub async fn open(&self) -> crate::Result<Guarantee> {
        match self.connect_patiently().await {
            Ok((connection, guarantee)) => {
                self.keep(connection);
                Ok(guarantee)
            }
            // This is always an error.
            Err(ConnectError::TooWeak(guarantee)) => guarantee.require(self.required),
            Err(error) => Err(Failure::new(FailureKind::Connection, error.reason()).into()),
        }
    }

    /// Waits for a free connection, or makes a new one.
    pub async fn acquire(self: &Arc<Self>) -> Result<Session, Failure> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.map_err(|_| Failure::closed())?;
        let connection = match self.reuse().await {
            Some(connection) => connection,
            None => self.connect_unless_lost().await?,
        };
        Ok(Session {
            connection,
            connections: Arc::clone(self),
            permit,
        })
    }

    async fn reuse(&self) -> Option<PgConnection> {
        loop {
            let (mut connection, since) = self.idle.lock().pop()?;
            if since.elapsed() < TRUSTED_TIME {
                return Some(connection);
            }
            if let Ok(Ok(())) = timeout(CONNECT_TIMEOUT, connection.ping()).await {
                return Some(connection);
            }
            // The others are probably lost too, and testing each of them could take long.
            self.idle.lock().clear();
        }
    }

    /// Connects, but fails at once if the server has been lost for [`RECONNECT_TIMEOUT`].
    async fn connect_unless_lost(&self) -> Result<PgConnection, Failure> {
        let lost = self.health.lock().lost.clone();
        if let Some((since, reason)) = lost
            && since.elapsed() >= RECONNECT_TIMEOUT
        {
            return Err(Failure::new(FailureKind::Connection, reason));
        }
        match self.connect_patiently().await {
            Ok((connection, _)) => Ok(connection),
            Err(error) => Err(Failure::new(FailureKind::Connection, error.reason())),
        }
    }

    /// Connects. Repeats failed attempts until the server has been lost for [`RECONNECT_TIMEOUT`].
    async fn connect_patiently(&self) -> Result<(PgConnection, Guarantee), ConnectError> {
        let mut pauses = PAUSES;
        loop {
            let error = match self.connect().await {
                Ok(connected) => return Ok(connected),
                Err(error) => error,
            };
            let lost_for = self.report_loss(&error);
            if !matches!(error, ConnectError::Temporary(_)) || lost_for >= RECONNECT_TIMEOUT {
                return Err(error);
            }
            sleep(pauses.next_pause()).await;
        }
    }

    /// Connects, reads the settings of the server and changes those of the connection.
    async fn connect(&self) -> Result<(PgConnection, Guarantee), ConnectError> {
        let connecting = async {
            let mut connection = PgConnection::connect_with(&self.options).await?;
            let settings = store::settings(&mut connection).await?;
            match preflight::obstacle(&settings) {
                Some(Obstacle::Temporary(reason)) => return Err(ConnectError::Temporary(reason)),
                Some(Obstacle::Permanent(reason)) => return Err(ConnectError::Permanent(reason)),
                None => {}
            }
            store::prepare_connection(&mut connection).await?;
            let commit =
                store::commit_setting(&mut connection, preflight::has_weak_commit(&settings)).await?;
            if let Some(epoch) = self.epoch
                && !store::home::hold_epoch(&mut connection, epoch).await?
            {
                return Err(ConnectError::Permanent("another node is home now".to_owned()));
            }
            Ok((
                connection,
                preflight::guarantee(&self.address, &settings, &commit),
            ))
        };
        let (connection, guarantee) = timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or_else(|_| {
            let seconds = CONNECT_TIMEOUT.as_secs();
            Err(ConnectError::Temporary(format!(
                "{} did not answer within {seconds} s",
                self.address
            )))
        })?;
        if guarantee.durability < self.required {
            return Err(ConnectError::TooWeak(Box::new(guarantee)));
        }
        let mut health = self.health.lock();
        let was_connected = std::mem::replace(&mut health.was_connected, true);
        if health.lost.take().is_some() && was_connected {
            tracing::info!(server.address = %self.address, "connected to Postgres again");
        }
        Ok((connection, guarantee))
    }

    /// Remembers a failed attempt to connect. Returns for how long the server has been lost.
    fn report_loss(&self, error: &ConnectError) -> Duration {
        let reason = error.reason();
        let mut health = self.health.lock();
        let since = match &health.lost {
            Some((since, _)) => *since,
            None => {
                if health.was_connected {
                    tracing::warn!(server.address = %self.address, %reason, "cannot connect to Postgres; trying again");
                }
                Instant::now()
            }
        };
        health.lost = Some((since, reason));
        since.elapsed()
    }

    /// Returns true if the last attempt to connect failed.
    pub fn is_lost(&self) -> bool {
        self.health.lock().lost.is_some()
    }

    /// Tries once to connect again. Returns true if that succeeded.
    pub async fn reconnect(&self) -> bool {
        match self.connect().await {
            Ok((connection, _)) => {
                self.keep(connection);
                true
            }
            Err(error) => {
                self.report_loss(&error);
                false
            }
        }
    }

    /// Returns the reason why operations fail at the moment, if they do.
    pub fn problem(&self) -> Option<String> {
        let health = self.health.lock();
        let fault = health
            .fault
            .as_ref()
            .filter(|(at, _)| at.elapsed() < FAULT_REPORT_TIME);
        health.lost.as_ref().or(fault).map(|(_, reason)| reason.clone())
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
            .field("address", &self.address)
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
                connections.idle.lock().clear();
            }
            Err(failure) if failure.kind == FailureKind::Server => {
                connections.health.lock().fault = Some((Instant::now(), failure.reason.clone()));
            }
            _ => connections.keep(connection),
        }
        drop(permit);
        result
    }
}

/// Returns the address of a server and database without user and password.
fn address(options: &PgConnectOptions) -> String {
    let host = match options.get_socket() {
        Some(socket) => socket.display().to_string(),
        None => options.get_host().to_owned(),
    };
    let database = options.get_database().map(|database| format!("/{database}"));
    format!("{host}:{}{}", options.get_port(), database.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_has_no_secrets() {
        for (url, expected) in [
            (
                "postgres://me:hunter2@db.example:6543/shop?sslmode=disable",
                "db.example:6543/shop",
            ),
            (
                "postgresql://db.example:6543/shop?user=me&password=hunter2",
                "db.example:6543/shop",
            ),
            ("postgres://me:hunter2@[::1]:6543/shop", "[::1]:6543/shop"),
        ] {
            let connections = Connections::new(url, Durability::Disk).unwrap();
            assert_eq!(connections.address, expected);
            let shown = format!("{connections:?}");
            assert!(!shown.contains("hunter2") && !shown.contains("me:"), "{shown}");
        }
    }
}
