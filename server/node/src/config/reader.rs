//! Reads the keys of `cleave.toml` and reports all problems.
//!
//! A caller reads the known keys of a `Section`; all other keys are reported as unknown. This module does not know the
//! meaning of any key. Positions and syntax errors are in `common::toml_document`.

use std::fmt::Display;
use std::ops::{Range, RangeInclusive};

use cleave_core::text::lookalike;
use common::toml_document::{Problem, TomlDocument};
use protocol::suggest;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Maximum length of a value in messages. Longer values are truncated.
const VALUE_CHARS_MAX: usize = 60;

/// Expected value of `nested_lists`, for messages.
const NESTED: &str = "an array of arrays of names, e.g. [[\"cart\", \"checkout\"]]";

/// Parses `text` and passes its root table to `walk`. Returns all problems, sorted by line.
pub(super) fn read_document<'i, T>(
    text: &'i str,
    walk: impl FnOnce(&mut Section<'_, 'i>) -> T,
) -> Result<T, Vec<Problem>> {
    let document = TomlDocument::parse(text);
    let mut root = Section {
        document: &document,
        path: String::new(),
        table: document.root(),
        known_keys: Vec::new(),
        has_named_sections: false,
    };
    let value = walk(&mut root);
    root.report_unknown_keys();
    let problems = document.into_problems(syntax_error);
    if problems.is_empty() {
        Ok(value)
    } else {
        Err(problems)
    }
}

/// Reason why a value is invalid.
#[derive(Debug)]
pub(super) struct InvalidValue {
    reason: String,
    nearest: Option<String>,
    /// True if messages must not contain the value.
    is_secret: bool,
}

impl From<String> for InvalidValue {
    fn from(reason: String) -> Self {
        Self {
            reason,
            nearest: None,
            is_secret: false,
        }
    }
}

/// A table of the document.
#[derive(Debug)]
pub(super) struct Section<'r, 'i> {
    document: &'r TomlDocument<'i>,
    path: String,
    table: &'r DeTable<'i>,
    known_keys: Vec<&'static str>,
    /// True if subtables with any name are allowed beside the known keys.
    has_named_sections: bool,
}

/// A value with its position and its text.
#[derive(Debug)]
pub(super) struct Located<T> {
    pub(super) value: T,
    pub(super) line: usize,
    pub(super) key: String,
    pub(super) written: Option<String>,
}

impl<'r, 'i> Section<'r, 'i> {
    /// Returns the table at a key.
    pub(super) fn section(&mut self, key: &'static str) -> Option<Section<'r, 'i>> {
        let (at, value) = self.entry(key)?;
        self.nested(key, at, value)
    }

    /// Returns the subtables of the table at a key, with their names: `[handler.cart]`, `[handler.checkout]`.
    pub(super) fn sections(&mut self, key: &'static str) -> Vec<(Located<String>, Section<'r, 'i>)> {
        let section = self.section(key);
        section.map_or_else(Vec::new, |section| section.named_sections(|_, _| true))
    }

    /// Returns the subtables under all other keys than those read so far: `[queue.news]` beside the keys of `[queue]`.
    pub(super) fn other_sections(&mut self) -> Vec<(Located<String>, Section<'r, 'i>)> {
        self.has_named_sections = true;
        self.named_sections(|name, value| value.is_table() && !self.known_keys.contains(&name))
    }

    fn named_sections(
        &self,
        is_wanted: impl Fn(&str, &DeValue<'i>) -> bool,
    ) -> Vec<(Located<String>, Section<'r, 'i>)> {
        let mut sections = Vec::new();
        for (name, value) in self.table.iter() {
            if !is_wanted(name.get_ref(), value.get_ref()) {
                continue;
            }
            let shown = quoted(name.get_ref());
            if !value.get_ref().is_table() {
                let reason = format!("belongs in a section with a name, `[{}.NAME]`", self.path);
                self.report(&shown, name.span(), value, InvalidValue::from(reason));
                continue;
            }
            if let Some(section) = self.nested(&shown, name.span(), value) {
                let found = Located {
                    value: name.get_ref().to_string(),
                    line: self.document.line(name.span().start),
                    key: self.full_key(&shown),
                    written: None,
                };
                sections.push((found, section));
            }
        }
        sections
    }

    /// Parses the value of a key with `read`, and reports an invalid one.
    pub(super) fn find<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&DeValue<'i>) -> Result<T, InvalidValue>,
    ) -> Option<Located<T>> {
        let (_, value) = self.entry(key)?;
        self.accept(key, value, read)
    }

