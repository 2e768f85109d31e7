//! Finds the parts of a source tree: the outermost folders and files that hold at most one feature with views.
//!
//! No rule depends on what a folder is called.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::tree::{Entry, Key, stem};

/// Files that make a folder a package of a workspace.
const MANIFESTS: [&str; 2] = ["package.json", "pyproject.toml"];

#[derive(Clone, Copy)]
pub(super) struct Part<'t> {
    pub entry: &'t Entry,
    pub parent: &'t Entry,
}

struct Search<'t> {
    root: &'t Entry,
    /// Number of files, without folders of the root that never ran, such as that of a front end.
    files: usize,
    /// The folders in which each name has code that ran and is no view.
    folders: BTreeMap<&'t Key, BTreeSet<&'t Path>>,
    tables: &'t BTreeSet<Key>,
}

pub(super) fn find<'t>(root: &'t Entry, tables: &'t BTreeSet<Key>) -> Vec<Part<'t>> {
    let mut folders: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for entry in root
        .walk()
        .filter(|entry| entry.seen > entry.views && !entry.key.is_empty())
    {
        folders.entry(&entry.key).or_default().extend(entry.path.parent());
    }
    let used = root
        .children
        .iter()
        .filter(|child| child.seen > 0 || root.seen == 0);
    let search = Search {
        root,
        files: used.map(|child| child.files).sum(),
        folders,
        tables,
    };

    let mut parts = Vec::new();
    let mut open = vec![root];
    while let Some(parent) = open.pop() {
        let features = search.repeated_views(parent);
        // The other files of such a folder belong to its own feature.
        let is_feature = parent.path != root.path && is_feature_around_others(parent);
        let children = parent.children.iter();
        for entry in children.filter(|entry| !is_feature || has_own_purpose(entry)) {
            let part = Part { entry, parent };
            let is_one_feature = features.contains(&entry.key)
                && !is_version(entry)
                && search.views_of_tables(entry).len() < 2;
            let is_divided = !is_one_feature && search.is_divided(part);
            if is_divided {
                open.push(entry);
            }
            if !is_divided || is_feature_around_others(entry) {
                parts.push(part);
            }
        }
    }
    parts
}

impl<'t> Search<'t> {
    /// Returns true for a folder that holds several features, or the views of several.
    fn is_divided(&self, Part { entry, parent }: Part<'t>) -> bool {
        if !entry.is_folder() {
            return false;
        }
        if has_whole_features(entry) || is_version(entry) {
            return true;
        }
        if is_django_app(entry) || parent.children.iter().any(|other| entry.is_peer_of(other)) {
            return false;
        }

        let has_most_views = entry.views > 1 && entry.views * 2 > self.root.views;
        let mut on_the_way = entry
            .children
            .iter()
            .filter(|child| child.views > 0 || entry.children.len() == 1);
        has_most_views
            || self.has_most_files(entry)
            || has_only_similar_folders(entry)
            || !self.repeated_views(entry).is_empty()
            || on_the_way.any(|child| {
                self.is_divided(Part {
                    entry: child,
                    parent: entry,
                })
            })
    }

    fn has_most_files(&self, folder: &Entry) -> bool {
        // A folder without folders is more likely one large module than the whole program.
        let quarters = if folder.children.iter().any(Entry::is_folder) { 2 } else { 3 };
        folder.files > 1 && folder.files * 4 > self.files * quarters
    }

    /// Returns the names of a folder's views, as far as several of them repeat in another folder or among the tables.
    fn repeated_views(&self, folder: &'t Entry) -> BTreeSet<&'t Key> {
        let names = || folder.with_views().map(|child| &child.key);
        let mut elsewhere: BTreeMap<&Path, BTreeSet<&Key>> = BTreeMap::new();
        for name in names() {
            let others = self.folders.get(name).into_iter().flatten();
            for other in others.filter(|other| !other.starts_with(&folder.path)) {
                elsewhere.entry(other).or_default().insert(name);
            }
        }

        elsewhere
            .into_values()
            .chain([self.views_of_tables(folder)])
            .filter(|names| names.len() > 1)
            .flatten()
            .collect()
    }

    /// Returns the names of a folder's views that are also those of tables.
    fn views_of_tables(&self, folder: &'t Entry) -> BTreeSet<&'t Key> {
        let names = folder.with_views().map(|child| &child.key);
        names.filter(|name| self.tables.contains(*name)).collect()
    }
}

/// Returns true if a folder has whole features in it, and also files with views and models of its own.
fn is_feature_around_others(folder: &Entry) -> bool {
    let files = || folder.children.iter().filter(|child| !child.is_folder());
    has_whole_features(folder) && files().any(|file| file.views > 0) && files().any(|file| file.has_models)
}

fn has_own_purpose(entry: &Entry) -> bool {
    entry.is_folder() && (entry.views > 0 || entry.has_models)
}

/// Returns true if several folders in it are packages, or have both views and models.
fn has_whole_features(folder: &Entry) -> bool {
    let is_whole = |child: &&Entry| {
        child.is_folder()
            && ((child.views > 0 && child.has_models)
                || MANIFESTS.iter().any(|name| child.path.join(name).exists()))
    };
    folder.children.iter().filter(is_whole).count() > 1
}

fn has_only_similar_folders(folder: &Entry) -> bool {
    let named = || folder.children.iter().filter(|child| !child.key.is_empty());
    let mut roles: BTreeMap<Key, usize> = BTreeMap::new();
    for role in named().flat_map(|child| child.roles(|_| true)) {
        *roles.entry(role).or_default() += 1;
    }

    let alike = roles.into_values().max().unwrap_or(0);
    named().all(Entry::is_folder) && alike > 1 && alike * 2 > named().count()
}

/// Returns true for an app of Django whose views are in one file, so that its files cannot be cut into features.
fn is_django_app(folder: &Entry) -> bool {
    let has = |name: &str| folder.children.iter().any(|child| child.path.ends_with(name));
    has("apps.py") && has("views.py")
}

/// Returns true for one version of an API, such as `v2`.
fn is_version(folder: &Entry) -> bool {
    let number = stem(&folder.path).strip_prefix('v');
    folder.views > 1 && number.is_some_and(|number| number.parse::<u32>().is_ok())
}
