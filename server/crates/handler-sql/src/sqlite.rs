//! `SqliteConnection`: a handler's connection to an embedded database.
//!
//! Every node of home's machine opens the file itself, so a statement costs the same in each placement. Statements run on
//! blocking threads. They use rusqlite, because sqlx keeps the columns that a statement had before a migration.

mod guard;
pub(crate) mod math;
pub(crate) mod names;
pub(crate) mod store;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_protocol::limits::format_size;
use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Batch, ffi};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use crate::checks::check_parameter_count;
use crate::pool::WAIT_MAX;
use crate::value::ResultLimit;
use crate::{Column, DataType, Error, Refusal, Rows, Statement, Value};
use guard::Guard;
use names::SchemaNames;

/// Number of statements that a connection keeps prepared.
const PREPARED_MAX: usize = 100;

pub(crate) struct SqliteConnection {
    /// `None` while a blocking thread has it.
    file: Option<Box<OpenFile>>,
    _guard: Guard,
}

/// The part of a connection that blocks.
struct OpenFile {
    driver: rusqlite::Connection,
    settings: DatabaseSettings,
    is_dropped: guard::Flag,
    inode: u64,
    /// The number of rows that the last write has changed. `None` before the first statement of a session.
    changes: Option<u64>,
}

impl SqliteConnection {
    pub(crate) async fn open(settings: &DatabaseSettings, names: SchemaNames) -> Result<Self, Error> {
        let guard = Guard::default();
        let own = settings.clone();
        let is_dropped = guard.flag();
        let file = spawn_blocking(move || OpenFile::open(own, is_dropped, names)).await;
        Ok(Self {
            file: Some(Box::new(file.map_err(|_| stopped())??)),
            _guard: guard,
        })
    }

    pub(crate) async fn execute(
        &mut self,
        statement: &Statement,
        parameters: Vec<Value>,
    ) -> Result<Rows, Error> {
        let mut file = self.file.take().ok_or_else(stopped)?;
        let text = Arc::clone(&statement.text);
        let is_single = statement.is_single;
        let run = spawn_blocking(move || (file.execute(&text, is_single, &parameters), file));
        let (outcome, file) = run.await.map_err(|_| stopped())?;
        self.file = Some(file);
        outcome
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.file
            .as_ref()
            .is_some_and(|file| !file.driver.is_autocommit())
    }

    /// Prepares for the next session.
    pub(crate) fn reset(&mut self) {
        if let Some(file) = &mut self.file {
            file.changes = None;
        }
    }
}

