//! `Run`: applies the new migrations on one connection, each at most once.
//!
//! A file in a transaction is recorded in that transaction. Any other one is first recorded as begun, the way sqlx does
//! it for databases without such transactions, so that neither Cleave nor `sqlx migrate` repeats it.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::builtin::settings::DatabaseSettings;
use sqlx::migrate::{Migrate, MigrateError, Migration};
use sqlx::{
    AssertSqlSafe, Connection, Executor as _, PgConnection, SqlSafeStr as _, SqlStr, SqliteConnection,
};

use super::{MIGRATIONS_TABLE, MigrationFile, Migrations, explain_sqlite, store};
use crate::statement::Commits;
use crate::{Error, System, postgres, sqlite};

/// Postgres's code for a lock that was not free in time.
const LOCK_NOT_AVAILABLE: &str = "55P03";
/// Time in which handlers have a table for themselves, before a migration asks for its lock again.
const LOCK_PAUSE: Duration = Duration::from_secs(2);

pub(super) struct Run<'s, C> {
    pub(super) connection: C,
    pub(super) settings: &'s DatabaseSettings,
    pub(super) system: System,
}

/// A connection of sqlx. With a bound on `Executor` instead, the compiler cannot tell that a run is `Send`.
pub(super) trait Driver: Connection + Migrate {
    fn run(&mut self, script: SqlStr) -> impl Future<Output = sqlx::Result<()>> + Send;
}

impl Driver for SqliteConnection {
    async fn run(&mut self, script: SqlStr) -> sqlx::Result<()> {
        self.execute(script).await.map(drop)
    }
}

impl Driver for PgConnection {
    async fn run(&mut self, script: SqlStr) -> sqlx::Result<()> {
        self.execute(script).await.map(drop)
    }
}

