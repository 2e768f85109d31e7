//! Computes a hash of the sources of an embedded part.
//!
//! The hash covers each source file, dependency, feature and build profile that can change the result. Documents, test
//! files and dependencies of the server alone do not change it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result};
use toml::{Table, Value};

use super::Part;
use crate::project::{paths_in, read, read_text};

impl Part {
    /// Returns the packages that are compiled for this part. Handler packages have the names of their folders.
    fn packages(self, root: &Path, locked: &Lockfile<'_>) -> Result<Vec<String>> {
        match self {
            Self::Shop => {}
            Self::Labs => {
                let names = locked.packages.keys().map(|(name, _)| name);
                let is_lab = |name: &&String| name.starts_with("lab-") && *name != "lab-checker";
                return Ok(names.filter(is_lab).cloned().collect());
            }
            Self::Ui => return Ok(vec!["cleave-web-ui".to_owned(), "cleave-ui-bundler".to_owned()]),
        }
        let handlers = paths_in(&root.join("handlers"))?;
        let names = handlers.iter().filter_map(|path| path.file_name()?.to_str());
        Ok(names
            .filter(|name| !EXCLUDED_DIRS.contains(name))
            .map(str::to_owned)
            .collect())
    }

    /// Returns its source files and folders.
    fn sources(self) -> &'static [&'static str] {
        match self {
            Self::Shop => &[
                "handlers",
                "server/crates/inspect/src/comments/section.rs",
                "xtask/src/guests.rs",
            ],
            Self::Labs => &[
                "examples/labs",
                "handlers/sdk",
                "handlers/wit",
                "xtask/src/guests.rs",
            ],
            Self::Ui => &[
                "web-ui",
                "examples/labs/events",
                "server/crates/protocol/src",
                "xtask/src/web_ui.rs",
            ],
        }
    }

    /// Returns its profile in the root Cargo.toml and the inherited ones.
    fn profiles(self) -> &'static [&'static str] {
        match self {
            Self::Shop | Self::Labs => &["release", "guest"],
            Self::Ui => &["release", "guest", "web"],
        }
    }
}

/// Folders below the sources that no embedded part compiles.
const EXCLUDED_DIRS: [&str; 6] = ["native", "checker", "tests", "snapshots", "dist", "target"];

/// Modules of `protocol` that the web UI does not use: the frames between nodes, and the arguments of built-in services.
const NOT_IN_UI: [&str; 2] = [
    "server/crates/protocol/src/frame",
    "server/crates/protocol/src/builtin",
];

pub(super) fn hash(root: &Path, part: Part) -> Result<String> {
    let mut hasher = blake3::Hasher::new();
    for source in part.sources() {
        add(&mut hasher, root, &root.join(source))?;
    }
    let manifest = table(&root.join("Cargo.toml"))?;
    let lock = table(&root.join("Cargo.lock"))?;
    let locked = Lockfile::read(&lock)?;
    let packages = locked.closure(&part.packages(root, &locked)?);
    for package in &packages {
        let text = locked.packages.get(package).copied().map(ToString::to_string);
        hasher.update(text.unwrap_or_default().as_bytes());
    }
    let wanted = manifest["workspace"]["dependencies"]
        .as_table()
        .context("find [workspace.dependencies]")?;
    for (name, dependency) in wanted {
        if packages.iter().any(|(package, _)| package == name) {
            hasher.update(format!("{name} = {dependency}\n").as_bytes());
        }
    }
    for profile in part.profiles() {
        let settings = settings(&manifest["profile"][profile], &packages);
        hasher.update(format!("{profile}: {settings}\n").as_bytes());
    }
    Ok(hasher.finalize().to_hex()[..32].to_owned())
}

/// Returns a profile without the settings for packages that this part does not compile.
fn settings(profile: &Value, packages: &BTreeSet<Id>) -> Value {
    let mut settings = profile.clone();
    if let Some(single) = settings.get_mut("package").and_then(Value::as_table_mut) {
        single.retain(|name, _| name == "*" || packages.iter().any(|(package, _)| package == name));
    }
    settings
}

fn table(path: &Path) -> Result<Table> {
    let text = read_text(path)?;
    text.parse()
        .with_context(|| format!("read {} as TOML", path.display()))
}

/// Adds the names and contents of a file, or of all files below a folder, sorted by name.
fn add(hasher: &mut blake3::Hasher, root: &Path, path: &Path) -> Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let relative = path.strip_prefix(root).unwrap_or(path);
    if NOT_IN_UI
        .iter()
        .any(|module| relative.with_extension("") == Path::new(module))
    {
        return Ok(());
    }
    if path.is_dir() {
        if EXCLUDED_DIRS.contains(&name.as_ref()) || name.ends_with("_tests") {
            return Ok(());
        }
        return paths_in(path)?
            .iter()
            .try_for_each(|entry| add(hasher, root, entry));
    }
    if name.ends_with(".md") || name == "tests.rs" || name.ends_with("_tests.rs") {
        return Ok(());
    }
    let bytes = read(path)?;
    hasher.update(format!("{} {}\n", relative.display(), bytes.len()).as_bytes());
    hasher.update(&bytes);
    Ok(())
}

