//! Finds out if the disk of a database has space, by writing a temporary file next to it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

/// A few ordinary writes. An almost full disk accepts some pages and refuses the next ones.
const NEEDED_BYTES: usize = 256 << 10;

/// Fails unless some writes would fit on the disk.
pub(super) fn check(database: &Path) -> io::Result<()> {
    let mut path = database.as_os_str().to_owned();
    path.push("-room");
    let written = File::create(&path).and_then(|mut file| file.write_all(&vec![1; NEEDED_BYTES]));
    let removed = fs::remove_file(&path);
    written.and(removed)
}

/// Returns true if writes fail for lack of space, and not for another reason.
pub(super) fn is_exhausted(database: &Path) -> bool {
    check(database).is_err_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
        )
    })
}
