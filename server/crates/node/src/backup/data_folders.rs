//! Copies the data folders of handlers, each as it is at one moment, as after a power cut.
//!
//! Files that have not changed recently are copied first, while the handler continues. Then its changes wait while the
//! copy is put together from those that are still the same, and from the others.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use cleave_common::clock::Clock;
use cleave_protocol::HandlerName;
use walkdir::os::unix::MetadataExt as _;
use walkdir::{Metadata, WalkDir};

use super::{DATA_FOLDERS, Progress, TemporaryFolder, create_private_folder, names_in};
use crate::stores::folder_id;

/// Folder in the data directory with each side's copies of the data folders. No backup has it.
pub(crate) const FOLDER_COPIES: &str = "side-files";
/// Age in seconds from which a further change gives a file another time. Some file systems count whole seconds.
const SETTLED_S: i64 = 2;

/// Copies of all data folders for the side of an experiment. Dropping it deletes them, which blocks.
pub(crate) struct FolderCopies(TemporaryFolder);

impl FolderCopies {
    /// Copies the data folders of a data directory into a new folder. Blocks.
    pub(crate) fn create(data: &Path, folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder.parent().unwrap_or(folder))?;
        let temporary = TemporaryFolder::create(folder.to_owned())?;
        copy(data, folder, &temporary, &mut Unobserved)?;
        Ok(Self(temporary))
    }

    /// Returns the folder that has the copies as a data directory has the originals.
    pub(crate) fn root(&self) -> &Path {
        &self.0.0
    }

    /// Returns the path of a handler's folder.
    pub(crate) fn path(&self, handler: &HandlerName) -> PathBuf {
        self.0.0.join(DATA_FOLDERS).join(handler.as_str())
    }
}

struct Unobserved;

impl Progress for Unobserved {
    fn begin(&mut self, _: &str, _: u64) {}

    fn advance(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

/// Copies all data folders of a data directory to the same place in `copies`.
pub(super) fn copy(
    data: &Path,
    copies: &Path,
    temporary: &TemporaryFolder,
    progress: &mut dyn Progress,
) -> Result<()> {
    let from = data.join(DATA_FOLDERS);
    let to = copies.join(DATA_FOLDERS);
    if !from.is_dir() {
        return Ok(());
    }
    create_private_folder(&to)?;
    // Hidden files are the locks of instances.
    for handler in names_in(&from)?
        .iter()
        .filter(|name| !name.starts_with('.') && *name != folder_id::FILE)
    {
        let from = from.join(handler);
        let to = to.join(handler);
        let files = || {
            let entries = WalkDir::new(&from).min_depth(1).into_iter().flatten();
            entries.filter_map(|entry| Some((entry.metadata().ok().filter(Metadata::is_file)?, entry)))
        };
        let bytes = files().map(|(file, _)| file.len()).sum();
        temporary.check_space(bytes)?;
        progress.begin(&format!("copying the files of {handler}"), bytes);
        let early = TemporaryFolder::create(temporary.0.join("early"))?;
        for (file, entry) in files() {
            let age_s = (Clock::system().now_ms() / 1_000).cast_signed() - file.ctime();
            let copy = early_copy(&early.0, &file);
            if age_s >= SETTLED_S && !copy.exists() && copy_file(entry.path(), &copy, Some(&file)).is_err() {
                // The handler has moved or changed it.
                let _ = fs::remove_file(copy);
            }
            progress.advance(file.len())?;
        }
        complete(&from, &to, &early.0).with_context(|| format!("cannot copy `{}`", from.display()))?;
    }
    Ok(())
}

/// Copies a folder while nothing changes in it.
fn complete(from: &Path, to: &Path, early: &Path) -> Result<()> {
    let pause = File::open(from)?;
    pause.lock()?;
    for entry in WalkDir::new(from) {
        let entry = entry?;
        let file = entry.metadata()?;
        let target = to.join(entry.path().strip_prefix(from)?);
        if entry.depth() == 0 || file.is_dir() {
            create_private_folder(&target)?;
        } else if file.is_file() && fs::hard_link(early_copy(early, &file), &target).is_err() {
            copy_file(entry.path(), &target, None)?;
        }
    }
    Ok(())
}

/// Returns the path for the copy of a file, which is different after each change.
fn early_copy(early: &Path, file: &Metadata) -> PathBuf {
    early.join(format!("{}-{}.{}", file.ino(), file.ctime(), file.ctime_nsec()))
}

/// Copies a file with its time. Fails if the path no longer leads to the `expected` file.
fn copy_file(from: &Path, to: &Path, expected: Option<&Metadata>) -> io::Result<()> {
    let mut source = File::open(from)?;
    let mut copy = File::create_new(to)?;
    let file = source.metadata()?;
    if expected.is_some_and(|expected| expected.ino() != file.ino()) {
        return Err(io::ErrorKind::NotFound.into());
    }
    io::copy(&mut source, &mut copy)?;
    copy.set_modified(file.modified()?)
}
