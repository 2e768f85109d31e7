//! Files of the repository that the rules check.
//!
//! Promises: it contains only text written by people: no build output, lock files, WIT of published standards or
//! images. Code in `#[cfg(test)] mod … { … }` is marked as test code.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

/// Folders with build output, downloads or third-party files.
const EXCLUDED_FOLDERS: [&str; 6] = ["target", "data", "dist", "node_modules", "deps", "snapshots"];

/// Hidden folders that are checked.
const INCLUDED_HIDDEN_FOLDERS: [&str; 3] = [".ci", ".cargo", ".github"];

const EXCLUDED_FILES: [&str; 1] = ["Cargo.lock"];

/// Extensions of text files. Files without an extension are included too, hidden files are not.
const EXTENSIONS: [&str; 12] = [
    "rs", "toml", "md", "wit", "sql", "css", "html", "js", "svg", "sh", "json", "txt",
];

pub struct Tree {
    pub root: PathBuf,
    pub files: Vec<File>,
}

pub struct File {
    /// Path from the root of the repository, with `/` as separator.
    pub path: String,
    pub lines: Vec<String>,
    /// For each line, true if it is test code.
    pub test: Vec<bool>,
}

impl Tree {
    pub fn read() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("..")
            .canonicalize()
            .expect("the repository's root exists");
        let mut files = Vec::new();
        visit(&root, &root, &mut files);
        files.sort_by(|a, b| a.path.cmp(&b.path));
        Self { root, files }
    }
}

fn visit(root: &Path, folder: &Path, files: &mut Vec<File>) {
    for entry in fs::read_dir(folder).expect("a folder of the repository can be listed") {
        let path = entry.expect("a folder's entry can be read").path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if path.is_dir() {
            let hidden = name.starts_with('.') && !INCLUDED_HIDDEN_FOLDERS.contains(&name.as_str());
            if !hidden && !EXCLUDED_FOLDERS.contains(&name.as_str()) {
                visit(root, &path, files);
            }
        } else if is_included(&path, &name)
            && let Ok(text) = fs::read_to_string(&path)
        {
            let relative = path.strip_prefix(root).expect("a visited file is below the root");
            files.push(File::new(relative.to_string_lossy().into_owned(), &text));
        }
    }
}

fn is_included(path: &Path, name: &str) -> bool {
    let known = path
        .extension()
        .and_then(OsStr::to_str)
        .is_none_or(|extension| EXTENSIONS.contains(&extension));
    known && !name.starts_with('.') && !EXCLUDED_FILES.contains(&name)
}

impl File {
    pub fn new(path: String, text: &str) -> Self {
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let test = if is_test_file(&path) { vec![true; lines.len()] } else { test_lines(&lines) };
        Self { path, lines, test }
    }

    pub fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// Returns the lines of production code with their numbers. Comments are replaced by empty text.
    pub fn production(&self) -> impl Iterator<Item = (usize, &str)> {
        self.lines
            .iter()
            .zip(&self.test)
            .enumerate()
            .filter(|(_, (_, test))| !**test)
            .map(|(index, (line, _))| {
                let code = if line.trim_start().starts_with("//") {
                    ""
                } else {
                    line.split(" // ").next().unwrap_or("")
                };
                (index + 1, code)
            })
    }
}

/// Returns true for `foo/tests.rs`, `foo_tests.rs`, `test_harness.rs` and everything below a folder `tests`.
fn is_test_file(path: &str) -> bool {
    path.ends_with("/tests.rs")
        || path.ends_with("_tests.rs")
        || path.ends_with("/test_harness.rs")
        || path.contains("/tests/")
}

/// Marks items below `#[cfg(test)]`: up to the closing brace in the same column, or to the next `;`.
fn test_lines(lines: &[String]) -> Vec<bool> {
    let mut marks = vec![false; lines.len()];
    let mut index = 0;
    while index < lines.len() {
        let line = &lines[index];
        if line.trim() != "#[cfg(test)]" {
            index += 1;
            continue;
        }
        let indent = line.len() - line.trim_start().len();
        let end = end_of_item(lines, index + 1, indent);
        marks[index..=end].fill(true);
        index = end + 1;
    }
    marks
}

fn end_of_item(lines: &[String], start: usize, indent: usize) -> usize {
    let mut opened = false;
    for (index, line) in lines.iter().enumerate().skip(start) {
        let code = line.trim();
        if !opened && code.ends_with(';') {
            return index;
        }
        opened |= code.ends_with('{');
        let same_column = line.len() - line.trim_start().len() == indent;
        if opened && same_column && code.starts_with('}') {
            return index;
        }
    }
    lines.len() - 1
}

#[test]
fn separates_test_from_production_code() {
    let text = "//! Head.\nuse a;\n#[cfg(test)]\nmod tests;\nfn f() {}\n#[cfg(test)]\nmod more {\n    fn g() {\n    }\n}\nfn h() {} // tail\n";
    let file = File::new("server/src/x.rs".into(), text);
    let lines: Vec<(usize, &str)> = file.production().collect();
    assert_eq!(
        lines,
        [(1, ""), (2, "use a;"), (5, "fn f() {}"), (11, "fn h() {}")]
    );
}
