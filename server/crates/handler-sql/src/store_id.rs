//! `Inspector`: reads the id of a handler's database from the table `_cleave_store`, and notices stuck checkpoints.
//!
//! A Postgres user who may not create that table has the numbers of the server and of the database instead.

mod store;

use std::fs;
use std::path::Path;
use std::time::Duration;

use cleave_protocol::builtin::settings::DatabaseSettings;
use rusqlite::{Connection, OpenFlags};
use sqlx::Connection as _;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use crate::connection::Connector;
use crate::migrations::create_file;
use crate::postgres::{self, PostgresConnection};
use crate::{Error, System, sqlite};

/// The table with the id.
pub(crate) const ID_TABLE: &str = "_cleave_store";
/// Time for which the lock of a file is awaited.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(1);

/// What is at the address of a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Identity {
    /// The file is missing or has no bytes.
    NoFile,
    NoId,
    Id(String),
}

/// Looks at a database with connections of its own.
pub struct Inspector {
    settings: DatabaseSettings,
    connector: Connector,
}

impl Inspector {
    pub fn new(settings: &DatabaseSettings) -> Self {
        Self {
            settings: settings.clone(),
            connector: Connector::new(settings),
        }
    }

    /// Returns the name in `cleave.toml`.
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    pub fn system(&self) -> System {
        self.connector.system()
    }

    /// Reads the id, in the form of `known_id`. A database without one gets `new_id`; without that, nothing changes.
    /// A server has the time `within`.
    pub async fn identify(
        &self,
        known_id: Option<&str>,
        new_id: Option<String>,
        within: Duration,
    ) -> Result<Identity, Error> {
        let settings = self.settings.clone();
        let Connector::Postgres(server) = &self.connector else {
            let read = spawn_blocking(move || identify_file(&settings, new_id.as_deref())).await;
            return read.map_err(|_| sqlite::stopped())?;
        };

        let begun = Instant::now();
        let ask = async {
            let mut connection = PostgresConnection::open(server, &settings).await?.into_driver();
            let id = store::postgres_id(&mut connection, known_id, new_id.as_deref()).await;
            let _ = connection.close().await;
            let id = id.map_err(|error| postgres::explain(&settings, &error))?;
            Ok(id.map_or(Identity::NoId, Identity::Id))
        };
        timeout(within, Box::pin(ask)).await.unwrap_or_else(|_| {
            if let Ok(server) = server {
                server.skip_host(begun);
            }
            Err(Error::Unreachable(format!(
                "it has not responded within {within:?}"
            )))
        })
    }

    /// Returns true if the database is known to have no table besides that of its id. A server has the time `within`.
    pub async fn is_empty(&self, within: Duration) -> bool {
        let settings = self.settings.clone();
        let Connector::Postgres(server) = &self.connector else {
            let read = spawn_blocking(move || store::sqlite_has_tables(&connect(&settings)?)).await;
            return matches!(read, Ok(Ok(false)));
        };

        let ask = async {
            let mut connection = PostgresConnection::open(server, &settings)
                .await
                .ok()?
                .into_driver();
            let has_tables = store::postgres_has_tables(&mut connection).await;
            let _ = connection.close().await;
            has_tables.ok()
        };
        timeout(within, Box::pin(ask)).await == Ok(Some(false))
    }

    /// Returns why the write-ahead log of a file keeps growing. SQLite does not report that to the writers.
    pub async fn checkpoint_problem(&self) -> Option<String> {
        if self.system() != System::Sqlite {
            return None;
        }
        let settings = self.settings.clone();
        spawn_blocking(move || try_checkpoint(&settings)).await.ok()?
    }
}

fn connect(settings: &DatabaseSettings) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags(&settings.address, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    connection.busy_timeout(LOCK_WAIT_MAX)?;
    Ok(connection)
}

fn identify_file(settings: &DatabaseSettings, new_id: Option<&str>) -> Result<Identity, Error> {
    let path = Path::new(&settings.address);
    let unusable = |error| Error::Misconfigured(format!("`{}` cannot be used: {error}", path.display()));
    if new_id.is_some() {
        create_file(path).map_err(unusable)?;
    } else if !path.try_exists().map_err(unusable)? || path.metadata().map_err(unusable)?.len() == 0 {
        return Ok(Identity::NoFile);
    }

    let id = connect(settings).and_then(|connection| store::sqlite_id(&connection, new_id));
    let id = id.map_err(|error| sqlite::explain(settings, &error))?;
    Ok(id.map_or(Identity::NoId, Identity::Id))
}

fn try_checkpoint(settings: &DatabaseSettings) -> Option<String> {
    let log = fs::metadata(format!("{}-wal", settings.address)).ok()?;
    if log.len() <= sqlite::store::WAL_BYTES_KEPT {
        return None;
    }
    match store::checkpoint(&connect(settings).ok()?) {
        Ok(left_bytes) => (left_bytes > sqlite::store::WAL_BYTES_KEPT).then(|| {
            "a reader blocks its checkpoints, so its write-ahead log keeps growing; end that transaction"
                .to_owned()
        }),
        Err(error) => Some(format!(
            "its checkpoints fail, so its write-ahead log keeps growing: {error}; check the disk"
        )),
    }
}
