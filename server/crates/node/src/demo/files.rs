//! A demo as files: installed into a data directory, or exported for the user to change.
//!
//! Invariants: a file that the user changed is overwritten only on request, and no reader sees a partly written file.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use cleave_common::atomic_file;
use cleave_common::document::{Backup, Declaration, Document, Format, SetAside, decode_lines, encode_lines};
use cleave_protocol::HandlerName;
use cleave_protocol::api::load_tests::SCENARIO_FILE;
use cleave_protocol::format::noun;

use super::content::{Component, Content};

pub(super) const CONFIG_FILE: &str = "cleave.toml";
/// Checksums of the installed files, in the format of `b3sum`. A file with another checksum was changed by the user.
pub(crate) const CHECKSUMS: Document<BTreeMap<String, String>, SetAside> = Document {
    declaration: Declaration {
        name: "demo.b3sums",
        backup: Backup::Always,
        is_replicated: false,
        has_id: false,
        risk: "the files of an older demo count as changed by you, and are not updated",
    },
    format: Format {
        decode: |bytes| decode_lines(bytes, parse_checksum),
        encode: |all| encode_lines(all.iter().map(|(name, hash)| format!("{hash}  {name}"))),
    },
    on_damage: SetAside,
};

/// Result of an export.
#[derive(Debug)]
pub struct Exported {
    /// Directory of the handlers.
    pub handlers: PathBuf,
    /// Number of handlers.
    pub count: usize,
    /// Path of the configuration file.
    pub config: PathBuf,
    /// Path of an example of a composed file, which is not among the handlers.
    pub composed: Option<PathBuf>,
}

/// Removes those handlers from the list that a demo has installed and the user has deleted since. Returns their names.
///
/// Only the start of the shop does so. Whoever starts a lab asks for its participants, also after their removal.
pub(super) fn extract_deleted(data: &Path, handlers: &mut Vec<Component>) -> Vec<String> {
    let installed = CHECKSUMS.read(data).unwrap_or_default();
    let is_missing = |file: &str| {
        let metadata = fs::symlink_metadata(data.join("handlers").join(file));
        metadata.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    };
    let deleted = handlers.extract_if(.., |(file, _)| installed.contains_key(file) && is_missing(file));
    deleted
        .map(|(file, _)| file.trim_end_matches(".wasm").to_owned())
        .collect()
}

/// Installs the handlers of a demo into a data directory. Returns the names of those that were skipped, because the user
/// changed them.
pub(crate) fn install(data: &Path, handlers: &[Component]) -> anyhow::Result<Vec<String>> {
    install_in(data, &data.join("handlers"), handlers)
}

/// Installs the configuration and the scenario into a data directory. Returns the names of those that were skipped.
pub(super) fn install_project(data: &Path, content: &Content) -> anyhow::Result<Vec<String>> {
    install_in(data, data, &project_files(content))
}

fn project_files(content: &Content) -> Vec<Component> {
    let texts = [
        (CONFIG_FILE, Some(&*content.config)),
        (SCENARIO_FILE, content.scenario),
    ]
    .into_iter();
    texts
        .filter_map(|(name, text)| Some((name.to_owned(), text?.as_bytes().to_vec().into())))
        .collect()
}

/// Installs files into a folder of a data directory, except those that the user changed. Returns their names.
fn install_in(data: &Path, folder: &Path, files: &[Component]) -> anyhow::Result<Vec<String>> {
    let before = CHECKSUMS.read(data).unwrap_or_default();
    // Other handlers keep their checksums, because labs are installed one by one.
    let mut after = before.clone();
    let mut modified = Vec::new();
    for (name, bytes) in files {
        let path = folder.join(name);
        let current = read(&path)?;
        let hash = |bytes: &[u8]| blake3::hash(bytes).to_hex().to_string();
        let is_own = |current: &Vec<u8>| {
            current.as_slice() == bytes.as_ref() || before.get(name.as_str()) == Some(&hash(current))
        };
        if current.as_ref().is_some_and(|current| !is_own(current)) {
            modified.push(name.trim_end_matches(".wasm").to_owned());
            continue;
        }
        if current.as_deref() != Some(bytes.as_ref()) {
            write(&path, bytes)?;
        }
        after.insert(name.clone(), hash(bytes));
    }
    if after != before {
        CHECKSUMS.write(data, &after)?;
    }
    Ok(modified)
}

/// Returns the files of those handlers that a demo has installed, and that the user has not changed or deleted.
pub(crate) fn unchanged_handlers(data: &Path, names: &[HandlerName]) -> Vec<PathBuf> {
    let checksums = CHECKSUMS.read(data).unwrap_or_default();
    let unchanged = names.iter().filter_map(|name| {
        let file = format!("{name}.wasm");
        let path = data.join("handlers").join(&file);
        let hash = blake3::hash(&fs::read(&path).ok()?).to_hex();
        (checksums.get(&file)? == hash.as_str()).then_some(path)
    });
    unchanged.collect()
}

