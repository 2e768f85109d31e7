//! Turns the parts of a source tree into modules.
//!
//! Each part with a view begins a feature. A folder in which the names of features repeat is a layer, so
//! `routes/orders.py`, `services/order_service.py` and `models/order/` are one module. Any other part is a module or
//! shared code, depending on what it has done.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cleave_load_predict::names::{table_words, words};
use cleave_load_predict::systems::FileFacts;

use super::parts::{self, Part};
use super::tree::{Entry, Key, Seen, stem};
use super::{Choice, Module, shortest_names};

/// The name of each feature by its words.
#[derive(Default)]
pub(super) struct Features(pub BTreeMap<Key, String>);

pub(super) fn choose(root: &Path, files: &[&Path], seen: &Seen) -> Choice {
    let tree = Entry::new(root.to_owned(), files, seen);
    let tables = BTreeSet::from_iter(seen.values().flat_map(FileFacts::tables).map(table_words));
    let (with_views, others): (Vec<Part<'_>>, Vec<_>) = parts::find(&tree, &tables)
        .into_iter()
        .partition(|part| part.entry.views > 0);

    let mut choice = Choice::default();
    let mut features = Features::default();
    for Part { entry, .. } in &with_views {
        let name = features
            .0
            .entry(words(&entry.name()))
            .or_insert_with(|| entry.name());
        choice.modules.push(Module::feature(&entry.path, name));
    }
    features.add_repeated_tables(&others, &tables);

    let layers = features.layers(&others);
    let mut rest = Vec::new();
    for part @ Part { entry, parent } in others {
        let is_joined = entry.has_models || entry.seen == 0 || layers.contains(parent.path.as_path());
        match features.0.get(&entry.key).filter(|_| is_joined) {
            Some(name) => choice.modules.push(Module::feature(&entry.path, name)),
            None => rest.push(part),
        }
    }
    for Part { entry, .. } in rest
        .iter()
        .filter(|part| layers.contains(part.entry.path.as_path()))
    {
        features.cut(entry, &mut choice.modules);
        choice.layers.insert(stem(&entry.path).to_owned());
    }

    let effects = Effects {
        seen,
        tables: tables.len(),
        has_layers: !layers.is_empty(),
        features: &features,
        in_features: BTreeMap::from_iter(
            choice
                .modules
                .iter()
                .map(|module| (module.path.clone(), module.name.clone())),
        ),
    };
    let is_shared = |part: Part<'_>| layers.contains(part.entry.path.as_path()) || effects.is_shared(part);

    // Code that never ran is a module only among modules. Elsewhere it is a script, or the front end.
    let place = |part: &Part<'_>| (part.parent.path.clone(), part.entry.is_folder());
    let ran = rest
        .iter()
        .filter(|part| part.entry.seen > 0 && features.0.len() < 2 && !is_shared(**part));
    let places = BTreeSet::from_iter(ran.chain(&with_views).map(place));
    let may_be_unused_feature = |part: &Part<'_>| {
        places.contains(&place(part)) && !part.entry.key.is_empty() && !features.repeat_in(*part)
    };
    rest.retain(|part| tree.seen == 0 || part.entry.seen > 0 || may_be_unused_feature(part));

    // A part with the name of a feature needs a longer one.
    let taken = features.0.values().map(|name| Path::new("/").join(name));
    let names = shortest_names(&Vec::from_iter(
        rest.iter().map(|part| part.entry.path.clone()).chain(taken),
    ));
    choice
        .modules
        .extend(rest.iter().zip(names).map(|(part, name)| Module {
            path: part.entry.path.clone(),
            name,
            is_layer: is_shared(*part),
        }));
    choice
}

