//! `Run`: applies the new migrations on one connection, each at most once.
//!
//! A file in a transaction is recorded in that transaction. Any other one is first recorded as begun, the way sqlx does
//! it for databases without such transactions, so that neither Cleave nor `sqlx migrate` repeats it.

use std::time::Duration;

use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_sql_text::{Commits, MIGRATIONS_TABLE, UpSection, split_script};
use sqlx::migrate::{Migrate, MigrateError, Migration};
use sqlx::{
    AssertSqlSafe, Connection, Executor as _, PgConnection, SqlSafeStr as _, SqlStr, SqliteConnection,
};

use super::history::{History, Tables, how_to_go_on};
use super::plan::Plan;
use super::{MigrationFile, Migrations, NO_TRANSACTION, explain_sqlite, store};
use crate::{Error, Misconfiguration, System, postgres, sqlite};

/// Postgres's code for a lock that was not free in time.
const LOCK_NOT_AVAILABLE: &str = "55P03";
/// Its code for a statement that cannot run in a transaction, such as `CREATE INDEX CONCURRENTLY`.
const ACTIVE_SQL_TRANSACTION: &str = "25001";
/// Time in which handlers have a table for themselves, before a migration asks for its lock again.
const LOCK_PAUSE: Duration = Duration::from_secs(2);
/// Interval at which a node asks whether another one has ended its migrations.
const TURN_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Run<'s, C> {
    pub(super) connection: C,
    pub(super) settings: &'s DatabaseSettings,
    pub(super) system: System,
}

/// A connection of sqlx. With a bound on `Executor` instead, the compiler cannot tell that a run is `Send`.
pub(super) trait Driver: Connection + Migrate {
    fn run(&mut self, script: SqlStr) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Keeps other nodes out. Returns false if one of them migrates.
    fn try_lock(&mut self) -> impl Future<Output = sqlx::Result<bool>> + Send;

    fn tables(&mut self) -> impl Future<Output = sqlx::Result<Tables>> + Send;
}

impl Driver for SqliteConnection {
    async fn run(&mut self, script: SqlStr) -> sqlx::Result<()> {
        self.execute(script).await.map(drop)
    }

    async fn try_lock(&mut self) -> sqlx::Result<bool> {
        Ok(true)
    }

    async fn tables(&mut self) -> sqlx::Result<Tables> {
        store::sqlite_tables(self).await
    }
}

impl Driver for PgConnection {
    async fn run(&mut self, script: SqlStr) -> sqlx::Result<()> {
        self.execute(script).await.map(drop)
    }

    async fn try_lock(&mut self) -> sqlx::Result<bool> {
        store::try_lock(self).await
    }

    async fn tables(&mut self) -> sqlx::Result<Tables> {
        store::postgres_tables(self).await
    }
}

impl<'s, C: Driver> Run<'s, C> {
    pub(super) async fn apply(
        mut self,
        migrations: &Migrations,
        on_applied: &(dyn Fn(&str) + Sync),
    ) -> Result<(), Error> {
        let applied = self.apply_new(migrations, on_applied).await;
        let _ = self.connection.close().await;
        applied
    }

