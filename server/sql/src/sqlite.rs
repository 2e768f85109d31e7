//! `SqliteConnection`: a handler's connection to an embedded database.
//!
//! Every node of home's machine opens the file itself, so a statement costs the same in each placement.

mod guard;

use std::path::Path;

use futures_util::TryStreamExt as _;
use libsqlite3_sys as ffi;
use protocol::builtin::settings::DatabaseSettings;
use protocol::limits::format_size;
use sqlx::sqlite::{SqliteArguments, SqliteConnectOptions, SqliteRow, SqliteSynchronous};
use sqlx::{Arguments as _, Column as _, ConnectOptions as _, Either, Executor as _, Row as _};
use sqlx::{Statement as _, TypeInfo as _, ValueRef as _};

use guard::Guard;

use crate::pool::WAIT_MAX;
use crate::value::ResultLimit;
use crate::{Column, DataType, Error, Refusal, Rows, Statement, Value};

/// Size of the pages of files that Cleave creates.
const PAGE_BYTES: u64 = 4_096;
/// Size to which the write-ahead log shrinks after a large transaction.
const WAL_BYTES_KEPT: u64 = 16 << 20;

/// Returns the options of all connections to a file, which must exist.
pub(crate) fn options(settings: &DatabaseSettings) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(Path::new(&settings.address))
        .synchronous(SqliteSynchronous::Full)
        .pragma(
            "max_page_count",
            (settings.file_bytes_max / PAGE_BYTES).to_string(),
        )
        .pragma("journal_size_limit", WAL_BYTES_KEPT.to_string())
        .disable_statement_logging()
}

pub(crate) struct SqliteConnection {
    /// Declared first, so that it stops the statement before the connection closes.
    _guard: Guard,
    driver: sqlx::SqliteConnection,
    pub(crate) is_in_transaction: bool,
}

impl SqliteConnection {
    pub(crate) async fn open(settings: &DatabaseSettings) -> Result<Self, Error> {
        let open = async {
            // Temporary files would be outside of every limit.
            let mut driver = options(settings).pragma("temp_store", "memory").connect().await?;
            let guard = Guard::install(&mut driver.lock_handle().await?, settings.result_bytes_max);
            Ok(Self {
                _guard: guard,
                driver,
                is_in_transaction: false,
            })
        };
        open.await.map_err(|error| explain(settings, &error))
    }

    pub(crate) async fn execute(
        &mut self,
        settings: &DatabaseSettings,
        statement: &Statement,
        parameters: Vec<Value>,
    ) -> Result<Rows, Error> {
        let outcome = self.fetch(settings, statement, parameters).await;
        // Some errors roll a transaction back.
        let may_have_changed = statement.transaction.is_some() || self.is_in_transaction && outcome.is_err();
        if may_have_changed && !matches!(outcome, Err(Error::TooLarge(_))) {
            let handle = self.driver.lock_handle().await;
            self.is_in_transaction = handle.map_or(true, |mut handle| guard::is_in_transaction(&mut handle));
        }
        outcome
    }

    async fn fetch(
        &mut self,
        settings: &DatabaseSettings,
        statement: &Statement,
        parameters: Vec<Value>,
    ) -> Result<Rows, Error> {
        let failed = |error| explain(settings, &error);
        let (mut result, mut limit) = (Rows::default(), ResultLimit::new(settings));
        let query = sqlx::query_with(statement.sql(), arguments(parameters)?);
        let mut stream = self.driver.fetch_many(query);
        while let Some(item) = stream.try_next().await.map_err(failed)? {
            match item {
                Either::Left(done) => {
                    (result.changes, result.last_insert_id) =
                        (done.rows_affected(), done.last_insert_rowid());
                }
                Either::Right(row) => {
                    if result.rows.is_empty() {
                        result.columns = columns(row.columns());
                    }
                    let values = (0..row.len()).map(|index| read(&row, index));
                    let values: Vec<Value> = values.collect::<Result<_, _>>().map_err(failed)?;
                    values.iter().try_for_each(|value| limit.add(value.size()))?;
                    result.rows.push(values);
                }
            }
        }
        drop(stream);
        if result.rows.is_empty() && statement.has_columns {
            let prepared = self.driver.prepare(statement.sql()).await.map_err(failed)?;
            result.columns = columns(prepared.columns());
        }
        Ok(result)
    }
}

