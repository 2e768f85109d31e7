//! Updates the support files that `cleave new` has copied into a project, so that fixes of a template reach it.
//!
//! A record has the hash of each file as the template had it, which tells an outdated file from one that the user has
//! changed. The files work only in the same version, so either all are updated or none.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use cleave_common::command_error::Error;
use cleave_common::output_file::write_with_folders;

use crate::{Build, Say};

const RECORD: &str = ".cleave-template";
/// A template with its support files, as the start of their paths in it. They have no placeholders.
const SUPPORT: [(&str, &str); 4] = [
    ("python/shared/", "src/cleave/"),
    ("python/http/", "src/cleave/"),
    ("js/http/", "src/cleave.js"),
    ("js/function/", "src/console.js"),
];

/// Texts by their paths in a handler's folder.
type Files = BTreeMap<&'static str, &'static str>;

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Unchanged,
    Updated(Vec<&'static str>),
    /// Both the user and the template have changed this file.
    Conflict(&'static str),
}

/// Makes the support files of a build those of this version of Cleave.
pub fn update(build: &Build, say: Say) -> Result<(), Error> {
    let handler = &build.handler;
    match update_files(&build.root, &files_of(&build.root))? {
        Outcome::Unchanged => {}
        Outcome::Updated(paths) => {
            say(&format!(
                "{handler}: updated {} from the template",
                paths.join(", ")
            ));
        }
        Outcome::Conflict(path) => say(&format!(
            "warning: {handler}: the template has another `{path}`, but you have changed yours; to update it, empty the \
             file, run `cleave dev` again, and repeat your change"
        )),
    }
    Ok(())
}

/// Returns the support files of the templates that a handler uses.
fn files_of(root: &Path) -> Files {
    let of_template = |(template, start): (&str, &str)| -> Files {
        let files = cleave_embedded::templates().iter().filter_map(|file| {
            let path = file.path.strip_prefix(template)?;
            path.starts_with(start).then(|| (path, file.text()))
        });
        files.collect()
    };
    let is_used = |files: &Files| files.keys().any(|path| root.join(path).exists());
    SUPPORT
        .into_iter()
        .map(of_template)
        .filter(is_used)
        .flatten()
        .collect()
}

fn update_files(root: &Path, files: &Files) -> Result<Outcome, Error> {
    // The target of a link can belong to another project.
    let is_link = |part: &Path| part.file_name().is_some() && root.join(part).is_symlink();
    if files.is_empty() || files.keys().any(|path| Path::new(path).ancestors().any(is_link)) {
        return Ok(Outcome::Unchanged);
    }
    let record = fs::read_to_string(root.join(RECORD)).unwrap_or_default();
    let is_recorded = |line: &str| record.lines().any(|recorded| recorded == line);

    let mut outdated = Vec::new();
    for (&path, text) in files {
        let own = fs::read(root.join(path)).unwrap_or_default();
        let own_line = line(path, &String::from_utf8_lossy(&own));
        let new_line = line(path, text);
        if own_line == new_line || is_recorded(&new_line) {
            continue;
        }

        // Without a record, the file may never have come from a template.
        if record.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        if !own.trim_ascii().is_empty() && !is_recorded(&own_line) {
            return Ok(Outcome::Conflict(path));
        }
        outdated.push(path);
    }

    for path in &outdated {
        write_with_folders(&root.join(path), files[path])?;
    }
    let lines = Vec::from_iter(files.iter().map(|(path, text)| line(path, text)));
    if !lines.iter().all(|line| is_recorded(line)) {
        // A read-only folder works without a record.
        let _ = fs::write(root.join(RECORD), lines.join("\n") + "\n");
    }
    Ok(if outdated.is_empty() {
        Outcome::Unchanged
    } else {
        Outcome::Updated(outdated)
    })
}

/// Returns the line of the record for a file. Git may have changed its line ends.
fn line(path: &str, text: &str) -> String {
    format!("{} {path}", blake3::hash(text.replace("\r\n", "\n").as_bytes()))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Returns a project that was built once with the files `a` and `b`.
    fn project() -> TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("a"), "1\r\n").unwrap();
        fs::write(root.path().join("b"), "1\n").unwrap();
        assert_eq!(upgrade(&root, &[("a", "1\n"), ("b", "1\n")]), Outcome::Unchanged);
        root
    }

    fn upgrade(root: &TempDir, files: &[(&'static str, &'static str)]) -> Outcome {
        update_files(root.path(), &files.iter().copied().collect()).unwrap()
    }

    fn read(root: &TempDir, path: &str) -> String {
        fs::read_to_string(root.path().join(path)).unwrap()
    }

    #[test]
    fn fixes_and_new_files_arrive_beside_own_changes() {
        let root = project();
        fs::write(root.path().join("b"), "mine").unwrap();

        let files = [("a", "2"), ("b", "1\n"), ("c", "3")];
        assert_eq!(upgrade(&root, &files), Outcome::Updated(vec!["a", "c"]));
        assert_eq!(["a", "b", "c"].map(|path| read(&root, path)), ["2", "mine", "3"]);
        assert_eq!(upgrade(&root, &files), Outcome::Unchanged);
    }

    #[test]
    fn conflict_changes_nothing_until_the_file_is_emptied() {
        let root = project();
        fs::write(root.path().join("b"), "mine").unwrap();

        let files = [("a", "2"), ("b", "2")];
        assert_eq!(upgrade(&root, &files), Outcome::Conflict("b"));
        assert_eq!(["a", "b"].map(|path| read(&root, path)), ["1\r\n", "mine"]);

        fs::write(root.path().join("b"), "\n").unwrap();
        assert_eq!(upgrade(&root, &files), Outcome::Updated(vec!["a", "b"]));
    }

    #[test]
    fn own_file_with_the_name_of_a_support_file_is_left_alone() {
        for path in [
            "src/console.js",
            "src/cleave.js",
            "src/cleave/build.py",
            "src/cleave/wsgi.py",
        ] {
            let root = tempfile::tempdir().unwrap();
            write_with_folders(&root.path().join(path), "mine").unwrap();
            let files = files_of(root.path());
            assert!(files.contains_key(path), "{path}");

            assert_eq!(update_files(root.path(), &files).unwrap(), Outcome::Unchanged);
            assert_eq!(read(&root, path), "mine");
            assert!(!root.path().join(RECORD).exists());
        }
    }
}
