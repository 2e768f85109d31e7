//! Completes the lines that the tracers have written, with what is known only after the recording.
//!
//! The tracers write their JSON in one fixed form. So these changes need not parse a line.

use std::collections::BTreeMap;

use cleave_load_predict::systems::{FileModules, table_attributes};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A statement that is too long for its spans, without its values.
#[derive(Serialize, Deserialize)]
pub struct LongStatement {
    pub id: String,
    pub system: String,
    pub text: String,
}

/// The attributes with the tables of each long statement, by its id.
pub(crate) struct StatementTables<'s>(BTreeMap<&'s str, String>);

impl<'s> StatementTables<'s> {
    pub(crate) fn new(statements: impl Iterator<Item = &'s LongStatement>) -> Self {
        let entries = statements.map(|LongStatement { id, system, text }| {
            let tables = table_attributes(text, system).map(|(key, tables)| attribute(key, &tables));
            (id.as_str(), tables.concat())
        });
        Self(entries.collect())
    }

    pub(crate) fn add_to(&self, line: &str) -> String {
        const KEY: &str = "record.statement";
        replace(line, KEY, |id, _| Some(attribute(KEY, id) + self.0.get(id)?))
    }
}

/// Gives the spans the modules of their files, for readers that lack the summary.
pub(crate) fn with_modules(line: &str, modules: &FileModules) -> String {
    let rename = |line: &str, key: &str, file_key: &str| {
        replace(line, key, |_, following| {
            let (file, _) = value(following.strip_prefix(&start(file_key))?)?;
            Some(
                modules
                    .module_of(file)
                    .map(|module| attribute(key, module))
                    .unwrap_or_default(),
            )
        })
    };
    rename(
        &rename(line, "module", "code.file.path"),
        "record.module",
        "record.file",
    )
}

/// Returns an attribute as JSON, with a comma after it.
pub(crate) fn attribute(key: &str, text: &str) -> String {
    format!("{}{}}}}},", start(key), json!(text))
}

fn start(key: &str) -> String {
    format!(r#"{{"key":{},"value":{{"stringValue":"#, json!(key))
}

/// Reads the rest of an attribute that another one follows. Returns its value, and what follows.
fn value(text: &str) -> Option<(String, &str)> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<String>();
    let value = values.next()?.ok()?;
    Some((value, text.get(values.byte_offset()..)?.strip_prefix("}},")?))
}

/// Replaces each attribute with this key for which `new` has a text. It gets the value, and what follows.
fn replace(line: &str, key: &str, new: impl Fn(&str, &str) -> Option<String>) -> String {
    let start = start(key);
    let mut pieces = line.split(&start);
    let mut replaced = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match value(piece).and_then(|(value, following)| Some((new(&value, following)?, following))) {
            Some((new, following)) => replaced.extend([&new, following]),
            None => replaced.extend([&start, piece]),
        }
    }
    replaced
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::advice::SourceModule;

    use super::*;

    #[test]
    fn spans_get_the_modules_of_their_files() {
        let modules = FileModules::new(&[SourceModule {
            name: "cart".to_owned(),
            paths: vec!["routes/\"cart\".py".to_owned()],
            ..SourceModule::default()
        }]);
        let [cart, other] = ["routes/\"cart\".py", "other.py"].map(|file| attribute("code.file.path", file));
        let [old, new] = ["routes", "cart"].map(|name| attribute("module", name));

        let line = format!("[{old}{cart}1],[{old}{other}2],[{old}3]");
        assert_eq!(
            with_modules(&line, &modules),
            format!("[{new}{cart}1],[{other}2],[{old}3]")
        );
    }
}
