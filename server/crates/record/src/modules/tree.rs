//! `Entry`: a folder or a file of the source tree, with what a recording has seen in it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cleave_load_predict::names::words;
use cleave_load_predict::systems::FileFacts;

/// Files that stand for their folder, by the rules of their languages.
const INDEXES: [&str; 2] = ["__init__", "index"];

/// The words of a name, in the singular.
pub(super) type Key = Vec<String>;

/// The files whose code ran, or that define a model.
pub(super) type Seen = BTreeMap<PathBuf, FileFacts>;

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub path: PathBuf,
    /// Its name without the words that most of its neighbours have too: `order` for `order_service.py`.
    pub key: Key,
    pub children: Vec<Self>,
    /// Number of its files, of those that were seen, and of those with a view.
    pub files: usize,
    pub seen: usize,
    pub views: usize,
    pub has_models: bool,
}

impl Entry {
    /// `files` are those below `path`, or that file itself.
    pub(super) fn new(path: PathBuf, files: &[&Path], seen: &Seen) -> Self {
        let mut below: BTreeMap<PathBuf, Vec<&Path>> = BTreeMap::new();
        for file in files {
            if let Some(name) = file.strip_prefix(&path).ok().and_then(|rest| rest.iter().next()) {
                below.entry(path.join(name)).or_default().push(file);
            }
        }
        let mut children = Vec::from_iter(
            below
                .into_iter()
                .map(|(path, files)| Self::new(path, &files, seen)),
        );
        remove_affixes(&mut children);

        let facts = || files.iter().filter_map(|file| seen.get(*file));
        let is_index = children.is_empty() && INDEXES.contains(&stem(&path));
        Self {
            key: if is_index { Key::new() } else { words(stem(&path)) },
            path,
            children,
            files: files.len(),
            seen: facts().count(),
            views: facts().filter(|facts| facts.has_view).count(),
            has_models: facts().any(|facts| !facts.models.is_empty()),
        }
    }

    pub(super) fn is_folder(&self) -> bool {
        !self.children.is_empty()
    }

    /// Returns this entry and all below it.
    pub(super) fn walk(&self) -> impl Iterator<Item = &Self> {
        let mut open = vec![self];
        std::iter::from_fn(move || {
            open.pop()
                .inspect(|entry| open.extend(entry.children.iter().rev()))
        })
    }

    pub(super) fn with_views(&self) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(|child| child.views > 0)
    }

    /// Returns the name of a feature that begins here.
    pub(super) fn name(&self) -> String {
        match &self.key[..] {
            [] => self.path.parent().map_or("", stem).to_owned(),
            key if key == words(stem(&self.path)) => stem(&self.path).to_owned(),
            key => key.join("_"),
        }
    }

    /// Returns true if two folders are built alike, as two features are, and two layers are not.
    pub(super) fn is_peer_of(&self, other: &Self) -> bool {
        let has_own_models = |folder: &Self| {
            folder
                .children
                .iter()
                .any(|child| child.has_models && child.views == 0)
        };
        let helpers = |folder: &Self| folder.roles(|child| child.seen > 0 && child.views == 0);
        let views = |folder: &Self| folder.roles(|child| child.views > 0);
        let has_same_roles = || {
            !helpers(self).is_disjoint(&helpers(other))
                || (views(self).len() == 1 && views(self) == views(other))
        };

        self.path != other.path
            && ((has_own_models(self) && has_own_models(other))
                || (self.views > 0 && other.views > 0 && has_same_roles()))
    }

    /// Returns the names of some children without that of this folder: `service` for `users/users.service.ts`.
    pub(super) fn roles(&self, is_wanted: fn(&Self) -> bool) -> BTreeSet<Key> {
        let children = self
            .children
            .iter()
            .filter(|child| !child.key.is_empty() && is_wanted(child));
        let roles = children.map(|child| {
            let mut role = words(&child.path.file_stem().unwrap_or_default().to_string_lossy());
            role.retain(|word| !self.key.contains(word));
            role
        });
        roles.collect()
    }
}

/// Removes the words that most names of a folder have, unless such a word is a whole name there.
fn remove_affixes(entries: &mut [Entry]) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for word in entries.iter().flat_map(|entry| &entry.key) {
        *counts.entry(word.clone()).or_default() += 1;
    }
    let named = entries.iter().filter(|entry| !entry.key.is_empty()).count();
    counts.retain(|word, count| {
        *count > 1 && *count * 2 > named && entries.iter().all(|entry| entry.key != [word.as_str()])
    });

    for entry in entries.iter_mut().filter(|entry| !entry.is_folder()) {
        if entry.key.iter().any(|word| !counts.contains_key(word)) {
            entry.key.retain(|word| !counts.contains_key(word));
        }
    }
}

/// Returns the last name of a path up to its first dot.
pub(super) fn stem(path: &Path) -> &str {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    name.split('.').next().unwrap_or(name)
}