    pub(super) async fn history(mut self) -> Result<History<'s>, Error> {
        let tables = self.connection.tables().await;
        let tables = tables.map_err(|error| self.explain(error.into()));
        let _ = self.connection.close().await;
        Ok(History::new(&self.settings.name, tables?))
    }

    async fn apply_new(
        &mut self,
        migrations: &Migrations,
        on_applied: &(dyn Fn(&str) + Sync),
    ) -> Result<(), Error> {
        if migrations.by_number.is_empty() {
            return Ok(());
        }

        let database = &self.settings.name;
        let tables = self.lock_and_read().await.map_err(|error| self.explain(error))?;
        let has_table = tables.records.is_some();
        let plan = Plan::new(&History::new(database, tables), migrations, self.system)?;
        if plan.adopted.is_empty() && plan.pending.is_empty() {
            return Ok(());
        }

        let begun = self.begin_history(has_table, &plan.adopted).await;
        begun.map_err(|error| self.explain(error))?;
        for (file, up) in plan.pending {
            if let Some(line) = up.down_line {
                tracing::info!(
                    database,
                    "leaving out the down section in line {line} of `{}`",
                    file.name
                );
            }
            let name = &file.name;
            tracing::info!(
                database,
                "applying the migration `{name}` to the database `{database}`"
            );
            let migration = complete(&file.migration, &up, self.system);
            self.apply_file(file, &migration).await?;
            on_applied(name);
        }
        Ok(())
    }

    /// Keeps other nodes out, and returns the records.
    async fn lock_and_read(&mut self) -> Result<Tables, MigrateError> {
        // A statement that waits for the lock has a snapshot. `CREATE INDEX CONCURRENTLY` of the lock's owner would wait
        // for the end of that.
        let mut is_logged = false;
        while !self.connection.try_lock().await? {
            if !std::mem::replace(&mut is_logged, true) {
                let database = &self.settings.name;
                tracing::info!("waiting for another session that migrates the database `{database}`");
            }
            tokio::time::sleep(TURN_INTERVAL).await;
        }

        Ok(self.connection.tables().await?)
    }

    /// Creates the table of the records unless the database has one, and records all adopted files or none.
    async fn begin_history(
        &mut self,
        has_table: bool,
        adopted: &[&MigrationFile],
    ) -> Result<(), MigrateError> {
        if !has_table {
            self.connection.ensure_migrations_table(MIGRATIONS_TABLE).await?;
        }
        let Some(last) = adopted.last() else { return Ok(()) };

        self.connection.run(store::BEGIN).await?;
        for file in adopted {
            self.connection.skip(MIGRATIONS_TABLE, &file.migration).await?;
        }
        self.connection.run(store::COMMIT).await?;
        let database = &self.settings.name;
        tracing::info!(
            "the migrations up to `{}` count as applied to the database `{database}`",
            last.name
        );
        Ok(())
    }

    async fn apply_file(&mut self, file: &MigrationFile, migration: &Migration) -> Result<(), Error> {
        let applied = if migration.no_tx {
            self.apply_without_transaction(migration).await
        } else {
            self.apply_in_transaction(migration, &file.name).await
        };
        applied.map_err(|error| {
            let has_begun = migration.no_tx && matches!(error, MigrateError::ExecuteMigration(..));
            let name = &file.name;
            let database = &self.settings.name;
            let failed = format!("the migration `{name}` of the database `{database}` has failed");
            match self.explain(error) {
                error if has_begun => {
                    Misconfiguration::new(format!("{failed}: {error}"), how_to_go_on(migration.version))
                        .into()
                }
                lost @ Error::Unreachable(_) => lost,
                Error::Refused(refusal) if refusal.code == ACTIVE_SQL_TRANSACTION => Misconfiguration::new(
                    format!("{failed}: {}", refusal.message),
                    format!("begin the file with the line `{NO_TRANSACTION}`"),
                )
                .into(),
                error => Error::misconfigured(format!("{failed}: {error}")),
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

        // Postgres would run the statements of one message in one transaction.
        let script = migration.sql.as_str();
        let messages = match self.system {
            System::Postgres => split_script(script, self.system),
            System::Sqlite => vec![script],
        };
        for text in messages {
            let outcome = connection
                .run(AssertSqlSafe(text.to_owned()).into_sql_str())
                .await;
            outcome.map_err(|error| MigrateError::ExecuteMigration(error, number))?;
        }
        Ok(connection.run(store::set_success(number, true)).await?)
    }

    fn explain(&self, error: MigrateError) -> Error {
        let (MigrateError::Execute(error) | MigrateError::ExecuteMigration(error, _)) = error else {
            let name = &self.settings.name;
            return Error::misconfigured(format!("the database `{name}` cannot be migrated: {error}"));
        };
        match self.system {
            System::Sqlite => explain_sqlite(self.settings, &error),
            System::Postgres => postgres::explain(self.settings, &error),
        }
    }
}

/// Adds what the statements of a file need in their database. The checksum stays that of the whole file.
fn complete(migration: &Migration, up: &UpSection, system: System) -> Migration {
    let text = up.text.as_str();
    let has_no_transaction = migration.no_tx || up.has_no_transaction;
    let (text, no_tx) = match Commits::of(text, system) {
        _ if has_no_transaction => (text, true),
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
