//! Files of a package, staged in a folder before they are packed.
//!
//! The archives depend only on names, contents and one modification time. Entries are sorted, owned by root and
//! readable by all; programs are executable. Folders have their own entries, as Debian's tools expect.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};
use flate2::{Compression, GzBuilder};
use walkdir::{DirEntry, WalkDir};

use crate::project::empty_folder;

const MODE_FILE: u32 = 0o644;
const MODE_PROGRAM: u32 = 0o755;
/// Mode of a folder in which every user can create files, and delete only those.
const MODE_SHARED_FOLDER: u32 = 0o1777;

/// A staging folder with the content of a package.
pub struct Tree {
    pub root: PathBuf,
}

/// A file or folder in a [`Tree`].
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// Path relative to the root; folders end with `/`.
    pub path: String,
    pub mode: u32,
    pub bytes: u64,
}

impl Entry {
    pub fn is_folder(&self) -> bool {
        self.path.ends_with('/')
    }
}

impl Tree {
    /// Creates an empty folder and removes leftovers of an earlier run.
    pub fn new(root: PathBuf) -> Result<Self> {
        empty_folder(&root)?;
        Ok(Self { root })
    }

    /// Creates the parent folder of a path and returns the full path.
    pub fn prepare_path(&self, path: &str) -> Result<PathBuf> {
        let file = self.root.join(path);
        if let Some(folder) = file.parent() {
            fs::create_dir_all(folder).with_context(|| format!("create folder {}", folder.display()))?;
        }
        Ok(file)
    }

    pub fn add(&self, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
        self.write(path, content.as_ref(), MODE_FILE)
    }

    pub fn add_program(&self, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
        self.write(path, content.as_ref(), MODE_PROGRAM)
    }

    /// Adds a folder in which every user can create files.
    pub fn add_shared_folder(&self, path: &str) -> Result<()> {
        let folder = self.root.join(path);
        let created = fs::create_dir_all(&folder)
            .and_then(|()| fs::set_permissions(&folder, fs::Permissions::from_mode(MODE_SHARED_FOLDER)));
        created.with_context(|| format!("create folder {}", folder.display()))
    }

    fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<()> {
        let file = self.prepare_path(path)?;
        let written = fs::write(&file, content)
            .and_then(|()| fs::set_permissions(&file, fs::Permissions::from_mode(mode)));
        written.with_context(|| format!("write {}", file.display()))
    }

    /// Returns all entries, sorted, each folder before its content.
    pub fn entries(&self) -> Result<Vec<Entry>> {
        let found = WalkDir::new(&self.root).min_depth(1).into_iter();
        let mut entries: Vec<Entry> = found.map(|found| self.entry(&found?)).collect::<Result<_>>()?;
        entries.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(entries)
    }

    fn entry(&self, found: &DirEntry) -> Result<Entry> {
        let path = found.path().strip_prefix(&self.root)?;
        let path = path
            .to_str()
            .with_context(|| format!("{} is not UTF-8", path.display()))?;
        let metadata = fs::metadata(found.path())?;
        let mode = match metadata.permissions().mode() & 0o7777 {
            MODE_SHARED_FOLDER => MODE_SHARED_FOLDER,
            mode if mode & 0o100 != 0 => MODE_PROGRAM,
            _ => MODE_FILE,
        };

        let (path, bytes) = if metadata.is_dir() {
            (format!("{path}/"), 0)
        } else {
            (path.to_owned(), metadata.len())
        };
        Ok(Entry { path, mode, bytes })
    }

    /// Packs everything as `tar.gz`. `prefix` is put before each path and ends with `/`.
    pub fn tar_gz(&self, prefix: &str, time: u64) -> Result<Vec<u8>> {
        gz(&self.tar(prefix, time)?)
    }

