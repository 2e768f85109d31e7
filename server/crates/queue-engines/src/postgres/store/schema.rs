//! The schema `cleave`, and the settings of a connection.

use sqlx::postgres::PgConnection;
use sqlx::{Connection, Row};

use super::Result;

/// Versions of the schema with their SQL, oldest first. Machines of the previous version keep using the database while
/// others are updated, so a migration must not break their statements.
const MIGRATIONS: [(i64, &str); 4] = [
    (
        2_026_122_401,
        include_str!("../../../../../../migrations/postgres/2026122401_create_tables.sql"),
    ),
    (
        2_026_122_402,
        include_str!("../../../../../../migrations/postgres/2026122402_create_message_functions.sql"),
    ),
    (
        2_026_122_403,
        include_str!("../../../../../../migrations/postgres/2026122403_create_topic_functions.sql"),
    ),
    (
        2_026_122_404,
        include_str!("../../../../../../migrations/postgres/2026122404_create_home.sql"),
    ),
];

/// Class and number of the lock for migrations. The class is that of all locks of the engine.
const MIGRATION_LOCK: (i32, i32) = (1_129_071_937, 64);

/// Settings of each connection.
///
/// - The functions of the schema rely on the isolation: each of their statements must see what was committed before it.
/// - The planner must use indexes even if it believes that a table is empty, and its inflated costs must not start the
///   compiler.
/// - The timeouts end statements and transactions of a machine that disappeared.
const CONNECTION_SETTINGS: &str = "\
    SET default_transaction_isolation = 'read committed'; \
    SET search_path = pg_catalog; \
    SET enable_seqscan = off; \
    SET enable_bitmapscan = off; \
    SET jit = off; \
    SET statement_timeout = '10s'; \
    SET idle_in_transaction_session_timeout = '10s'";

/// Keeps other machines from changing the schema until the transaction ends.
pub(super) async fn lock(transaction: &mut PgConnection) -> Result<()> {
    sqlx::query("SELECT pg_advisory_xact_lock($1, $2)")
        .bind(MIGRATION_LOCK.0)
        .bind(MIGRATION_LOCK.1)
        .execute(transaction)
        .await
        .map(drop)
}

/// Creates or updates the schema. Machines that start at the same time wait for each other.
pub(in crate::postgres) async fn migrate(connection: &mut PgConnection) -> Result<()> {
    let mut transaction = connection.begin().await?;
    lock(&mut transaction).await?;
    let row = sqlx::query(
        "SELECT to_regnamespace('cleave') IS NOT NULL, to_regclass('cleave.migrations') IS NOT NULL",
    )
    .fetch_one(&mut *transaction)
    .await?;
    // An administrator can create the schema in advance, so that the engine needs no permission to create one.
    if !row.try_get::<bool, _>(0)? {
        sqlx::raw_sql("CREATE SCHEMA cleave")
            .execute(&mut *transaction)
            .await?;
    }
    if !row.try_get::<bool, _>(1)? {
        sqlx::raw_sql(
            "CREATE TABLE cleave.migrations (version bigint PRIMARY KEY, applied_at timestamptz NOT NULL DEFAULT now())",
        )
        .execute(&mut *transaction)
        .await?;
    }
    let current: i64 = sqlx::query_scalar("SELECT coalesce(max(version), 0) FROM cleave.migrations")
        .fetch_one(&mut *transaction)
        .await?;
    if MIGRATIONS.iter().all(|(version, _)| *version < current) {
        let reason = format!(
            "the schema `cleave` has the version {current}, which is newer than this program; update Cleave, or use \
             another database"
        );
        return Err(sqlx::Error::Configuration(reason.into()));
    }
    for (version, sql) in MIGRATIONS.into_iter().filter(|(version, _)| *version > current) {
        sqlx::raw_sql(sql).execute(&mut *transaction).await?;
        sqlx::query("INSERT INTO cleave.migrations (version) VALUES ($1)")
            .bind(version)
            .execute(&mut *transaction)
            .await?;
    }
    transaction.commit().await
}

/// Returns the names of the settings that each connection changes.
pub(in crate::postgres) fn fixed_settings() -> Vec<&'static str> {
    let statements = CONNECTION_SETTINGS.split(';');
    statements
        .filter_map(|statement| statement.split_whitespace().nth(1))
        .collect()
}

/// Changes the settings of a new connection. A reload of the server's configuration does not change them afterwards.
pub(in crate::postgres) async fn prepare_connection(
    connection: &mut PgConnection,
    commit: &str,
) -> Result<()> {
    sqlx::raw_sql(CONNECTION_SETTINGS)
        .execute(&mut *connection)
        .await?;
    sqlx::query("SELECT set_config('synchronous_commit', $1, false)")
        .bind(commit)
        .execute(connection)
        .await
        .map(drop)
}
