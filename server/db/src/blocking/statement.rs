//! `Statement`: a prepared statement that runs on the calling thread. It uses the C interface of SQLite.
//!
//! Why this is sound:
//!
//! - SQLite does not close a database that still has statements, so a statement never refers to a closed one.
//! - The thread of the connection uses the same database. So the database must be serialized, which is checked: SQLite
//!   then locks it during each call.
//! - A run borrows its parameters, and clears them at its end.

use std::borrow::Cow;
use std::error::Error as StdError;
use std::ffi::{CStr, c_int, c_uchar};
use std::ptr::{self, NonNull};
use std::slice;

use libsqlite3_sys::{
    SQLITE_BLOB, SQLITE_DBCONFIG_ENABLE_QPSG, SQLITE_DONE, SQLITE_INTEGER, SQLITE_NULL, SQLITE_OK,
    SQLITE_PREPARE_PERSISTENT, SQLITE_ROW, SQLITE_STATIC, SQLITE_TEXT, SQLITE_UTF8, sqlite3,
    sqlite3_bind_blob64, sqlite3_bind_int64, sqlite3_bind_parameter_count, sqlite3_bind_text64,
    sqlite3_changes64, sqlite3_clear_bindings, sqlite3_column_blob, sqlite3_column_bytes,
    sqlite3_column_int64, sqlite3_column_type, sqlite3_db_config, sqlite3_db_handle, sqlite3_db_mutex,
    sqlite3_errmsg, sqlite3_extended_errcode, sqlite3_finalize, sqlite3_mutex_enter, sqlite3_mutex_leave,
    sqlite3_prepare_v3, sqlite3_reset, sqlite3_step, sqlite3_stmt,
};
use sqlx::error::{DatabaseError, ErrorKind};
use sqlx::sqlite::SqliteConnection;

use super::value::{FromValue, Value};

/// A prepared statement.
#[derive(Debug)]
pub(super) struct Statement(NonNull<sqlite3_stmt>);

#[expect(unsafe_code, reason = "a pointer is not `Send` by itself")]
// SAFETY: the database is serialized, so SQLite accepts calls from all threads.
unsafe impl Send for Statement {}

#[expect(unsafe_code, reason = "a pointer is not `Sync` by itself")]
// SAFETY: as for `Send`.
unsafe impl Sync for Statement {}

#[expect(unsafe_code, reason = "the C interface of SQLite")]
impl Statement {
    /// Prepares the first statement for the database of a connection. `sql` is a single statement.
    ///
    /// It also makes all plans independent of the values of parameters. Otherwise SQLite compiles a statement with
    /// `LIMIT ?` again for each run.
    pub(super) async fn prepare(connection: &mut SqliteConnection, sql: &str) -> Result<Self, sqlx::Error> {
        let mut locked = connection.lock_handle().await?;
        let database = locked.as_raw_handle().as_ptr();
        // SAFETY: the database is open while its handle is locked.
        if unsafe { sqlite3_db_mutex(database) }.is_null() {
            return Err(sqlx::Error::Protocol("the connection is not serialized".into()));
        }
        let (is_enabled, no_answer): (c_int, *mut c_int) = (1, ptr::null_mut());
        // SAFETY: the database is open and serialized, and the setting has arguments of these types.
        unsafe {
            if sqlite3_db_config(database, SQLITE_DBCONFIG_ENABLE_QPSG, is_enabled, no_answer) != SQLITE_OK {
                return Err(last_error(database));
            }
            Self::prepare_for(database, sql)
        }
    }

    /// Prepares another statement for the same database. `sql` is a single statement.
    pub(super) fn prepare_another(&self, sql: &str) -> Result<Self, sqlx::Error> {
        // SAFETY: the database is open, because it has this statement, and serialized.
        unsafe { Self::prepare_for(self.database(), sql) }
    }

    /// # Safety
    ///
    /// The database must be open and serialized.
    unsafe fn prepare_for(database: *mut sqlite3, sql: &str) -> Result<Self, sqlx::Error> {
        let mut statement = ptr::null_mut();
        // SAFETY: the database is open, and the text has this length.
        let result = unsafe {
            sqlite3_prepare_v3(
                database,
                sql.as_ptr().cast(),
                sql.len() as c_int,
                SQLITE_PREPARE_PERSISTENT,
                &raw mut statement,
                ptr::null_mut(),
            )
        };
        match NonNull::new(statement) {
            Some(statement) if result == SQLITE_OK => Ok(Self(statement)),
            // SAFETY: the database is open.
            _ => Err(unsafe { last_error(database) }),
        }
    }

