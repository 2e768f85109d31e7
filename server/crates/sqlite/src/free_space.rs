//! Finds out if the disk of a database has space, by writing a temporary file next to it.

use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

/// A few ordinary writes. An almost full disk accepts some pages and refuses the next ones.
const NEEDED_BYTES: usize = 256 << 10;

/// Fails unless some writes would fit on the disk.
pub(super) fn check(database: &Path) -> io::Result<()> {
    tempfile::tempfile_in(database.with_file_name("."))?.write_all(&vec![1; NEEDED_BYTES])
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
