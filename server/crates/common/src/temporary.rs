//! Names the files and folders that wait beside their final place until they are complete.
//!
//! All have hidden names of one form. So a node can delete those of a killed process, and never deletes a file of the user.

use std::path::Path;
use std::{fs, io};

use tempfile::{Builder, TempDir, TempPath};

const PREFIX: &str = ".cleave-";
const RANDOM_CHARS: usize = 12;
const SUFFIX: &str = ".tmp";

/// Returns a new path in a folder, without creating a file. Dropping it deletes the file that is there by then.
pub fn path_in(folder: &Path) -> io::Result<TempPath> {
    Ok(builder().make_in(folder, |_| Ok(()))?.into_temp_path())
}

/// Creates a folder, which is deleted on drop unless it was renamed.
pub fn folder_in(parent: &Path) -> io::Result<TempDir> {
    builder().tempdir_in(parent)
}

/// Returns true for the names that this module chooses.
pub fn is_name(name: &str) -> bool {
    let random = name
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.strip_suffix(SUFFIX));
    random.is_some_and(|random| {
        random.len() == RANDOM_CHARS && random.bytes().all(|byte| byte.is_ascii_alphanumeric())
    })
}

/// Deletes the temporary files that killed processes have left in a folder. Nobody may be writing there.
pub fn remove_leftovers(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_name)
            && let Err(error) = fs::remove_file(entry.path())
        {
            tracing::warn!(%error, "cannot delete the temporary file `{}`", entry.path().display());
        }
    }
}

fn builder() -> Builder<'static, 'static> {
    let mut builder = Builder::new();
    builder.prefix(PREFIX).rand_bytes(RANDOM_CHARS).suffix(SUFFIX);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output_file::OutputFile;

    #[test]
    fn only_leftovers_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let leftover = path_in(folder.path()).unwrap().keep().unwrap();
        let others = [
            ".cleave-notes.tmp",
            ".cleave-my own notes.tmp",
            "cleave-0123456789ab.tmp",
        ];
        let others = others.map(|name| folder.path().join(name));
        for path in others.iter().chain([&leftover]) {
            fs::write(path, "half").unwrap();
        }
        let output =
            OutputFile::with_content(&folder.path().join("report"), b"of a running command").unwrap();

        remove_leftovers(folder.path());

        assert!(!leftover.exists());
        assert!(others.iter().all(|path| path.exists()));
        output.finish().unwrap();
    }
}
