//! `Project`: which folders and files of a program are its modules.
//!
//! Without `--modules`, they are the parts of the source tree where it branches. Each language has its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use walkdir::{DirEntry, WalkDir};

use super::tracers::Language;
use crate::cli::error::{Error, failed, usage};

/// Folders and stems of files that belong to no module, even below one.
pub(super) const SKIPPED: [&str; 7] = [
    "tests",
    "test",
    "__tests__",
    "migrations",
    "node_modules",
    "site-packages",
    "__pycache__",
];
/// Further folders and files that do not count as source.
const NOT_SOURCE: [&str; 9] = [
    "docs",
    "doc",
    "static",
    "public",
    "coverage",
    "dist",
    "setup.py",
    "manage.py",
    "conftest.py",
];
/// Parts of the names of tests, type declarations, settings of tools and bundles.
const NOT_SOURCE_PARTS: [&str; 7] = [
    "_test.py", ".test.", ".spec.", "-spec.", ".d.", ".config.", ".min.",
];
const MARKERS: [&str; 5] = [
    "pyproject.toml",
    "setup.py",
    "requirements.txt",
    "package.json",
    ".git",
];
/// Usual output folders of TypeScript.
const OUTPUTS: [&str; 4] = ["dist", "build", "out", "lib"];
/// Maximum number of files and folders that are looked at.
const ENTRIES_MAX: usize = 100_000;

/// The real path of a folder or a file, and the name of its module.
type Module = (PathBuf, String);

/// The source tree of a program.
pub(super) struct Project {
    pub root: PathBuf,
    /// Paths are UTF-8. Several can have one name.
    pub modules: BTreeMap<Language, Vec<Module>>,
    /// What the user should know about the choice, as the end of a sentence.
    pub remark: &'static str,
}

impl Project {
    /// Finds the project around the current folder. `given` has the values of `--modules`.
    pub(super) fn find(given: &[String]) -> Result<Self, Error> {
        let current =
            fs::canonicalize(".").map_err(|error| failed!("cannot read the current folder: {error}"))?;
        Self::around(&current, given)
    }

    fn around(current: &Path, given: &[String]) -> Result<Self, Error> {
        let is_root = |folder: &&Path| MARKERS.iter().any(|marker| folder.join(marker).exists());
        let root = current.ancestors().find(is_root).unwrap_or(current);
        let mut entries = WalkDir::new(root)
            .min_depth(1)
            .sort_by_file_name()
            .into_iter()
            .filter_entry(is_source)
            .flatten();
        // Empty files, such as most `__init__.py`, have no function to call.
        let has_code = |entry: &DirEntry| {
            entry
                .metadata()
                .is_ok_and(|file| file.is_file() && file.len() > 0)
        };
        let files = Vec::from_iter(
            entries
                .by_ref()
                .take(ENTRIES_MAX)
                .filter(has_code)
                .map(DirEntry::into_path),
        );
        let ending_with = |endings: &[&str]| {
            let has_ending = |file: &&Path| {
                file.extension()
                    .is_some_and(|own| endings.iter().any(|ending| own == *ending))
            };
            Vec::from_iter(files.iter().map(PathBuf::as_path).filter(has_ending))
        };
        // Files with JSX are pages for the browser, which would outnumber those of the server.
        let typescript = ending_with(&["ts", "mts", "cts"]);
        let mut javascript = ending_with(&["js", "mjs", "cjs"]);
        let built = outputs(root, &typescript);
        javascript.retain(|file| !built.iter().any(|output| file.starts_with(output)));

        let (python, mut node, remark) = if given.is_empty() {
            let remark = match entries.next() {
                None => " (--modules chooses others)",
                Some(_) => " (the project is too large to search all of it; --modules chooses others)",
            };
            (
                choose(root, &ending_with(&["py"])),
                choose(root, &[&typescript[..], &javascript].concat()),
                remark,
            )
        } else {
            let modules = parse(current, given)?;
            (modules.clone(), modules, "")
        };
        let mut packages = BTreeMap::new();
        for module in node.clone() {
            let package = module
                .0
                .ancestors()
                .skip(1)
                .take_while(|folder| folder.starts_with(root))
                .find(|folder| folder.join("tsconfig.json").exists())
                .unwrap_or(root);
            let outputs = packages
                .entry(package.to_owned())
                .or_insert_with(|| outputs(package, &typescript));
            node.extend(compiled(&module, package, outputs));
        }
        let modules = [(Language::Python, python), (Language::Node, node)].into();
        Ok(Self {
            root: root.to_owned(),
            modules,
            remark,
        })
    }

    pub(super) fn names(&self, language: Language) -> BTreeSet<&str> {
        self.modules[&language]
            .iter()
            .map(|(_, name)| name.as_str())
            .collect()
    }
}

