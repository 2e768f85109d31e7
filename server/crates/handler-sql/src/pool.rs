//! `Pools`, `Pool` and `Database`: the idle connections of a node, and one handler's access to them.
//!
//! This is not the pool of sqlx, which has one limit for all its users, and reports a server that is down as a timeout.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cleave_common::shutdown::Tasks;
use cleave_protocol::builtin::settings::DatabaseSettings;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::connection::{Connection, Connector};
use crate::{Error, SchemaNames, Statement, System, sqlite};

/// Time for which a statement waits for a connection of its handler, or for the lock of a SQLite file.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);
/// Idle time after which a connection to a server is tested before it is used.
const TRUSTED_IDLE_MAX: Duration = Duration::from_secs(1);
/// Time in which a server must answer a test or a reset.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Idle time after which a connection is closed, when another one returns.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The pools of one node.
#[derive(Default)]
pub struct Pools(Mutex<Vec<Weak<Pool>>>);

impl Pools {
    /// Returns access to a database for one more handler. Connects only when a statement needs it.
    pub fn open(&self, settings: &DatabaseSettings) -> Database {
        let mut pools = self.0.lock();
        pools.retain(|pool| pool.strong_count() > 0);
        let mut known = pools.iter().filter_map(Weak::upgrade);
        let pool = known.find(|pool| pool.settings == *settings).unwrap_or_else(|| {
            let pool = Arc::new(Pool {
                settings: settings.clone(),
                connector: Connector::new(settings),
                names: SchemaNames::default(),
                idle: Mutex::default(),
                resets: Tasks::new(),
            });
            pools.push(Arc::downgrade(&pool));
            pool
        });
        // A new version follows its migrations, and these connections have statements for the tables before them.
        pool.idle.lock().clear();
        Database {
            pool,
            permits: Arc::new(Semaphore::new(settings.connections_max as usize)),
        }
    }
}

/// Checks with connections of its own that a database can be used.
pub struct Probe(Connector);

impl Probe {
    pub fn new(settings: &DatabaseSettings) -> Self {
        Self(Connector::new(settings))
    }

    pub async fn run(&self, settings: &DatabaseSettings) -> Result<(), Error> {
        let begun = tokio::time::Instant::now();
        let ask = async {
            let mut connection = self.0.connect(settings, &SchemaNames::default()).await?;
            if self.0.system() == System::Sqlite {
                // Opening a file reads nothing.
                let statement = Statement::new(sqlite::store::READ_SCHEMA, System::Sqlite);
                connection.execute(settings, &statement, Vec::new()).await?;
            }
            Ok(())
        };
        timeout(ANSWER_MAX, ask).await.unwrap_or_else(|_| {
            if let Connector::Postgres(Ok(server)) = &self.0 {
                server.skip_host(begun);
            }
            Err(Error::Unreachable(format!(
                "it has not responded within {ANSWER_MAX:?}; check its server"
            )))
        })
    }
}

/// The idle connections to one database.
struct Pool {
    settings: DatabaseSettings,
    connector: Connector,
    names: SchemaNames,
    /// Connections with the time of their return, the oldest first.
    idle: Mutex<Vec<(Connection, Instant)>>,
    resets: Tasks,
}

impl Pool {
    fn put(&self, connection: Connection) {
        let now = Instant::now();
        let mut idle = self.idle.lock();
        let expired = idle.partition_point(|(_, since)| now.saturating_duration_since(*since) > IDLE_MAX);
        idle.drain(..expired);
        idle.push((connection, now));
    }

    async fn take(&self) -> Result<Connection, Error> {
        let idle = self.idle.lock().pop();
        match idle {
            Some((Connection::Postgres(mut connection), since)) if since.elapsed() > TRUSTED_IDLE_MAX => {
                if timeout(ANSWER_MAX, connection.is_alive()).await == Ok(true) {
                    return Ok(Connection::Postgres(connection));
                }
                self.forget_idle();
            }
            Some((connection, _)) => return Ok(connection),
            None => {}
        }
        Box::pin(self.connector.connect(&self.settings, &self.names)).await
    }

    /// Closes the idle connections after one was lost, because they have probably been lost too.
    fn forget_idle(&self) {
        self.idle.lock().clear();
        self.connector.distrust();
    }
}

/// A database as one handler uses it.
#[derive(Clone)]
pub struct Database {
    pool: Arc<Pool>,
    permits: Arc<Semaphore>,
}

/// A connection in use. Dropping it closes the connection.
pub(crate) struct Lease {
    pub(crate) connection: Connection,
    _permit: OwnedSemaphorePermit,
}

impl Database {
    /// Returns the name in `cleave.toml`.
    pub fn name(&self) -> &str {
        &self.pool.settings.name
    }

    pub fn system(&self) -> System {
        self.pool.connector.system()
    }

    /// Returns the columns that statements have used. Only those of SQLite are known.
    pub fn names(&self) -> &SchemaNames {
        &self.pool.names
    }

    /// Returns the host and the port of a server. Of several, it is the first.
    pub fn server(&self) -> Option<(&str, u16)> {
        self.pool.connector.server()
    }

    pub(crate) fn settings(&self) -> &DatabaseSettings {
        &self.pool.settings
    }

    pub(crate) async fn acquire(&self) -> Result<Lease, Error> {
        // Most calls need no timer.
        let permit = match Arc::clone(&self.permits).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                let waited = timeout(WAIT_MAX, Arc::clone(&self.permits).acquire_owned()).await;
                waited
                    .ok()
                    .and_then(Result::ok)
                    .ok_or_else(|| self.no_free_connection())?
            }
        };
        Ok(Lease {
            connection: self.pool.take().await?,
            _permit: permit,
        })
    }

    /// Returns a connection without a transaction to the pool.
    pub(crate) fn release(&self, lease: Lease) {
        let Lease { connection, _permit } = lease;
        let mut connection = match connection {
            Connection::Postgres(connection) => connection,
            Connection::Sqlite(mut connection) => {
                connection.reset();
                return self.pool.put(Connection::Sqlite(connection));
            }
        };
        // Any statement can change the session, through a function or a trigger. The caller does not wait for this.
        let pool = Arc::clone(&self.pool);
        self.pool.resets.spawn("database-reset", async move {
            if timeout(ANSWER_MAX, connection.reset()).await == Ok(true) {
                pool.put(Connection::Postgres(connection));
            }
            drop(_permit);
        });
    }

    pub(crate) fn report_lost_connection(&self) {
        self.pool.forget_idle();
    }

    fn no_free_connection(&self) -> Error {
        Error::Busy(format!(
            "the handler has used all its {} connections to the database `{name}` for {} s; close connections \
             earlier, or increase `connections` in [database.{name}]",
            self.settings().connections_max,
            WAIT_MAX.as_secs(),
            name = self.name(),
        ))
    }
}
