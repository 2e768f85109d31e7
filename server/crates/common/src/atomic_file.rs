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

/// Removes the temporary files of processes that were killed while they replaced this file. Nobody may be writing it.
pub fn remove_leftovers(path: &Path) -> io::Result<()> {
    let prefix = temporary_prefix(path);
    for entry in fs::read_dir(path.with_file_name("."))? {
        let entry = entry?;
        let name = entry.file_name();
        let writer = name.to_str().and_then(|name| name.strip_prefix(&prefix));
        if writer.is_some_and(is_writer_id) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Replaces a file by the one that `write_temporary` creates in the same folder.
fn replace(path: &Path, write_temporary: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_file_name(temporary_prefix(path) + &new_writer_id());
    write_temporary(&temporary)
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| {
            // A partial file would take space on a disk that may be full.
            let _ = fs::remove_file(&temporary);
        })
}

/// Returns the start of the names of a file's temporary files.
fn temporary_prefix(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // The name of a file has at most 255 bytes.
    format!(".{}.", &name[..name.floor_char_boundary(200)])
}

/// Has a random part, because two threads may write the same file at the same time.
fn new_writer_id() -> String {
    format!("{}.{:08x}", std::process::id(), rand::random::<u32>())
}

fn is_writer_id(text: &str) -> bool {
    text.split_once('.').is_some_and(|(process, random)| {
        process.parse::<u32>().is_ok() && random.len() == 8 && u32::from_str_radix(random, 16).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_leftovers_of_the_given_file_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let count = || fs::read_dir(folder.path()).unwrap().count();
        let [first, second] = ["notes", "notes.old"].map(|name| folder.path().join(name));
        for path in [&first, &second] {
            write(path, b"whole").unwrap();
            let interrupted = std::panic::catch_unwind(|| {
                replace(path, |temporary| {
                    fs::write(temporary, "half")?;
                    panic!("the process ends here")
                })
            });
            assert!(interrupted.is_err());
        }
        assert_eq!(count(), 4);

        remove_leftovers(&first).unwrap();
        assert_eq!(count(), 3);
        remove_leftovers(&second).unwrap();
        assert_eq!(count(), 2);
        assert_eq!(fs::read(first).unwrap(), b"whole");
    }
}
