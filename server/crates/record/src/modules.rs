//! `Project`: which folders and files of a program are its modules.
//!
//! Without `--modules`, they are the `features` in the `parts` of the source `tree`. Each language has its own. Until there
//! is a recording, the parts stand in for them.

mod features;
mod named;
mod parts;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cleave_common::command_error::{Error, failed, usage};
use cleave_load_predict::systems::{FileFacts, survey};
use cleave_protocol::api::predictions::RecordingSummary;
use glob::{MatchOptions, Pattern};
use walkdir::{DirEntry, WalkDir};

use self::tree::Seen;
use crate::tracers::Language;

/// Folders and stems of files that belong to no module, even below one.
pub const SKIPPED: [&str; 7] = [
    "tests",
    "test",
    "__tests__",
    "migrations",
    "node_modules",
    "site-packages",
    "__pycache__",
];
/// Further folders and files that do not count as source.
const NOT_SOURCE: [&str; 4] = ["dist", "setup.py", "manage.py", "conftest.py"];
/// Folders that count only as a package of Python, or as far as their code runs.
const RARELY_SOURCE: [&str; 5] = ["docs", "doc", "static", "public", "coverage"];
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

/// A folder or a file of a module.
#[derive(Debug, Clone)]
pub struct Module {
    /// Its real path, in UTF-8. A file belongs to the longest one that contains it.
    pub path: PathBuf,
    pub name: String,
    /// True if it is no feature, but a layer or a utility.
    pub is_layer: bool,
}

impl Module {
    fn feature(path: &Path, name: &str) -> Self {
        Self {
            path: path.to_owned(),
            name: name.to_owned(),
            is_layer: false,
        }
    }
}

/// The modules of one language.
#[derive(Debug, Clone, Default)]
pub struct Choice {
    pub modules: Vec<Module>,
    /// The folders in which the names of modules repeat.
    pub layers: BTreeSet<String>,
}

/// The source tree of a program.
pub struct Project {
    pub root: PathBuf,
    pub choices: BTreeMap<Language, Choice>,
    pub files: BTreeMap<Language, Vec<PathBuf>>,
    typescript: Vec<PathBuf>,
    /// The values of `--modules`.
    pub patterns: Vec<String>,
    /// What the user should know about the choice, as the end of a sentence.
    pub remark: &'static str,
}

impl Project {
    /// Finds the project around the current folder. `given` has the values of `--modules`.
    pub fn find(given: &[String]) -> Result<Self, Error> {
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

        let python = ending_with(&["py"]);
        let node = [&typescript[..], &javascript].concat();
        let remark = match entries.next() {
            Some(_) => " (the project is too large to search all of it; --modules chooses others)",
            None if given.is_empty() => " (--modules chooses others)",
            None => "",
        };
        let chosen = (!given.is_empty())
            .then(|| parse(current, given, &[&python[..], &node].concat()))
            .transpose()?;

        let owned = |files: Vec<&Path>| Vec::from_iter(files.into_iter().map(Path::to_owned));
        let mut project = Self {
            root: root.to_owned(),
            choices: BTreeMap::new(),
            files: [(Language::Python, owned(python)), (Language::Node, owned(node))].into(),
            typescript: owned(typescript),
            patterns: given.to_vec(),
            remark,
        };
        project.choose(|root, files| {
            chosen
                .clone()
                .unwrap_or_else(|| features::choose(root, files, &Seen::new()))
        });
        Ok(project)
    }

    fn choose(&mut self, choose: impl Fn(&Path, &[&Path]) -> Choice) {
        for (language, files) in &self.files {
            let mut choice = choose(&self.root, &Vec::from_iter(files.iter().map(PathBuf::as_path)));
            if *language == Language::Node {
                self.add_compiled(&mut choice.modules);
            }
            self.choices.insert(*language, choice);
        }
    }

    /// Chooses the modules by what the files have done in a recording.
    pub fn choose_by_recording(&mut self, recording: &Path, summary: &RecordingSummary) {
        self.choose_by_facts(survey(recording, &summary.tables));
    }

