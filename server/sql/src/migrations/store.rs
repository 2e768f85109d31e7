//! Statements on the record of a migration that has no single transaction.

use sqlx::{AssertSqlSafe, SqlSafeStr as _, SqlStr};

use super::MIGRATIONS_TABLE;

pub(super) const BEGIN: SqlStr = SqlStr::from_static("BEGIN");
pub(super) const COMMIT: SqlStr = SqlStr::from_static("COMMIT");

/// Returns the statement that marks a migration as ended, or as only begun.
pub(super) fn set_success(number: i64, success: bool) -> SqlStr {
    let text = format!("UPDATE {MIGRATIONS_TABLE} SET success = {success} WHERE version = {number}");
    AssertSqlSafe(text).into_sql_str()
}

/// Returns the statement after which a migration runs again.
pub(super) fn delete(number: i64) -> String {
    format!("DELETE FROM {MIGRATIONS_TABLE} WHERE version = {number}")
}
