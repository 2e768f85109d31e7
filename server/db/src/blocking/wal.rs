//! Commits a transaction with few writes to the write-ahead log.
//!
//! During a commit, the I/O methods of the log's file are replaced, so that its writes pass through a
//! [`WalBuffer`]. A VFS could do the same, but would not know when a commit has failed.

#![expect(unsafe_code, reason = "the C interface of SQLite")]

use std::ffi::{c_char, c_int, c_void};
use std::{ptr, slice};

use libsqlite3_sys::{
    SQLITE_FCNTL_JOURNAL_POINTER, SQLITE_OK, sqlite3, sqlite3_db_mutex, sqlite3_file, sqlite3_file_control,
    sqlite3_io_methods, sqlite3_mutex_enter, sqlite3_mutex_leave, sqlite3_wal_hook,
};

use super::statement::Statement;
use super::wal_buffer::WalBuffer;

/// Invariant of the functions of a file that are called here.
const REQUIRED: &str = "every file of SQLite has this function";

/// The outcome of a write. An error is a result code of SQLite.
type Written = Result<(), c_int>;

/// Runs the statement `COMMIT`. Returns the number of pages in the log, or 0 if the transaction has changed nothing.
pub(super) fn commit(statement: &mut Statement, frames: &mut WalBuffer) -> Result<u32, sqlx::Error> {
    let database = statement.database();
    let mut file: *mut sqlite3_file = ptr::null_mut();
    let mut pages = 0_u32;
    frames.begin();
    // SAFETY: the database is open and serialized. While this thread has its lock, only the commit uses the file, whose
    // structure outlasts it. SQLite has no pointer to `log` or `pages` when they are dropped.
    unsafe {
        sqlite3_mutex_enter(sqlite3_db_mutex(database));
        sqlite3_wal_hook(database, Some(report_pages), (&raw mut pages).cast());
        let answer = (&raw mut file).cast();
        sqlite3_file_control(database, c"main".as_ptr(), SQLITE_FCNTL_JOURNAL_POINTER, answer);
        let committed = match file.as_ref().and_then(|file| file.pMethods.as_ref()) {
            Some(original) => {
                let log = BufferedLog::new(original, frames);
                let buffered = (&raw const log).cast();
                (*file).pMethods = buffered;
                let committed = statement.execute(&[]);
                // Otherwise it was a rollback journal, which a commit closes.
                if (*file).pMethods == buffered {
                    (*file).pMethods = original;
                }
                committed
            }
            None => statement.execute(&[]),
        };
        sqlite3_wal_hook(database, None, ptr::null_mut());
        sqlite3_mutex_leave(sqlite3_db_mutex(database));
        committed.map(|_| pages)
    }
}

/// The hook that SQLite calls after a commit has written to the log.
unsafe extern "C" fn report_pages(
    answer: *mut c_void,
    _: *mut sqlite3,
    _: *const c_char,
    pages: c_int,
) -> c_int {
    // SAFETY: `commit` passes the address of such a number.
    unsafe { answer.cast::<u32>().write(pages.unsigned_abs()) };
    SQLITE_OK
}

/// The functions of the log during a commit. SQLite's pointer to them is also one to this structure.
#[repr(C)]
struct BufferedLog<'a> {
    methods: sqlite3_io_methods,
    /// The functions that the file has otherwise.
    original: &'a sqlite3_io_methods,
    frames: *mut WalBuffer,
}

impl<'a> BufferedLog<'a> {
    fn new(original: &'a sqlite3_io_methods, frames: &'a mut WalBuffer) -> Self {
        let methods = sqlite3_io_methods {
            xRead: Some(Self::read),
            xWrite: Some(Self::write),
            xSync: Some(Self::sync),
            ..*original
        };
        Self {
            methods,
            original,
            frames,
        }
    }

    /// Returns the original functions of a file, its buffer, and what writes to the file itself.
    ///
    /// # Safety
    ///
    /// SQLite must be calling one of the functions below for this file, and the results must not outlast that call.
    unsafe fn parts(
        file: *mut sqlite3_file,
    ) -> (
        &'a sqlite3_io_methods,
        &'a mut WalBuffer,
        impl FnMut(&[u8], i64) -> Written,
    ) {
        // SAFETY: SQLite has found the function through this pointer.
        let log = unsafe { &*(*file).pMethods.cast::<Self>() };
        let write = log.original.xWrite.expect(REQUIRED);
        let write = move |bytes: &[u8], offset| {
            // SAFETY: the function belongs to the open file, and gets the address and the length of the bytes.
            match unsafe { write(file, bytes.as_ptr().cast(), bytes.len() as c_int, offset) } {
                SQLITE_OK => Ok(()),
                code => Err(code),
            }
        };
        // SAFETY: the structure borrows the buffer, and SQLite calls one function at a time.
        (log.original, unsafe { &mut *log.frames }, write)
    }

    unsafe extern "C" fn write(
        file: *mut sqlite3_file,
        data: *const c_void,
        length: c_int,
        offset: i64,
    ) -> c_int {
        // SAFETY: SQLite passes the file, and a pointer to this number of bytes.
        unsafe {
            let (_, frames, write) = Self::parts(file);
            let bytes = slice::from_raw_parts(data.cast(), length as usize);
            frames.write(bytes, offset, write).err().unwrap_or(SQLITE_OK)
        }
    }

    unsafe extern "C" fn read(
        file: *mut sqlite3_file,
        data: *mut c_void,
        length: c_int,
        offset: i64,
    ) -> c_int {
        // SAFETY: the file's original function gets the arguments of SQLite.
        unsafe {
            let (original, frames, write) = Self::parts(file);
            let failure = frames.flush(write).err();
            failure.unwrap_or_else(|| original.xRead.expect(REQUIRED)(file, data, length, offset))
        }
    }

    unsafe extern "C" fn sync(file: *mut sqlite3_file, flags: c_int) -> c_int {
        // SAFETY: as in `read`.
        unsafe {
            let (original, frames, write) = Self::parts(file);
            let failure = frames.flush(write).err();
            failure.unwrap_or_else(|| original.xSync.expect(REQUIRED)(file, flags))
        }
    }
}
