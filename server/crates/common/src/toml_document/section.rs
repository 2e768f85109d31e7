//! `Section`: a table of a document. Keys that the caller does not know are reported with the most similar known one.
//!
//! The methods with `&mut self` remember their key for [`Section::report_unknown_keys`]. A caller of the others passes
//! its keys to [`Section::check_keys`].

use std::fmt::Display;

use cleave_protocol::suggest;
use toml::de::DeTable;

use super::item::Position;
use super::values::{InvalidValue, Reader};
use super::{Item, Located};

/// A table of the document.
#[derive(Debug)]
pub struct Section<'r, 'i> {
    position: Position<'r, 'i>,
    table: &'r DeTable<'i>,
    known_keys: Vec<&'static str>,
    /// The keys whose value a reader has accepted.
    valid_keys: Vec<&'static str>,
    /// The keys whose values no problem quotes.
    secret_keys: Vec<&'static str>,
    /// True if subtables with any name are allowed beside the known keys.
    has_named_sections: bool,
}

impl<'r, 'i> Section<'r, 'i> {
    pub(super) fn new(position: Position<'r, 'i>, table: &'r DeTable<'i>) -> Self {
        Self {
            position,
            table,
            known_keys: Vec::new(),
            valid_keys: Vec::new(),
            secret_keys: Vec::new(),
            has_named_sections: false,
        }
    }

    /// Names this table in problems by a description instead of its key, which all tables of an array share.
    #[must_use]
    pub fn owned_by(mut self, owner: String) -> Self {
        self.position.key.clear();
        self.position.owner = Some(owner);
        self
    }

    /// Keeps the value of a key, and all values within it, out of problems, also of those that are found later. Call it
    /// before the key is read.
    pub fn mark_secret(&mut self, key: &'static str) {
        self.secret_keys.push(key);
    }

    /// Returns all keys with their values.
    pub fn items(&self) -> impl Iterator<Item = (&'r str, Item<'r, 'i>)> {
        self.table.iter().map(|(name, value)| {
            let mut position = self.position.clone();
            position.offset = name.span().start;
            position.is_secret |= self.secret_keys.iter().any(|key| *name.get_ref() == *key);
            if !position.key.is_empty() {
                position.key.push('.');
            }
            position.key.push_str(&quoted(name.get_ref()));
            (name.get_ref().as_ref(), Item { position, value })
        })
    }

    /// Returns the value of a key.
    pub fn item(&self, key: &str) -> Option<Item<'r, 'i>> {
        self.items().find(|(name, _)| *name == key).map(|(_, item)| item)
    }

    /// Returns the value of a key, and reports if it is missing.
    pub fn required(&self, key: &str) -> Option<Item<'r, 'i>> {
        if !self.has(key) {
            self.report(format!("`{key}` is missing"));
        }
        self.item(key)
    }

    /// Returns true if the key exists, even if its value is invalid.
    pub fn has(&self, key: &str) -> bool {
        self.table.contains_key(key)
    }

    /// Returns the value of a key that can have several types.
    pub fn known_item(&mut self, key: &'static str) -> Option<Item<'r, 'i>> {
        self.known_keys.push(key);
        self.item(key)
    }

    /// Returns the table at a key.
    pub fn section(&mut self, key: &'static str) -> Option<Self> {
        self.known_item(key)?.section()
    }

    /// Reads the table at a key with `read`, and reports the keys that it has not read as unknown.
    pub fn read_table<T>(&mut self, key: &'static str, read: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.known_item(key)?.read_table(read)
    }

    /// Returns the subtables of the table at a key, with their names: `[handler.cart]`, `[handler.checkout]`.
    pub fn sections(&mut self, key: &'static str) -> Vec<(&'r str, Self)> {
        let Some(mut section) = self.section(key) else {
            return Vec::new();
        };
        for (_, item) in section.items().filter(|(_, item)| !item.value().is_table()) {
            let reason = format!(
                "belongs in a section with a name, `[{}.NAME]`",
                section.position.key
            );
            // The value is not quoted, because it can be a secret.
            item.position.report(None, reason.into());
        }
        section.other_sections()
    }

    /// Returns the subtables under all other keys than those read so far: `[queue.news]` beside the keys of `[queue]`.
    pub fn other_sections(&mut self) -> Vec<(&'r str, Self)> {
        self.has_named_sections = true;
        self.items()
            .filter(|(name, item)| item.value().is_table() && !self.known_keys.contains(name))
            .filter_map(|(name, item)| Some((name, item.section()?)))
            .collect()
    }

