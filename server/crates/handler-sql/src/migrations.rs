//! `Migrations`: the SQL files of a folder, which create and change the tables of one database.
//!
//! They are recorded in the table of sqlx. So a database can also be migrated with its command line.

mod folder;
mod history;
mod plan;
mod run;
mod store;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use cleave_protocol::builtin::settings::DatabaseSettings;
use sqlx::migrate::{Migration, MigrationType};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Executor as _, PgConnection, SqlSafeStr as _, SqliteConnection,
};

use crate::connection::Connector;
use crate::postgres::PostgresConnection;
use crate::{Contents, Error, Misconfiguration, System, sqlite};
use history::{History, Tables};
use plan::Plan;
use run::Run;

/// Maximum size of a file.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The first line of a file whose statement cannot run in a transaction.
const NO_TRANSACTION: &str = "-- no-transaction";
/// Time for which a migration waits for the transactions of handlers in SQLite.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);

/// The files of a folder.
#[derive(Default)]
pub struct Migrations {
    by_number: BTreeMap<i64, MigrationFile>,
    /// The last file that a database with tables but without records has got in another way.
    baseline: Option<String>,
}

/// What the migrations would do to a database.
#[derive(Debug, Default)]
pub struct Pending {
    /// The names of the files that would run, in their order.
    pub files: Vec<String>,
    /// True if the database has tables, or records of migrations.
    pub has_content: bool,
}

struct MigrationFile {
    /// Its path within the folder.
    name: String,
    /// The checksums that a record of this file can have, in hexadecimal digits. Cleave records the one for Unix line
    /// ends, and `sqlx migrate` the one for the line ends that it finds.
    checksums: [String; 3],
    /// The whole file, with Unix line ends.
    migration: Migration,
}

impl MigrationFile {
    fn number(&self) -> i64 {
        self.migration.version
    }

    fn order(&self) -> (i64, i64) {
        folder::order(&self.name, self.number())
    }
}

impl Migrations {
    /// Reads the files of a folder. Blocks.
    pub fn read(folder: &Path, baseline: Option<String>) -> Result<Self, Misconfiguration> {
        let mut by_number = BTreeMap::new();
        for (number, name) in folder::list(folder)? {
            let file = read_file(folder, name, number)?;
            by_number.insert(number, file);
        }
        Ok(Self { by_number, baseline })
    }

    /// Returns the files in the order in which they run.
    fn files(&self) -> impl Iterator<Item = &MigrationFile> {
        let mut files = Vec::from_iter(self.by_number.values());
        files.sort_by_cached_key(|file| file.order());
        files.into_iter()
    }

    /// Checks that handlers can use the database, and applies the pending files. `on_applied` gets the name of each. Creates
    /// a missing SQLite file.
    pub async fn apply(
        &self,
        settings: &DatabaseSettings,
        on_applied: &(dyn Fn(&str) + Sync),
    ) -> Result<(), Error> {
        match Connector::new(settings) {
            Connector::Sqlite => {
                create_file(Path::new(&settings.address)).map_err(|error| {
                    Error::misconfigured(format!("`{}` cannot be created: {error}", settings.address))
                })?;
                // The settings change the header of the file, which a refused database must keep.
                if !self.by_number.is_empty() {
                    self.pending(settings).await?;
                }

                let mut run = sqlite_run(settings).await?;
                let script = AssertSqlSafe(sqlite::store::migration_settings(settings));
                let prepared = run.connection.execute(script).await;
                prepared.map_err(|error| explain_sqlite(settings, &error))?;
                run.apply(self, on_applied).await
            }
            Connector::Postgres(server) => {
                let connection = PostgresConnection::open(&server, settings).await?;
                postgres_run(connection, settings).apply(self, on_applied).await
            }
        }
    }

    /// Fails where [`Self::apply`] would before its first file. Changes nothing, and waits for no migration.
    pub async fn pending(&self, settings: &DatabaseSettings) -> Result<Pending, Error> {
        let connector = Connector::new(settings);
        let history = read_history(settings, &connector).await?;
        let plan = Plan::new(&history, self, connector.system())?;
        Ok(Pending {
            files: plan.pending.iter().map(|(file, _)| file.name.clone()).collect(),
            has_content: history.contents() != Contents::NoTables,
        })
    }
}

pub(crate) async fn read_history<'s>(
    settings: &'s DatabaseSettings,
    connector: &Connector,
) -> Result<History<'s>, Error> {
    match connector {
        Connector::Sqlite if !Path::new(&settings.address).exists() => {
            Ok(History::new(&settings.name, Tables::default()))
        }
        Connector::Sqlite => sqlite_run(settings).await?.history().await,
        Connector::Postgres(server) => {
            let connection = PostgresConnection::open(server, settings).await?;
            postgres_run(connection, settings).history().await
        }
    }
}

async fn sqlite_run(settings: &DatabaseSettings) -> Result<Run<'_, SqliteConnection>, Error> {
    let options = cleave_sqlite::drivers::options(settings.address.as_ref())
        .busy_timeout(LOCK_WAIT_MAX)
        .disable_statement_logging();
    let connection = options.connect().await;
    Ok(Run {
        connection: connection.map_err(|error| explain_sqlite(settings, &error))?,
        settings,
        system: System::Sqlite,
    })
}

fn postgres_run(connection: PostgresConnection, settings: &DatabaseSettings) -> Run<'_, PgConnection> {
    Run {
        connection: connection.into_driver(),
        settings,
        system: System::Postgres,
    }
}

fn explain_sqlite(settings: &DatabaseSettings, error: &sqlx::Error) -> Error {
    match error.as_database_error() {
        Some(refusal) => {
            let code = refusal.code().and_then(|code| code.parse().ok());
            sqlite::explain_code(settings, code.unwrap_or_default(), refusal.message())
        }
        None => Error::misconfigured(error.to_string()),
    }
}

fn read_file(folder: &Path, name: String, number: i64) -> Result<MigrationFile, Misconfiguration> {
    let path = folder.join(&name);
    let text = File::open(&path)
        .map_err(cleave_common::text::Error::Read)
        .and_then(|file| cleave_common::text::read(file, FILE_BYTES_MAX))
        .map_err(|error| format!("`{}` cannot be read: {error}", path.display()))?;

    // Git can change the line ends of a file, which must not change its checksum.
    let unix_text = text.replace("\r\n", "\n");
    let windows_text = unix_text.replace('\n', "\r\n");
    let migration = |text: &str| {
        Migration::new(
            number,
            folder::description(&name).to_owned().into(),
            MigrationType::Simple,
            AssertSqlSafe(text).into_sql_str(),
            text.starts_with(NO_TRANSACTION),
        )
    };
    Ok(MigrationFile {
        checksums: [&unix_text, &windows_text, &text].map(|text| hex::encode(migration(text).checksum)),
        migration: migration(&unix_text),
        name,
    })
}

/// Creates a file that only this user can read. It never opens one that exists, because closing that would release the
/// locks of this process's connections.
pub(crate) fn create_file(path: &Path) -> std::io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    match File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
    {
        Ok(_) => tracing::info!("created the empty database `{}`", path.display()),
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    Ok(())
}
