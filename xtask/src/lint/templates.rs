//! Prepares the templates of `cleave new` for linters: replaces placeholders, and puts projects together.
//!
//! It does not run `cleave new`, so the lints need no build of the server. `cargo xtask languages` tests the real projects.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use wit_component::WitPrinter;
use wit_parser::Resolve;

use super::sources::Sources;
use crate::project::{Project, write_if_changed};

pub const FOLDER: &str = "server/templates/";

/// The version of WASI in `handlers/wit`.
pub const WASI_VERSION: &str = "0.2.12";

const PLACEHOLDERS: [(&str, &str); 9] = [
    ("{{name}}", "greeter"),
    ("{{snake}}", "greeter"),
    ("{{go_package}}", "greeting"),
    ("{{wasi_version}}", WASI_VERSION),
    ("{{dev_section}}", "[dev]"),
    ("{{rust_async}}", ""),
    ("{{rust_workspace}}", ""),
    ("{{settings}}", ""),
    ("{{wit_imports}}", ""),
];

/// The folders of each project of a language. Files of a later one replace those of an earlier one.
const PROJECTS: [(&str, &[&str]); 4] = [
    ("function", &["shared", "function"]),
    ("websocket", &["shared", "function", "websocket"]),
    ("http", &["shared", "http"]),
    ("app", &["shared", "http", "app/web"]),
];

/// Returns the text of a template without its placeholders, or `None` if the file needs no change.
pub fn render(name: &str, content: &[u8]) -> Option<String> {
    let text = str::from_utf8(content)
        .ok()
        .filter(|_| name.starts_with(FOLDER))?;
    let rendered = PLACEHOLDERS
        .iter()
        .fold(text.to_owned(), |text, (key, value)| text.replace(key, value));
    (rendered != text).then_some(rendered)
}

/// Writes the projects of a language, and returns their folders.
pub fn write_projects(sources: &Sources, language: &str) -> Result<Vec<PathBuf>> {
    let mut folders = Vec::new();
    for (name, layers) in PROJECTS {
        let folder = sources.scratch.join(language).join(name);
        for layer in layers {
            let prefix = format!("{FOLDER}{language}/{layer}/");
            for source in sources.all() {
                if let Some(path) = source.name.strip_prefix(&prefix) {
                    write_if_changed(&folder.join(path), source.text()?.as_bytes())?;
                }
            }
        }
        folders.push(folder);
    }
    Ok(folders)
}

/// Writes the world with the interfaces of all templates into one file, with its dependencies. Returns the path.
pub fn write_world(project: &Project, sources: &Sources) -> Result<PathBuf> {
    let mut resolve = Resolve::new();
    resolve.push_path(project.root.join("handlers/wit"))?;
    resolve.push_path(sources.scratch.join(FOLDER).join("function/wit"))?;
    let (main, _) = resolve.push_path(project.root.join("xtask/lint/templates.wit"))?;

    let packages = resolve.packages.iter().map(|(id, _)| id);
    let dependencies: Vec<_> = packages.filter(|id| *id != main).collect();
    let mut printer = WitPrinter::default();
    printer.print(&resolve, main, &dependencies)?;

    let path = sources.scratch.join("templates.wit");
    fs::write(&path, printer.output.to_string()).context("write the world of the templates")?;
    Ok(path)
}
