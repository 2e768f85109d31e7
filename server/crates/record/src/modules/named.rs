//! Finds modules of which only the names are known: for a rehearsal without a recording, and for a baseline without a
//! version.

use std::collections::BTreeSet;
use std::path::Path;

use cleave_load_predict::names::words;
use cleave_load_predict::systems::FileFacts;

use super::features::{self, Features};
use super::tree::{Entry, Seen, stem};
use super::{Choice, Module};

/// Without a recording, only its name tells that a part is shared code.
const SHARED: [&str; 12] = [
    "common",
    "config",
    "core",
    "database",
    "db",
    "helper",
    "lib",
    "middleware",
    "model",
    "setting",
    "shared",
    "util",
];

/// Returns the parts of the tree. If none is called `name`, the neighbours of an entry with that name are the features.
pub(super) fn around(root: &Path, files: &[&Path], name: &str) -> Choice {
    let mut choice = features::choose(root, files, &Seen::new());
    let is_part = choice.modules.iter().any(|module| module.name == name);

    let tree = Entry::new(root.to_owned(), files, &Seen::new());
    let folder = tree
        .walk()
        .find(|folder| folder.children.iter().any(|entry| entry.name() == name));
    if let Some(folder) = folder.filter(|_| !is_part) {
        let facts = |file: &Path| FileFacts {
            has_view: file.starts_with(&folder.path),
            ..FileFacts::default()
        };
        choice = features::choose(
            root,
            files,
            &files
                .iter()
                .map(|file| (file.to_path_buf(), facts(file)))
                .collect(),
        );
    }

    for module in &mut choice.modules {
        module.is_layer |= SHARED.contains(&words(&module.name).concat().as_str());
    }
    choice
}

/// Gives each file to the outermost feature in its path, or else to the innermost layer.
pub(super) fn exactly(
    root: &Path,
    files: &[&Path],
    features: &BTreeSet<&str>,
    layers: &BTreeSet<&str>,
) -> Choice {
    let by_words = Features(
        features
            .iter()
            .map(|name| (words(name), (*name).to_owned()))
            .collect(),
    );
    let named = |path: &Path, names: &BTreeSet<&str>| {
        let is_named = |name: &&&str| path.with_extension("").ends_with(name);
        names.iter().find(is_named).map(|name| (*name).to_owned())
    };
    // The folder of the whole program can have the name of a module in it.
    let tree = Entry::new(root.to_owned(), files, &Seen::new());
    let is_module = |entry: &&Entry| {
        entry.is_folder()
            && named(&entry.path, features)
                .or_else(|| named(&entry.path, layers))
                .is_some()
    };
    let programs = tree.walk().filter(|folder| {
        folder.files * 2 > tree.files && folder.children.iter().filter(is_module).count() > 1
    });
    let programs = BTreeSet::from_iter(programs.map(|folder| folder.path.as_path()).chain([root]));

    let module = |file: &&Path| {
        let steps = Vec::from_iter(file.ancestors().take_while(|path| !programs.contains(path)));
        let layer = steps.iter().find_map(|step| named(step, layers));
        let feature = steps.iter().rev().find_map(|step| named(step, features));
        let feature = feature.or_else(|| {
            steps
                .iter()
                .rev()
                .skip(1)
                .find_map(|step| by_words.named_in(&words(stem(step))).cloned())
        });
        Some(Module {
            path: file.to_path_buf(),
            is_layer: feature.is_none(),
            name: feature.or(layer)?,
        })
    };
    Choice {
        modules: files.iter().filter_map(module).collect(),
        ..Choice::default()
    }
}
