//! Cleave's own statements on the connections of handlers.

use sqlx::Executor as _;
use sqlx::postgres::PgConnection;

/// Lets the server notice within this many ms that a client has gone, and end its statement.
macro_rules! check_client {
    () => {
        "SET client_connection_check_interval = 100"
    };
}

/// Lets the server end the session of a lost machine, and so its locks, after 20 s. Its default is two hours.
macro_rules! keep_alive {
    () => {
        "SET tcp_keepalives_idle = 5; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 3; \
         SET tcp_user_timeout = 20000;"
    };
}

/// `DISCARD ALL` without the prepared statements and their plans.
macro_rules! reset {
    () => {
        concat!(
            "SET SESSION AUTHORIZATION DEFAULT; RESET ALL; CLOSE ALL; UNLISTEN *; \
             SELECT pg_catalog.pg_advisory_unlock_all(); DISCARD TEMP; DISCARD SEQUENCES;",
            keep_alive!()
        )
    };
}

/// The rights of all roles that the user can take. Before version 16, one who creates roles can take almost any.
const PRIVILEGE: &str = "
    SELECT CASE
        WHEN bool_or(rolsuper) THEN 'is a superuser'
        WHEN bool_or(rolname IN ('pg_read_server_files', 'pg_write_server_files', 'pg_execute_server_program')
            OR rolcreaterole AND current_setting('server_version_num')::int < 160000)
            THEN 'can get access to the files of the server'
        WHEN bool_or(has_schema_privilege(oid, to_regnamespace('cleave'), 'USAGE'))
            THEN 'can use the tables of Cleave''s own queues and state'
    END
    FROM pg_catalog.pg_roles
    WHERE pg_has_role(session_user, oid, 'MEMBER')";

pub(super) async fn keep_alive(connection: &mut PgConnection) -> sqlx::Result<()> {
    connection.execute(keep_alive!()).await.map(|_| ())
}

pub(super) async fn check_client(connection: &mut PgConnection) -> sqlx::Result<()> {
    connection.execute(check_client!()).await.map(|_| ())
}

pub(super) async fn reset(connection: &mut PgConnection, checks_client: bool) -> sqlx::Result<()> {
    let script = if checks_client { concat!(reset!(), check_client!()) } else { reset!() };
    connection.execute(script).await.map(|_| ())
}

pub(super) async fn begin(connection: &mut PgConnection) -> sqlx::Result<()> {
    connection.execute("BEGIN").await.map(|_| ())
}

pub(super) async fn commit(connection: &mut PgConnection) -> sqlx::Result<()> {
    connection.execute("COMMIT").await.map(|_| ())
}

pub(super) async fn roll_back(connection: &mut PgConnection) -> sqlx::Result<()> {
    connection.execute("ROLLBACK").await.map(|_| ())
}

/// Returns a right of the user that a handler must not have, as the end of a sentence.
pub(super) async fn privilege(connection: &mut PgConnection) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar(PRIVILEGE).fetch_one(connection).await
}

/// Returns a migration that restores the settings. A dump empties `search_path`, which sqlx needs for its own table.
///
/// All statements on a table wait behind one that waits for its lock. So a migration that can be repeated gives up soon.
pub(crate) fn complete_migration(text: &str, is_repeatable: bool) -> String {
    let limit = if is_repeatable { "SET LOCAL lock_timeout = 500;" } else { "" };
    format!("{limit}{text}\n; RESET ALL; {}", keep_alive!())
}