    fn choose_by_facts(&mut self, recorded: BTreeMap<PathBuf, FileFacts>) {
        let is_rare = |file: &&PathBuf| {
            file.iter()
                .any(|name| RARELY_SOURCE.iter().any(|rare| name == *rare))
        };
        for file in recorded.keys().filter(is_rare).map(|file| self.root.join(file)) {
            let is_python = file.extension().is_some_and(|ending| ending == "py");
            let files = self
                .files
                .entry(if is_python { Language::Python } else { Language::Node })
                .or_default();
            if !files.contains(&file) {
                files.push(file);
            }
        }

        let seen = self.in_sources(recorded);
        self.choose(|root, files| features::choose(root, files, &seen));
    }

    /// Takes the modules of a recording.
    pub fn adopt(&mut self, summary: &RecordingSummary) {
        let modules = summary.modules.iter().flat_map(|module| {
            module.paths.iter().map(|path| {
                let path = self.root.join(path);
                Module {
                    path: path.canonicalize().unwrap_or(path),
                    name: module.name.clone(),
                    is_layer: module.is_layer,
                }
            })
        });
        let choice = Choice {
            modules: modules.collect(),
            ..Choice::default()
        };
        self.choices.values_mut().for_each(|own| own.clone_from(&choice));
    }

    /// Chooses the modules without a recording, so that one has this name if that is possible.
    pub fn choose_around(&mut self, name: &str) {
        self.choose(|root, files| named::around(root, files, name));
    }

    pub fn choose_exactly(&mut self, features: &BTreeSet<&str>, layers: &BTreeSet<&str>) {
        self.choose(|root, files| named::exactly(root, files, features, layers));
    }

    /// Returns a value for `--modules`: all of the folder in which the views have or call most files.
    pub fn finer_pattern(&self, recording: &Path) -> Option<String> {
        let seen = self.in_sources(survey(recording, &[]));
        let views = seen.iter().filter(|(_, facts)| facts.has_view);
        let files = BTreeSet::from_iter(views.flat_map(|(file, facts)| facts.callees.iter().chain([file])));

        let mut entries: BTreeMap<&Path, BTreeSet<&Path>> = BTreeMap::new();
        for entry in files
            .into_iter()
            .flat_map(|file| file.ancestors().take_while(|path| *path != self.root))
        {
            entries.entry(entry.parent()?).or_default().insert(entry);
        }
        let (folder, _) = entries.into_iter().max_by_key(|(_, entries)| entries.len())?;
        let folder = folder.strip_prefix(fs::canonicalize(".").ok()?).unwrap_or(folder);
        Some(
            Path::new(&Pattern::escape(folder.to_str()?))
                .join("*")
                .display()
                .to_string(),
        )
    }

    /// Replaces recorded paths by real ones, and compiled files by their sources.
    fn in_sources(&self, recorded: BTreeMap<PathBuf, FileFacts>) -> Seen {
        let files = self.files.values().flatten();
        let mut forms = Vec::from_iter(files.map(|file| Module::feature(file, &file.to_string_lossy())));
        self.add_compiled(&mut forms);
        let sources = BTreeMap::from_iter(
            forms
                .into_iter()
                .rev()
                .map(|form| (form.path, PathBuf::from(form.name))),
        );

        let source = |file: &PathBuf| sources.get(&self.root.join(file)).cloned();
        let seen = recorded.into_iter().filter_map(|(file, facts)| {
            let callees = facts.callees.iter().filter_map(source).collect();
            Some((source(&file)?, FileFacts { callees, ..facts }))
        });
        seen.collect()
    }

    /// Returns the names of the features.
    pub fn names(&self, language: Language) -> BTreeSet<&str> {
        let features = self.choices[&language]
            .modules
            .iter()
            .filter(|module| !module.is_layer);
        features.map(|module| module.name.as_str()).collect()
    }

    /// Returns the languages in which its modules are written.
    pub fn languages(&self) -> Vec<Language> {
        let is_used = |language: &Language| {
            let paths = BTreeSet::from_iter(
                self.choices[language]
                    .modules
                    .iter()
                    .map(|module| module.path.as_path()),
            );
            self.files[language]
                .iter()
                .flat_map(|file| file.ancestors())
                .any(|path| paths.contains(path))
        };
        let (used, others): (Vec<_>, Vec<_>) = self.files.keys().copied().partition(is_used);
        if used.is_empty() { others } else { used }
    }

