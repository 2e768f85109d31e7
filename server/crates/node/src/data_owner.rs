//! Tells a data directory from a folder of the user, before anything is written into it.
//!
//! A node replaces and deletes files only under the names in [`REWRITTEN`], those of its documents, and hidden names of its
//! own. A folder that has such a name must be a node's already. Other files, such as `cleave.toml`, are never touched.

use std::fs;
use std::path::{Path, PathBuf};

use cleave_runtime::code_cleanup::is_own_name;

use crate::backup::OBJECTS;
use crate::backup::data_folders::FOLDER_COPIES;
use crate::databases::MIGRATED_FOLDER;
use crate::stores::folder_id;

/// The file that only a home node has, and that lasts as long as the node.
pub(crate) const AUTHORITY: &str = "identity/authority.pem";

/// Users may fill `handlers`, `files` and `databases` before the first start, so those are not listed. Cleave's own
/// databases are recognized by their content.
const REWRITTEN: [&str; 9] = [
    "audit.log",
    OBJECTS,
    "code",
    "identity",
    "last-good",
    "lock",
    MIGRATED_FOLDER,
    FOLDER_COPIES,
    "sockets",
];

/// Returns a file or folder of the user that a node would take for its own.
pub(super) fn foreign_entry(directory: &Path) -> Option<PathBuf> {
    if is_of_node(directory) {
        return None;
    }

    let documents = crate::documents::all().map(|document| document.declaration().name);
    let mut paths = REWRITTEN
        .into_iter()
        .chain(documents)
        .map(|name| directory.join(name));
    // A new home node can share the objects of another one, which has given their folder an id.
    paths.find(|path| has_content(path) && !path.join(folder_id::FILE).exists())
}

/// A directory that was put together by hand can lack any of these signs.
fn is_of_node(directory: &Path) -> bool {
    let has_lock =
        fs::read_to_string(directory.join("lock")).is_ok_and(|text| crate::data_lock::is_lock(&text));
    let mut code = fs::read_dir(directory.join("code"))
        .into_iter()
        .flatten()
        .flatten();

    has_lock
        || directory.join(AUTHORITY).exists()
        || directory.join("identity/machine.json").exists()
        || code.any(|entry| is_own_name(&entry.file_name().to_string_lossy()))
}

fn has_content(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_some(),
        Err(_) => path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_of_another_home_node_are_not_foreign() {
        let directory = tempfile::tempdir().unwrap();
        let objects = directory.path().join(OBJECTS);
        fs::create_dir_all(objects.join("gallery")).unwrap();
        assert_eq!(foreign_entry(directory.path()).as_ref(), Some(&objects));

        fs::write(objects.join(folder_id::FILE), "id").unwrap();
        assert_eq!(foreign_entry(directory.path()), None);
    }
}
