//! `Guard`: confines a SQLite connection to its own file, and ends its statement when the connection is dropped.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cleave_sql_text::MIGRATIONS_TABLE;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, ffi};

use super::names::SchemaNames;
use crate::pool::WAIT_MAX;
use crate::store_id::ID_TABLE;

/// Number of steps of SQLite's virtual machine between two looks at the end of a connection.
const STEPS_PER_CHECK: i32 = 10_000;
/// Pause before a locked file is tried again.
const LOCK_PAUSE: Duration = Duration::from_millis(1);
/// Memory of SQLite in the whole process. SQLite has no such limit for one connection.
const HEAP_BYTES_MAX: i64 = 1 << 30;

/// Pragmas that may have an argument. They concern only the connection or the application's data.
const PRAGMAS: [&str; 19] = [
    "application_id",
    "case_sensitive_like",
    "defer_foreign_keys",
    "foreign_key_check",
    "foreign_key_list",
    "foreign_keys",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "optimize",
    "query_only",
    "quick_check",
    "recursive_triggers",
    "table_info",
    "table_list",
    "table_xinfo",
    "user_version",
    "wal_checkpoint",
];
/// Pragmas with which applications tune a connection. They succeed, and Cleave's values stay.
const TUNING_PRAGMAS: [&str; 8] = [
    "busy_timeout",
    "cache_size",
    "journal_mode",
    "journal_size_limit",
    "mmap_size",
    "synchronous",
    "temp_store",
    "wal_autocheckpoint",
];

/// True if a connection was dropped, or is about to be.
pub(super) type Flag = Arc<AtomicBool>;

thread_local! {
    /// The flag of the connection that this thread uses, for the busy handler, which cannot have data.
    static CURRENT: RefCell<Flag> = RefCell::default();
}

/// Sets its flag when it is dropped.
#[derive(Default)]
pub(super) struct Guard(Flag);

impl Guard {
    pub(super) fn flag(&self) -> Flag {
        Arc::clone(&self.0)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        give_up(&self.0);
    }
}

/// Ends the statement of a connection, and lets it commit nothing any more.
pub(super) fn give_up(is_dropped: &Flag) {
    is_dropped.store(true, Ordering::Relaxed);
}

pub(super) fn install(
    driver: &mut Connection,
    is_dropped: &Flag,
    value_bytes_max: u64,
    names: SchemaNames,
) -> rusqlite::Result<()> {
    let must_stop = || {
        let is_dropped = Arc::clone(is_dropped);
        Some(move || is_dropped.load(Ordering::Relaxed))
    };
    driver.progress_handler(STEPS_PER_CHECK, must_stop())?;
    // A short statement that has waited for its turn would not reach the progress handler.
    driver.commit_hook(must_stop())?;
    driver.busy_handler(Some(wait_for_lock))?;
    driver.authorizer(Some(move |context: AuthContext<'_>| {
        names.note(&context.action);
        authorize(context)
    }))?;
    driver.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    driver.set_limit(
        Limit::SQLITE_LIMIT_LENGTH,
        value_bytes_max.try_into().unwrap_or(i32::MAX),
    )?;
    #[expect(unsafe_code, reason = "rusqlite has no function for this")]
    // SAFETY: it takes no pointer, and can be called at any time.
    unsafe {
        ffi::sqlite3_hard_heap_limit64(HEAP_BYTES_MAX);
    }
    Ok(())
}

/// Notes which connection this thread is about to use.
pub(super) fn select(is_dropped: &Flag) {
    CURRENT.set(Arc::clone(is_dropped));
}

/// Hides the last row of the previous session.
#[expect(unsafe_code, reason = "rusqlite has no function for this")]
pub(super) fn forget_last_insert(driver: &Connection) {
    // SAFETY: the connection is open, and only this thread uses it.
    unsafe { ffi::sqlite3_set_last_insert_rowid(driver.handle(), 0) }
}

/// Returns true if SQLite should try the lock again.
fn wait_for_lock(attempts: i32) -> bool {
    std::thread::sleep(LOCK_PAUSE);
    LOCK_PAUSE * attempts.unsigned_abs() < WAIT_MAX
        && !CURRENT.with_borrow(|flag| flag.load(Ordering::Relaxed))
}

fn authorize(context: AuthContext<'_>) -> Authorization {
    let is_one_of = |name: &str, names: &[&str]| names.iter().any(|other| name.eq_ignore_ascii_case(other));
    let is_allowed = match context.action {
        // `VACUUM` attaches a file too. An action is unknown if the name of the file is an expression.
        AuthAction::Attach { .. } | AuthAction::Unknown { .. } => false,
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } => match pragma_value {
            Some(_) if is_one_of(pragma_name, &TUNING_PRAGMAS) => return Authorization::Ignore,
            Some(_) => is_one_of(pragma_name, &PRAGMAS),
            // It shows the path of the file.
            None => !is_one_of(pragma_name, &["database_list"]),
        },
        // An application that reads all its tables also finds that of the id.
        AuthAction::Read { table_name, .. } => !is_one_of(table_name, &[MIGRATIONS_TABLE]),
        AuthAction::Insert { table_name }
        | AuthAction::Update { table_name, .. }
        | AuthAction::Delete { table_name }
        | AuthAction::DropTable { table_name }
        | AuthAction::AlterTable { table_name, .. }
        | AuthAction::CreateIndex { table_name, .. }
        | AuthAction::CreateTrigger { table_name, .. } => {
            !is_one_of(table_name, &[MIGRATIONS_TABLE, ID_TABLE])
        }
        _ => true,
    };
    if is_allowed { Authorization::Allow } else { Authorization::Deny }
}