    /// Runs the statement to its end. Returns the number of rows that it has inserted, changed or deleted.
    pub(super) fn execute(&mut self, parameters: &[Value<'_>]) -> Result<u64, sqlx::Error> {
        let mut run = Run::begin(self, parameters)?;
        while run.step()? {}
        drop(run);
        // SAFETY: the database is open, because it has this statement.
        let changes = unsafe { sqlite3_changes64(self.database()) };
        Ok(changes.unsigned_abs())
    }

    /// Runs the statement to its end, and reads each row that it returns.
    pub(super) fn query<T>(
        &mut self,
        parameters: &[Value<'_>],
        mut read: impl FnMut(&Row<'_>) -> Result<T, sqlx::Error>,
    ) -> Result<Vec<T>, sqlx::Error> {
        let mut run = Run::begin(self, parameters)?;
        let mut rows = Vec::new();
        while run.step()? {
            rows.push(read(&Row(run.0))?);
        }
        Ok(rows)
    }

    fn pointer(&self) -> *mut sqlite3_stmt {
        self.0.as_ptr()
    }

    pub(super) fn database(&self) -> *mut sqlite3 {
        // SAFETY: the statement exists.
        unsafe { sqlite3_db_handle(self.pointer()) }
    }

    fn error(&self) -> sqlx::Error {
        // SAFETY: the database is open, because it has this statement.
        unsafe { last_error(self.database()) }
    }
}

#[expect(unsafe_code, reason = "the C interface of SQLite")]
impl Drop for Statement {
    fn drop(&mut self) {
        // SAFETY: the statement exists, and nothing uses it afterwards.
        unsafe { sqlite3_finalize(self.pointer()) };
    }
}

/// A run of a statement. It borrows the parameters, because SQLite does not copy them. It holds the lock of the database,
/// which each call would otherwise have to take.
struct Run<'a>(&'a mut Statement);

#[expect(unsafe_code, reason = "the C interface of SQLite")]
impl<'a> Run<'a> {
    fn begin(statement: &'a mut Statement, parameters: &[Value<'a>]) -> Result<Self, sqlx::Error> {
        // SAFETY: the statement exists.
        let expected = unsafe { sqlite3_bind_parameter_count(statement.pointer()) };
        if parameters.len() != expected as usize {
            let message = format!("{} parameters instead of {expected}", parameters.len());
            return Err(sqlx::Error::Protocol(message));
        }
        // SAFETY: the database is open and serialized. The run releases the lock, and never leaves this thread.
        unsafe { sqlite3_mutex_enter(sqlite3_db_mutex(statement.database())) };
        // Exists before the parameters are set, so that they are cleared after an error.
        let run = Self(statement);
        for (number, parameter) in (1..).zip(parameters) {
            if run.bind(number, *parameter) != SQLITE_OK {
                return Err(run.0.error());
            }
        }
        Ok(run)
    }

    fn bind(&self, number: c_int, parameter: Value<'a>) -> c_int {
        let statement = self.0.pointer();
        // SAFETY: the statement exists. The pointers are valid until the end of the run, which clears them.
        unsafe {
            match parameter {
                // The previous run has cleared it.
                Value::Null => SQLITE_OK,
                Value::Integer(value) => sqlite3_bind_int64(statement, number, value),
                Value::Text(text) => sqlite3_bind_text64(
                    statement,
                    number,
                    text.as_ptr().cast(),
                    text.len() as u64,
                    SQLITE_STATIC(),
                    SQLITE_UTF8 as c_uchar,
                ),
                Value::Blob(bytes) => sqlite3_bind_blob64(
                    statement,
                    number,
                    bytes.as_ptr().cast(),
                    bytes.len() as u64,
                    SQLITE_STATIC(),
                ),
            }
        }
    }

    /// Goes to the next row. Returns false after the last one.
    fn step(&mut self) -> Result<bool, sqlx::Error> {
        // SAFETY: the statement exists, and its parameters are valid.
        match unsafe { sqlite3_step(self.0.pointer()) } {
            SQLITE_ROW => Ok(true),
            SQLITE_DONE => Ok(false),
            _ => Err(self.0.error()),
        }
    }
}

#[expect(unsafe_code, reason = "the C interface of SQLite")]
impl Drop for Run<'_> {
    fn drop(&mut self) {
        let statement = self.0.pointer();
        // SAFETY: the statement exists, and this thread has the lock. The result of the reset is that of the last step,
        // which is known.
        unsafe {
            sqlite3_reset(statement);
            sqlite3_clear_bindings(statement);
            sqlite3_mutex_leave(sqlite3_db_mutex(self.0.database()));
        }
    }
}

/// A row that a statement has returned. It exists until the next step.
pub struct Row<'a>(&'a Statement);

