//! Makes a backup: takes snapshots of the objects and databases, copies the databases, and writes the archive.
//!
//! Changes of objects wait while the snapshots begin, so that both show the same moment. Changes in a data folder wait
//! for the end of its copy. The archive gets its name only when it is complete and on the disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use cleave_broker::queue::stored_moves;
use cleave_common::clock::Clock;
use cleave_common::document::Backup;
use cleave_objects::ObjectSnapshot;
use cleave_sqlite::Snapshot;

use super::archive::{self, Gap, Manifest};
use super::{
    DATABASES, DATABASES_FOLDER, FOLDERS, OBJECTS, Progress, RESTORING, TRACE_DATABASES, TemporaryFolder,
    create_private_folder, data_folders, document_names, gaps, is_backed_up, is_plain_file, names_in,
    queue_moves, sql_databases,
};
use crate::data_owner::AUTHORITY;
use crate::databases::refused_handlers;
use crate::file_swap::{self, FolderLock, Unfinished};
use crate::folder::handler_name;
use crate::handler_files::HandlerFiles;
use crate::handlers::{LAST_GOOD_FOLDER, last_good_file};
use crate::origin::Origin;

/// Where a backup is written.
#[derive(Debug)]
pub enum Destination {
    /// A file. One that exists is replaced, if it is a backup of the same node and not more complete. Temporary files are
    /// beside it.
    File(PathBuf),
    /// Standard output. Temporary files are in the data directory.
    Output,
}

impl Destination {
    fn check_replaceable(&self, node: &str, gaps: &[Gap], has_handlers: bool) -> Result<()> {
        match self {
            Self::File(path) => gaps::check_replaceable(path, node, gaps, has_handlers),
            Self::Output => Ok(()),
        }
    }

    /// Fails if the node would take the archive for a file of its own, or a handler could read it.
    fn check_unused_by(&self, data: &Path) -> Result<()> {
        let Self::File(path) = self else {
            return Ok(());
        };
        // A folder that does not exist is reported when the archive is written.
        let Ok(folder) = std::path::absolute(path)?.with_file_name("").canonicalize() else {
            return Ok(());
        };
        let Ok(within) = folder.strip_prefix(data.canonicalize()?) else {
            return Ok(());
        };

        let name = within.join(path.file_name().unwrap_or_default());
        let name = name.to_string_lossy();
        let is_archive = name.ends_with(".tar.gz") || name.ends_with(".tgz");
        ensure!(
            is_archive && !is_backed_up(name.split('/').next().unwrap_or_default()),
            "`{}` is among the node's own files; write the backup outside of `{}`",
            path.display(),
            data.display()
        );
        Ok(())
    }
}

/// The name of a database with its snapshot, or with the reason why it has none.
type Begun = (String, Result<Snapshot, cleave_sqlite::Error>);

