//! `Json`: one value in a valid JSON text. Only the part that is asked for is parsed, because a tree of all values can be
//! a hundred times as large as their text.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

/// Maximum number of fields of a record in a component.
const FIELDS_MAX: usize = 10_000;

#[derive(Clone, Copy, Deserialize)]
pub(super) struct Json<'j>(#[serde(borrow)] pub(super) &'j RawValue);

pub(super) type Object<'j> = BTreeMap<String, Json<'j>>;

impl<'j> Json<'j> {
    pub(super) fn text(self) -> &'j str {
        self.0.get()
    }

    pub(super) fn is_null(self) -> bool {
        self.text() == "null"
    }

    pub(super) fn parse<T: Deserialize<'j>>(self) -> Option<T> {
        serde_json::from_str(self.text()).ok()
    }

    pub(super) fn as_str(self) -> Option<Cow<'j, str>> {
        let written = self.text().strip_prefix('"')?.strip_suffix('"')?;
        if written.contains('\\') { self.parse() } else { Some(written.into()) }
    }

    /// Returns `None` also for an object with more entries than a record can have.
    pub(super) fn as_object(self) -> Option<Object<'j>> {
        let mut parts = self.parts('{')?;
        let mut object = Object::new();
        for _ in 0..=FIELDS_MAX {
            let Some(name) = parts.next() else {
                return Some(object);
            };
            object.insert(name.parse()?, parts.next()?);
        }
        None
    }

    /// Returns the only entry of an object.
    pub(super) fn as_entry(self) -> Option<(String, Self)> {
        self.as_object().filter(|object| object.len() == 1)?.pop_first()
    }

    pub(super) fn as_array(self) -> Option<impl Iterator<Item = Self> + Clone> {
        self.parts('[')
    }

    /// Returns the elements of an array, or the names and values of an object in turns.
    fn parts(self, bracket: char) -> Option<impl Iterator<Item = Self> + Clone> {
        let mut rest = self.text().strip_prefix(bracket)?;
        Some(std::iter::from_fn(move || {
            let element = Self::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok()?;
            // A comma, a colon or the closing bracket follows.
            rest = rest
                .trim_start()
                .strip_prefix(element.text())?
                .trim_start()
                .get(1..)?;
            Some(element)
        }))
    }
}
