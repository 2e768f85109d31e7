//! Stores the tools of a project once: a binary file of a tool becomes a hard link to the equal file of another handler.
//!
//! Each handler keeps a complete `.venv` or `node_modules` for its own manifest. So it sees no library of another one,
//! has the versions that it pins, and works if the other is deleted. pip and npm replace a file instead of writing into
//! it. Editors and patches write into text files, and root ignores permissions, so text is never shared.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use walkdir::WalkDir;

use super::packages::Packages;
use super::sources::hash_file;

/// The name of a link until it replaces a file.
const NEW_LINK: &str = ".cleave-link";
const WRITABLE: u32 = 0o222;
/// As for Git, a file is binary if so many of its first bytes include a zero.
const START_BYTES: u64 = 8_000;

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
    for entry in entries.filter(|entry| entry.file_type().is_file() && is_binary(entry.path())) {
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

fn is_binary(file: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(file).and_then(|file| file.take(START_BYTES).read_to_end(&mut start));
    read.is_ok() && start.contains(&0)
}

/// Replaces `own` with a link to `other`, and returns the saved bytes. Returns `None` if they must stay apart.
fn replace(own: &Path, other: &Path, link: &Path) -> io::Result<Option<u64>> {
    let (of_own, of_other) = (own.symlink_metadata()?, other.symlink_metadata()?);
    if (of_own.dev(), of_own.ino()) == (of_other.dev(), of_other.ino()) {
        return Ok(Some(0));
    }
    if properties(&of_own) != properties(&of_other) || is_foreign(other, &of_other)? {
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

/// Returns true if a symbolic link leads to the file, or if it has hard links that were not made here. It may then be
/// a file of the user, or one in the cache of another manager.
fn is_foreign(file: &Path, metadata: &Metadata) -> io::Result<bool> {
    let has_other_links = metadata.nlink() > 1 && metadata.mode() & WRITABLE != 0;
    Ok(has_other_links || file.canonicalize()? != file)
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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::super::packages::Manager;
    use super::*;

    const TOOL: &str = "lib/python3/site-packages/tool";

    #[test]
    fn text_and_files_of_the_user_are_not_shared() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let [own, other] = ["own", "other"].map(|name| root.join(name).join(TOOL));
        let files = [
            ("program", "\0"),
            ("source", "text"),
            ("cached", "\0"),
            ("linked/program", "\0"),
        ];
        for folder in [&own, &other] {
            fs::create_dir_all(folder.join("linked")).unwrap();
            for (name, content) in files {
                fs::write(folder.join(name), content).unwrap();
            }
        }
        fs::hard_link(other.join("cached"), root.join("cache")).unwrap();
        fs::rename(other.join("linked"), root.join("checkout")).unwrap();
        symlink(root.join("checkout"), other.join("linked")).unwrap();
        let packages = Packages {
            manager: Manager::Pip,
            directory: root.clone(),
            folder: root.join("own"),
            manifests: Vec::new(),
            lock_file: None,
            evidence: root.join("own/bin/tool"),
        };

        assert_eq!(share(&packages, &[root.join("other")]), 1);

        let links = files.map(|(name, _)| own.join(name).metadata().unwrap().nlink());
        assert_eq!(links, [2, 1, 1, 1]);
        let is_read_only =
            files.map(|(name, _)| other.join(name).metadata().unwrap().permissions().readonly());
        assert_eq!(is_read_only, [true, false, false, false]);
    }
}
