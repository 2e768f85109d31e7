//! `Migrations`: the SQL files of a folder, which create and change the tables of one database.
//!
//! They are recorded in the table of sqlx. So a database can also be migrated with its command line.

mod run;
mod store;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use protocol::builtin::settings::DatabaseSettings;
use protocol::{InvalidInput, invalid};
use sqlx::migrate::{Migration, MigrationType};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions as _, Executor as _, SqlSafeStr as _};

use crate::connection::Connector;
use crate::postgres::PostgresConnection;
use crate::{Error, System, sqlite};
use run::Run;

/// The table in which sqlx records the applied migrations.
pub(crate) const MIGRATIONS_TABLE: &str = "_sqlx_migrations";
/// Maximum size of a file.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The first line of a file whose statement cannot run in a transaction.
const NO_TRANSACTION: &str = "-- no-transaction";
/// Lines with which other tools begin the part of a file that reverts it.
const DOWN_MARKERS: [&str; 3] = ["-- migrate:down", "-- +goose Down", "-- +migrate Down"];
/// Time for which a migration waits for the transactions of handlers in SQLite.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);

/// The files of a folder, by their numbers.
#[derive(Default)]
pub struct Migrations(BTreeMap<i64, MigrationFile>);

struct MigrationFile {
    name: String,
    /// With Unix line ends.
    migration: Migration,
}

impl MigrationFile {
    /// Returns true if a checksum is that of this text. `sqlx migrate` computes it with the line ends that it finds.
    fn has_checksum(&self, checksum: &[u8]) -> bool {
        let with_windows_line_ends = || {
            let text = AssertSqlSafe(self.migration.sql.as_str().replace('\n', "\r\n")).into_sql_str();
            Migration::new(0, "".into(), MigrationType::Simple, text, false)
        };
        *self.migration.checksum == *checksum || *with_windows_line_ends().checksum == *checksum
    }
}

impl Migrations {
    /// Reads the files that end with `.sql`, except those for reverting. The error is a sentence. Blocks.
    pub fn read(folder: &Path) -> Result<Self, InvalidInput> {
        let unreadable = |error| format!("the folder `{}` cannot be read: {error}", folder.display());
        let mut migrations = BTreeMap::new();
        for entry in fs::read_dir(folder).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            let name = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            let lower = name.to_ascii_lowercase();
            if !lower.ends_with(".sql") || lower.ends_with(".down.sql") || name.starts_with('.') {
                continue;
            }
            let migration =
                read_file(&path, &name).map_err(|reason| format!("`{}` {reason}", path.display()))?;
            let file = MigrationFile {
                name: name.clone(),
                migration,
            };
            if let Some(other) = migrations.insert(file.migration.version, file) {
                return Err(invalid!(
                    "the migrations `{name}` and `{}` have the same number",
                    other.name
                ));
            }
        }
        Ok(Self(migrations))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks that handlers can use the database, and applies the new migrations. Creates a missing SQLite file.
    pub async fn apply(&self, settings: &DatabaseSettings) -> Result<(), Error> {
        match Connector::new(settings) {
            Connector::Sqlite => {
                create_file(Path::new(&settings.address)).map_err(|error| {
                    Error::Misconfigured(format!("`{}` cannot be created: {error}", settings.address))
                })?;
                let options = SqliteConnectOptions::new()
                    .filename(&settings.address)
                    .busy_timeout(LOCK_WAIT_MAX)
                    .disable_statement_logging();
                let mut connection = options
                    .connect()
                    .await
                    .map_err(|error| explain_sqlite(settings, &error))?;
                let prepared = connection
                    .execute(AssertSqlSafe(sqlite::store::migration_settings(settings)))
                    .await;
                prepared.map_err(|error| explain_sqlite(settings, &error))?;
                let run = Run {
                    connection,
                    settings,
                    system: System::Sqlite,
                };
                run.apply(self).await
            }
            Connector::Postgres(server) => {
                let connection = PostgresConnection::open(&server, settings).await?.into_driver();
                let run = Run {
                    connection,
                    settings,
                    system: System::Postgres,
                };
                run.apply(self).await
            }
        }
    }
}

fn explain_sqlite(settings: &DatabaseSettings, error: &sqlx::Error) -> Error {
    match error.as_database_error() {
        Some(refusal) => {
            let code = refusal.code().and_then(|code| code.parse().ok());
            sqlite::explain_code(settings, code.unwrap_or_default(), refusal.message())
        }
        None => Error::Misconfigured(error.to_string()),
    }
}

fn read_file(path: &Path, name: &str) -> Result<Migration, InvalidInput> {
    let (number, description) = name.split_once(['_', '-', '.']).unwrap_or_default();
    let number = number
        .strip_prefix('V')
        .unwrap_or(number)
        .parse::<u64>()
        .ok()
        .and_then(|number| i64::try_from(number).ok());
    let number = number.ok_or("has no number; name it like `0001_create_orders.sql`")?;
    let text = File::open(path)
        .map_err(cleave_core::text::Error::Read)
        .and_then(|file| cleave_core::text::read(file, FILE_BYTES_MAX))
        .map_err(|error| invalid!("cannot be read: {error}"))?;
    if let Some(marker) = DOWN_MARKERS.iter().find(|marker| text.contains(**marker)) {
        return Err(invalid!(
            "has a part `{marker}`, which would run too; move it to a file that ends with `.down.sql`"
        ));
    }
    let description = description.trim_end_matches(".sql").to_owned().into();
    // Git can change the line ends of a file, which must not change its checksum.
    let unix_text = AssertSqlSafe(text.replace("\r\n", "\n")).into_sql_str();
    let has_no_transaction = text.starts_with(NO_TRANSACTION);
    Ok(Migration::new(
        number,
        description,
        MigrationType::Simple,
        unix_text,
        has_no_transaction,
    ))
}

/// Creates a file that only this user can read. It never opens one that exists, because closing that would release the
/// locks of this process's connections.
fn create_file(path: &Path) -> std::io::Result<()> {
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
