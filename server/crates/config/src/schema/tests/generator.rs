//! Generates the schema by giving the reader values of each type at each key.
//!
//! The reader has no list of its keys, but its problems name the known keys, the choices and the ranges. So a key is
//! declared only where it is read.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::Config;
use crate::tests::example_with_everything;

/// Stands for the names that users choose, as in `[handler.NAME]`.
const NAME: &str = "any-name";

/// A value of a type that no key has, so its problem is that of a wrong type.
const TIME: &str = "00:00:00";

/// Values of each type. A second one is for keys that report a wrong value like a wrong type.
const SAMPLES: [(&str, &[&str]); 5] = [
    ("string", &["'a'", "'1/s'"]),
    ("boolean", &["true"]),
    ("number", &["0.5"]),
    ("array", &["[]", "['a']"]),
    ("object", &["{ a = 1 }"]),
];

pub(super) fn generate() -> Value {
    let mut schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "cleave.toml",
        "type": "object",
    });
    add_keys(&mut schema, &Place::default(), &documentation());

    // `[dev.files]` is also the build of a handler with this name, if it has the key `build`.
    let dev = &mut schema["properties"]["dev"];
    let mut build = dev["additionalProperties"].clone();
    build["required"] = json!(["build"]);
    let folders = dev["properties"]["files"].take();
    dev["properties"]["files"] = json!({ "description": folders["description"], "anyOf": [folders, build] });
    schema
}

/// The place of a value in a file.
#[derive(Default)]
struct Place {
    /// Dotted key, or nothing for the root table.
    key: String,
    /// Number of arrays around the value.
    depth: usize,
}

impl Place {
    fn child(&self, key: &str) -> Self {
        Self {
            key: format!("{}.{key}", self.key).trim_start_matches('.').to_owned(),
            depth: 0,
        }
    }

    fn element(&self) -> Self {
        Self {
            key: self.key.clone(),
            depth: self.depth + 1,
        }
    }

    /// Returns the reason why the reader refuses a value here, without the type that it has found.
    fn problem(&self, value: &str) -> Option<String> {
        let (open, close) = ("[".repeat(self.depth), "]".repeat(self.depth));
        let problems = Config::parse(&format!("{} = {open}{value}{close}", self.key)).err()?;
        let problem = problems.iter().find(|problem| problem.key == self.key)?;
        problem.reason.split(", found ").next().map(str::to_owned)
    }

    fn accepts_type_of(&self, value: &str) -> bool {
        let Some(reason) = self.problem(value) else {
            return true;
        };
        let is_unread_table = value.starts_with('{') && self.child(NAME).problem(TIME).is_none();
        // For a string, such a problem is about its format.
        let is_unexpected = !value.starts_with('\'') && reason.starts_with("expected ");
        !(is_unexpected || is_unread_table || Some(reason) == self.problem(TIME))
    }
}

fn schema_at(place: &Place, documentation: &Documentation) -> Value {
    let Some(reason) = place.problem(TIME) else {
        return true.into();
    };
    if let Some(range) = reason.strip_prefix("expected a whole number, ") {
        let bounds: Vec<i64> = range
            .split(" to ")
            .map(|bound| bound.parse().expect("a number"))
            .collect();
        return json!({ "type": "integer", "minimum": bounds[0], "maximum": bounds[1] });
    }
    if reason.starts_with("expected \"") {
        let words: Vec<&str> = reason.split('"').skip(1).step_by(2).collect();
        return json!({ "type": "string", "enum": words });
    }

    let types: Vec<&str> = SAMPLES
        .iter()
        .filter(|(_, values)| values.iter().any(|value| place.accepts_type_of(value)))
        .map(|(name, _)| *name)
        .collect();
    let mut schema = match types[..] {
        [] => return false.into(),
        [only] => json!({ "type": only }),
        _ => json!({ "type": types }),
    };
    if types.contains(&"array") {
        schema["items"] = schema_at(&place.element(), documentation);
    }
    if types.contains(&"object") {
        add_keys(&mut schema, place, documentation);
    }
    schema
}

fn add_keys(schema: &mut Value, table: &Place, documentation: &Documentation) {
    let other = table.child(NAME);
    schema["additionalProperties"] = schema_at(&other, documentation);

    let reason = other.problem(TIME).unwrap_or_default();
    let known = reason
        .strip_prefix("unknown key; known keys: ")
        .unwrap_or_default();
    // A hint can follow the list.
    let known = known.split_once("; ").map_or(known, |(keys, _)| keys);
    for key in known.split('`').skip(1).step_by(2) {
        let place = table.child(key);
        let mut property = schema_at(&place, documentation);
        assert!(property.is_object(), "add a value of `{}` to SAMPLES", place.key);

        if let Some(description) = description(&place.key, documentation) {
            property["description"] = description.into();
        }
        schema["properties"][key] = property;
    }
}

/// The comments of the example, by dotted key.
type Documentation = BTreeMap<String, String>;

/// Returns the comment of a key. The example describes named sections with their kind, the keys of `[dev.NAME]` in
/// `[dev]`, and those of an inline table with that table.
fn description<'d>(key: &str, documentation: &'d Documentation) -> Option<&'d str> {
    let key = key.replace(&format!("dev.{NAME}."), "dev.");
    let text = documentation.get(&key);
    let text = text.or_else(|| documentation.get(&format!("{key}.{NAME}")));
    text.map(String::as_str)
        .or_else(|| description(key.rsplit_once('.')?.0, documentation))
}

fn documentation() -> Documentation {
    let mut documentation = Documentation::new();
    let mut section = String::new();
    // Keys that follow each other share their comment.
    let mut comment = Vec::new();
    let mut is_complete = false;
    let example = example_with_everything();
    for line in example.lines() {
        if line.is_empty() || line.starts_with('#') && is_complete {
            comment.clear();
        }
        is_complete = !line.starts_with('#');

        if let Some(text) = line.strip_prefix('#') {
            comment.push(text.trim());
        } else if let Some(header) = line.strip_prefix('[') {
            section = match header.split_once('.') {
                Some((kind, _)) => format!("{kind}.{NAME}"),
                None => header.trim_end_matches(']').to_owned(),
            };
            let text = std::mem::take(&mut comment).join("\n");
            documentation.entry(section.clone()).or_insert(text);
        } else if let Some((key, _)) = line.split_once(" = ") {
            let text = format!("{}\n\n{line}", comment.join("\n"));
            documentation.entry(format!("{section}.{key}")).or_insert(text);
        }
    }
    documentation.retain(|_, text| !text.is_empty());
    documentation
}
