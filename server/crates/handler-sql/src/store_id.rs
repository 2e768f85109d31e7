//! `Inspector`: reads the id of a handler's database from the table `_cleave_store`, and notices stuck checkpoints.
//!
//! A Postgres user who may not create that table has the numbers of the server and of the database instead.

mod store;

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use cleave_common::api_cpu;
use cleave_protocol::builtin::settings::DatabaseSettings;
use rusqlite::Connection;
use sqlx::Connection as _;
use tokio::time::{Instant, timeout};

use crate::connection::Connector;
use crate::migrations::{create_file, read_history};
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

impl Identity {
    /// Returns true if an id consists of the numbers of a server and its database, and comes from no table.
    pub fn is_of_server(id: &str) -> bool {
        id.contains('/')
    }
}

/// What a database has, besides the table with its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    NoTables,
    Tables,
    /// Records of migrations.
    History,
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
            let read = api_cpu::spawn_blocking(move || identify_file(&settings, new_id.as_deref()));
            return read.await.map_err(|_| sqlite::stopped())?;
        };

        let begun = Instant::now();
        let ask = async {
            let mut connection = PostgresConnection::open(server, &settings).await?.into_driver();
            let id = store::postgres_id(&mut connection, known_id, new_id.as_deref()).await;
            let _ = connection.close().await;
            let id = id.map_err(|error| postgres::explain(&settings, &error))?;
            Ok(id.map_or(Identity::NoId, Identity::Id))
        };
        let answer = timeout(within, Box::pin(ask)).await;
        answer.map_err(|_| self.give_up(begun, within))?
    }

    /// Looks at the tables, and changes nothing. A server has the time `within`.
    pub async fn contents(&self, within: Duration) -> Result<Contents, Error> {
        let begun = Instant::now();
        let history = timeout(within, Box::pin(read_history(&self.settings, &self.connector))).await;
        Ok(history.map_err(|_| self.give_up(begun, within))??.contents())
    }

    /// Puts an empty database in the place of a missing SQLite file. Call it before handlers have that open.
    pub async fn create_missing_file(&self) -> Result<(), Error> {
        if self.system() != System::Sqlite {
            return Ok(());
        }

        let settings = self.settings.clone();
        let create = move || {
            if is_missing(&settings)? {
                create_file(Path::new(&settings.address)).map_err(|error| unusable(&settings, &error))?;
                let begun = connect(&settings).and_then(|connection| store::sqlite_begin(&connection));
                begun.map_err(|error| sqlite::explain(&settings, &error))?;
            }
            Ok(())
        };
        api_cpu::spawn_blocking(create)
            .await
            .map_err(|_| sqlite::stopped())?
    }

    /// Lets the next question go to another host, if the server has several.
    fn give_up(&self, begun: Instant, within: Duration) -> Error {
        if let Connector::Postgres(Ok(server)) = &self.connector {
            server.skip_host(begun);
        }
        Error::Unreachable(format!("it has not responded within {within:?}"))
    }

    /// Returns why the write-ahead log of a file keeps growing. SQLite does not report that to the writers.
    pub async fn checkpoint_problem(&self) -> Option<String> {
        if self.system() != System::Sqlite {
            return None;
        }
        let settings = self.settings.clone();
        let checkpoint = api_cpu::spawn_blocking(move || try_checkpoint(&settings));
        checkpoint.await.ok()?
    }
}

fn connect(settings: &DatabaseSettings) -> rusqlite::Result<Connection> {
    let connection = cleave_sqlite::drivers::open(settings.address.as_ref())?;
    connection.busy_timeout(LOCK_WAIT_MAX)?;
    Ok(connection)
}

fn unusable(settings: &DatabaseSettings, error: &io::Error) -> Error {
    Error::misconfigured(format!("`{}` cannot be used: {error}", settings.address))
}

/// Returns true if there is no file, or one without bytes.
fn is_missing(settings: &DatabaseSettings) -> Result<bool, Error> {
    match fs::metadata(&settings.address) {
        Ok(file) => Ok(file.len() == 0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(unusable(settings, &error)),
    }
}

fn identify_file(settings: &DatabaseSettings, new_id: Option<&str>) -> Result<Identity, Error> {
    if is_missing(settings)? {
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