    /// Packs everything as `tar`. `prefix` is put before each path. It ends with `/`, unless it is empty.
    pub fn tar(&self, prefix: &str, time: u64) -> Result<Vec<u8>> {
        let mut tar = tar::Builder::new(Vec::new());
        if !prefix.is_empty() {
            tar.append(&header(prefix, MODE_PROGRAM, 0, time)?, std::io::empty())?;
        }
        for entry in self.entries()? {
            let header = header(&format!("{prefix}{}", entry.path), entry.mode, entry.bytes, time)?;
            if entry.is_folder() {
                tar.append(&header, std::io::empty())?;
            } else {
                let file = self.root.join(&entry.path);
                tar.append(
                    &header,
                    fs::File::open(&file).with_context(|| format!("read {}", file.display()))?,
                )?;
            }
        }
        Ok(tar.into_inner()?)
    }
}

/// Level of compression. Tests lower it, because the highest one takes a minute for their large binary.
pub static GZIP_LEVEL: AtomicU32 = AtomicU32::new(9);

/// Compresses like `gzip -n`: without name and time.
pub fn gz(content: &[u8]) -> Result<Vec<u8>> {
    let level = Compression::new(GZIP_LEVEL.load(Ordering::Relaxed));
    let mut gzip = GzBuilder::new().write(Vec::new(), level);
    gzip.write_all(content)?;
    Ok(gzip.finish()?)
}

/// Writes the path directly, because `Header::set_path` would remove the leading `./` of Debian's paths.
fn header(path: &str, mode: u32, bytes: u64, time: u64) -> Result<tar::Header> {
    let mut header = tar::Header::new_gnu();
    let name = &mut header.as_old_mut().name;
    ensure!(
        path.len() < name.len(),
        "the path `{path}` is too long for an archive"
    );
    name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(if path.ends_with('/') {
        tar::EntryType::Directory
    } else {
        tar::EntryType::Regular
    });
    header.set_mode(mode);
    header.set_size(bytes);
    header.set_mtime(time);
    header.set_uid(0);
    header.set_gid(0);
    header.set_username("root")?;
    header.set_groupname("root")?;
    header.set_cksum();
    Ok(header)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn tree(name: &str) -> Tree {
        let folder = format!("xtask-tree-{name}-{}", std::process::id());
        Tree::new(std::env::temp_dir().join(folder)).unwrap()
    }

    #[test]
    fn archives_are_reproducible() {
        let one = tree("one");
        let other = tree("other");
        one.add("b/text", "a letter").unwrap();
        one.add_program("a", "run").unwrap();
        other.add_program("a", "run").unwrap();
        other.add("b/text", "a letter").unwrap();
        let long_ago = std::time::SystemTime::UNIX_EPOCH;
        let file = fs::File::options()
            .write(true)
            .open(other.root.join("a"))
            .unwrap();
        file.set_modified(long_ago).unwrap();
        let packed = one.tar_gz("./", 1_000).unwrap();
        assert_eq!(packed, other.tar_gz("./", 1_000).unwrap());
        assert_ne!(packed, other.tar_gz("./", 1_001).unwrap());

        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(packed.as_slice()));
        let mut seen = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut content = String::new();
            entry.read_to_string(&mut content).unwrap();
            let header = entry.header();
            let path = String::from_utf8(header.path_bytes().into_owned()).unwrap();
            seen.push((path, header.mode().unwrap(), content));
        }
        let expected = [
            ("./", 0o755, ""),
            ("./a", 0o755, "run"),
            ("./b/", 0o755, ""),
            ("./b/text", 0o644, "a letter"),
        ];
        assert_eq!(
            seen,
            expected.map(|(path, mode, content)| (path.to_owned(), mode, content.to_owned()))
        );
        for tree in [one, other] {
            fs::remove_dir_all(tree.root).unwrap();
        }
    }

    #[test]
    fn rejects_paths_too_long_for_tar() {
        assert!(header(&"a".repeat(100), MODE_FILE, 0, 0).is_err());
    }
}