/// Makes a backup of the data directory of a home node, which may be running.
pub fn create(
    data: &Path,
    destination: &Destination,
    with_traces: bool,
    progress: &mut dyn Progress,
) -> Result<Manifest> {
    check_directory(data)?;
    let node = blake3::hash(&fs::read(data.join(AUTHORITY))?).to_string();
    destination.check_unused_by(data)?;
    destination.check_replaceable(&node, &gaps::lost_stores(data), true)?;

    let begun = ObjectSnapshot::begin(&data.join(OBJECTS));
    let (objects, pause) =
        begun.with_context(|| format!("cannot read the objects in `{}`", data.display()))?;
    let temporary = TemporaryFolder::create(temporary_path(data, destination)?)?;
    let copies = temporary.0.join("data");
    create_private_folder(&copies)?;
    let created_unix_ms = Clock::system().now_ms();
    document_names(Backup::BeforeQueues).try_for_each(|name| copy_file(data, &copies, name))?;
    let mut databases = begin_snapshots(data, &DATABASES);
    databases.extend(begin_snapshots(data, &sql_databases(data)?));
    drop(pause);
    queue_moves::check_none_since(&copies, data)?;

    if with_traces {
        databases.extend(begin_snapshots(data, &TRACE_DATABASES));
    }
    let deployments = FolderLock::acquire(&data.join("handlers"));
    copy_files(data, &copies)?;
    undo_unfinished_deployment(data, &copies)?;
    let mut found = gaps::remove_damaged_documents(&copies)?;
    replace_broken_links(data, &copies)?;
    replace_refused_files(data, &copies)?;
    copy_last_good_versions(data, &copies)?;
    drop(deployments);
    if databases
        .iter()
        .any(|(name, _)| name.starts_with(DATABASES_FOLDER))
    {
        create_private_folder(&copies.join(DATABASES_FOLDER))?;
    }
    let snapshots = databases.iter().flat_map(|(_, snapshot)| snapshot);
    temporary.check_space(snapshots.map(Snapshot::bytes).sum())?;
    found.extend(copy_databases(databases, &copies, progress)?);
    data_folders::copy(data, &copies, &temporary, progress)?;
    progress.begin("collecting the objects", 0);
    let objects = objects
        .complete()
        .context("cannot make hard links of the objects")?;

    // A store can have vanished while it was copied.
    found.extend(gaps::lost_stores(data));
    gaps::forget_folders(&copies)?;
    let sources = [(copies.as_path(), ""), (objects, OBJECTS)];
    let manifest = Manifest::new(&sources, node.clone(), created_unix_ms, servers(&copies)?, found)?;
    destination.check_replaceable(&node, &manifest.gaps, manifest.content.handlers > 0)?;
    progress.begin("writing the archive", manifest.content.bytes);
    let mut write = |output: &mut dyn Write| archive::write(output, &manifest, &sources, progress);
    match destination {
        Destination::Output => write(&mut io::stdout().lock()).context("cannot write to standard output")?,
        Destination::File(path) => write_file(path, &temporary.0.join("archive"), &mut write)
            .with_context(|| format!("cannot write `{}`", path.display()))?,
    }
    Ok(manifest)
}

/// Fails unless this is the complete data directory of a home node.
fn check_directory(data: &Path) -> Result<()> {
    let shown = data.display();
    match File::open(data.join(AUTHORITY)) {
        Ok(_) if data.join(RESTORING).exists() => bail!("`cleave restore` has not finished in `{shown}`"),
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            bail!("cannot read `{shown}`; run this command as the user of the node, or as root")
        }
        Err(_) if data.join("identity/machine.json").exists() => {
            bail!("`{shown}` belongs to a machine, which stores no data; back up its home node")
        }
        Err(_) => bail!("`{shown}` is not the data directory of a home node; name that with --data"),
    }
}

fn temporary_path(data: &Path, destination: &Destination) -> Result<PathBuf> {
    let Destination::File(path) = destination else {
        return Ok(data.join(".backup.partial"));
    };
    let name = path.file_name().context("the path has no file name")?;
    Ok(std::path::absolute(path)?.with_file_name(format!(".{}.partial", name.display())))
}

fn begin_snapshots(data: &Path, names: &[impl AsRef<str>]) -> Vec<Begun> {
    names
        .iter()
        .map(AsRef::as_ref)
        .filter(|name| data.join(name).exists())
        .map(|name| (name.to_owned(), Snapshot::begin(&data.join(name))))
        .collect()
}

/// Copies databases, and returns the damaged ones, which are left out.
fn copy_databases(databases: Vec<Begun>, copies: &Path, progress: &mut dyn Progress) -> Result<Vec<Gap>> {
    let mut damaged = Vec::new();
    for (name, snapshot) in databases {
        let reason = match snapshot.and_then(|snapshot| copy_database(&name, snapshot, copies, progress)) {
            Ok(()) => continue,
            Err(cleave_sqlite::Error::Damaged { reason, .. }) => reason,
            Err(cleave_sqlite::Error::NotADatabase { source, .. }) => source.to_string(),
            Err(error) => bail!("cannot copy `{name}`: {error}"),
        };

        for end in ["", "-wal", "-shm"] {
            let _ = fs::remove_file(copies.join(format!("{name}{end}")));
        }
        let reason = format!("it is damaged: {reason}; keep your earlier backups, and restore one of them");
        damaged.push(Gap::new(&name, reason));
    }
    Ok(damaged)
}

/// Copies a database, and checks the copy. The snapshot ends first, because it makes the node's write-ahead log grow.
fn copy_database(
    name: &str,
    snapshot: Snapshot,
    copies: &Path,
    progress: &mut dyn Progress,
) -> Result<(), cleave_sqlite::Error> {
    let path = copies.join(name);
    progress.begin(&format!("copying {name}"), snapshot.bytes());
    snapshot.copy_to(&path, &mut |bytes| progress.advance(bytes))?;
    drop(snapshot);
    progress.begin(&format!("checking {name}"), 0);
    Snapshot::check(&path)
}

