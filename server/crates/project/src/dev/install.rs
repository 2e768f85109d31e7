//! Installs the packages of a build if they are missing, or if the files with their versions have changed.
//!
//! A record in the folder of the packages has a hash of those files. So it is deleted with the folder, and handlers that
//! share the folder install once. Packages that the user has installed have no record, and count as current.
//! Both kinds then share their tools with the other handlers, see `shared_tools`.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use cleave_common::command_error::{Error, failed};
use cleave_common::process_tree;
use cleave_protocol::format::size;
use tokio::process::Command;

use super::packages::{Manager, Packages};
use super::{shared_tools, tools};
use crate::{Build, Project, Say};

const RECORD: &str = ".cleave-installed";
/// The record while a manager runs. If it stays, a package can be incomplete although the manager lists it.
const RUNNING: &str = "running";
/// The record after a manager has reported an error, and has left its folder in order.
const FAILED: &str = "failed";

const CREATE_VENV: &str = "python3 -m venv .venv";
const PIP_INSTALL: &str =
    ".venv/bin/python -m pip install --quiet --disable-pip-version-check -r requirements.txt";
/// With `NODE_ENV=production`, npm would leave out the tools.
const NPM_INSTALL: &str = "npm install --include=dev --no-audit --no-fund";

/// Makes the packages of a build current.
pub async fn update(project: &Project, build: &Build, say: Say) -> Result<(), Error> {
    for packages in Packages::of(project, build) {
        update_folder(project, &packages, say).await?;
    }
    Ok(())
}

async fn update_folder(project: &Project, packages: &Packages, say: Say) -> Result<(), Error> {
    let record = packages.folder.join(RECORD);
    // A manifest that is saved during the installation needs another one. The lock file is a result of it.
    let manifests = hash(&packages.manifests);
    let current = || format!("{manifests} {}", hash(packages.lock_file.as_slice()));

    let stored = fs::read_to_string(&record).ok();
    let reason = match stored.as_deref() {
        Some(RUNNING) => " again, because the last installation was interrupted",
        Some(FAILED) => " again, because the last installation failed",
        _ if !packages.evidence.exists() => "",
        Some(stored) if stored == current() => return Ok(()),
        Some(_) => " again, because their list has changed",
        None => {
            // A read-only folder works without a record.
            let _ = fs::write(&record, current());
            if let Ok(_lock) = lock(&packages.folder) {
                share_tools(project, packages, say);
            }
            return Ok(());
        }
    };
    let is_repair = stored.as_deref() == Some(RUNNING);

    let shown = shown_folder(project, packages);
    let _lock = lock(&packages.folder)?;
    say(&format!(
        "installing tools and packages into {}{reason}",
        shown.display()
    ));

    let store = |text: &str| fs::write(&record, text).map_err(Error::writing(&record));
    store(RUNNING)?;
    if is_repair && packages.manager == Manager::Npm {
        remove_packages(&packages.folder).map_err(Error::writing(&packages.folder))?;
    }
    for command in commands(packages, is_repair) {
        let status = run(&command, &packages.directory).await?;
        if status.success() {
            continue;
        }

        if status.code().is_some() && !is_repair {
            store(FAILED)?;
        }
        return Err(failed!(
            "the installation into `{}` failed (`{command}`, {status}); {}",
            shown.display(),
            remedy(&command)
        ));
    }
    store(&current())?;
    share_tools(project, packages, say);
    Ok(())
}

fn share_tools(project: &Project, packages: &Packages, say: Say) {
    let is_complete = |folder: &PathBuf| {
        fs::read_to_string(folder.join(RECORD)).is_ok_and(|record| record != RUNNING && record != FAILED)
    };
    let all = project
        .builds
        .iter()
        .flat_map(|build| Packages::of(project, build));
    let others: Vec<PathBuf> = all
        .filter(|other| other.manager == packages.manager && other.folder != packages.folder)
        .map(|other| other.folder)
        .filter(is_complete)
        .collect();
    if others.is_empty() {
        return;
    }

    let saved_bytes = shared_tools::share(packages, &others);
    if saved_bytes > 0 {
        let shown = shown_folder(project, packages).display();
        say(&format!(
            "{shown} shares {} of tools with other handlers",
            size(saved_bytes)
        ));
    }
}

fn shown_folder<'p>(project: &Project, packages: &'p Packages) -> &'p Path {
    let root = project.root.canonicalize().unwrap_or_default();
    packages.folder.strip_prefix(root).unwrap_or(&packages.folder)
}

fn commands(packages: &Packages, is_repair: bool) -> Vec<String> {
    if packages.manager == Manager::Npm {
        return vec![NPM_INSTALL.to_owned()];
    }

    // The environment is never deleted, because the user can have installed further packages.
    let has_venv = ["bin/python", "bin/pip"]
        .iter()
        .all(|program| packages.folder.join(program).exists());
    let create = (!has_venv).then(|| CREATE_VENV.to_owned());
    let option = if is_repair { " --force-reinstall" } else { "" };
    create
        .into_iter()
        .chain([format!("{PIP_INSTALL}{option}")])
        .collect()
}

fn remedy(command: &str) -> &'static str {
    match command {
        CREATE_VENV => "on Debian run `apt-get install python3-venv`",
        NPM_INSTALL => "check the network and `package.json`, or delete that folder",
        _ => "check the network and `requirements.txt`, or delete that folder",
    }
}

/// Runs a command whose words are separated by spaces. Its output goes to stderr, because scripts read that of `--once`.
pub async fn run(command: &str, directory: &Path) -> Result<ExitStatus, Error> {
    let mut words = command.split(' ');
    let program = tools::require(words.next().unwrap_or_default(), directory)?;
    let mut tool = Command::new(program);
    tool.args(words)
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(io::stderr());
    process_tree::run(&mut tool)
        .await
        .map_err(|error| failed!("cannot run `{command}`: {error}"))
}

/// Creates and locks the folder, so that a second `cleave dev` does not repair an installation that still runs.
fn lock(folder: &Path) -> Result<File, Error> {
    let opened = fs::create_dir_all(folder).and_then(|()| File::open(folder));
    let opened = opened.map_err(Error::writing(folder))?;
    match opened.try_lock() {
        Err(TryLockError::WouldBlock) => Err(failed!(
            "another `cleave dev` is installing into `{}`; try again when it is done",
            folder.display()
        )),
        // Some file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(opened),
    }
}

/// Deletes all but the record, which must outlast another interruption.
fn remove_packages(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != RECORD {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// A file that cannot be read counts as empty. The manager reports it.
fn hash(files: &[PathBuf]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for file in files {
        hasher.update(blake3::hash(&fs::read(file).unwrap_or_default()).as_bytes());
    }
    hasher.finalize()
}
