//! Restores a backup: unpacks and checks it inside the data directory, then moves its files into their places.
//!
//! Nothing changes before the backup is known to be complete. Former data is moved aside, never deleted. If the process
//! is killed while it moves files, a folder remains that keeps the node from starting.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use cleave_broker::queue::mark_restored;
use cleave_common::atomic_file;
use cleave_os::system;
use cleave_protocol::name::file_name::wasm_stem;
use cleave_sqlite::Snapshot;
use serde::Serialize;
use walkdir::WalkDir;

use super::archive::{self, Manifest};
use super::{
    DATABASES, DATABASES_FOLDER, Progress, TRACE_DATABASES, TemporaryFolder, create_private_folder,
    is_backed_up, names_in, queue_moves, revocations, sql_databases,
};
use crate::data_lock::DataLock;
use crate::databases::keep_later_migrations;
use crate::origin::Origin;

/// Folder of a backup that is being unpacked.
const UNPACKING: &str = ".unpacking";
/// Folder that exists while files move into the data directory.
pub(crate) const RESTORING: &str = ".restoring";
/// Folder of the former data.
const REPLACED: &str = "replaced";
/// Folders that users fill too. They are restored file by file, so that files which no node reads stay.
const SHARED_FOLDERS: [&str; 2] = ["handlers", DATABASES_FOLDER];

/// How a backup is restored.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions {
    /// True if the data directory may have data.
    pub force: bool,
    /// True for a node that has its own identity, and uses no server.
    pub as_copy: bool,
}

/// A restored backup.
#[derive(Debug, Serialize)]
pub struct Restored {
    #[serde(flatten)]
    pub manifest: Manifest,
    pub is_copy: bool,
    /// Folder with the former data, if there was any.
    pub replaced: Option<PathBuf>,
    /// Queues whose messages are not where the backup expects them, and access that the former data cannot confirm.
    pub warnings: Vec<String>,
}

/// Restores a backup into a data directory, which is created if it is missing.
pub fn restore(
    input: &mut dyn Read,
    data: &Path,
    options: RestoreOptions,
    progress: &mut dyn Progress,
) -> Result<Restored> {
    let is_new = !data.exists();
    let lock = DataLock::acquire(data)?;
    let restored = restore_locked(input, data, options, progress);
    if restored.is_err() && is_new {
        let _ = fs::remove_file(data.join("lock")).and_then(|()| fs::remove_dir(data));
    }
    drop(lock);
    restored
}

fn restore_locked(
    input: &mut dyn Read,
    data: &Path,
    options: RestoreOptions,
    progress: &mut dyn Progress,
) -> Result<Restored> {
    let former = former_data(data)?;
    let former_names: BTreeSet<&str> = former.iter().map(|path| first_name(path)).collect();
    ensure!(
        former.is_empty() || options.force,
        "`{}` has data of a node ({}); choose an empty directory with --data, or add --force, which moves that data \
         into the folder `{REPLACED}`",
        data.display(),
        Vec::from_iter(former_names.iter().copied()).join(", ")
    );
    let unpacked = TemporaryFolder::create(data.join(UNPACKING))?;
    let manifest = archive::unpack(input, &unpacked, progress)?;
    let own = DATABASES.into_iter().chain(TRACE_DATABASES).map(str::to_owned);
    for name in own.chain(sql_databases(&unpacked.0)?) {
        let path = unpacked.0.join(&name);
        if path.exists() {
            progress.begin(&format!("checking {name}"), 0);
            let checked = Snapshot::check(&path);
            checked.map_err(|error| anyhow!("`{name}` in the backup cannot be used: {error}"))?;
        }
    }
    let unpacked_names = names_in(&unpacked.0)?;
    for name in former_names
        .into_iter()
        .chain(unpacked_names.iter().map(String::as_str))
    {
        let path = data.join(name);
        ensure!(
            !path.is_symlink() && !system().is_mount_point(&path),
            "`{}` is a link or a mount point, which cannot be replaced; restore into an empty directory with --data, and \
             copy its files from there",
            path.display()
        );
    }
    let is_copy = set_identity(&unpacked.0, options.as_copy)?;
    let mut warnings = Vec::new();
    // A copy has neither tokens nor machines, and uses no server.
    if !options.as_copy {
        warnings.extend(revocations::keep(&replaced_directories(data)?, &unpacked.0)?);
    }
    if !is_copy {
        warnings.extend(queue_moves::warnings(data, &unpacked.0));
    }
    mark_restored(&unpacked.0)?;
    keep_later_migrations(data, &unpacked.0);
    progress.begin("writing to the disk", 0);
    give_to_owner(data, &unpacked.0).context("cannot give the files to the owner of the data directory")?;
    sync_disk(&unpacked.0)?;
    // The last moment at which the user can stop.
    progress.advance(0)?;
    let replaced = replace(data, &unpacked.0, &former)
        .with_context(|| format!("cannot move the files in `{}`", data.display()))?;
    Ok(Restored {
        manifest,
        is_copy,
        replaced,
        warnings,
    })
}