    /// Parses the value of a key with `read`, and reports an invalid one.
    pub fn find<T>(&mut self, key: &'static str, read: impl Reader<T>) -> Option<Located<T>> {
        let item = self.known_item(key)?;
        let value = item.read(read)?;
        self.valid_keys.push(key);
        Some(item.locate(value))
    }

    /// Like [`find`](Self::find), without the position.
    pub fn get<T>(&mut self, key: &'static str, read: impl Reader<T>) -> Option<T> {
        Some(self.find(key, read)?.value)
    }

    /// Sets `place` to the value of a key, if there is a valid one.
    pub fn set<T>(&mut self, key: &'static str, place: &mut T, read: impl Reader<T>) {
        if let Some(value) = self.get(key, read) {
            *place = value;
        }
    }

    /// Parses the elements of an array of arrays with `read`, and reports each invalid element.
    pub fn nested_lists<T>(&mut self, key: &'static str, read: impl Reader<T>) -> Vec<Vec<Located<T>>> {
        let expected = "an array of arrays of names, e.g. [[\"cart\", \"checkout\"]]";
        let outer = self.known_item(key).and_then(|item| item.list(expected));
        outer
            .iter()
            .flatten()
            .filter_map(|inner| inner.list("an array of names, e.g. [[\"cart\", \"checkout\"]]"))
            .map(|names| read_each(&names, &read))
            .collect()
    }

    /// Parses the elements of an array with `read`, and reports each invalid element.
    pub fn names<T>(&mut self, key: &'static str, read: impl Reader<T>) -> Vec<T> {
        let names = self.located_names(key, read).into_iter();
        names.map(|found| found.value).collect()
    }

    /// Like [`names`](Self::names), with the position of each element.
    pub fn located_names<T>(&mut self, key: &'static str, read: impl Reader<T>) -> Vec<Located<T>> {
        let expected = "an array of names, e.g. [\"orders\", \"emails\"]";
        let names = self.known_item(key).and_then(|item| item.list(expected));
        read_each(&names.unwrap_or_default(), read)
    }

    /// Parses the values of a table whose keys can be any text, and reports each invalid value.
    pub fn entries<T>(&mut self, key: &'static str, read: impl Reader<T>) -> Vec<(Located<String>, T)> {
        let Some(section) = self.section(key) else {
            return Vec::new();
        };
        section
            .items()
            .filter_map(|(name, item)| Some((item.locate(name.to_owned()), item.read(&read)?)))
            .collect()
    }

    /// Reports a problem of the whole table.
    pub fn report(&self, reason: impl Into<InvalidValue>) {
        self.position.report(None, reason.into());
    }

    /// Returns a value with the position of this table.
    pub fn locate<T>(&self, value: T) -> Located<T> {
        self.position.locate(value, None)
    }

    /// Reports an error as a problem of the whole table, such as an invalid name.
    pub fn check<T>(&self, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|error| self.report(error.to_string())).ok()
    }

    /// Reports a problem at the position of a value.
    pub fn report_at<T>(&self, found: &Located<T>, reason: impl Into<String>) {
        self.position.document.report(found.problem(reason));
    }

    /// Reports a key that was read and contradicts others. Does nothing if it is missing, or already reported as invalid.
    pub fn refuse(&self, key: &str, reason: impl Into<InvalidValue>) {
        if let Some(item) = self.item(key)
            && self.valid_keys.contains(&key)
        {
            item.report(reason);
        }
    }

    /// Reports each key that was not read.
    pub fn report_unknown_keys(&self) {
        self.report_unknown_keys_with("");
    }

    /// Reports each key that was not read, with a hint after the list of known keys.
    pub fn report_unknown_keys_with(&self, hint: &str) {
        self.check_keys(&self.known_keys, hint);
    }

    /// Reports each key that is not among the known ones, with a hint after their list.
    pub fn check_keys(&self, known: &[&str], hint: &str) {
        for (name, item) in self.items() {
            let is_section = self.has_named_sections && item.value().is_table();
            if !is_section && !known.contains(&name) {
                let invalid = InvalidValue {
                    reason: format!("unknown key; known keys: `{}`{hint}", known.join("`, `")),
                    nearest: suggest(name, known.iter().copied()).map(str::to_owned),
                };
                // The value is not quoted, because the key can be a misspelt one for a secret.
                item.position.report(None, invalid);
            }
        }
    }
}

fn read_each<T>(items: &[Item<'_, '_>], read: impl Reader<T>) -> Vec<Located<T>> {
    items
        .iter()
        .filter_map(|item| Some(item.locate(item.read(&read)?)))
        .collect()
}

/// Formats a key as in TOML, with quotes if necessary.
fn quoted(key: &str) -> String {
    let bare = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !key.is_empty() && key.chars().all(bare) {
        key.to_owned()
    } else {
        format!("{key:?}")
    }
}