    fn add_compiled(&self, modules: &mut Vec<Module>) {
        let root = self.root.as_path();
        let typescript = &Vec::from_iter(self.typescript.iter().map(PathBuf::as_path));
        let mut packages = BTreeMap::new();
        for module in modules.clone() {
            let mut folders = module
                .path
                .ancestors()
                .skip(1)
                .take_while(|folder| folder.starts_with(root));
            let package = folders
                .find(|folder| folder.join("tsconfig.json").exists())
                .unwrap_or(root);
            let outputs = packages
                .entry(package.to_owned())
                .or_insert_with(|| outputs(package, typescript));
            modules.extend(compiled(&module, package, outputs));
        }
    }
}

fn is_source(entry: &DirEntry) -> bool {
    let Some(name) = entry.file_name().to_str() else {
        return false;
    };
    let stem = name.split('.').next().unwrap_or_default();
    let is_other = stem.is_empty()
        || stem.starts_with("test_")
        || stem.starts_with("tests_")
        || SKIPPED.contains(&stem)
        || NOT_SOURCE.contains(&name)
        || RARELY_SOURCE.contains(&name) && !entry.path().join("__init__.py").exists()
        || NOT_SOURCE_PARTS.iter().any(|part| name.contains(part))
        || entry.depth() == 1 && matches!(name, "build" | "out")
        || entry.file_type().is_dir() && entry.path().join("pyvenv.cfg").exists();
    !is_other
}

/// Parses the values of `--modules`.
fn parse(current: &Path, given: &[String], files: &[&Path]) -> Result<Choice, Error> {
    // Of two values with the same path, the later one counts.
    let mut named = BTreeMap::new();
    for text in given {
        let (name, pattern) = text.split_once('=').unwrap_or(("", text));
        let paths = matches(current, pattern, files)?;
        if paths.is_empty() || pattern.is_empty() {
            return Err(usage!(
                "--modules: there is no folder or file `{pattern}`; write paths from the current folder"
            ));
        }
        named.extend(paths.into_iter().map(|path| (path, name)));
    }

    let unnamed = Vec::from_iter(
        named
            .iter()
            .filter(|(_, name)| name.is_empty())
            .map(|(path, _)| path.clone()),
    );
    let mut shortest = shortest_names(&unnamed).into_iter();
    let modules = named.into_iter().map(|(path, name)| Module {
        path,
        name: if name.is_empty() {
            shortest.next().unwrap_or_default()
        } else {
            name.to_owned()
        },
        is_layer: false,
    });
    Ok(Choice {
        modules: modules.collect(),
        ..Choice::default()
    })
}

/// Returns the folder or the file with this path, or else the outermost ones with source that match it.
fn matches(current: &Path, pattern: &str, files: &[&Path]) -> Result<BTreeSet<PathBuf>, Error> {
    if let Ok(real) = current.join(pattern).canonicalize() {
        return Ok(BTreeSet::from_iter(real.to_str().map(PathBuf::from)));
    }

    let whole = PathBuf::from_iter(
        Path::new(&Pattern::escape(&current.to_string_lossy()))
            .join(pattern)
            .components(),
    );
    let whole = Pattern::new(&whole.to_string_lossy())
        .map_err(|error| usage!("--modules: `{pattern}` is no pattern: {}", error.msg))?;
    let options = MatchOptions {
        require_literal_separator: true,
        ..MatchOptions::new()
    };
    let outermost = |file: &&Path| {
        Some(
            file.ancestors()
                .filter(|path| whole.matches_path_with(path, options))
                .last()?
                .to_owned(),
        )
    };
    Ok(files.iter().filter_map(outermost).collect())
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
fn compiled(module: &Module, package: &Path, outputs: &BTreeSet<PathBuf>) -> Vec<Module> {
    let Ok(below) = module.path.strip_prefix(package) else {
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
        .map(|path| Module {
            path,
            ..module.clone()
        })
        .collect()
}

#[cfg(test)]
mod tests;
