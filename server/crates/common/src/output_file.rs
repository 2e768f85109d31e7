//! `OutputFile`: a file that a command writes for its user.
//!
//! Invariant: an existing file keeps its content until [`OutputFile::finish`]. It keeps its mode, its owner and its links
//! afterwards too. Pipes, devices and descriptors such as `/dev/stdout` are written directly, and never emptied.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use tempfile::{Builder, TempPath};

use crate::command_error::Error;

/// Maximum length of a chain of symbolic links, as in Linux.
const LINKS_MAX: usize = 40;

/// Writes a file that the user asked for. After a failure, an existing file has its old content.
pub fn write_file(path: &Path, content: impl AsRef<[u8]>) -> Result<(), Error> {
    OutputFile::with_content(path, content.as_ref())
        .and_then(OutputFile::finish)
        .map_err(Error::writing(path))
}

/// Writes a file, and creates its folders if they are missing.
pub fn write_with_folders(path: &Path, content: impl AsRef<[u8]>) -> Result<(), Error> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    created.map_err(Error::writing(path))?;
    write_file(path, content)
}

/// The new content of a file. It is discarded unless it is finished.
pub struct OutputFile {
    file: File,
    target: PathBuf,
    /// Path of `file`, unless that is the target itself.
    temporary: Option<TempPath>,
}

impl OutputFile {
    pub fn create(path: &Path) -> io::Result<Self> {
        let Some(target) = regular_target(path)? else {
            return Ok(Self {
                file: File::options().append(true).open(path)?,
                target: path.to_owned(),
                temporary: None,
            });
        };
        let exists = target.try_exists()?;
        if exists {
            // A rename would ignore that the file is read-only.
            File::options().write(true).open(&target)?;
        }

        let mut options = File::options();
        options.read(true).write(true).create_new(true);
        options.mode(if exists { 0o600 } else { 0o666 });
        // The name is not one of `temporary`, because a node that starts in this folder would delete that.
        let mut builder = Builder::new();
        builder.prefix(".cleave-output-");
        let created = match builder.make_in(target.with_file_name("."), |path| options.open(path)) {
            // A file can be writable although its folder is not.
            Err(error) if exists && is_fixed(&error) => builder.make(|path| options.open(path)),
            created => created,
        };

        let (file, temporary) = created?.into_parts();
        Ok(Self {
            file,
            target,
            temporary: Some(temporary),
        })
    }

    /// Fails if the file could not be created. A pipe is not tried, because its reader would take that for the end.
    pub fn check(path: &Path) -> io::Result<()> {
        if path.is_dir() || regular_target(path)?.is_some() {
            Self::create(path)?;
        }
        Ok(())
    }

    pub fn with_content(path: &Path, content: &[u8]) -> io::Result<Self> {
        let mut file = Self::create(path)?;
        file.append(content)?;
        Ok(file)
    }

    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Returns true if the content waits in a temporary file, which a killed process leaves behind.
    pub fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Puts the new content in the place of the old one.
    pub fn finish(mut self) -> io::Result<()> {
        let Some(temporary) = &self.temporary else {
            return Ok(());
        };
        let Ok(old) = self.target.metadata() else {
            return fs::rename(temporary, &self.target);
        };

        self.file.sync_all()?;
        let is_beside = temporary.parent() == self.target.parent();
        if is_beside && old.nlink() == 1 && self.copy_access(&old).is_ok() {
            match fs::rename(temporary, &self.target) {
                Err(error) if is_fixed(&error) => {}
                renamed => return renamed,
            }
        }

        // The file itself must stay, for example because it is mounted into a container.
        self.overwrite(old.len())
    }

    /// Copies the new content into the old file. What makes that longer comes first, so a full disk leaves it intact.
    fn overwrite(&mut self, old_bytes: u64) -> io::Result<()> {
        let mut target = File::options().write(true).open(&self.target)?;
        self.file.seek(SeekFrom::Start(old_bytes))?;
        target.seek(SeekFrom::Start(old_bytes))?;
        if let Err(error) = io::copy(&mut self.file, &mut target) {
            target.set_len(old_bytes)?;
            return Err(error);
        }

        self.file.rewind()?;
        target.rewind()?;
        let new_bytes = io::copy(&mut self.file, &mut target)?;
        target.set_len(new_bytes)
    }

    fn copy_access(&self, old: &Metadata) -> io::Result<()> {
        fchown(&self.file, Some(old.uid()), Some(old.gid()))?;
        self.file.set_permissions(old.permissions())
    }
}

/// Returns true if the error says that an entry of a folder cannot be added or exchanged.
fn is_fixed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::ResourceBusy
            | ErrorKind::CrossesDevices
    )
}

/// Follows links to a regular or missing file. Returns `None` if the path leads to anything else.
fn regular_target(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..LINKS_MAX {
        let folder = path.parent().unwrap_or(&path).canonicalize()?;
        // The shell has opened the file behind a descriptor, and would not see another one in its place.
        if cleave_os::system().is_descriptor_folder(&folder) {
            return Ok(None);
        }
        match path.symlink_metadata() {
            Ok(found) if found.is_symlink() => path = folder.join(path.read_link()?),
            Ok(found) if !found.is_file() => return Ok(None),
            _ => return Ok(Some(path)),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn write(path: &Path, text: &str) {
        OutputFile::with_content(path, text.as_bytes())
            .unwrap()
            .finish()
            .unwrap();
    }

    #[test]
    fn unfinished_file_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| folder.path().join(name));
        write(&old, "before");

        for path in [&old, &new] {
            drop(OutputFile::with_content(path, b"after").unwrap());
        }
        assert_eq!(fs::read(old).unwrap(), b"before");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn replaced_file_keeps_its_mode_and_its_links() {
        let folder = tempfile::tempdir().unwrap();
        let [file, soft, hard] = ["file", "soft", "hard"].map(|name| folder.path().join(name));
        symlink("file", &soft).unwrap();
        write(&soft, "first");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();

        write(&soft, "second");
        assert_eq!(fs::read(&file).unwrap(), b"second");
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o640);

        fs::hard_link(&file, &hard).unwrap();
        write(&hard, "third");
        assert_eq!(fs::read(&file).unwrap(), b"third");
        assert_eq!(folder.path().read_dir().unwrap().count(), 3);
    }

    #[test]
    fn descriptors_are_written_directly() {
        let descriptor = |number: i32| PathBuf::from(format!("/dev/fd/{number}"));
        let (reader, writer) = io::pipe().unwrap();
        write(&descriptor(writer.as_raw_fd()), "piped");
        drop(writer);
        assert_eq!(io::read_to_string(reader).unwrap(), "piped");

        let mut log = tempfile::NamedTempFile::new().unwrap();
        log.write_all(b"one ").unwrap();
        write(&descriptor(log.as_raw_fd()), "two");
        assert_eq!(fs::read(log.path()).unwrap(), b"one two");
    }
}
