//! The statements that find out what a connection leads to.

use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{Result, Row};

use crate::preflight::{SETTINGS, Setting, Settings};

/// Returns the name and the version of the server. Leaves nothing behind on the connection.
pub(crate) async fn product(connection: &mut PgConnection) -> Result<String> {
    sqlx::raw_sql("SELECT version()")
        .fetch_one(connection)
        .await?
        .try_get(0)
}

/// Returns the process of the server that has answered. Leaves nothing behind on the connection.
pub(crate) async fn backend_process(connection: &mut PgConnection) -> Result<i32> {
    sqlx::raw_sql("SELECT pg_backend_pid()")
        .fetch_one(connection)
        .await?
        .try_get(0)
}

/// Reads the settings that decide about the durability, and whether the server can be used.
pub async fn settings(connection: &mut PgConnection) -> Result<Settings> {
    let rows = sqlx::query("SELECT name, setting, source FROM pg_catalog.pg_settings WHERE name = ANY ($1)")
        .bind(&SETTINGS[..])
        .fetch_all(connection)
        .await?;
    rows.iter().map(setting_from_row).collect()
}

fn setting_from_row(row: &PgRow) -> Result<(String, Setting)> {
    let setting = Setting {
        value: row.try_get::<Option<String>, _>(1)?.unwrap_or_default(),
        source: row.try_get::<Option<String>, _>(2)?.unwrap_or_default(),
    };
    Ok((row.try_get(0)?, setting))
}