impl Drop for SqliteConnection {
    fn drop(&mut self) {
        // The last connection to a file moves its log into it.
        if let Some((file, runtime)) = self.file.take().zip(Handle::try_current().ok()) {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

impl OpenFile {
    fn open(settings: DatabaseSettings, is_dropped: guard::Flag, names: SchemaNames) -> Result<Self, Error> {
        let open = || {
            let mut driver = cleave_sqlite::drivers::open(settings.address.as_ref())?;
            driver.set_prepared_statement_cache_capacity(PREPARED_MAX);
            driver.execute_batch(&store::handler_settings(&settings))?;
            guard::install(&mut driver, &is_dropped, settings.result_bytes_max, names)?;
            Ok(driver)
        };
        Ok(Self {
            inode: inode(&settings),
            driver: open().map_err(|error| explain(&settings, &error))?,
            settings,
            is_dropped,
            changes: None,
        })
    }

    fn execute(&mut self, text: &str, is_single: bool, parameters: &[Value]) -> Result<Rows, Error> {
        let settings = &self.settings;
        if self.changes.is_none() {
            // SQLite would go on writing to a file that nobody else sees.
            if inode(settings) != self.inode {
                return Err(explain_code(
                    settings,
                    ffi::SQLITE_CANTOPEN,
                    "it was removed or replaced",
                ));
            }
            guard::forget_last_insert(&self.driver);
        }
        let failed = |error| explain(settings, &error);
        let mut result = Rows {
            changes: *self.changes.get_or_insert(0),
            ..Rows::default()
        };
        let mut limit = ResultLimit::new(settings);
        let mut run = |prepared: &mut rusqlite::Statement<'_>| {
            check_parameter_count(prepared.parameter_count(), parameters.len())?;
            fetch(
                prepared,
                parameters,
                &mut result,
                &mut limit,
                settings,
                &self.is_dropped,
            )?;
            if !prepared.readonly() {
                result.changes = self.driver.changes();
            }
            Ok::<_, Error>(())
        };
        guard::select(&self.is_dropped);
        if is_single {
            let mut prepared = self.driver.prepare_cached(text).map_err(failed)?;
            run(&mut prepared)?;
        } else {
            let mut batch = Batch::new(&self.driver, text);
            while let Some(mut prepared) = batch.next().map_err(failed)? {
                run(&mut prepared)?;
            }
        }
        result.last_insert_id = self.driver.last_insert_rowid();
        self.changes = Some(result.changes);
        Ok(result)
    }
}

/// Runs a statement. If it has columns, its rows replace those of `result`.
fn fetch(
    prepared: &mut rusqlite::Statement<'_>,
    parameters: &[Value],
    result: &mut Rows,
    limit: &mut ResultLimit<'_>,
    settings: &DatabaseSettings,
    is_dropped: &guard::Flag,
) -> Result<(), Error> {
    let failed = |error| explain(settings, &error);
    for (value, number) in parameters.iter().zip(1_usize..) {
        let value = match value {
            Value::Integer(number) => ValueRef::Integer(*number),
            Value::Float(number) => ValueRef::Real(*number),
            Value::Text(text) => ValueRef::Text(text.as_bytes()),
            Value::Bytes(bytes) => ValueRef::Blob(bytes),
            _ => ValueRef::Null,
        };
        prepared
            .raw_bind_parameter(number, ToSqlOutput::Borrowed(value))
            .map_err(failed)?;
    }
    let mut cursor = prepared.raw_query();
    let mut rows = Vec::new();
    while let Some(row) = cursor.next().map_err(failed)? {
        let values = (0..row.as_ref().column_count()).map(|index| {
            let value = read(row.get_ref(index).map_err(failed)?);
            limit.add(value.size()).map(|()| value)
        });
        // SQLite would commit the changes of the statement when its cursor is closed.
        let values: Result<_, _> = values.collect();
        rows.push(values.inspect_err(|_| guard::give_up(is_dropped))?);
    }
    drop(cursor);
    // Only now, because SQLite prepares a statement again when it finds that its tables have changed.
    let column = |name: &str| Column {
        name: name.to_owned(),
        data_type: DataType::Other,
        type_name: String::new(),
    };
    if prepared.column_count() > 0 {
        (result.columns, result.rows) = (prepared.column_names().map(column).collect(), rows);
    }
    Ok(())
}

fn read(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => Value::Integer(number),
        ValueRef::Real(number) => Value::Float(number),
        // SQLite does not check that a text is UTF-8.
        ValueRef::Text(text) => String::from_utf8(text.to_vec())
            .map_or_else(|invalid| Value::Bytes(invalid.into_bytes()), Value::Text),
        ValueRef::Blob(bytes) => Value::Bytes(bytes.to_vec()),
    }
}

/// Returns the inode of the file, or 0 if there is none.
fn inode(settings: &DatabaseSettings) -> u64 {
    fs::metadata(&settings.address).map_or(0, |file| file.ino())
}

pub(crate) fn stopped() -> Error {
    Error::Unreachable("the thread of a statement has ended unexpectedly".to_owned())
}

pub(crate) fn explain(settings: &DatabaseSettings, error: &rusqlite::Error) -> Error {
    let code = error
        .sqlite_error()
        .map_or(ffi::SQLITE_ERROR, |error| error.extended_code);
    // The message can have the path of the file.
    explain_code(
        settings,
        code,
        &error.to_string().replace(&settings.address, &settings.name),
    )
}

/// Converts an extended result code.
pub(crate) fn explain_code(settings: &DatabaseSettings, code: i32, message: &str) -> Error {
    let name = &settings.name;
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
                "the file of the database `{name}` cannot be used: {message}; check `databases/{name}.db` in the data \
                 folder, or restore a backup"
            ))
        }
        _ => Error::Refused(Box::new(Refusal {
            code: code.to_string(),
            message: message.to_owned(),
            ..Refusal::default()
        })),
    }
}
