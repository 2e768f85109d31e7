//! The [`StoreId`] as a table.
//!
//! No migration creates it, because a node of the previous release does not start with a newer version of the schema.

use sqlx::Connection as _;
use sqlx::postgres::PgConnection;

use super::{Result, schema};
use crate::StoreId;

/// A dump that is loaded into an emptied database adds the former id, which then counts again.
const READ: &str = "SELECT id FROM cleave.store ORDER BY created_at LIMIT 1";

pub(in crate::postgres) async fn store_id(connection: &mut PgConnection) -> Result<StoreId> {
    let has_table: bool = sqlx::query_scalar("SELECT to_regclass('cleave.store') IS NOT NULL")
        .fetch_one(&mut *connection)
        .await?;
    if has_table {
        let id: Option<String> = sqlx::query_scalar(READ).fetch_optional(&mut *connection).await?;
        if let Some(id) = id {
            return Ok(id.into());
        }
    }

    let mut transaction = connection.begin().await?;
    schema::lock(&mut transaction).await?;
    sqlx::raw_sql("CREATE TABLE IF NOT EXISTS cleave.store (id text PRIMARY KEY, created_at timestamptz NOT NULL DEFAULT now())")
        .execute(&mut *transaction)
        .await?;
    sqlx::query("INSERT INTO cleave.store (id) SELECT $1 WHERE NOT EXISTS (SELECT FROM cleave.store)")
        .bind(StoreId::random().to_string())
        .execute(&mut *transaction)
        .await?;
    let id: String = sqlx::query_scalar(READ).fetch_one(&mut *transaction).await?;
    transaction.commit().await?;
    Ok(id.into())
}