    /// Sets `place` to the value of a key, if there is a valid one.
    pub(super) fn set<T>(
        &mut self,
        key: &'static str,
        place: &mut T,
        read: impl FnOnce(&DeValue<'i>) -> Result<T, InvalidValue>,
    ) {
        if let Some(found) = self.find(key, read) {
            *place = found.value;
        }
    }

    /// Parses the elements of an array of arrays with `read`, and reports each invalid element.
    pub(super) fn nested_lists<T>(
        &mut self,
        key: &'static str,
        read: impl Fn(&DeValue<'i>) -> Result<T, InvalidValue>,
    ) -> Vec<Vec<Located<T>>> {
        let Some((_, value)) = self.entry(key) else {
            return Vec::new();
        };
        let Some(outer) = self.list(key, value, NESTED) else {
            return Vec::new();
        };
        let inner = outer
            .iter()
            .filter_map(|inner| self.list(key, inner, "an array of names, e.g. [[\"cart\", \"checkout\"]]"));
        inner
            .map(|names| {
                names
                    .iter()
                    .filter_map(|name| self.accept(key, name, &read))
                    .collect()
            })
            .collect()
    }

    /// Parses the elements of an array with `read`, and reports each invalid element.
    pub(super) fn names<T>(
        &mut self,
        key: &'static str,
        read: impl Fn(&DeValue<'i>) -> Result<T, InvalidValue>,
    ) -> Vec<T> {
        let names = self.located_names(key, read).into_iter();
        names.map(|found| found.value).collect()
    }

    /// Like [`names`](Self::names), with the position of each element.
    pub(super) fn located_names<T>(
        &mut self,
        key: &'static str,
        read: impl Fn(&DeValue<'i>) -> Result<T, InvalidValue>,
    ) -> Vec<Located<T>> {
        let Some((_, value)) = self.entry(key) else {
            return Vec::new();
        };
        let names = self.list(key, value, "an array of names, e.g. [\"orders\", \"emails\"]");
        let names = names.unwrap_or_default().iter();
        names.filter_map(|name| self.accept(key, name, &read)).collect()
    }

    /// Parses the values of a table whose keys can be any text, and reports each invalid value.
    pub(super) fn entries<T>(
        &mut self,
        key: &'static str,
        read: impl Fn(&DeValue<'i>) -> Result<T, InvalidValue>,
    ) -> Vec<(Located<String>, T)> {
        let Some(section) = self.section(key) else {
            return Vec::new();
        };
        let entries = section.table.iter().filter_map(|(name, value)| {
            let found = section.accept(&quoted(name.get_ref()), value, &read)?;
            let name = Located {
                value: name.get_ref().to_string(),
                line: found.line,
                key: found.key,
                written: found.written,
            };
            Some((name, found.value))
        });
        entries.collect()
    }

    /// Returns true if the key exists, even if its value is invalid.
    pub(super) fn has(&self, key: &str) -> bool {
        self.table.iter().any(|(name, _)| name.get_ref() == key)
    }

    /// Reports a problem at the position of a value.
    pub(super) fn report_at<T>(&self, found: &Located<T>, reason: String) {
        self.document.report(Problem {
            key: found.key.clone(),
            value: found.written.clone(),
            ..Problem::new(found.line, reason)
        });
    }

    /// Reports each key that was not read.
    pub(super) fn report_unknown_keys(&self) {
        self.report_unknown_keys_with("");
    }

    /// Reports each key that was not read, with a hint after the list of known keys.
    pub(super) fn report_unknown_keys_with(&self, hint: &str) {
        for (key, value) in self.table.iter() {
            let is_section = self.has_named_sections && value.get_ref().is_table();
            if is_section || self.known_keys.contains(&key.get_ref().as_ref()) {
                continue;
            }
            let reason = format!("unknown key; known keys: {}{hint}", list_keys(&self.known_keys));
            let invalid = InvalidValue {
                nearest: suggest(key.get_ref(), self.known_keys.iter().copied()).map(str::to_owned),
                ..InvalidValue::from(reason)
            };
            self.report(&quoted(key.get_ref()), key.span(), value, invalid);
        }
    }

    fn entry(&mut self, key: &'static str) -> Option<(Range<usize>, &'r Spanned<DeValue<'i>>)> {
        self.known_keys.push(key);
        let (name, value) = self.table.iter().find(|(name, _)| name.get_ref() == key)?;
        Some((name.span(), value))
    }

    fn nested(
        &self,
        key: &str,
        at: Range<usize>,
        value: &'r Spanned<DeValue<'i>>,
    ) -> Option<Section<'r, 'i>> {
        let DeValue::Table(table) = value.get_ref() else {
            let invalid = InvalidValue::from(format!("expected a table, `[{}]`", self.full_key(key)));
            self.report(key, at, value, invalid);
            return None;
        };
        Some(Section {
            document: self.document,
            path: self.full_key(key),
            table,
            known_keys: Vec::new(),
            has_named_sections: false,
        })
    }

    fn list(
        &self,
        key: &str,
        value: &'r Spanned<DeValue<'i>>,
        expected: &str,
    ) -> Option<&'r [Spanned<DeValue<'i>>]> {
        let DeValue::Array(list) = value.get_ref() else {
            let invalid = InvalidValue::from(format!("expected {expected}"));
            self.report(key, value.span(), value, invalid);
            return None;
        };
        Some(list)
    }

    fn accept<T>(
        &self,
        key: &str,
        value: &Spanned<DeValue<'i>>,
        read: impl FnOnce(&DeValue<'i>) -> Result<T, InvalidValue>,
    ) -> Option<Located<T>> {
        match read(value.get_ref()) {
            Ok(parsed) => Some(Located {
                value: parsed,
                line: self.document.line(value.span().start),
                key: self.full_key(key),
                written: self.written(value),
            }),
            Err(invalid) => {
                self.report(key, value.span(), value, invalid);
                None
            }
        }
    }

    /// Reports an invalid value, or a key at the position `at`.
    fn report(&self, key: &str, at: Range<usize>, value: &Spanned<DeValue<'i>>, invalid: InvalidValue) {
        self.document.report(Problem {
            line: self.document.line(at.start),
            key: self.full_key(key),
            value: self.written(value).filter(|_| !invalid.is_secret),
            reason: invalid.reason,
            nearest: invalid.nearest,
        });
    }

    /// Returns a value as written, on one line, truncated, and without the password of a URL.
    fn written(&self, value: &Spanned<DeValue<'i>>) -> Option<String> {
        if value.get_ref().is_table() {
            return None;
        }
        let text = self.document.text().get(value.span())?;
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut text = hide_credentials(text);
        if let Some((cut, _)) = text.char_indices().nth(VALUE_CHARS_MAX) {
            text.truncate(cut);
            text.push('…');
        }
        Some(text)
    }

    fn full_key(&self, key: &str) -> String {
        if self.path.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.path)
        }
    }
}

/// Returns a reader for strings that `parse` accepts.
pub(super) fn text<'i, T>(
    parse: impl Fn(&str) -> Result<T, String>,
) -> impl Fn(&DeValue<'i>) -> Result<T, InvalidValue> {
    move |value| match value {
        DeValue::String(text) => parse(text).map_err(InvalidValue::from),
        other => Err(InvalidValue::from(format!(
            "expected a string in quotes, found {}",
            type_name(other)
        ))),
    }
}

/// Returns a reader whose errors do not contain the value.
pub(super) fn secret<'i, T>(
    read: impl Fn(&DeValue<'i>) -> Result<T, InvalidValue>,
) -> impl Fn(&DeValue<'i>) -> Result<T, InvalidValue> {
    move |value| {
        read(value).map_err(|invalid| InvalidValue {
            is_secret: true,
            ..invalid
        })
    }
}

/// Returns a reader for integers within a range.
pub(super) fn integer<'i, T>(range: RangeInclusive<T>) -> impl Fn(&DeValue<'i>) -> Result<T, InvalidValue>
where
    T: TryFrom<i64> + PartialOrd + Display,
{
    move |value| {
        let number = value
            .as_integer()
            .and_then(|number| i64::from_str_radix(number.as_str(), number.radix()).ok())
            .and_then(|number| T::try_from(number).ok());
        number.filter(|number| range.contains(number)).ok_or_else(|| {
            InvalidValue::from(format!(
                "expected a whole number, {} to {}",
                range.start(),
                range.end()
            ))
        })
    }
}

/// Reads `true` or `false`.
pub(super) fn boolean(value: &DeValue<'_>) -> Result<bool, InvalidValue> {
    let expected = || InvalidValue::from(format!("expected `true` or `false`, found {}", type_name(value)));
    value.as_bool().ok_or_else(expected)
}

/// Reads a fraction from 0 to 1 and returns it in millionths.
pub(super) fn fraction_ppm(value: &DeValue<'_>) -> Result<u32, InvalidValue> {
    let written = match value {
        DeValue::Integer(number) => Some(number.as_str()),
        DeValue::Float(number) => Some(number.as_str()),
        _ => None,
    };
    let fraction = written.and_then(|text| text.parse::<f64>().ok());
    let fraction = fraction.filter(|fraction| (0.0..=1.0).contains(fraction));
    fraction
        .map(|fraction| (fraction * 1e6).round() as u32)
        .ok_or_else(|| InvalidValue::from("expected a fraction from 0.0 to 1.0".to_owned()))
}

/// Returns a reader for a choice of strings.
pub(super) fn choice<'i, T: Copy>(
    words: &[(&'static str, T)],
) -> impl Fn(&DeValue<'i>) -> Result<T, InvalidValue> {
    move |value| {
        let allowed: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        let name = value.as_str().unwrap_or_default();
        let choice = words.iter().find(|(word, _)| *word == name);
        choice.map(|(_, value)| *value).ok_or_else(|| InvalidValue {
            reason: format!("expected {}", one_of(&allowed)),
            nearest: suggest(name, allowed.iter().copied()).map(str::to_owned),
            is_secret: false,
        })
    }
}

/// Describes the syntax error of a line. The TOML parser takes an unquoted word for a boolean, so its message needs a
/// hint.
fn syntax_error(message: &str, line: &str) -> String {
    let message = message.replace('\n', ", ");
    match lookalike(line) {
        Some(hint) => format!("not TOML: {hint}"),
        None if message.contains("boolean") => format!("not TOML: {message}; text goes in quotes"),
        None => format!("not TOML: {message}"),
    }
}

/// Replaces the part of a URL that can have a password or token.
fn hide_credentials(text: String) -> String {
    match text.split_once("://") {
        Some((scheme, rest)) if rest.contains(['@', '?']) => format!("{scheme}://…"),
        _ => text,
    }
}

fn type_name(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "an integer",
        DeValue::Float(_) => "a float",
        DeValue::Boolean(_) => "a boolean",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "an array",
        DeValue::Table(_) => "a table",
    }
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

fn list_keys(keys: &[&str]) -> String {
    keys.iter()
        .map(|key| format!("`{key}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

fn one_of(words: &[&str]) -> String {
    words
        .iter()
        .map(|word| format!("\"{word}\""))
        .collect::<Vec<_>>()
        .join(" or ")
}
