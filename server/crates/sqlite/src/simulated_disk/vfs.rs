//! The SQLite VFS of simulated disks. It reports every change to the disk, and passes it on to the default VFS.
//!
//! Locks and shared memory are those of the default VFS. Nothing waits for the real disk. A file without a simulated
//! disk, such as a temporary one, belongs to the default VFS alone.

use std::collections::BTreeMap;
use std::ffi::{CStr, OsStr, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};

use libsqlite3_sys::{
    SQLITE_CANTOPEN, SQLITE_IOERR_DELETE, SQLITE_IOERR_FSYNC, SQLITE_IOERR_READ, SQLITE_IOERR_TRUNCATE,
    SQLITE_IOERR_WRITE, SQLITE_OK, SQLITE_OPEN_CREATE, SQLITE_OPEN_MAIN_JOURNAL, SQLITE_OPEN_WAL,
    sqlite3_file, sqlite3_filename, sqlite3_int64, sqlite3_io_methods, sqlite3_vfs, sqlite3_vfs_find,
    sqlite3_vfs_register,
};
use parking_lot::Mutex;

use super::{FileId, SimulatedDisk};

const NAME: &CStr = c"simulated-disk";
/// Invariant of the functions of a VFS that are called here.
const REQUIRED: &str = "every VFS has this function";

/// Open files by the address of SQLite's structure.
static OPEN_FILES: Mutex<BTreeMap<usize, Arc<OpenFile>>> = Mutex::new(BTreeMap::new());

struct OpenFile {
    disk: Arc<SimulatedDisk>,
    id: FileId,
    /// True until the first sync of a journal, which also syncs the folder.
    syncs_folder: AtomicBool,
    default: &'static sqlite3_io_methods,
    /// The default functions, except those that change or read data. SQLite has a pointer to them.
    methods: sqlite3_io_methods,
}

impl OpenFile {
    fn find(file: *mut sqlite3_file) -> Arc<Self> {
        let files = OPEN_FILES.lock();
        Arc::clone(files.get(&file.addr()).expect("SQLite uses only open files"))
    }
}

#[expect(unsafe_code, reason = "SQLite calls these functions with pointers")]
impl OpenFile {
    unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
        let open = OPEN_FILES.lock().remove(&file.addr());
        let open = open.expect("SQLite closes a file once");
        // SAFETY: the default VFS has opened the file.
        unsafe { open.default.xClose.expect(REQUIRED)(file) }
    }

    unsafe extern "C" fn read(
        file: *mut sqlite3_file,
        buffer: *mut c_void,
        bytes: c_int,
        offset: sqlite3_int64,
    ) -> c_int {
        let open = Self::find(file);
        if open.disk.is_cut() {
            return SQLITE_IOERR_READ;
        }
        // SAFETY: the default VFS has opened the file, and gets the arguments of SQLite.
        unsafe { open.default.xRead.expect(REQUIRED)(file, buffer, bytes, offset) }
    }

    unsafe extern "C" fn write(
        file: *mut sqlite3_file,
        data: *const c_void,
        bytes: c_int,
        offset: sqlite3_int64,
    ) -> c_int {
        let open = Self::find(file);
        // SAFETY: SQLite passes a pointer to this number of bytes.
        let written = unsafe { std::slice::from_raw_parts(data.cast::<u8>(), bytes as usize) };
        if !open.disk.write(open.id, offset as usize, written) {
            return SQLITE_IOERR_WRITE;
        }
        // SAFETY: as in `read`.
        unsafe { open.default.xWrite.expect(REQUIRED)(file, data, bytes, offset) }
    }

    unsafe extern "C" fn truncate(file: *mut sqlite3_file, length: sqlite3_int64) -> c_int {
        let open = Self::find(file);
        if !open.disk.truncate(open.id, length as usize) {
            return SQLITE_IOERR_TRUNCATE;
        }
        // SAFETY: as in `read`.
        unsafe { open.default.xTruncate.expect(REQUIRED)(file, length) }
    }

    unsafe extern "C" fn sync(file: *mut sqlite3_file, _flags: c_int) -> c_int {
        let open = Self::find(file);
        let syncs_folder = open.syncs_folder.swap(false, Ordering::Relaxed);
        if open.disk.sync(open.id, syncs_folder) {
            SQLITE_OK
        } else {
            SQLITE_IOERR_FSYNC
        }
    }
}

