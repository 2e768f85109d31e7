//! `Packages`: the folder in a project into which pip or npm installs the tools and libraries of a build.
//!
//! `tools` in `cleave.toml` shows which one a build uses: `npm`, or a program in `.venv/bin`. Handlers can share a folder.
//! Links, and folders of other package managers, belong to the user and are not included.
//!
//! Not here: when and how they are installed (`install`).

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::{Build, Project};

const VENV: &str = ".venv";
const REQUIREMENTS: &str = "requirements.txt";
const NODE_MODULES: &str = "node_modules";
const PACKAGE_JSON: &str = "package.json";
/// The file in `node_modules` in which npm lists what it has installed.
const NPM_RECORD: &str = ".package-lock.json";
const OTHER_LOCK_FILES: [&str; 4] = ["pnpm-lock.yaml", "yarn.lock", "bun.lock", "bun.lockb"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manager {
    Pip,
    Npm,
}

pub struct Packages {
    pub manager: Manager,
    /// Directory in which the manager runs.
    pub directory: PathBuf,
    /// Folder that it fills.
    pub folder: PathBuf,
    /// Files that list the packages with their versions.
    pub manifests: Vec<PathBuf>,
    /// File with exact versions, which the manager also writes.
    pub lock_file: Option<PathBuf>,
    /// A path that exists after an installation.
    pub evidence: PathBuf,
}

impl Packages {
    /// Returns the packages that a build needs.
    pub fn of(project: &Project, build: &Build) -> Vec<Self> {
        let tools = build.dev.tools.iter();
        let found = tools.filter_map(|tool| match tool.program.as_str() {
            "npm" => Self::of_npm(project, build),
            program => Self::of_pip(&build.root.join(program)),
        });
        found.filter(|packages| !packages.folder.is_symlink()).collect()
    }

    /// Returns the folders of the packages that only build the handler: that of the program in `tools`, or what npm has
    /// installed only for `devDependencies`.
    pub fn tool_folders(&self) -> Vec<PathBuf> {
        let folders: Vec<PathBuf> = match self.manager {
            Manager::Pip => {
                let program = self.evidence.file_name().unwrap_or_default();
                let package = program.to_string_lossy().replace('-', "_");
                let versions = fs::read_dir(self.folder.join("lib"))
                    .into_iter()
                    .flatten()
                    .flatten();
                versions
                    .map(|version| version.path().join("site-packages").join(&package))
                    .collect()
            }
            Manager::Npm => {
                let installed = read_json(&self.folder.join(NPM_RECORD));
                let packages = installed["packages"].as_object().into_iter().flatten();
                packages
                    .filter(|(_, package)| package["dev"] == true)
                    .map(|(path, _)| self.directory.join(path))
                    .collect()
            }
        };

        // A link leads to files of the user.
        let is_inside = |folder: &PathBuf| {
            folder.starts_with(&self.folder) && folder.canonicalize().is_ok_and(|real| real == *folder)
        };
        folders.into_iter().filter(is_inside).collect()
    }

    fn of_pip(program: &Path) -> Option<Self> {
        let folder = program
            .parent()?
            .parent()
            .filter(|folder| folder.ends_with(VENV))?;
        let directory = folder.parent()?.canonicalize().ok()?;
        let requirements = directory.join(REQUIREMENTS);
        // Such an environment was made by another manager, such as uv.
        let lacks_pip = program.exists() && !folder.join("bin/pip").exists();

        (requirements.is_file() && !lacks_pip).then(|| Self {
            manager: Manager::Pip,
            folder: directory.join(VENV),
            manifests: vec![requirements],
            lock_file: None,
            evidence: program.to_owned(),
            directory,
        })
    }

    fn of_npm(project: &Project, build: &Build) -> Option<Self> {
        let directory = npm_root(build)?;
        let has_other_manager = directory
            .ancestors()
            .take_while(|parent| *parent == directory || parent.join(PACKAGE_JSON).exists())
            .any(|parent| OTHER_LOCK_FILES.iter().any(|name| parent.join(name).exists()));
        if has_other_manager {
            return None;
        }

        let mut manifests = vec![directory.join(PACKAGE_JSON)];
        for member in &project.builds {
            if npm_root(member).as_ref() == Some(&directory) {
                manifests.push(member.root.join(PACKAGE_JSON));
            }
        }
        Some(Self {
            manager: Manager::Npm,
            folder: directory.join(NODE_MODULES),
            manifests,
            lock_file: Some(directory.join("package-lock.json")),
            evidence: directory.join(NODE_MODULES),
            directory,
        })
    }
}

/// Returns true if a build runs npm with a `package.json`, and no packages are installed for that.
pub fn lacks_node_modules(build: &Build) -> bool {
    build.dev.tools.iter().any(|tool| tool.program == "npm")
        && !build.root.join(NODE_MODULES).exists()
        && npm_root(build).is_some_and(|root| !root.join(NODE_MODULES).exists())
}

/// Returns the directory whose `node_modules` a build uses: that of its workspace, or else its own.
fn npm_root(build: &Build) -> Option<PathBuf> {
    let own = build.root.canonicalize().ok()?;
    if !own.join(PACKAGE_JSON).is_file() {
        return None;
    }

    let workspace = own.ancestors().skip(1).find(|parent| has_member(parent, &own));
    Some(workspace.unwrap_or(&own).to_owned())
}

/// Returns true if `workspaces` in the `package.json` of a directory names the member, or its parent with `/*`.
fn has_member(directory: &Path, member: &Path) -> bool {
    let manifest = read_json(&directory.join(PACKAGE_JSON));
    let patterns = manifest["workspaces"].as_array().into_iter().flatten();
    patterns
        .filter_map(Value::as_str)
        .map(|pattern| directory.join(pattern))
        .any(|path| path == member || path == member.with_file_name("*"))
}

/// A file that cannot be read counts as `null`.
fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).unwrap_or_default()).unwrap_or_default()
}
