//! Replaces files, so that no reader sees a part of the new content.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::temporary;

/// Replaces a file. If the machine crashes, the new content can be lost.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, |temporary| fs::write(temporary, content))
}

/// Replaces a file that only the user of this process can read, such as a private key or compiled code. It has either
/// the old or the new content after a crash. Its mode is 0600 from the start.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, |temporary| {
        let mut file = create_private(temporary)?;
        file.write_all(content)?;
        file.sync_all()
    })?;
    // The new name is durable only when its folder is.
    File::open(path.with_file_name("."))?.sync_all()
}

/// Creates a file that only the user of this process can read. Fails if the path exists.
pub fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

/// Renames a file that is no longer used to `target`, or to `target.2` and so on if that exists. Returns its new path.
pub fn set_aside(path: &Path, target: &Path) -> io::Result<PathBuf> {
    let mut free = target.to_owned();
    for number in 2.. {
        if !free.try_exists()? {
            break;
        }
        free = target.with_added_extension(number.to_string());
    }
    fs::rename(path, &free)?;
    Ok(free)
}

/// Replaces a file by the one that `write_temporary` creates in the same folder.
fn replace(path: &Path, write_temporary: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let temporary = temporary::path_in(&path.with_file_name("."))?;
    write_temporary(&temporary)?;
    Ok(temporary.persist(path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_write_leaves_only_the_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notes");
        write(&path, b"whole").unwrap();

        let failed = replace(&path, |temporary| {
            fs::write(temporary, "half")?;
            Err(io::ErrorKind::StorageFull.into())
        });

        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        assert_eq!(fs::read(path).unwrap(), b"whole");
    }
}