impl Features {
    /// Adds the features without a view: those that have a table, and code of that name in several parts.
    fn add_repeated_tables(&mut self, parts: &[Part<'_>], tables: &BTreeSet<Key>) {
        let mut namesakes: BTreeMap<&Key, BTreeMap<&Path, &Entry>> = BTreeMap::new();
        for part in parts {
            for entry in part
                .entry
                .walk()
                .skip(1)
                .filter(|entry| entry.seen > 0 && tables.contains(&entry.key))
            {
                namesakes
                    .entry(&entry.key)
                    .or_default()
                    .insert(&part.entry.path, entry);
            }
        }

        for (key, entries) in namesakes {
            if let Some(entry) = entries.values().nth(1).filter(|_| self.named_in(key).is_none()) {
                self.0.insert(key.clone(), entry.name());
            }
        }
    }

    /// Returns the folders in which names of features repeat. Beside such a layer, one name is enough.
    fn layers<'t>(&self, parts: &[Part<'t>]) -> BTreeSet<&'t Path> {
        let parts = Vec::from_iter(
            parts
                .iter()
                .filter(|part| part.entry.seen > 0 && !is_like_a_feature(**part)),
        );

        let mut names: BTreeMap<&Path, BTreeSet<&Key>> = BTreeMap::new();
        for part in &parts {
            for entry in self.namesakes(part.entry) {
                let folder = if entry.path == part.entry.path { part.parent } else { part.entry };
                names.entry(&folder.path).or_default().insert(&entry.key);
            }
        }

        let certain = names.iter().filter(|(_, names)| names.len() > 1);
        let parents = BTreeSet::from_iter(certain.map(|(folder, _)| folder.parent()));
        names
            .into_keys()
            .filter(|folder| parents.contains(&folder.parent()))
            .collect()
    }

    /// Returns true for a layer that may run only at the start, as the tables of routes and the schema do.
    fn repeat_in(&self, part: Part<'_>) -> bool {
        let names = BTreeSet::from_iter(self.namesakes(part.entry).map(|entry| &entry.key));
        names.len() > 1 && !is_like_a_feature(part)
    }

    /// Returns the folders and files in a tree that have the name of a feature.
    fn namesakes<'t>(&self, tree: &'t Entry) -> impl Iterator<Item = &'t Entry> {
        tree.walk().filter(|entry| self.0.contains_key(&entry.key))
    }

    /// Gives the folders and files of a layer to the features that they name.
    fn cut(&self, layer: &Entry, modules: &mut Vec<Module>) {
        for entry in &layer.children {
            let Some(name) = self.named_in(&entry.key) else {
                self.cut(entry, modules);
                continue;
            };
            modules.push(Module::feature(&entry.path, name));

            // A feature can have its files in the folders of a larger one, as `models/shop/cart.py` is.
            for inner in entry.walk().skip(1).filter(|inner| inner.seen > 0) {
                let other = self.0.get(&inner.key).filter(|other| *other != name);
                modules.extend(other.map(|other| Module::feature(&inner.path, other)));
            }
        }
    }

    /// Returns the first feature in some words, and of several the longest.
    pub(super) fn named_in(&self, words: &[String]) -> Option<&String> {
        let mut runs =
            (0..words.len()).flat_map(|start| (start..words.len()).rev().map(move |end| &words[start..=end]));
        runs.find_map(|run| self.0.get(run))
    }
}

fn is_like_a_feature(Part { entry, parent }: Part<'_>) -> bool {
    parent.with_views().any(|other| entry.is_peer_of(other))
}

/// Judges the parts without a view.
struct Effects<'s> {
    seen: &'s Seen,
    /// Number of all tables.
    tables: usize,
    has_layers: bool,
    features: &'s Features,
    /// The feature of each folder or file that has one.
    in_features: BTreeMap<PathBuf, String>,
}

impl Effects<'_> {
    /// Returns true if a part only works for its callers, so that what it does is theirs.
    fn is_shared(&self, part @ Part { entry, parent }: Part<'_>) -> bool {
        let facts = Vec::from_iter(entry.walk().filter_map(|file| self.seen.get(&file.path)));
        let tables = BTreeSet::from_iter(facts.iter().flat_map(|facts| facts.tables()).map(table_words));
        if facts.is_empty() || is_like_a_feature(part) {
            return false;
        }

        let callees = facts.iter().flat_map(|facts| &facts.callees);
        let feature_of = |file: &PathBuf| file.ancestors().find_map(|path| self.in_features.get(path));
        let called = BTreeSet::from_iter(callees.filter_map(feature_of));

        let is_data_layer = tables.len() > 1 && tables.len() * 2 > self.tables;
        let is_framework = called.len() * 2 > self.features.0.len();
        if (is_data_layer || is_framework) && self.features.0.len() > 1 {
            return true;
        }

        let is_modelled = |table: &&String| self.seen.values().any(|facts| facts.models.contains(*table));
        let written = facts
            .iter()
            .flat_map(|facts| &facts.written)
            .filter(|table| !is_modelled(table));
        let mut claimed = written.chain(facts.iter().flat_map(|facts| &facts.models));
        if tables.contains(&entry.key)
            || claimed.any(|table| self.features.named_in(&table_words(table)).is_none())
        {
            return false;
        }

        let is_loose_file = !entry.is_folder()
            && (self.has_layers
                || parent
                    .children
                    .iter()
                    .any(|other| other.is_folder() && other.seen > 0));
        // With a single feature, the other parts are all that could be split off.
        let is_glue = self.features.0.len() > 1 && (!tables.is_empty() || !called.is_empty());
        is_loose_file || is_glue
    }
}
