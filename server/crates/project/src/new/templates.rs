//! `Templates`: the embedded templates, with the values for their placeholders.
//!
//! A placeholder is `{{name}}`. If it is alone on its line, a value with several lines keeps the indentation, and an
//! empty value removes the line. Paths can contain placeholders too.

use std::collections::BTreeMap;

use cleave_embedded as embedded;

pub struct Templates {
    values: Vec<(&'static str, String)>,
}

impl Templates {
    pub fn new(values: Vec<(&'static str, String)>) -> Self {
        Self { values }
    }

    /// Renders the files in the folders. Those of a later folder replace earlier ones with the same path.
    pub fn files(&self, folders: &[String]) -> BTreeMap<String, String> {
        let mut files = BTreeMap::new();
        for folder in folders {
            files.extend(embedded::templates().iter().filter_map(|file| {
                let path = file.path.strip_prefix(folder.as_str())?;
                // Names that cargo or git would treat specially in this repository are stored under others.
                let path = path
                    .strip_suffix(".template")
                    .unwrap_or(path)
                    .replace("dot-", ".");
                Some((self.render(&path), self.render(file.text())))
            }));
        }
        files
    }

    fn render(&self, text: &str) -> String {
        let mut rendered = String::with_capacity(text.len());
        for line in text.split_inclusive('\n') {
            let alone = self
                .values
                .iter()
                .find(|(key, _)| line.trim() == placeholder(key));
            if let Some((_, value)) = alone {
                let indentation = &line[..line.len() - line.trim_start().len()];
                for value in value.lines() {
                    let line = format!("{indentation}{value}");
                    rendered.push_str(line.trim_end());
                    rendered.push('\n');
                }
                continue;
            }
            let replaced = self.values.iter().fold(line.to_owned(), |line, (key, value)| {
                line.replace(&placeholder(key), value)
            });
            rendered.push_str(&replaced);
        }
        rendered
    }
}

fn placeholder(key: &str) -> String {
    format!("{{{{{key}}}}}")
}
