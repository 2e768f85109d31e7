//! Keeps `wit/deps` of a project's handlers complete and current.
//!
//! The tools of the languages need every package in this folder, so an interface that two handlers share exists twice.
//! The original is in the handler that defines it, and each copy is renewed from there. If the WIT of a handler names a
//! package of another handler or of Cleave that it does not have, that package is added. Files of the user are never
//! changed. Errors in WIT are left to the build, which reports them with their lines.

use std::fs;
use std::path::Path;

use cleave_common::command_error::Error;
use cleave_common::output_file::write_with_folders;
use wit_parser::{PackageName, Resolve, UnresolvedPackageGroup};

use super::wit_packages::{COPY_NOTE, PACKAGE_FILE, WASI_NOTE, WitPackages};
use super::{Build, Project, Say};

/// The package in the WIT folder of a handler.
struct OwnPackage<'p> {
    build: &'p Build,
    name: PackageName,
    /// Interfaces of other packages that it names.
    used: Vec<(PackageName, String)>,
}

pub fn update(project: &Project, say: Say) -> Result<(), Error> {
    let packages: Vec<_> = project.builds.iter().filter_map(OwnPackage::read).collect();
    // A package can be copied only when its own dependencies are there, so a chain needs one pass for each link.
    for _ in &packages {
        let mut has_changed = false;
        for package in &packages {
            has_changed |= package.update(&packages, say)?;
        }
        if !has_changed {
            break;
        }
    }
    Ok(())
}

impl<'p> OwnPackage<'p> {
    fn read(build: &'p Build) -> Option<Self> {
        let package = UnresolvedPackageGroup::parse_dir(build.wit()).ok()?.main;
        let used = package.foreign_deps.iter().flat_map(|(name, interfaces)| {
            interfaces
                .keys()
                .map(move |interface| (name.clone(), interface.clone()))
        });
        Some(Self {
            build,
            used: used.collect(),
            name: package.name,
        })
    }

    /// Returns true if it has written a file.
    fn update(&self, all: &[Self], say: Say) -> Result<bool, Error> {
        let wit = self.build.wit();
        let mut packages = WitPackages::embedded();
        let is_used = |other: &&Self| self.used.iter().any(|(name, _)| *name == other.name);
        for other in all.iter().filter(is_used) {
            if packages.add_handler(other.build).is_err() {
                return Ok(false);
            }
        }
        let roots = packages.find_exactly(&self.used);
        let mut has_changed = false;
        // Copies come first, because a renewed one can need further packages.
        let mut files = packages.files(&roots);
        files.sort_by_key(|(_, text)| !text.starts_with(COPY_NOTE));
        let mut is_incomplete = None;
        for (path, text) in files {
            let file = wit.join(path);
            let mut needs_more = || *is_incomplete.get_or_insert_with(|| lacks_packages(&wit));
            let is_due = match fs::read_to_string(&file).map(|old| old.replace("\r\n", "\n")) {
                Ok(old) if old == text => false,
                Ok(old) if old.starts_with(COPY_NOTE) => text.starts_with(COPY_NOTE),
                // Such a file has only the interfaces that were used when it was written.
                Ok(old) => old.starts_with(WASI_NOTE) && needs_more(),
                Err(_) => !file.exists() && needs_more(),
            };
            if is_due {
                write_with_folders(&file, text)?;
                let shown = file.strip_prefix(&self.build.root).unwrap_or(&file);
                say(&format!(
                    "wrote {}",
                    self.build.dev.directory.join(shown).display()
                ));
                has_changed = true;
            }
        }
        Ok(has_changed)
    }
}

/// Returns true if the WIT in a folder cannot be used, and packages can be added to it. With files of another layout,
/// it could have the same package twice afterwards.
fn lacks_packages(wit: &Path) -> bool {
    fs::read_dir(wit.join("deps"))
        .into_iter()
        .flatten()
        .flatten()
        .all(|entry| entry.path().join(PACKAGE_FILE).is_file())
        && Resolve::new().push_dir(wit).is_err()
}