/// Copies handlers, identity and audit log. The node replaces these files whole, or appends to them.
fn copy_files(data: &Path, copies: &Path) -> Result<()> {
    for name in names_in(data)?.iter().filter(|name| is_plain_file(name)) {
        copy_file(data, copies, name)?;
    }
    for folder in FOLDERS.iter().filter(|folder| data.join(folder).exists()) {
        let from = data.join(folder);
        let to = copies.join(folder);
        create_private_folder(&to)?;
        // Hidden files are still being written.
        for name in names_in(&from)?.iter().filter(|name| !name.starts_with('.')) {
            copy_file(&from, &to, name)?;
        }
    }
    Ok(())
}

/// Gives the copies the files that the next start of a killed node would put back.
fn undo_unfinished_deployment(data: &Path, copies: &Path) -> Result<()> {
    for Unfinished { file, former } in file_swap::unfinished(&data.join("handlers"))? {
        let copy = copies.join("handlers").join(file);
        match former {
            Some(former) => fs::copy(former, &copy).map(drop),
            None => fs::remove_file(&copy),
        }
        .with_context(|| format!("cannot write `{}`", copy.display()))?;
    }
    Ok(())
}

/// Copies the versions that serve instead of their files, so that a restored node rejects those files too.
fn copy_last_good_versions(data: &Path, copies: &Path) -> Result<()> {
    let [from, to] = [data, copies].map(|directory| directory.join(LAST_GOOD_FOLDER));
    let files = HandlerFiles::read(copies);
    let names = if from.is_dir() { names_in(&from)? } else { Vec::new() };
    for file in names {
        let name = handler_name(Path::new(&file));
        if files.owner(&name).is_some() && last_good_file(data, &name) == Some(from.join(&file)) {
            if !to.exists() {
                create_private_folder(&to)?;
            }
            copy_file(&from, &to, &file)?;
        }
    }
    Ok(())
}

/// Puts the versions that serve in the place of links whose files were deleted.
fn replace_broken_links(data: &Path, copies: &Path) -> Result<()> {
    let kept = data.join(LAST_GOOD_FOLDER);
    let names = if kept.is_dir() { names_in(&kept)? } else { Vec::new() };
    let files = HandlerFiles::read(data);

    for name in names.iter().map(|file| handler_name(Path::new(file))) {
        let link = files.path(&name);
        let is_broken = link.is_symlink() && !link.exists();
        if is_broken && let Some(serving) = last_good_file(data, &name) {
            let copy = copies.join("handlers").join(link.file_name().unwrap_or_default());
            fs::copy(&serving, copy).with_context(|| format!("cannot copy `{}`", serving.display()))?;
        }
    }
    Ok(())
}

/// Puts the versions that serve in the place of refused files, because the tables fit those.
fn replace_refused_files(data: &Path, copies: &Path) -> Result<()> {
    for name in refused_handlers(copies) {
        if let Some(serving) = last_good_file(data, &name) {
            fs::copy(&serving, HandlerFiles::read(copies).path(&name))
                .with_context(|| format!("cannot copy `{}`", serving.display()))?;
        }
    }
    Ok(())
}

/// Copies a file, if it exists.
fn copy_file(from: &Path, to: &Path, name: &str) -> Result<()> {
    let path = from.join(name);
    match fs::copy(&path, to.join(name)) {
        Err(error) if path.is_file() => {
            Err(error).with_context(|| format!("cannot copy `{}`", path.display()))
        }
        _ => Ok(()),
    }
}

/// Returns the servers that have further data, or `None` if the node has not recorded them.
fn servers(data: &Path) -> Result<Option<Vec<String>>> {
    let Some(Origin { mut servers, .. }) = Origin::read(data)? else {
        return Ok(None);
    };
    servers.extend(stored_moves(data)?.values().filter_map(|moved| moved.to.server()));
    Ok(Some(servers.into_iter().collect()))
}

fn write_file(
    path: &Path,
    partial: &Path,
    write: &mut dyn FnMut(&mut dyn Write) -> Result<()>,
) -> Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(partial)?;
    write(&mut file)?;
    file.sync_all()?;
    fs::rename(partial, path)?;
    // The new name is durable only when its folder is.
    Ok(File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all()?)
}
