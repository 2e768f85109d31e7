//! `Unpacked`: the read-only folders of a version, as files beside its compiled code.
//!
//! The process that compiles a component unpacks it first; children only open the result. `HASH.files` appears
//! atomically. It has a numbered directory for each folder, an index, and an empty file named by the hash of the code.
//! Each process that uses the version holds a shared lock on the index, so that the cleanup leaves it alone.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use cleave_common::temporary;

use super::Sections;
use crate::cache::CodeCache;

/// The end of the names of the directories.
pub(crate) const FILES_SUFFIX: &str = ".files";
/// The file with one line for each folder: its number of files, their size, and its path.
const INDEX: &str = "index";

/// The folders of a version.
#[derive(Debug, Default)]
pub struct Unpacked {
    pub folders: Vec<Folder>,
    _in_use: Option<File>,
}

/// A read-only folder.
#[derive(Debug)]
pub struct Folder {
    /// The path at which the guest sees it.
    pub path: String,
    /// The number of its files.
    pub files: u64,
    pub size_bytes: u64,
    pub(crate) directory: PathBuf,
}

impl Unpacked {
    /// Opens the folders of the version with a content hash. Most versions have none.
    pub(crate) fn open(cache: &CodeCache, hash: &str) -> io::Result<Self> {
        let directory = directory(cache, hash);
        let mut index = match File::open(directory.join(INDEX)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            index => index?,
        };
        index.lock_shared()?;
        let mut text = String::new();
        index.read_to_string(&mut text)?;
        let folders = text.lines().enumerate().map(|(number, line)| {
            let mut fields = line.splitn(3, ' ');
            Some(Folder {
                files: fields.next()?.parse().ok()?,
                size_bytes: fields.next()?.parse().ok()?,
                path: fields.next()?.to_owned(),
                directory: directory.join(number.to_string()),
            })
        });
        Ok(Self {
            folders: folders.collect::<Option<_>>().ok_or(io::ErrorKind::InvalidData)?,
            _in_use: Some(index),
        })
    }
}

impl Sections<'_> {
    /// Writes the files, unless they exist. If a version with the same code is compiled, this one gets its code. Blocks.
    pub(crate) fn unpack(&self, cache: &CodeCache, hash: &str) -> io::Result<()> {
        let target = directory(cache, hash);
        let code_hash = self.code_hash();
        if !is_unpacked(cache, hash) {
            let folder = temporary::folder_in(cache.directory())?;
            let written = self
                .write(folder.path(), &code_hash)
                .and_then(|()| fs::rename(&folder, &target));
            // Another thread may have been faster.
            written.or_else(|error| if is_unpacked(cache, hash) { Ok(()) } else { Err(error) })?;
        }
        for entry in fs::read_dir(cache.directory())?.flatten() {
            let name = entry.file_name();
            let other = name.to_str().and_then(|name| name.strip_suffix(FILES_SUFFIX));
            if let Some(other) = other.filter(|_| entry.path().join(&code_hash).exists()) {
                cache.share(other, hash);
                cache.concurrent().share(other, hash);
            }
        }
        Ok(())
    }

    fn write(&self, directory: &Path, code_hash: &str) -> io::Result<()> {
        File::create(directory.join(code_hash))?;
        let mut index = File::create(directory.join(INDEX))?;
        for (number, (path, entries)) in self.folders.iter().enumerate() {
            let folder = directory.join(number.to_string());
            fs::create_dir(&folder)?;
            for (name, content) in entries {
                match content {
                    Some(content) => File::create_new(folder.join(name))?.write_all(content)?,
                    None => fs::create_dir(folder.join(name))?,
                }
            }
            let sizes = entries.iter().filter_map(|(_, content)| content.map(<[u8]>::len));
            writeln!(index, "{} {} {path}", sizes.clone().count(), sizes.sum::<usize>())?;
        }
        // Otherwise files could be empty after a power cut. One call is much faster than one for each file.
        cleave_os::system().sync_disk(&index)
    }
}

/// Returns true if the folders of the version with a content hash exist.
pub(crate) fn is_unpacked(cache: &CodeCache, hash: &str) -> bool {
    directory(cache, hash).join(INDEX).exists()
}

/// Returns true if a process uses the folders in a directory.
pub(crate) fn is_in_use(directory: &Path) -> bool {
    File::open(directory.join(INDEX)).is_ok_and(|index| index.try_lock().is_err())
}

fn directory(cache: &CodeCache, hash: &str) -> PathBuf {
    cache.directory().join(format!("{hash}{FILES_SUFFIX}"))
}