/// Returns the relative paths in a data directory that must make way. Configuration, compiled code and other files stay.
fn former_data(data: &Path) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for name in names_in(data)? {
        let path = data.join(&name);
        let is_empty = fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_none());
        if is_shared_folder(data, &name) {
            let files = names_in(&path)?
                .into_iter()
                .filter(|file| is_read_by_node(&name, file));
            paths.extend(files.map(|file| format!("{name}/{file}")));
        } else if (is_backed_up(database_of(&name)) && !is_empty) || name == RESTORING {
            paths.push(name);
        }
    }
    paths.sort();
    Ok(paths)
}

fn is_shared_folder(data: &Path, name: &str) -> bool {
    SHARED_FOLDERS.contains(&name) && data.join(name).is_dir()
}

/// Returns true for a handler or a database in one of the [`SHARED_FOLDERS`].
fn is_read_by_node(folder: &str, file: &str) -> bool {
    if folder == DATABASES_FOLDER {
        Path::new(database_of(file))
            .extension()
            .is_some_and(|end| end == "db")
    } else {
        !file.starts_with('.') && wasm_stem(file).is_some()
    }
}

/// Returns the name of the database for the files that SQLite keeps beside it, and other names as they are.
fn database_of(file: &str) -> &str {
    let ends = ["-wal", "-shm", "-journal"];
    ends.iter().find_map(|end| file.strip_suffix(end)).unwrap_or(file)
}

fn first_name(path: &str) -> &str {
    path.split_once('/').map_or(path, |(first, _)| first)
}

/// Returns the directories with the identity that is replaced. An interrupted restore may have moved it aside already.
fn replaced_directories(data: &Path) -> Result<Vec<PathBuf>> {
    let mut directories = vec![data.to_owned()];
    if data.join(RESTORING).exists() {
        let aside = names_in(data)?
            .into_iter()
            .filter(|name| name.starts_with(REPLACED));
        directories.extend(aside.map(|name| data.join(name)));
    }
    Ok(directories)
}

/// Marks unpacked files as restored. A copy loses everything with which it could reach the original's machines and
/// engines. Returns true if the node is a copy.
fn set_identity(folder: &Path, as_copy: bool) -> Result<bool> {
    let origin = Origin::read(folder)?.unwrap_or_default().restored(as_copy);
    if as_copy {
        fs::remove_dir_all(folder.join("identity"))?;
        create_private_folder(&folder.join("identity"))?;
        match fs::remove_file(folder.join("queue-moves.json")) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    origin.write(folder).context("the backup has no identity")?;
    Ok(origin.is_copy())
}

/// Lets the node write the files, although root restores them.
fn give_to_owner(data: &Path, unpacked: &Path) -> Result<()> {
    let owner = fs::metadata(data)?;
    if rustix::process::geteuid().is_root() && owner.uid() != 0 {
        for entry in WalkDir::new(unpacked)
            .into_iter()
            .chain(WalkDir::new(data.join("lock")))
        {
            lchown(entry?.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

/// Writes all files to the disk of a folder. That is much faster than one by one.
fn sync_disk(folder: &Path) -> Result<()> {
    let folder = File::open(folder)?;
    system().sync_disk(&folder)?;
    Ok(folder.sync_all()?)
}

/// Moves the former data away, and the unpacked files into their places. Returns the folder of the former data.
fn replace(data: &Path, unpacked: &Path, former: &[String]) -> Result<Option<PathBuf>> {
    let restoring = data.join(RESTORING);
    // The mark of an earlier attempt must stay until this one is complete.
    fs::create_dir_all(&restoring)?;
    File::open(data)?.sync_all()?;
    let mut replaced = None;
    if former.iter().any(|name| name != RESTORING) {
        let folder = restoring.join(REPLACED);
        fs::create_dir_all(&folder)?;
        let folder = replaced.insert(atomic_file::set_aside(&folder, &data.join(REPLACED))?);
        for path in former.iter().filter(|path| *path != RESTORING) {
            let target = folder.join(path);
            fs::create_dir_all(target.parent().unwrap_or(&target))?;
            fs::rename(data.join(path), target)?;
        }
    }
    for name in names_in(unpacked)? {
        if is_shared_folder(data, &name) {
            add_files(&unpacked.join(&name), &data.join(&name))?;
        } else {
            fs::rename(unpacked.join(&name), data.join(&name))?;
        }
    }
    for name in SHARED_FOLDERS.iter().filter(|name| is_shared_folder(data, name)) {
        File::open(data.join(name))?.sync_all()?;
    }
    File::open(data)?.sync_all()?;
    fs::remove_dir_all(&restoring)?;
    File::open(data)?.sync_all()?;
    Ok(replaced)
}

/// Moves files into a shared folder. A file that is still there is the user's, and newer than its copy in the backup.
fn add_files(from: &Path, to: &Path) -> Result<()> {
    for name in names_in(from)? {
        let target = to.join(&name);
        if target.symlink_metadata().is_err() {
            fs::rename(from.join(&name), target)?;
        }
    }
    Ok(())
}
