//! Read-only folders, which are custom sections of a component.
//!
//! The hash of a version covers them, so they are uploaded, rolled back and sent to other machines with its code. Each
//! folder is one section named [`SECTION`], in the wire encoding: the format's number, the path at which the guest sees
//! it, and a list of relative paths with the content of a file, or none for a folder. A section replaces an earlier one
//! with the same path. There are no links and no times, so the same files always give the same version.
//!
//! Sections are foreign input. `pack.rs` writes them, and `unpacked.rs` stores their files beside the compiled code.

mod pack;
pub(crate) mod unpacked;

use std::collections::BTreeMap;
use std::error::Error;

use cleave_protocol::value::Reader;
use cleave_protocol::{InvalidInput, invalid};
use wasmparser::BinaryReader;

pub use pack::{FolderSources, add_folders};

const SECTION: &str = "cleave:folder";
const FORMAT: u8 = 1;
/// The maximum number of folders of a component. Each is an open file of each instance.
const FOLDERS_MAX: usize = 16;
/// The maximum number of files and folders in one of them.
const ENTRIES_MAX: usize = 50_000;
/// The maximum length of a path in bytes.
const PATH_BYTES_MAX: usize = 1_024;

/// The files of a folder by their relative paths. Folders have no content, and precede what they contain.
type Entries<'c> = Vec<(&'c str, Option<&'c [u8]>)>;

/// The folders of a component.
pub(crate) struct Sections<'c> {
    folders: BTreeMap<&'c str, Entries<'c>>,
    /// The other sections.
    code: Vec<&'c [u8]>,
}

impl<'c> Sections<'c> {
    /// Returns the folders of a component, or `None` if it has none.
    pub(crate) fn parse(component: &'c [u8]) -> Result<Option<Self>, Box<dyn Error + Send + Sync>> {
        let mut folders = BTreeMap::new();
        let mut code = Vec::new();
        let mut reader = BinaryReader::new(component, 0);
        reader.read_bytes(8)?;
        while !reader.eof() {
            let start = reader.current_position();
            let is_custom = reader.read_u8()? == 0;
            let mut section = reader.read_reader()?;
            if is_custom && section.read_unlimited_string()? == SECTION {
                let (path, entries) = parse_folder(section.read_bytes(section.bytes_remaining())?)?;
                folders.insert(path, entries);
            } else {
                code.extend(component.get(start..reader.current_position()));
            }
            if folders.len() > FOLDERS_MAX {
                return Err(format!("there are more than {FOLDERS_MAX}").into());
            }
        }
        Ok((!folders.is_empty()).then_some(Self { folders, code }))
    }

    /// Returns a hash that is the same for components that differ only in their folders.
    fn code_hash(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        for section in &self.code {
            hasher.update(section);
        }
        hasher.finalize().to_hex().to_string()
    }
}

fn parse_folder(section: &[u8]) -> Result<(&str, Entries<'_>), Box<dyn Error + Send + Sync>> {
    let mut reader = Reader::new(section);
    if reader.byte()? != FORMAT {
        return Err("a newer version of Cleave has added them".into());
    }
    let path = reader.str()?;
    check_guest_path(path)?;
    let count: usize = reader.unsigned()?;
    if count > ENTRIES_MAX {
        return Err(format!("`{path}` has more than {ENTRIES_MAX} files and folders").into());
    }
    let mut entries = Vec::new();
    for _ in 0..count {
        let name = reader.str()?;
        if !is_relative_path(name) {
            return Err(format!("`{path}` has a file with an invalid path").into());
        }
        entries.push((name, reader.option(Reader::bytes)?));
    }
    reader.finish()?;
    Ok((path, entries))
}

/// Checks the path at which a guest sees a folder.
pub fn check_guest_path(path: &str) -> Result<(), InvalidInput> {
    if path == "/" || path.strip_prefix('/').is_some_and(is_relative_path) {
        return Ok(());
    }
    Err(invalid!(
        "not a path for a folder; write one like \"/app\", with `/` at the start and not at the end"
    ))
}

/// Returns true for a path that stays in its folder and can be printed.
fn is_relative_path(path: &str) -> bool {
    path.len() <= PATH_BYTES_MAX
        && !path.contains(char::is_control)
        && path.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

/// Parses any bytes as a folder. Panics if a path leaves it.
#[cfg(any(test, feature = "fuzzing"))]
pub fn check_input(bytes: &[u8]) {
    use std::path::{Component, Path};

    let _ = Sections::parse(bytes);
    for (name, _) in parse_folder(bytes)
        .map(|(_, entries)| entries)
        .unwrap_or_default()
    {
        let mut parts = Path::new(name).components();
        assert!(parts.all(|part| matches!(part, Component::Normal(_))), "{name}");
    }
}

#[cfg(test)]
mod tests;
