//! Paths of the repository, the target directory and the packages, and access to their files.
//!
//! All paths are absolute, so commands may run in any directory. `CARGO_TARGET_DIR` is respected.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::command;

/// The repository that contains this program.
pub struct Project {
    pub root: PathBuf,
    pub target: PathBuf,
    /// The profile in which the current command builds the server.
    pub profile: Profile,
}

/// A profile of the root Cargo.toml for this machine.
#[derive(Debug, Clone, Copy)]
pub enum Profile {
    Dev,
    Release,
}

impl Profile {
    /// Returns the argument of cargo that selects it.
    pub fn argument(self) -> &'static str {
        match self {
            Self::Dev => "--profile=dev",
            Self::Release => "--profile=release",
        }
    }
}

/// A package of the workspace, with the parts that the build needs.
#[derive(Debug, PartialEq, Eq)]
pub struct Package {
    pub name: String,
    /// Folder relative to the root, with `/` as separator.
    pub folder: String,
    /// Name of the library target if it is a `cdylib`, which becomes a WASM module.
    pub module: Option<String>,
    /// Arguments of cargo that select its tests, except those of the library.
    pub test_targets: Vec<String>,
}

impl Project {
    pub fn find() -> Result<Self> {
        // `cargo run` sets the variable. The constant is for a binary that is started directly.
        let manifest = std::env::var_os("CARGO_MANIFEST_DIR")
            .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
        let root = manifest
            .parent()
            .context("find the folder above xtask")?
            .to_path_buf();
        let target = match std::env::var_os("CARGO_TARGET_DIR") {
            Some(directory) => std::path::absolute(directory).context("resolve CARGO_TARGET_DIR")?,
            None => root.join("target"),
        };
        Ok(Self {
            root,
            target,
            profile: Profile::Release,
        })
    }

    /// Returns a command for the pinned toolchain's cargo. It runs in the root and builds into the target directory.
    pub fn cargo(&self) -> Command {
        let mut cargo = command::program(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo
            .current_dir(&self.root)
            .env("CARGO_TARGET_DIR", &self.target);
        cargo
    }

    /// Returns the folder of the components. Handlers are in it, examples and test guests in subfolders.
    pub fn components_dir(&self) -> PathBuf {
        self.target.join("components")
    }

    /// Returns the path of the built binary.
    pub fn binary_path(&self) -> PathBuf {
        self.target.join(match self.profile {
            Profile::Dev => "debug/cleave",
            Profile::Release => "release/cleave",
        })
    }

    /// Formats a path relative to the root.
    pub fn relative<'a>(&self, path: &'a Path) -> std::path::Display<'a> {
        path.strip_prefix(&self.root).unwrap_or(path).display()
    }

    /// Reads a text file of the repository.
    pub fn read(&self, path: &str) -> Result<String> {
        read_text(&self.root.join(path))
    }

    /// Returns the output of `cargo metadata` with this option.
    pub fn metadata(&self, option: &str) -> Result<Value> {
        let text = command::capture_stdout(self.cargo().args(["metadata", option, "--format-version", "1"]))?;
        serde_json::from_str(&text).context("parse the output of `cargo metadata`")
    }

    /// Returns the workspace's packages by name.
    pub fn packages(&self) -> Result<Vec<Package>> {
        let metadata = self.metadata("--no-deps")?;
        let listed = metadata["packages"]
            .as_array()
            .context("find packages in the output of `cargo metadata`")?;
        let mut packages: Vec<Package> = listed
            .iter()
            .filter_map(|package| self.package(package))
            .collect();
        packages.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(packages)
    }

    fn package(&self, package: &Value) -> Option<Package> {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        let folder = manifest
            .parent()?
            .strip_prefix(&self.root)
            .ok()?
            .to_string_lossy()
            .into_owned();
        let is_module = |target: &&Value| {
            target["crate_types"]
                .as_array()
                .is_some_and(|types| types.iter().any(|kind| kind == "cdylib"))
        };
        let module = package["targets"].as_array()?.iter().find(is_module);
        let test_targets = package["targets"].as_array()?.iter().filter_map(|target| {
            let kind = target["kind"][0].as_str()?;
            let name = target["name"].as_str()?;
            (target["test"] == true && ["bin", "test"].contains(&kind)).then(|| format!("--{kind}={name}"))
        });
        Some(Package {
            test_targets: test_targets.collect(),
            name: package["name"].as_str()?.to_owned(),
            folder,
            module: module
                .and_then(|target| target["name"].as_str())
                .map(|name| name.replace('-', "_")),
        })
    }
}

pub fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

pub fn read_text(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

/// Returns the paths of a folder's entries, sorted.
pub fn paths_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))?;
    let mut paths: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    paths.sort();
    Ok(paths)
}

/// Creates a folder, and removes what an earlier run has left in it.
pub fn empty_folder(folder: &Path) -> Result<()> {
    if folder.exists() {
        std::fs::remove_dir_all(folder).with_context(|| format!("empty {}", folder.display()))?;
    }
    std::fs::create_dir_all(folder).with_context(|| format!("create folder {}", folder.display()))
}

/// Writes `bytes` unless the file already has this content. Returns true if it wrote.
///
/// An unchanged file keeps its modification time, so nothing that depends on it is rebuilt.
pub fn write_if_changed(path: &Path, bytes: &[u8]) -> Result<bool> {
    if std::fs::read(path).is_ok_and(|present| present == bytes) {
        return Ok(false);
    }
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).with_context(|| format!("create folder {}", folder.display()))?;
    }
    // Renaming makes the change atomic: a reader never sees a partial file.
    let mut partial = path.as_os_str().to_owned();
    partial.push(".partial");
    std::fs::write(&partial, bytes).with_context(|| format!("write {}", path.display()))?;
    std::fs::rename(&partial, path).with_context(|| format!("rename {} into place", path.display()))?;
    Ok(true)
}
