//! Replaces files, so that no reader sees a part of the new content.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Replaces a file. If the machine crashes, the new content can be lost.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, |temporary| fs::write(temporary, content))
}

/// Replaces a file that only the user of this process can read, such as a private key or compiled code. It has either
/// the old or the new content after a crash. Its mode is 0600 from the start.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, |temporary| {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(temporary)?;
        file.write_all(content)?;
        file.sync_all()
    })?;
    // The new name is durable only when its folder is.
    match path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        Some(folder) => File::open(folder)?.sync_all(),
        None => Ok(()),
    }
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
    // Two threads may write the same file at the same time.
    let writer = format!("{}.{:08x}", std::process::id(), rand::random::<u32>());
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // The name of a file has at most 255 bytes.
    let name = &name[..name.floor_char_boundary(200)];
    let temporary = path.with_file_name(format!(".{name}.{writer}"));
    write_temporary(&temporary)
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| {
            // A partial file would take space on a disk that may be full.
            let _ = fs::remove_file(&temporary);
        })
}