fn arguments(parameters: Vec<Value>) -> Result<SqliteArguments, Error> {
    let mut arguments = SqliteArguments::default();
    for value in parameters {
        let added = match value {
            Value::Null => arguments.add(None::<i64>),
            Value::Integer(number) => arguments.add(number),
            Value::Float(number) => arguments.add(number),
            Value::Text(text) => arguments.add(text),
            Value::Bytes(bytes) => arguments.add(bytes),
            _ => Err("SQLite has no such type".into()),
        };
        added.map_err(|error| Error::Parameter(format!("a parameter cannot be used: {error}")))?;
    }
    Ok(arguments)
}

fn columns(columns: &[sqlx::sqlite::SqliteColumn]) -> Vec<Column> {
    let column = |column: &sqlx::sqlite::SqliteColumn| Column {
        name: column.name().to_owned(),
        data_type: DataType::Other,
        type_name: String::new(),
    };
    columns.iter().map(column).collect()
}

fn read(row: &SqliteRow, index: usize) -> sqlx::Result<Value> {
    let value = row.try_get_raw(index)?;
    if value.is_null() {
        return Ok(Value::Null);
    }
    Ok(match value.type_info().name() {
        "INTEGER" => Value::Integer(row.try_get_unchecked(index)?),
        "REAL" => Value::Float(row.try_get_unchecked(index)?),
        // SQLite does not check that a text is UTF-8.
        "TEXT" => String::from_utf8(row.try_get_unchecked(index)?)
            .map_or_else(|invalid| Value::Bytes(invalid.into_bytes()), Value::Text),
        _ => Value::Bytes(row.try_get_unchecked(index)?),
    })
}

/// Converts an error of the driver.
pub(crate) fn explain(settings: &DatabaseSettings, error: &sqlx::Error) -> Error {
    let name = &settings.name;
    let Some(refusal) = error.as_database_error() else {
        return Error::Unreachable(format!("the database `{name}` cannot be used: {error}"));
    };
    let code: i32 = refusal
        .code()
        .and_then(|code| code.parse().ok())
        .unwrap_or_default();
    match code & 0xff {
        ffi::SQLITE_FULL => Error::Full(format!(
            "the database `{name}` has reached its size of {}, or the disk is full; delete rows, or increase `size` \
             in [database.{name}]",
            format_size(settings.file_bytes_max)
        )),
        ffi::SQLITE_BUSY => Error::Busy(format!(
            "the database `{name}` is locked by another transaction; keep transactions below {} s, and begin those \
             that write with `BEGIN IMMEDIATE`",
            WAIT_MAX.as_secs()
        )),
        ffi::SQLITE_TOOBIG => ResultLimit::new(settings).exceeded("a value or a row"),
        ffi::SQLITE_NOMEM => Error::TooLarge(format!(
            "a statement of the database `{name}` needs more memory than SQLite has; add an index, or sort less at a time"
        )),
        ffi::SQLITE_AUTH => Error::Denied(format!(
            "a handler cannot attach files to the database `{name}`, vacuum it, change how it is stored, or use \
             Cleave's tables; do that in a migration"
        )),
        ffi::SQLITE_CANTOPEN | ffi::SQLITE_IOERR | ffi::SQLITE_NOTADB | ffi::SQLITE_CORRUPT => {
            Error::Unreachable(format!(
                "the file of the database `{name}` cannot be used: {}; check `databases/{name}.db` in the data \
                 folder, or restore a backup",
                refusal.message()
            ))
        }
        _ => Error::Refused(Box::new(Refusal {
            code: code.to_string(),
            message: refusal.message().to_owned(),
            ..Refusal::default()
        })),
    }
}
