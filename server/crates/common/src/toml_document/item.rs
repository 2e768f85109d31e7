//! `Item`: a value of a document with its position, at which its problems are reported.

use toml::Spanned;
use toml::de::DeValue;

use super::values::InvalidValue;
use super::{Problem, Section, TomlDocument};
use crate::address::Address;

/// Maximum length of a value in messages. Longer values are truncated.
const VALUE_CHARS_MAX: usize = 60;

/// A place in a document, with its name in messages.
#[derive(Debug, Clone)]
pub(super) struct Position<'r, 'i> {
    pub(super) document: &'r TomlDocument<'i>,
    pub(super) key: String,
    pub(super) owner: Option<String>,
    pub(super) offset: usize,
    /// True if problems must not quote the value here, or any value within it.
    pub(super) is_secret: bool,
}

impl<'r, 'i> Position<'r, 'i> {
    pub(super) fn start(document: &'r TomlDocument<'i>) -> Self {
        Self {
            document,
            key: String::new(),
            owner: None,
            offset: 0,
            is_secret: false,
        }
    }

    pub(super) fn locate<T>(&self, value: T, written: Option<String>) -> Located<T> {
        Located {
            value,
            line: self.document.line(self.offset),
            key: self.key.clone(),
            written,
        }
    }

    pub(super) fn report(&self, value: Option<String>, invalid: InvalidValue) {
        let found = self.locate((), value);
        self.document.report(Problem {
            owner: self.owner.clone(),
            nearest: invalid.nearest,
            ..found.problem(invalid.reason)
        });
    }
}

/// The value of a key, or an element of an array.
#[derive(Debug, Clone)]
pub struct Item<'r, 'i> {
    pub(super) position: Position<'r, 'i>,
    pub(super) value: &'r Spanned<DeValue<'i>>,
}

/// A value with its position and its text, for problems that are found later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located<T> {
    pub value: T,
    pub line: usize,
    pub key: String,
    pub written: Option<String>,
}

impl<T> Located<T> {
    /// Returns another value with the same position.
    pub fn with<U>(&self, value: U) -> Located<U> {
        Located {
            value,
            line: self.line,
            key: self.key.clone(),
            written: self.written.clone(),
        }
    }

    /// Returns a problem at this position.
    pub fn problem(&self, reason: impl Into<String>) -> Problem {
        Problem {
            key: self.key.clone(),
            value: self.written.clone(),
            ..Problem::new(self.line, reason.into())
        }
    }
}

impl<'r, 'i> Item<'r, 'i> {
    pub fn value(&self) -> &'r DeValue<'i> {
        self.value.get_ref()
    }

    pub fn line(&self) -> usize {
        self.position.document.line(self.position.offset)
    }

    /// Reports a problem of this item.
    pub fn report(&self, invalid: impl Into<InvalidValue>) {
        self.position.report(self.written(), invalid.into());
    }

    /// Parses the value with `read`, and reports an invalid one.
    pub fn read<T>(&self, read: impl FnOnce(&DeValue<'i>) -> Result<T, InvalidValue>) -> Option<T> {
        read(self.value()).map_err(|invalid| self.report(invalid)).ok()
    }

    /// Returns a value with the position of this item, for problems that are found later.
    pub fn locate<T>(&self, value: T) -> Located<T> {
        self.position.locate(value, self.written())
    }

    /// Reads the keys of a table with `read`, and reports the others as unknown.
    pub fn read_table<T>(&self, read: impl FnOnce(&mut Section<'r, 'i>) -> T) -> Option<T> {
        let mut section = self.section()?;
        let value = read(&mut section);
        section.report_unknown_keys();
        Some(value)
    }

    /// Returns the table, and reports any other value. The report does not quote that, because it can have the secrets
    /// that belong into the table.
    pub fn section(&self) -> Option<Section<'r, 'i>> {
        if let Some(table) = self.value().as_table() {
            return Some(Section::new(self.position.clone(), table));
        }

        let reason = match self.position.owner {
            Some(_) => "expected a table".to_owned(),
            None => format!("expected a table, `[{}]`", self.position.key),
        };
        self.position.report(None, reason.into());
        None
    }

    /// Returns the tables of an array, and reports any other value with an example.
    pub fn sections(&self, example: &str) -> Option<Vec<Section<'r, 'i>>> {
        let expected = format!("an array of tables, e.g. {example}");
        let elements = self.list(&expected)?;
        if let Some(other) = elements.iter().find(|element| !element.value().is_table()) {
            other.report(format!("expected {expected}"));
            return None;
        }
        elements.iter().map(Self::section).collect()
    }

    /// Returns the elements of an array, and reports that any other value is not as `expected`.
    pub fn list(&self, expected: &str) -> Option<Vec<Self>> {
        if !self.value().is_array() {
            self.report(format!("expected {expected}"));
            return None;
        }
        Some(self.one_or_many())
    }

    /// Returns the elements of an array, or else the item itself.
    pub fn one_or_many(&self) -> Vec<Self> {
        let DeValue::Array(elements) = self.value() else {
            return vec![self.clone()];
        };
        let element = |value: &'r Spanned<DeValue<'i>>| {
            let mut position = self.position.clone();
            position.offset = value.span().start;
            Self { position, value }
        };
        elements.iter().map(element).collect()
    }

    /// Returns the value as written, on one line, truncated, and without the password of a URL.
    fn written(&self) -> Option<String> {
        if self.position.is_secret || has_table(self.value()) {
            return None;
        }
        let text = self
            .position
            .document
            .text()
            .get(self.value.span())?
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        let mut text = Address::hide_credentials(&text);
        if let Some((cut, _)) = text.char_indices().nth(VALUE_CHARS_MAX) {
            text.truncate(cut);
            text.push('…');
        }
        Some(text)
    }
}

/// Returns true for a table, and for an array with one. Any of its keys can have a secret.
fn has_table(value: &DeValue<'_>) -> bool {
    match value {
        DeValue::Array(elements) => elements.iter().any(|element| has_table(element.get_ref())),
        other => other.is_table(),
    }
}
