//! `Guard`: confines a SQLite connection to its own file, and ends its statement when the connection is dropped.
//!
//! sqlx has no functions for most of this, so it uses the C interface.

#![expect(unsafe_code, reason = "calls of SQLite's C interface")]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use libsqlite3_sys as ffi;
use sqlx::sqlite::LockedSqliteHandle;

use crate::migrations::MIGRATIONS_TABLE;
use crate::pool::WAIT_MAX;

/// Number of steps of SQLite's virtual machine between two looks at the end of a connection.
const STEPS_PER_CHECK: i32 = 10_000;
/// Pause before a locked file is tried again.
const LOCK_PAUSE: Duration = Duration::from_millis(1);
/// Memory of SQLite in the whole process. SQLite has no such limit for one connection.
const HEAP_BYTES_MAX: i64 = 1 << 30;

/// Pragmas that may have an argument. They concern only the connection or the application's data.
const PRAGMAS: [&str; 18] = [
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
];

/// Stops the statement of its connection when it is dropped.
pub(super) struct Guard {
    is_dropped: Arc<AtomicBool>,
}

impl Guard {
    pub(super) fn install(handle: &mut LockedSqliteHandle<'_>, value_bytes_max: u64) -> Self {
        let is_dropped = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_dropped);
        handle.set_progress_handler(STEPS_PER_CHECK, move || !flag.load(Ordering::Relaxed));
        // A short statement that has waited for its turn would not reach the progress handler.
        let flag = Arc::clone(&is_dropped);
        handle.set_commit_hook(move || !flag.load(Ordering::Relaxed));
        let database = handle.as_raw_handle().as_ptr();
        let value_bytes_max = c_int::try_from(value_bytes_max).unwrap_or(c_int::MAX);
        let data = Arc::into_raw(Arc::clone(&is_dropped)).cast_mut().cast::<c_void>();
        // SAFETY: the lock gives exclusive use of the open connection. The connection owns `data`, and frees it when
        // it closes, after its last use of the busy handler.
        unsafe {
            ffi::sqlite3_set_clientdata(database, c"cleave".as_ptr(), data, Some(free_flag));
            ffi::sqlite3_busy_handler(database, Some(wait_for_lock), data);
            ffi::sqlite3_set_authorizer(database, Some(authorize), std::ptr::null_mut());
            ffi::sqlite3_db_config(
                database,
                ffi::SQLITE_DBCONFIG_DEFENSIVE,
                1,
                std::ptr::null_mut::<c_int>(),
            );
            ffi::sqlite3_limit(database, ffi::SQLITE_LIMIT_LENGTH, value_bytes_max);
            ffi::sqlite3_hard_heap_limit64(HEAP_BYTES_MAX);
        }
        Self { is_dropped }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
    }
}

pub(super) fn is_in_transaction(handle: &mut LockedSqliteHandle<'_>) -> bool {
    // SAFETY: the lock gives exclusive use of the open connection.
    unsafe { ffi::sqlite3_get_autocommit(handle.as_raw_handle().as_ptr()) == 0 }
}

unsafe extern "C" fn free_flag(data: *mut c_void) {
    // SAFETY: `Guard::install` has made the pointer from an `Arc`, and SQLite calls this once.
    drop(unsafe { Arc::from_raw(data.cast::<AtomicBool>()) });
}

/// Returns 1 if SQLite should try the lock again. It runs on the connection's own thread.
unsafe extern "C" fn wait_for_lock(data: *mut c_void, attempts: c_int) -> c_int {
    // SAFETY: the connection owns the flag, see `Guard::install`.
    let is_dropped = unsafe { &*data.cast::<AtomicBool>() };
    if LOCK_PAUSE * attempts.unsigned_abs() >= WAIT_MAX {
        return 0;
    }
    std::thread::sleep(LOCK_PAUSE);
    c_int::from(!is_dropped.load(Ordering::Relaxed))
}

unsafe extern "C" fn authorize(
    _: *mut c_void,
    action: c_int,
    first: *const c_char,
    second: *const c_char,
    _database: *const c_char,
    _trigger: *const c_char,
) -> c_int {
    // SAFETY: SQLite passes null, or a text with a terminator that lasts for this call.
    let text = |text: *const c_char| (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_bytes());
    if is_allowed(action, text(first), text(second)) {
        ffi::SQLITE_OK
    } else {
        ffi::SQLITE_DENY
    }
}

fn is_allowed(action: c_int, first: Option<&[u8]>, second: Option<&[u8]>) -> bool {
    let is =
        |text: Option<&[u8]>, name: &str| text.is_some_and(|text| text.eq_ignore_ascii_case(name.as_bytes()));
    match action {
        // `VACUUM` attaches a file too.
        ffi::SQLITE_ATTACH => false,
        // It shows the path of the file.
        ffi::SQLITE_PRAGMA if is(first, "database_list") => false,
        ffi::SQLITE_PRAGMA if is(first, "journal_mode") && is(second, "wal") => true,
        ffi::SQLITE_PRAGMA => second.is_none() || PRAGMAS.iter().any(|pragma| is(first, pragma)),
        _ => !is(first, MIGRATIONS_TABLE) && !is(second, MIGRATIONS_TABLE),
    }
}
