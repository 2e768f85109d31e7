//! `Sources`: the files that git lists, each with its kind. A file of an unknown kind is an error.
//!
//! New files count unless git ignores them, so a fault shows before the commit.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::templates;
use crate::command;
use crate::project::{Project, empty_folder, write_if_changed};

/// What decides the checks of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    C,
    Go,
    JavaScript,
    Lua,
    Makefile,
    Protobuf,
    Python,
    Rust,
    Shell,
    Sql,
    Toml,
    TypeScript,
    Wat,
    /// CSS, HTML and JSON.
    Web,
    Wit,
    Yaml,
    /// No source code: texts, pictures, generated files, and plain settings.
    Data,
}

impl Kind {
    fn of(path: &str, content: &[u8]) -> Option<Self> {
        let name = path.rsplit('/').next()?.trim_end_matches(".template");
        Some(match name.rsplit('.').next()? {
            "c" | "h" => Self::C,
            "go" => Self::Go,
            "js" | "cjs" | "mjs" => Self::JavaScript,
            "lua" => Self::Lua,
            "Makefile" => Self::Makefile,
            "proto" => Self::Protobuf,
            "py" => Self::Python,
            "rs" => Self::Rust,
            "sh" => Self::Shell,
            "sql" => Self::Sql,
            "toml" => Self::Toml,
            "ts" => Self::TypeScript,
            "wat" => Self::Wat,
            "css" | "html" | "json" => Self::Web,
            "wit" => Self::Wit,
            "yaml" | "yml" => Self::Yaml,
            "md" | "txt" | "copyright" | "Debian" => Self::Data,
            "png" | "svg" | "webp" | "woff2" => Self::Data,
            "br" | "gz" | "ld" | "lock" | "snap" => Self::Data,
            "cfg" | "ini" | "mod" | "service" | "gitattributes" | "gitignore" | "dot-gitignore" => Self::Data,
            _ if name.starts_with("LICENSE-") => Self::Data,
            _ if content.starts_with(b"#!/bin/sh\n") => Self::Shell,
            _ if content.starts_with(b"#!/usr/bin/env bash\n") => Self::Shell,
            _ => return None,
        })
    }
}

pub struct Source {
    /// Path from the root of the repository.
    pub name: String,
    /// The file that linters read. For a template with placeholders, it is a copy in which they are replaced.
    pub path: PathBuf,
    kind: Kind,
}

pub struct Sources {
    files: Vec<Source>,
    /// Folder for the files that the lints generate.
    pub scratch: PathBuf,
}

impl Sources {
    pub fn list(project: &Project) -> Result<Self> {
        let mut git = command::program("git");
        git.current_dir(&project.root);
        git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
        let listed = command::capture_stdout(&mut git)?;

        let scratch = project.target.join("lint");
        empty_folder(&scratch)?;

        let mut files = Vec::new();
        let mut unknown = Vec::new();
        for name in listed.split_terminator('\0') {
            let mut path = project.root.join(name);
            // Git also lists deleted files, and links to folders.
            if !path.is_file() {
                continue;
            }

            let content = fs::read(&path).with_context(|| format!("read {name}"))?;
            let Some(kind) = Kind::of(name, &content) else {
                unknown.push(name);
                continue;
            };
            if let Some(rendered) = templates::render(name, &content) {
                path = scratch.join(name);
                write_if_changed(&path, rendered.as_bytes())?;
            }
            let name = name.to_owned();
            files.push(Source { name, path, kind });
        }

        ensure!(
            unknown.is_empty(),
            "no lint checks these files: {}; add their kind to xtask/src/lint/sources.rs, and a check for it",
            unknown.join(", ")
        );
        Ok(Self { files, scratch })
    }

    pub fn all(&self) -> impl Iterator<Item = &Source> {
        self.files.iter()
    }

    pub fn of(&self, kind: Kind) -> impl Iterator<Item = &Source> {
        self.all().filter(move |source| source.kind == kind)
    }

    pub fn paths(&self, kind: Kind) -> impl Iterator<Item = &PathBuf> {
        self.of(kind).map(|source| &source.path)
    }
}

impl Source {
    pub fn text(&self) -> Result<String> {
        fs::read_to_string(&self.path).with_context(|| format!("read {}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_follows_from_the_name_or_the_first_line() {
        assert_eq!(Kind::of("a.b/Cargo.toml.template", b""), Some(Kind::Toml));
        assert_eq!(Kind::of("a.b/Makefile", b""), Some(Kind::Makefile));
        assert_eq!(Kind::of("debian/prerm", b"#!/bin/sh\n"), Some(Kind::Shell));
        assert_eq!(Kind::of("tool", b"#!/usr/bin/perl\n"), None);
        assert_eq!(Kind::of("tool.rb", b""), None);
    }
}