/// Opens a file with the default VFS, and replaces its functions.
#[expect(unsafe_code, reason = "SQLite calls this function with pointers")]
unsafe extern "C" fn open(
    _vfs: *mut sqlite3_vfs,
    name: sqlite3_filename,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    // SAFETY: SQLite passes a string or null.
    let disk = unsafe { find_disk(name) };
    if disk.as_ref().is_some_and(|(disk, _)| disk.is_cut()) {
        // SAFETY: SQLite passes a pointer to its structure. It does not close a file without functions.
        unsafe { (*file).pMethods = ptr::null() };
        return SQLITE_CANTOPEN;
    }
    let vfs = default_vfs();
    // SAFETY: the default VFS gets the arguments of SQLite, and as much memory for the file as it needs.
    let result = unsafe { (*vfs).xOpen.expect(REQUIRED)(vfs, name, file, flags, out_flags) };
    let (SQLITE_OK, Some((disk, name))) = (result, disk) else {
        return result;
    };
    // SAFETY: the file is open. The functions of the default VFS are constants.
    let default: &'static sqlite3_io_methods = unsafe { &*(*file).pMethods };
    let is_new_journal =
        flags & SQLITE_OPEN_CREATE != 0 && flags & (SQLITE_OPEN_MAIN_JOURNAL | SQLITE_OPEN_WAL) != 0;
    let open = Arc::new(OpenFile {
        id: disk.open(&name),
        disk,
        syncs_folder: AtomicBool::new(is_new_journal),
        default,
        methods: sqlite3_io_methods {
            // Without memory-mapped files, whose changes would not be reported.
            iVersion: 2,
            xClose: Some(OpenFile::close),
            xRead: Some(OpenFile::read),
            xWrite: Some(OpenFile::write),
            xTruncate: Some(OpenFile::truncate),
            xSync: Some(OpenFile::sync),
            ..*default
        },
    });
    let methods: *const sqlite3_io_methods = &open.methods;
    OPEN_FILES.lock().insert(file.addr(), open);
    // SAFETY: `OPEN_FILES` keeps the functions until SQLite closes the file.
    unsafe { (*file).pMethods = methods };
    SQLITE_OK
}

#[expect(unsafe_code, reason = "SQLite calls this function with pointers")]
unsafe extern "C" fn delete(_vfs: *mut sqlite3_vfs, name: *const c_char, syncs_folder: c_int) -> c_int {
    // SAFETY: SQLite passes a string.
    let disk = unsafe { find_disk(name) };
    if let Some((disk, file)) = disk
        && !disk.delete(&file, syncs_folder != 0)
    {
        return SQLITE_IOERR_DELETE;
    }
    let vfs = default_vfs();
    // SAFETY: the default VFS gets the arguments of SQLite, but has nothing to sync.
    unsafe { (*vfs).xDelete.expect(REQUIRED)(vfs, name, 0) }
}

/// Returns the disk that has a file, and the name of the file in its folder.
#[expect(unsafe_code, reason = "SQLite passes names as pointers")]
unsafe fn find_disk(path: *const c_char) -> Option<(Arc<SimulatedDisk>, String)> {
    if path.is_null() {
        return None;
    }
    // SAFETY: the caller passes a string that ends with 0.
    let path = unsafe { CStr::from_ptr(path) };
    let path = Path::new(OsStr::from_bytes(path.to_bytes()));
    Some((SimulatedDisk::find(path)?, path.file_name()?.to_str()?.to_owned()))
}

#[expect(unsafe_code, reason = "SQLite lists its VFSs as pointers")]
fn default_vfs() -> *mut sqlite3_vfs {
    // SAFETY: a null pointer selects the default VFS.
    let vfs = unsafe { sqlite3_vfs_find(ptr::null()) };
    assert!(!vfs.is_null(), "SQLite has a default VFS");
    vfs
}

/// Makes the VFS known to SQLite, and returns its name.
#[expect(unsafe_code, reason = "SQLite keeps a pointer to each VFS")]
pub(super) fn register() -> &'static str {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(|| {
        // SAFETY: the default VFS is never removed.
        let default = unsafe { *default_vfs() };
        let vfs = Box::leak(Box::new(sqlite3_vfs {
            pNext: ptr::null_mut(),
            zName: NAME.as_ptr(),
            xOpen: Some(open),
            xDelete: Some(delete),
            ..default
        }));
        // SAFETY: the VFS and its name are never freed.
        let result = unsafe { sqlite3_vfs_register(vfs, 0) };
        assert_eq!(result, SQLITE_OK);
    });
    NAME.to_str().expect("the name is ASCII")
}
