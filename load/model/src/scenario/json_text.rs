//! Finds the strings and numbers of JSON text without building a tree. So the text around them can stay as it is.

use std::borrow::Cow;
use std::collections::HashMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::secrets::{is_labelled_field, is_secret_label, is_secret_name};

/// Deepest nesting that is read, as in `serde_json`.
const DEPTH_MAX: usize = 128;

/// An object or an array around a value.
#[derive(Debug)]
pub(crate) struct Level<'t> {
    /// Name of the current field. An array has the name of its own field.
    pub(crate) name: Cow<'t, str>,
    /// Position in an array.
    pub(crate) index: Option<usize>,
    /// True if this name or one around it says that its values are secret.
    pub(crate) is_secret: bool,
    /// The secret name that another field of the object gives to the current one.
    pub(crate) label: Option<Cow<'t, str>>,
    /// Offset of the opening bracket.
    start: usize,
}

/// The secret names in objects such as `{"name": "password", "value": "…"}`, by the offset of the object.
type Labels<'t> = HashMap<usize, Cow<'t, str>>;

/// Calls `visit` with the levels, the offset and the text of each string and number, except the names of fields. The
/// levels have no labels.
pub(crate) fn for_each_scalar<'t>(json: &'t str, visit: impl FnMut(&[Level<'t>], usize, &'t str)) {
    walk(json, &Labels::new(), visit);
}

/// The same with labels, which makes the values with a secret label secret too. It reads the text twice.
pub(crate) fn for_each_labelled_scalar<'t>(json: &'t str, visit: impl FnMut(&[Level<'t>], usize, &'t str)) {
    // A label can follow its value.
    let mut labels = Labels::new();
    for_each_scalar(json, |levels, _, scalar| {
        let text = unquoted(scalar);
        if let Some(level) = levels.last().filter(|level| is_secret_label(&level.name, &text)) {
            labels.insert(level.start, text);
        }
    });

    walk(json, &labels, visit);
}

fn walk<'t>(json: &'t str, labels: &Labels<'t>, mut visit: impl FnMut(&[Level<'t>], usize, &'t str)) {
    let mut levels: Vec<Level<'t>> = Vec::new();
    let mut at = 0;
    while let Some(&first) = json.as_bytes().get(at)
        && levels.len() <= DEPTH_MAX
    {
        match (first, levels.last_mut()) {
            (b'[' | b'{', outer) => {
                let is_secret = outer.as_ref().is_some_and(|outer| outer.is_secret);
                let name = outer.map(|outer| outer.name.clone()).unwrap_or_default();
                let index = (first == b'[').then_some(0);
                levels.push(Level {
                    name,
                    index,
                    is_secret,
                    label: None,
                    start: at,
                });
            }
            (b']' | b'}', _) => drop(levels.pop()),
            (b',', Some(level)) => level.index = level.index.map(|index| index + 1),
            (b'"' | b'-' | b'0'..=b'9', _) => {
                let mut parser = serde_json::Deserializer::from_str(&json[at..]);
                let Ok(scalar) = <&RawValue>::deserialize(&mut parser).map(RawValue::get) else {
                    return;
                };
                match levels.as_mut_slice() {
                    [outer @ .., level] if json[at + scalar.len()..].trim_start().starts_with(':') => {
                        level.name = unquoted(scalar);
                        level.label = labels
                            .get(&level.start)
                            .filter(|_| is_labelled_field(&level.name))
                            .cloned();
                        level.is_secret = outer.last().is_some_and(|outer| outer.is_secret)
                            || level.label.is_some()
                            || is_secret_name(&level.name);
                    }
                    _ => visit(&levels, at, scalar),
                }
                at += scalar.len() - 1;
            }
            _ => {}
        }
        at += 1;
    }
}

/// Returns the content of a string, or the digits of a number.
pub(crate) fn unquoted(scalar: &str) -> Cow<'_, str> {
    if scalar.contains('\\') {
        return serde_json::from_str(scalar).unwrap_or_default();
    }
    scalar.trim_matches('"').into()
}
