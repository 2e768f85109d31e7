//! Turns the parts of a source tree into modules. Layers are cut into features by the names that repeat in them:
//! `routes/orders.py`, `services/order_service.py` and `models/order/` are one module.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cleave_load_predict::names::words;

use super::tree::Part;
use super::vocabulary::{Kind, is_container, stem};
use super::{Choice, Module, shortest_names};

/// Number of layers that must have a name, so that it is a feature even within the folder of another one.
const NESTED_LAYERS_MIN: usize = 3;

/// The words of a feature's name.
type Key = Vec<String>;

/// Where a name occurs.
#[derive(Default)]
struct Occurrences {
    parts: BTreeSet<PathBuf>,
    /// How often it is a whole name in each spelling.
    spellings: BTreeMap<String, usize>,
    /// The module that has this name already.
    module: Option<String>,
    /// True if it needs no repetition: it has routes, or a folder among the services.
    stands_alone: bool,
}

#[derive(Default)]
struct Names(BTreeMap<Key, Occurrences>);

pub(super) fn choose(parts: &[Part<'_>]) -> Choice {
    let names = shortest_names(&Vec::from_iter(parts.iter().map(|part| part.path.clone())));
    let mut modules = Vec::from_iter(parts.iter().zip(names).map(|(part, name)| Module {
        path: part.path.clone(),
        name,
        is_layer: part.kind != Kind::Feature,
    }));

    let layers = Vec::from_iter(
        parts
            .iter()
            .filter(|part| part.is_folder() && part.kind.is_layer()),
    );
    let files = |is_feature: bool| -> usize {
        parts
            .iter()
            .filter(|part| (part.kind == Kind::Feature) == is_feature)
            .map(|part| part.files.len())
            .sum()
    };
    let has_entrance = layers.iter().any(|layer| layer.kind == Kind::Entrance);
    let is_layered = layers.len() > 1 && has_entrance && files(false) >= files(true);

    let mut names = Names::default();
    for module in modules.iter().filter(|module| !module.is_layer) {
        let occurrences = names.0.entry(key(&module.path)).or_default();
        occurrences.module = Some(module.name.clone());
        occurrences.parts.insert(module.path.clone());
    }
    layers.iter().for_each(|layer| names.add(layer, is_layered));

    let divided = parts
        .iter()
        .filter(|part| part.kind.is_layer() || (is_layered && part.kind == Kind::Utility));
    for (part, file) in divided.flat_map(|part| part.files.iter().map(move |file| (part, *file))) {
        let feature = names.feature_of(&steps(part, file));
        modules.extend(feature.map(|name| Module {
            path: file.to_owned(),
            name,
            is_layer: false,
        }));
    }

    let layers = layers
        .iter()
        .filter(|_| is_layered)
        .map(|layer| stem(&layer.path).to_owned());
    Choice {
        modules,
        layers: layers.collect(),
    }
}

impl Names {
    fn add(&mut self, layer: &Part<'_>, is_layered: bool) {
        for file in &layer.files {
            for (depth, step) in steps(layer, file).into_iter().enumerate() {
                let key = key(step);
                for length in 1..=key.len() {
                    self.0
                        .entry(key[..length].to_vec())
                        .or_default()
                        .parts
                        .insert(layer.path.clone());
                }

                let is_whole_name = words(stem(step)) == key;
                let occurrences = self.0.entry(key).or_default();
                if is_whole_name {
                    *occurrences.spellings.entry(stem(step).to_owned()).or_default() += 1;
                }
                let has_routes = is_layered && layer.kind == Kind::Entrance;
                occurrences.stands_alone |=
                    depth == 0 && (has_routes || (is_container(&layer.path) && step != *file));
            }
        }
    }

    /// Returns the feature of a file with these folders.
    fn feature_of(&self, steps: &[&Path]) -> Option<String> {
        let nested = steps
            .iter()
            .rev()
            .find_map(|step| self.best(step, |found| found.parts.len() >= NESTED_LAYERS_MIN));
        let is_feature =
            |found: &Occurrences| found.parts.len() > 1 || found.stands_alone || found.module.is_some();
        nested.or_else(|| steps.iter().find_map(|step| self.best(step, is_feature)))
    }

    /// Returns the beginning of a name that most layers have, and of those the longest.
    fn best(&self, step: &Path, is_enough: impl Fn(&Occurrences) -> bool) -> Option<String> {
        let key = key(step);
        let known = (1..=key.len()).filter_map(|length| self.0.get_key_value(&key[..length]));
        let (key, found) = known
            .filter(|(_, found)| is_enough(found))
            .max_by_key(|(_, found)| found.parts.len())?;

        let spelling = found
            .spellings
            .iter()
            .max_by_key(|(_, count)| **count)
            .map(|(spelling, _)| spelling);
        Some(
            found
                .module
                .as_ref()
                .or(spelling)
                .cloned()
                .unwrap_or_else(|| key.join("_")),
        )
    }
}

/// Returns the folders from a part down to a file, and that file, as far as they may name a feature.
fn steps<'f>(part: &Part<'_>, file: &'f Path) -> Vec<&'f Path> {
    let mut steps = Vec::from_iter(
        file.ancestors()
            .take_while(|path| *path != part.path)
            .filter(|path| !key(path).is_empty()),
    );
    steps.reverse();
    steps
}

/// Returns the words of a name, without those of layers and without versions.
fn key(path: &Path) -> Key {
    let is_version = |word: &str| {
        word.trim_start_matches('v')
            .bytes()
            .all(|byte| byte.is_ascii_digit())
    };
    let mut key = words(stem(path));
    key.retain(|word| Kind::of_word(word) == Kind::Feature && !is_version(word));
    key
}
