//! `Json`: one value in a valid JSON text. Only the part that is asked for is parsed, because a tree of all values can be
//! a hundred times as large as their text.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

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

    pub(super) fn as_object(self) -> Option<Object<'j>> {
        self.text().starts_with('{').then(|| self.parse())?
    }

    /// Returns the only entry of an object.
    pub(super) fn as_entry(self) -> Option<(String, Self)> {
        self.as_object().filter(|object| object.len() == 1)?.pop_first()
    }

    pub(super) fn as_array(self) -> Option<impl Iterator<Item = Self> + Clone> {
        let mut rest = self.text().strip_prefix('[')?;
        Some(std::iter::from_fn(move || {
            let element = Self::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok()?;
            // A comma or the closing bracket follows.
            rest = rest
                .trim_start()
                .strip_prefix(element.text())?
                .trim_start()
                .get(1..)?;
            Some(element)
        }))
    }
}