/// Name and version of a package.
type Id = (String, String);

/// Packages of Cargo.lock.
struct Lockfile<'a> {
    packages: BTreeMap<Id, &'a Table>,
}

impl<'a> Lockfile<'a> {
    fn read(lock: &'a Table) -> Result<Self> {
        let listed = lock["package"]
            .as_array()
            .context("find the packages of Cargo.lock")?;
        let packages = listed.iter().filter_map(|package| {
            let text = |key: &str| Some(package.get(key)?.as_str()?.to_owned());
            Some(((text("name")?, text("version")?), package.as_table()?))
        });
        Ok(Self {
            packages: packages.collect(),
        })
    }

    /// Returns these packages and all their dependencies. Ignores names that are not in the lock file.
    fn closure(&self, names: &[String]) -> BTreeSet<Id> {
        let mut found = BTreeSet::new();
        let mut open: Vec<&Id> = names.iter().flat_map(|name| self.named(name)).collect();
        while let Some(id) = open.pop() {
            if !found.insert(id.clone()) {
                continue;
            }
            let dependencies = self.packages[id].get("dependencies").and_then(Value::as_array);
            for dependency in dependencies.into_iter().flatten().filter_map(Value::as_str) {
                open.extend(self.named(dependency));
            }
        }
        found
    }

    /// Returns the packages with this `name`, or `name version` if the lock file needs both.
    fn named(&self, dependency: &str) -> impl Iterator<Item = &Id> {
        let mut words = dependency.split(' ');
        let name = words.next().unwrap_or_default();
        let version = words.next();
        self.packages
            .keys()
            .filter(move |(n, v)| n == name && version.is_none_or(|version| v == version))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const LOCK: &str = r#"
[[package]]
name = "a"
version = "1.0.0"
dependencies = ["b 2.0.0", "c"]

[[package]]
name = "b"
version = "1.0.0"

[[package]]
name = "b"
version = "2.0.0"
dependencies = ["a"]

[[package]]
name = "c"
version = "1.0.0"

[[package]]
name = "d"
version = "1.0.0"
"#;

    #[test]
    fn a_part_depends_on_its_own_packages_alone() {
        let lock: Table = LOCK.parse().unwrap();
        let locked = Lockfile::read(&lock).unwrap();
        let found: Vec<_> = locked
            .closure(&["a".to_owned(), "unknown".to_owned()])
            .into_iter()
            .map(|(name, version)| format!("{name} {version}"))
            .collect();
        assert_eq!(found, ["a 1.0.0", "b 2.0.0", "c 1.0.0"]);
    }

    #[test]
    fn web_ui_does_not_reach_the_modules_that_its_hash_leaves_out() {
        const KNOWN_USER: &str = "server/crates/transport/src/client.rs";
        let project = crate::project::Project::find().unwrap();
        let mut grep = crate::command::program("grep");
        let pattern = r"\b(crate|cleave_protocol)::(frame|builtin)\b";
        grep.current_dir(&project.root).args([
            "-rlE",
            pattern,
            "web-ui/src",
            "server/crates/protocol/src",
            KNOWN_USER,
        ]);
        let users = String::from_utf8(grep.output().unwrap().stdout).unwrap();
        assert!(users.contains(KNOWN_USER), "the search finds a user");
        for file in users.lines().filter(|file| *file != KNOWN_USER) {
            assert!(NOT_IN_UI.iter().any(|module| file.starts_with(module)), "{file}");
        }
    }

    #[test]
    fn documents_and_tests_do_not_make_a_part_stale() {
        let root = std::env::temp_dir().join(format!("xtask-sources-{}", std::process::id()));
        let hash_of = || {
            let mut hasher = blake3::Hasher::new();
            add(&mut hasher, &root, &root).unwrap();
            hasher.finalize()
        };
        fs::create_dir_all(root.join("tests")).unwrap();
        fs::write(root.join("lib.rs"), "one").unwrap();
        let before = hash_of();
        for other in ["README.md", "tests.rs", "api_tests.rs", "tests/all.rs"] {
            fs::write(root.join(other), "text").unwrap();
        }
        assert_eq!(hash_of(), before);
        fs::write(root.join("lib.rs"), "two").unwrap();
        assert_ne!(hash_of(), before);
        fs::remove_dir_all(&root).unwrap();
    }
}
