//! Installs packages of fixed versions into a folder below the target directory, once.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::command;
use crate::progress::print_detail;
use crate::project::Project;

/// Installs packages of conda-forge. Their programs are then in `bin` of the folder.
pub fn from_conda(project: &Project, folder: &Path, packages: &[&str]) -> Result<()> {
    let mut micromamba = command::program("micromamba");
    micromamba.args(["create", "--yes", "--quiet", "--channel=conda-forge", "--prefix"]);
    once(project, &mut micromamba, folder, packages)
}

/// Runs an installer with a folder and packages as its last arguments, unless the folder has these packages already.
pub fn once(project: &Project, installer: &mut Command, folder: &Path, packages: &[&str]) -> Result<()> {
    let list = packages.join(" ");
    let stamp = folder.join("installed.txt");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == list) {
        return Ok(());
    }

    print_detail(&format!("installing {list} into {}", project.relative(folder)));
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("remove {}", folder.display()))?;
    }
    command::run(installer.arg(folder).args(packages))?;
    fs::write(&stamp, list).with_context(|| format!("write {}", stamp.display()))
}
