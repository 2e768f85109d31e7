//! Creates a project from templates, or adds a handler to one.
//!
//! A project consists of plain files: code, a test, WIT and a `cleave.toml` for `cleave dev`. It needs no file of this
//! repository. Existing files are never overwritten.

pub mod addition;
pub mod application;
pub mod language;
mod names;
pub mod scaffold;
mod templates;

use std::fs;
use std::io;
use std::path::Path;

use anyhow::ensure;
use cleave_common::command_error::{Error, failed};
use cleave_common::output_file::write_with_folders;
use cleave_protocol::HandlerName;

use crate::{CONFIG, schema_file};

/// Writes the files into a directory that must be new or empty.
pub fn write(directory: &Path, files: &[(String, String)]) -> Result<(), Error> {
    ensure_free(directory)?;
    write_files(directory, files)
}

fn ensure_free(directory: &Path) -> Result<(), Error> {
    let is_free = match fs::read_dir(directory) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    if !is_free {
        return Err(failed!(
            "`{}` already exists; choose another name, or delete it",
            directory.display()
        ));
    }
    Ok(())
}

fn write_files(directory: &Path, files: &[(String, String)]) -> Result<(), Error> {
    for (path, text) in files {
        write_with_folders(&directory.join(path), text)
            .map_err(|error| failed!("{error}; run the command in a directory that you can write"))?;
    }
    if files.iter().any(|(path, _)| path == CONFIG) {
        schema_file::write(directory)?;
    }
    Ok(())
}

/// Validates the name of a project. It is also the name of a WIT package and part of names in the code.
pub fn project_name(text: &str) -> anyhow::Result<HandlerName> {
    let name = HandlerName::parse(text)?;
    ensure!(
        !name.is_reserved(),
        "Cleave uses this name itself; choose another one"
    );
    ensure!(
        !names::is_keyword(text),
        "this is a keyword of WIT or Rust; choose another name"
    );
    let is_word = |word: &str| word.starts_with(|c: char| c.is_ascii_lowercase());
    ensure!(
        text.split('-').all(is_word),
        "each word between `-` must start with a letter"
    );
    Ok(name)
}

#[cfg(test)]
mod tests;