/// Writes a demo as a project. `cleave up` finds its files if it is started in `directory`.
pub fn export(directory: &Path, content: &Content, force: bool) -> anyhow::Result<Exported> {
    let handlers = directory.join("data/handlers");
    let config = directory.join(CONFIG_FILE);
    let composed = content.composed()?;
    let composed_path = composed.as_ref().map(|(name, _)| directory.join(name));
    let project = Vec::from_iter(project_files(content).into_iter().chain(composed));
    let mut files: Vec<(PathBuf, &[u8])> = content
        .handlers
        .iter()
        .map(|(name, bytes)| (handlers.join(name), bytes.as_ref()))
        .collect();
    files.extend(
        project
            .iter()
            .map(|(name, bytes)| (directory.join(name), bytes.as_ref())),
    );
    let mut differing = Vec::new();
    for (path, bytes) in &files {
        if read(path)?.is_some_and(|current| current != *bytes) {
            differing.push(format!("`{}`", path.display()));
        }
    }
    if !differing.is_empty() && !force {
        bail!(
            "{} {} from the files of the demo; choose another directory, or overwrite with --force",
            differing.join(", "),
            noun(differing.len() as u64, "differs", "differ")
        );
    }
    for (path, bytes) in &files {
        write(path, bytes)?;
    }
    Ok(Exported {
        handlers,
        count: content.handlers.len(),
        config,
        composed: composed_path,
    })
}

fn read(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        // A dangling link belongs to the user. Its target may be about to be built again.
        Err(error) if error.kind() == NotFound && path.is_symlink() => Ok(Some(Vec::new())),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        Err(error) => Err(anyhow!(
            "cannot read `{}`: {error}; move the file away",
            path.display()
        )),
    }
}

/// Replaces a file, and creates its folder if necessary. A node may watch that folder.
fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let parent = path.parent().unwrap_or_else(|| Path::new("."));
    let written = fs::create_dir_all(parent).and_then(|()| atomic_file::write(path, bytes));
    written.map_err(|error| {
        anyhow!(
            "cannot write `{}`: {error}; choose another directory",
            path.display()
        )
    })
}

fn parse_checksum(line: &str) -> Option<(String, String)> {
    let (hash, name) = line.split_once("  ")?;
    Some((name.to_owned(), hash.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_embedded as embedded;

    #[test]
    fn updates_the_configuration_until_the_user_changes_it() {
        let data = tempfile::tempdir().unwrap();
        let file = data.path().join(CONFIG_FILE);
        let install = |text: &'static str| {
            install_project(
                data.path(),
                &Content {
                    config: text.into(),
                    ..Content::shop()
                },
            )
            .unwrap()
        };
        install("# first");
        install("# second");
        assert_eq!(fs::read_to_string(&file).unwrap(), "# second");

        fs::write(&file, "# mine").unwrap();
        assert_eq!(install("# third"), ["cleave.toml"]);
        assert_eq!(fs::read_to_string(&file).unwrap(), "# mine");
    }

    #[test]
    fn keeps_dangling_symlink() {
        let directory = tempfile::tempdir().unwrap();
        let name = embedded::components()[0].path;
        let link = directory.path().join("handlers").join(name);
        fs::create_dir_all(directory.path().join("handlers")).unwrap();
        std::os::unix::fs::symlink("not-built-yet.wasm", &link).unwrap();
        assert_eq!(
            install(directory.path(), &Content::shop().handlers).unwrap(),
            [name.trim_end_matches(".wasm")]
        );
        assert!(link.is_symlink());
    }

    #[test]
    fn updates_only_unmodified_files() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let shop = Content::shop().handlers;
        assert!(install(data, &shop).unwrap().is_empty());
        let [first, second, third] = [0, 1, 2].map(|at| embedded::components()[at].path);
        let path = |name: &str| data.join("handlers").join(name);
        // Simulates a file that an older demo installed.
        fs::write(path(first), "older").unwrap();
        let record = fs::read_to_string(CHECKSUMS.path(data)).unwrap();
        let older = record.replace(
            &blake3::hash(&embedded::components()[0].bytes())
                .to_hex()
                .to_string(),
            blake3::hash(b"older").to_hex().as_ref(),
        );
        fs::write(CHECKSUMS.path(data), older).unwrap();
        fs::write(path(second), "changed").unwrap();
        fs::remove_file(path(third)).unwrap();
        for _ in 0..2 {
            assert_eq!(install(data, &shop).unwrap(), [second.trim_end_matches(".wasm")]);
            assert_eq!(fs::read(path(second)).unwrap(), b"changed");
            for at in [0, 2] {
                let file = &embedded::components()[at];
                assert_eq!(fs::read(path(file.path)).unwrap(), file.bytes().as_ref());
            }
        }
    }
}
