//! Stores the tools of a project once: a file of a tool becomes a hard link to the equal file of another handler.
//!
//! Each handler keeps a complete `.venv` or `node_modules` for its own manifest. So it sees no library of another one,
//! has the versions that it pins, and works if the other is deleted. pip and npm replace a file instead of writing into
//! it. Shared files are read-only, so that an editor does not change them for all handlers.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use walkdir::WalkDir;

use super::packages::Packages;
use super::sources::hash_file;

/// The name of a link until it replaces a file.
const NEW_LINK: &str = ".cleave-link";
const WRITABLE: u32 = 0o222;

/// Links the tools to those in the folders of other handlers, and returns the number of saved bytes. The caller must
/// hold the lock of `packages`. A file that cannot be linked stays as it is, as on a file system without hard links.
pub fn share(packages: &Packages, others: &[PathBuf]) -> u64 {
    let link = packages.folder.join(NEW_LINK);
    // An interrupted run may have left it.
    let _ = fs::remove_file(&link);

    let entries = packages
        .tool_folders()
        .into_iter()
        .flat_map(WalkDir::new)
        .flatten();
    let mut saved_bytes = 0;
    for entry in entries.filter(|entry| entry.file_type().is_file()) {
        let Ok(path) = entry.path().strip_prefix(&packages.folder) else {
            continue;
        };
        let mut linked = others
            .iter()
            .map(|other| replace(entry.path(), &other.join(path), &link));
        saved_bytes += linked.find_map(|bytes| bytes.ok()?).unwrap_or_default();
    }
    saved_bytes
}

/// Replaces `own` with a link to `other`, and returns the saved bytes. Returns `None` if they differ.
fn replace(own: &Path, other: &Path, link: &Path) -> io::Result<Option<u64>> {
    let (of_own, of_other) = (own.symlink_metadata()?, other.symlink_metadata()?);
    if (of_own.dev(), of_own.ino()) == (of_other.dev(), of_other.ino()) {
        return Ok(Some(0));
    }
    if properties(&of_own) != properties(&of_other) {
        return Ok(None);
    }

    // The link is compared instead of `other`, which a manager can replace at any time.
    fs::hard_link(other, link)?;
    let moved = move_if_equal(link, own, &of_own);
    if !matches!(moved, Ok(true)) {
        fs::remove_file(link)?;
    }
    Ok(moved?.then_some(of_own.len()))
}

/// A build that runs meanwhile always finds the file, with the same content.
fn move_if_equal(link: &Path, own: &Path, of_own: &Metadata) -> io::Result<bool> {
    let hash = hash_file(own);
    if hash.is_none() || hash != hash_file(link) {
        return Ok(false);
    }

    fs::set_permissions(link, Permissions::from_mode(of_own.mode() & !WRITABLE))?;
    fs::rename(link, own)?;
    Ok(true)
}

/// Returns what must be equal besides the content. The mode includes the type of the file.
fn properties(file: &Metadata) -> (u64, u32, u32) {
    (file.len(), file.uid(), file.mode() & !WRITABLE)
}