fn is_source(entry: &DirEntry) -> bool {
    let Some(name) = entry.file_name().to_str() else {
        return false;
    };
    let stem = name.split('.').next().unwrap_or_default();
    let is_other = stem.is_empty()
        || stem.starts_with("test_")
        || SKIPPED.contains(&stem)
        || NOT_SOURCE.contains(&name)
        || NOT_SOURCE_PARTS.iter().any(|part| name.contains(part))
        || entry.depth() == 1 && matches!(name, "build" | "out")
        || entry.file_type().is_dir() && entry.path().join("pyvenv.cfg").exists();
    !is_other
}

/// Replaces the folder that has most files by its children, until there is none.
fn choose(root: &Path, files: &[&Path]) -> Vec<Module> {
    let mut paths = Vec::new();
    let mut next = Some(root.to_owned());
    while let Some(folder) = next.take() {
        let mut children: BTreeMap<PathBuf, Vec<&Path>> = BTreeMap::new();
        for file in files {
            if let Some(child) = file
                .strip_prefix(&folder)
                .ok()
                .and_then(|below| below.iter().next())
            {
                children.entry(folder.join(child)).or_default().push(file);
            }
        }
        for (child, own) in children {
            // A folder without folders is more likely one large module than the whole program.
            let is_flat = own.iter().all(|file| file.parent() == Some(&child));
            let quarters = if is_flat { 3 } else { 2 };
            if own[0] != child && own.len() * 4 > files.len() * quarters {
                next = Some(child);
            } else {
                paths.push(child);
            }
        }
    }
    paths.iter().cloned().zip(shortest_names(&paths)).collect()
}

/// Parses the values of `--modules`.
fn parse(current: &Path, given: &[String]) -> Result<Vec<Module>, Error> {
    let mut names = Vec::new();
    let mut paths = Vec::new();
    for text in given {
        let (name, path) = text.split_once('=').unwrap_or(("", text));
        let real = current
            .join(path)
            .canonicalize()
            .ok()
            .filter(|real| !path.is_empty() && real.to_str().is_some());
        paths.push(real.ok_or_else(|| {
            usage!("--modules: there is no folder or file `{path}`; write paths from the current folder")
        })?);
        names.push((!name.is_empty()).then(|| name.to_owned()));
    }
    let names = names
        .into_iter()
        .zip(shortest_names(&paths))
        .map(|(given, shortest)| given.unwrap_or(shortest));
    Ok(paths.into_iter().zip(names).collect())
}

/// Returns for each path its shortest end that no other one has.
fn shortest_names(paths: &[PathBuf]) -> Vec<String> {
    let stems = Vec::from_iter(paths.iter().map(|path| {
        let stem = if path.is_file() { path.with_extension("") } else { path.clone() };
        stem.to_string_lossy().trim_end_matches("/__init__").to_owned()
    }));
    let ends =
        |stem: &String| Vec::from_iter(stem.rmatch_indices('/').map(|(at, _)| stem[at + 1..].to_owned()));
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for end in BTreeSet::from_iter(&stems).into_iter().flat_map(ends) {
        *counts.entry(end).or_default() += 1;
    }
    let name = |stem| {
        ends(stem)
            .into_iter()
            .find(|end| counts[end] == 1)
            .unwrap_or_else(|| stem.clone())
    };
    stems.iter().map(name).collect()
}

/// Returns the folders into which the TypeScript of a package may be compiled.
fn outputs(package: &Path, typescript: &[&Path]) -> BTreeSet<PathBuf> {
    // The file can have comments, so it is not JSON.
    let settings = fs::read_to_string(package.join("tsconfig.json")).unwrap_or_default();
    let stated = settings
        .lines()
        .filter(|line| !line.trim_start().starts_with('/'))
        .find_map(|line| line.split_once("\"outDir\"")?.1.split('"').nth(1));
    let resolve = |name| PathBuf::from_iter(package.join(name).components());
    let is_output =
        |folder: &PathBuf| !typescript.is_empty() && !typescript.iter().any(|file| file.starts_with(folder));
    OUTPUTS
        .into_iter()
        .chain(stated)
        .map(resolve)
        .filter(is_output)
        .collect()
}

/// Returns the paths that a module has after compilation. They need not exist yet.
fn compiled((path, name): &Module, package: &Path, outputs: &BTreeSet<PathBuf>) -> Vec<Module> {
    let Ok(below) = path.strip_prefix(package) else {
        return Vec::new();
    };
    let below = match below.extension().and_then(|ending| ending.to_str()) {
        Some(ending @ ("ts" | "tsx" | "mts" | "cts")) => {
            below.with_extension(ending.trim_end_matches('x').replace('t', "j"))
        }
        _ => below.to_owned(),
    };
    // The compiler leaves out the folder that has all sources.
    let shorter = PathBuf::from_iter(below.iter().skip(1));
    let has_shorter = below.starts_with("src") || shorter != Path::new("");
    let forms = Vec::from_iter([below].into_iter().chain(has_shorter.then_some(shorter)));
    outputs
        .iter()
        .flat_map(|output| forms.iter().map(move |form| output.iter().chain(form).collect()))
        .map(|path| (path, name.clone()))
        .collect()
}

#[cfg(test)]
mod tests;