impl<'a> Row<'a> {
    /// Returns the value of a column. The first column is 0.
    pub fn get<T: FromValue<'a>>(&self, column: u16) -> Result<T, sqlx::Error> {
        let value = self.value(column.into()).and_then(T::from_value);
        value.ok_or_else(|| sqlx::Error::Decode(format!("column {column} has an unexpected value").into()))
    }

    /// Returns `None` if the value is a fraction, or text that is not UTF-8. No column has such values.
    #[expect(unsafe_code, reason = "the C interface of SQLite")]
    fn value(&self, column: c_int) -> Option<Value<'a>> {
        let statement = self.0.pointer();
        // SAFETY: the statement exists and has returned a row. The value is not converted, so it stays at its place until
        // the next step.
        unsafe {
            match sqlite3_column_type(statement, column) {
                SQLITE_NULL => Some(Value::Null),
                SQLITE_INTEGER => Some(Value::Integer(sqlite3_column_int64(statement, column))),
                SQLITE_TEXT => str::from_utf8(self.bytes(column)).ok().map(Value::Text),
                SQLITE_BLOB => Some(Value::Blob(self.bytes(column))),
                _ => None,
            }
        }
    }

    /// Returns the content of a column with text or bytes.
    ///
    /// # Safety
    ///
    /// The column must have text or bytes, because other values would be converted.
    #[expect(unsafe_code, reason = "the C interface of SQLite")]
    unsafe fn bytes(&self, column: c_int) -> &'a [u8] {
        let statement = self.0.pointer();
        // SAFETY: as in `value`. SQLite returns the address and the length of the same content.
        unsafe {
            let start = sqlite3_column_blob(statement, column);
            let length = sqlite3_column_bytes(statement, column);
            if start.is_null() {
                &[]
            } else {
                slice::from_raw_parts(start.cast(), length as usize)
            }
        }
    }
}

/// An error of SQLite, with the same code and text as that of sqlx.
#[derive(Debug, thiserror::Error)]
#[error("(code: {code}) {message}")]
struct SqliteFailure {
    /// Extended result code.
    code: c_int,
    message: String,
}

impl DatabaseError for SqliteFailure {
    fn message(&self) -> &str {
        &self.message
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(self.code.to_string().into())
    }

    fn as_error(&self) -> &(dyn StdError + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn StdError + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn StdError + Send + Sync + 'static> {
        self
    }

    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// Returns the error of the last call.
///
/// # Safety
///
/// The database must be open and serialized.
#[expect(unsafe_code, reason = "the C interface of SQLite")]
unsafe fn last_error(database: *mut sqlite3) -> sqlx::Error {
    // SAFETY: the database is open. While it is locked, no other call can replace the text, which is copied.
    let failure = unsafe {
        let mutex = sqlite3_db_mutex(database);
        sqlite3_mutex_enter(mutex);
        let message = CStr::from_ptr(sqlite3_errmsg(database));
        let failure = SqliteFailure {
            code: sqlite3_extended_errcode(database),
            message: message.to_string_lossy().into_owned(),
        };
        sqlite3_mutex_leave(mutex);
        failure
    };
    failure.into()
}

#[cfg(test)]
mod tests {
    use libsqlite3_sys::{SQLITE_STMTSTATUS_REPREPARE, sqlite3_stmt_status};
    use sqlx::Connection as _;
    use sqlx::sqlite::SqliteConnectOptions;

    use super::*;

    async fn prepare(sql: &str) -> (SqliteConnection, Statement) {
        let options = SqliteConnectOptions::new().in_memory(true).serialized(true);
        let mut connection = SqliteConnection::connect_with(&options).await.unwrap();
        let statement = Statement::prepare(&mut connection, sql).await.unwrap();
        (connection, statement)
    }

    #[tokio::test]
    #[expect(unsafe_code, reason = "the C interface of SQLite")]
    async fn statement_is_compiled_once_for_all_values() {
        let (_connection, mut statement) = prepare("SELECT value FROM json_each('[7, 8, 9]') LIMIT ?").await;
        for limit in 0..=3 {
            let rows: Vec<i64> = statement.query(&[limit.into()], |row| row.get(0)).unwrap();
            assert_eq!(rows, Vec::from_iter(7..7 + limit));
        }
        // SAFETY: the statement exists.
        let repeated = unsafe { sqlite3_stmt_status(statement.pointer(), SQLITE_STMTSTATUS_REPREPARE, 0) };
        assert_eq!(repeated, 0);
    }

    #[tokio::test]
    async fn failed_run_leaves_neither_its_parameters_nor_the_lock() {
        let (mut connection, mut statement) = prepare("SELECT json(?)").await;
        assert!(statement.execute(&["not JSON".into()]).is_err());
        let rows = statement.query(&[Value::Null], |row| row.get::<Option<i64>>(0));
        assert_eq!(rows.unwrap(), [None]);
        // This runs on the thread of the connection.
        sqlx::query("SELECT 1").execute(&mut connection).await.unwrap();
    }
}
