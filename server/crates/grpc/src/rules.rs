//! `Rules`: what `cleave.toml` says about names that differ between WIT and a `.proto` file, and about errors.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::{InvalidInput, invalid, suggest};
use prost_reflect::DescriptorPool;
use serde::{Deserialize, Serialize};

/// Exceptions to the binding by name. A name of the `.proto` file is plain, or follows that of its parent:
/// `Money.currency_code`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// Names in WIT, by the name of a method, field, `oneof` or enum value.
    pub rename: BTreeMap<String, String>,
    /// Fields and cases of either side that need no partner.
    pub ignore: BTreeSet<String>,
    /// Names of statuses, by the case of a function's error.
    pub errors: BTreeMap<String, String>,
}

impl Rules {
    /// Fails if `rename` has a name that the descriptors do not have.
    pub fn check(&self, descriptors: &DescriptorPool) -> Result<(), InvalidInput> {
        let known = names(descriptors);
        let Some(unknown) = self.rename.keys().find(|name| !known.contains(*name)) else {
            return Ok(());
        };
        let remedy = match suggest(unknown, known.iter().map(String::as_str)) {
            Some(near) => format!("did you mean `{near}`?"),
            None => "write the name in protobuf on the left, and that in WIT on the right".to_owned(),
        };
        Err(invalid!(
            "`rename` has `{unknown}`, which is no method, field or enum value; {remedy}"
        ))
    }

    /// Returns the key by which a name of the `.proto` file finds its partner.
    pub(crate) fn key(&self, parent: &str, name: &str) -> String {
        key(self.renamed(parent, name).unwrap_or(name))
    }

    /// Returns what `rename` has for a name of the `.proto` file.
    pub(crate) fn renamed(&self, parent: &str, name: &str) -> Option<&str> {
        let renamed = self.rename.get(&format!("{parent}.{name}"));
        renamed.or_else(|| self.rename.get(name)).map(String::as_str)
    }

    /// Returns true if a name of either side needs no partner in this message or enum.
    pub(crate) fn ignores(&self, parent: &str, name: &str) -> bool {
        let keys = [key(name), key(&format!("{parent}.{name}"))];
        self.ignore.iter().any(|ignored| keys.contains(&key(ignored)))
    }
}

/// Returns what is left of a name without its style, so that `list-products` equals `ListProducts`.
pub(crate) fn key(name: &str) -> String {
    name.to_ascii_lowercase().replace(['-', '_'], "")
}

/// Returns the entries of `rename` whose names the descriptors do not have.
pub(crate) fn unknown_in(
    rename: &BTreeMap<String, String>,
    descriptors: &DescriptorPool,
) -> BTreeMap<String, String> {
    let known = LazyCell::new(|| names(descriptors));
    let mut unknown = rename.clone();
    unknown.retain(|name, _| !known.contains(name));
    unknown
}

/// Returns all names that `rename` can have.
fn names(descriptors: &DescriptorPool) -> BTreeSet<String> {
    let mut known = BTreeSet::new();
    let mut add = |parent: &str, name: &str| known.extend([name.to_owned(), format!("{parent}.{name}")]);
    for service in descriptors.services() {
        service
            .methods()
            .for_each(|method| add(service.name(), method.name()));
    }
    for message in descriptors.all_messages() {
        message
            .fields()
            .for_each(|field| add(message.name(), field.name()));
        message
            .oneofs()
            .for_each(|oneof| add(message.name(), oneof.name()));
    }
    for values in descriptors.all_enums() {
        values.values().for_each(|value| add(values.name(), value.name()));
    }
    known
}
