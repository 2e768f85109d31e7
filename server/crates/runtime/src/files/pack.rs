//! Adds folders of this machine to a component.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use cleave_call::rejection::{FILE_BYTES_MAX, Rejection};
use cleave_protocol::limits::format_size;
use cleave_protocol::value::{put_bytes, put_leb, put_option, put_str};
use cleave_protocol::{InvalidInput, invalid};
use walkdir::{DirEntry, WalkDir};

use super::{ENTRIES_MAX, FORMAT, PATH_BYTES_MAX, SECTION, is_relative_path};

/// Folders of this machine, by the paths at which a guest sees them.
pub type FolderSources = BTreeMap<String, PathBuf>;

/// Appends folders to a component. Their paths are relative to `base`. `file` is the file of the component. Blocks.
pub fn add_folders(
    component: &mut Vec<u8>,
    folders: &FolderSources,
    base: &Path,
    file: &Path,
) -> Result<(), Rejection> {
    let own_folder = file.parent().and_then(|folder| folder.canonicalize().ok());
    for (path, folder) in folders {
        let folder = base.join(folder);
        let room_bytes = FILE_BYTES_MAX.saturating_sub(component.len() as u64);
        let section = section(path, &folder, own_folder.as_deref(), room_bytes).map_err(|reason| {
            Rejection::new(
                format!(
                    "the folder `{}` for `{path}` cannot be added: {reason}",
                    folder.display()
                ),
                "change the folder, or `files` in cleave.toml",
            )
        })?;
        component.push(0);
        put_bytes(component, &section);
    }
    Ok(())
}

fn section(
    path: &str,
    folder: &Path,
    own_folder: Option<&Path>,
    room_bytes: u64,
) -> Result<Vec<u8>, InvalidInput> {
    let root = folder.canonicalize().map_err(|error| error.to_string())?;
    if !root.is_dir() {
        return Err(invalid!("it is not a folder"));
    }
    let mut entries = Vec::new();
    let mut count = 0;
    let walk = WalkDir::new(&root).follow_links(true).sort_by_file_name();
    for entry in walk.into_iter().filter_entry(is_included) {
        let entry = entry.map_err(|error| error.to_string())?;
        // The guest would get the output of the last build, or the keys and databases of the node.
        if Some(entry.path()) == own_folder {
            return Err(invalid!("it contains the component itself"));
        }
        if entry.depth() == 0 {
            continue;
        }
        let name = relative_path(&root, &entry)?;
        count += 1;
        if count > ENTRIES_MAX {
            return Err(invalid!("it has more than {ENTRIES_MAX} files and folders"));
        }
        let size_bytes = entry.metadata().map_or(0, |file| file.len());
        if (entries.len() as u64).saturating_add(size_bytes) > room_bytes {
            let limit = format_size(FILE_BYTES_MAX);
            return Err(invalid!("with `{name}`, the component is larger than {limit}"));
        }
        let content = entry
            .file_type()
            .is_file()
            .then(|| fs::read(entry.path()))
            .transpose()
            .map_err(|error| invalid!("`{name}`: {error}"))?;
        put_str(&mut entries, name);
        put_option(&mut entries, content.as_deref(), put_bytes);
    }
    let mut section = Vec::new();
    put_str(&mut section, SECTION);
    section.push(FORMAT);
    put_str(&mut section, path);
    put_leb(&mut section, count as u64);
    section.append(&mut entries);
    Ok(section)
}

/// Returns false for caches of tools, and for hidden files, which often have secrets.
fn is_included(entry: &DirEntry) -> bool {
    let name = entry.file_name().as_encoded_bytes();
    entry.depth() == 0 || name == b".well-known" || !(name.starts_with(b".") || name == b"__pycache__")
}

/// Returns the path of an entry within its folder, or the reason why the folder cannot have it.
fn relative_path<'e>(root: &Path, entry: &'e DirEntry) -> Result<&'e str, InvalidInput> {
    let path = entry
        .path()
        .strip_prefix(root)
        .map_err(|error| error.to_string())?;
    let Some(name) = path.to_str().filter(|name| is_relative_path(name)) else {
        let shown = path.to_string_lossy();
        return Err(invalid!(
            "the path `{}` is not plain text of at most {PATH_BYTES_MAX} bytes",
            shown.escape_debug()
        ));
    };
    if entry.path_is_symlink() && !entry.path().canonicalize().is_ok_and(|to| to.starts_with(root)) {
        return Err(invalid!("the link `{name}` leads outside"));
    }
    if !entry.file_type().is_file() && !entry.file_type().is_dir() {
        return Err(invalid!("`{name}` is neither a file nor a folder"));
    }
    Ok(name)
}