impl<C: Driver> Run<'_, C> {
    pub(super) async fn apply(mut self, migrations: &Migrations) -> Result<(), Error> {
        let applied = self.apply_new(migrations).await;
        let _ = self.connection.close().await;
        applied
    }

    async fn apply_new(&mut self, migrations: &Migrations) -> Result<(), Error> {
        if migrations.is_empty() {
            return Ok(());
        }
        let database = &self.settings.name;
        let recorded = self.read_records().await;
        let (begun, checksums) = recorded.map_err(|error| self.explain(error))?;
        if let Some(number) = begun {
            let file = migrations.0.get(&number);
            let name = file.map_or_else(|| number.to_string(), |file| file.name.clone());
            return Err(Error::Misconfigured(format!(
                "the migration `{name}` of the database `{database}` has begun, but has not ended; {}",
                how_to_go_on(number)
            )));
        }
        // Records without a file are allowed, because an older version of the application may be deployed again.
        let mut new = Vec::new();
        for (number, file) in &migrations.0 {
            match checksums.get(number) {
                None => new.push(file),
                Some(checksum) if file.has_checksum(checksum) => {}
                Some(_) => {
                    return Err(Error::Misconfigured(format!(
                        "the migration `{}` was changed after the database `{database}` got it; restore the file, and \
                         put the change into a new one",
                        file.name
                    )));
                }
            }
        }
        for file in new {
            let name = &file.name;
            tracing::info!(
                database,
                "applying the migration `{name}` to the database `{database}`"
            );
            self.apply_file(file).await?;
        }
        Ok(())
    }

    /// Keeps other nodes out. Returns the migration that has not ended, and the checksums of all.
    async fn read_records(&mut self) -> Result<(Option<i64>, BTreeMap<i64, Vec<u8>>), MigrateError> {
        let connection = &mut self.connection;
        connection.lock().await?;
        connection.ensure_migrations_table(MIGRATIONS_TABLE).await?;
        let begun = connection.dirty_version(MIGRATIONS_TABLE).await?;
        let applied = connection.list_applied_migrations(MIGRATIONS_TABLE).await?;
        let checksums = applied
            .into_iter()
            .map(|record| (record.version, record.checksum.into_owned()));
        Ok((begun, checksums.collect()))
    }

    async fn apply_file(&mut self, file: &MigrationFile) -> Result<(), Error> {
        let migration = complete(&file.migration, self.system);
        let applied = if migration.no_tx {
            self.apply_without_transaction(&migration).await
        } else {
            self.apply_in_transaction(&migration, &file.name).await
        };
        applied.map_err(|error| {
            let has_begun = migration.no_tx && matches!(error, MigrateError::ExecuteMigration(..));
            let name = &file.name;
            let database = &self.settings.name;
            let failed = format!("the migration `{name}` of the database `{database}` has failed");
            match self.explain(error) {
                error if has_begun => {
                    Error::Misconfigured(format!("{failed}: {error}; {}", how_to_go_on(migration.version)))
                }
                lost @ Error::Unreachable(_) => lost,
                error => Error::Misconfigured(format!("{failed}: {error}")),
            }
        })
    }

    async fn apply_in_transaction(&mut self, migration: &Migration, name: &str) -> Result<(), MigrateError> {
        let mut is_logged = false;
        loop {
            let applied = self.connection.apply(MIGRATIONS_TABLE, migration).await;
            let Err(MigrateError::ExecuteMigration(sqlx::Error::Database(error), _)) = &applied else {
                return applied.map(drop);
            };
            if error.code().as_deref() != Some(LOCK_NOT_AVAILABLE) {
                return applied.map(drop);
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!("the migration `{name}` waits for a lock that another session holds");
            }
            // The driver sends the rollback with the next message.
            self.connection.ping().await?;
            tokio::time::sleep(LOCK_PAUSE).await;
        }
    }

    async fn apply_without_transaction(&mut self, migration: &Migration) -> Result<(), MigrateError> {
        let connection = &mut self.connection;
        let number = migration.version;
        connection.run(store::BEGIN).await?;
        connection.skip(MIGRATIONS_TABLE, migration).await?;
        connection.run(store::set_success(number, false)).await?;
        connection.run(store::COMMIT).await?;
        let outcome = connection.run(migration.sql.clone()).await;
        outcome.map_err(|error| MigrateError::ExecuteMigration(error, number))?;
        Ok(connection.run(store::set_success(number, true)).await?)
    }

    fn explain(&self, error: MigrateError) -> Error {
        let (MigrateError::Execute(error) | MigrateError::ExecuteMigration(error, _)) = error else {
            let name = &self.settings.name;
            return Error::Misconfigured(format!("the database `{name}` cannot be migrated: {error}"));
        };
        match self.system {
            System::Sqlite => explain_sqlite(self.settings, &error),
            System::Postgres => postgres::explain(self.settings, &error),
        }
    }
}

/// Adds what a file needs in its database. The checksum stays that of the file.
fn complete(migration: &Migration, system: System) -> Migration {
    let text = migration.sql.as_str();
    let (text, no_tx) = match Commits::of(text, system) {
        // Postgres would run several statements in one transaction.
        _ if migration.no_tx && system == System::Postgres => return migration.clone(),
        _ if migration.no_tx => (text, true),
        Commits::None => (text, false),
        // Cleave's transaction takes its place, so that the checks and the record are in it.
        Commits::Around(inner) => (inner, false),
        Commits::Other => (text, true),
    };
    let completed = match system {
        System::Sqlite => sqlite::store::complete_migration(text),
        System::Postgres => postgres::store::complete_migration(text, !no_tx),
    };
    Migration {
        sql: AssertSqlSafe(completed).into_sql_str(),
        no_tx,
        ..migration.clone()
    }
}

fn how_to_go_on(number: i64) -> String {
    format!(
        "it has no single transaction, so a part may have taken effect: undo that and run `{}`, or do the rest and run `{}`",
        store::delete(number),
        store::set_success(number, true).as_str()
    )
}
