//! `Addition`: the change of a project's `cleave.toml` that adds a handler.
//!
//! The sections of the handler are appended, so comments and the order of the file stay as they are.

use std::fs;
use std::path::Path;

use cleave_common::command_error::{Error, failed, usage};
use cleave_common::output_file::write_file;
use cleave_config::{Config, Dev};
use cleave_protocol::HandlerName;

use crate::{CONFIG, Project, Say, schema_file};

/// A checked change that is not written yet.
pub struct Addition {
    /// The text of the file before. `None` for a new project.
    before: Option<String>,
    appended: String,
}

/// Returns the project in the current directory, if the handler can be added to it. An empty directory has none yet.
pub fn open_project(name: &HandlerName) -> Result<Option<Project>, Error> {
    if Dev::KEYS.contains(&name.as_str()) {
        return Err(usage!(
            "`{name}` is a key of `[dev]`, so there can be no section `[dev.{name}]`; choose another name"
        ));
    }
    let is_hidden = |entry: fs::DirEntry| entry.file_name().as_encoded_bytes().starts_with(b".");
    if fs::read_dir(".").is_ok_and(|entries| entries.flatten().all(is_hidden)) {
        return Ok(None);
    }
    let project = Project::load(Path::new(CONFIG))?;
    match project.find(name) {
        Some(_) => Err(failed!(
            "the project already has a handler `{name}`; choose another name"
        )),
        None => Ok(Some(project)),
    }
}

impl Addition {
    /// Checks that the configuration of the project is valid with the sections.
    pub fn new(project: Option<&Project>, sections: &str) -> Result<Self, Error> {
        let before = project.map(Project::text).transpose()?;
        let text = before.as_deref().unwrap_or_default();
        let separator = match text.chars().next_back() {
            None => "",
            Some('\n') => "\n",
            Some(_) => "\n\n",
        };
        let mut appended = format!("{separator}{sections}");
        if text.contains("\r\n") {
            appended = appended.replace('\n', "\r\n");
        }
        if let Err(problems) = Config::parse(&format!("{text}{appended}")) {
            let reason = problems.first().map_or("", |problem| problem.reason.as_str());
            return Err(failed!(
                "`{CONFIG}` would be invalid ({reason}); change it so that these sections can follow at its end:\n\n{sections}"
            ));
        }
        Ok(Self { before, appended })
    }

    pub fn write(&self, say: Say) -> Result<(), Error> {
        let config = Path::new(CONFIG);
        let mut content = schema_file::DIRECTIVE.as_bytes().to_vec();
        if let Some(text) = &self.before {
            // A file in UTF-8 keeps its byte-order mark, which the text lacks.
            content = fs::read(config).map_err(Error::writing(config))?;
            if !content.ends_with(text.as_bytes()) {
                say(&format!("`{CONFIG}` is now in UTF-8"));
                content = text.as_bytes().to_vec();
            }
        }
        content.extend_from_slice(self.appended.as_bytes());
        write_file(config, content)?;
        schema_file::write(Path::new("."))?;

        let ignored = Path::new(".gitignore");
        if self.before.is_none() && !ignored.exists() {
            write_file(ignored, "/.cleave/\n/data/\n")?;
        }
        Ok(())
    }
}
