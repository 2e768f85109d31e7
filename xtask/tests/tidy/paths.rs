//! The source files that `ARCHITECTURE.md` and the headers of crates name must exist.

use std::path::Path;

use crate::Report;
use crate::source::{File, Tree};

const EXTENSIONS: [&str; 4] = [".rs", ".js", ".cjs", ".py"];

/// A path is relative to the folder of its file, to its package, to the repository or to `server/crates`.
pub fn check(tree: &Tree, report: &mut Report) {
    let crates = tree.root.join("server/crates");
    // A template names the files of the project that it becomes.
    let files = tree
        .files
        .iter()
        .filter(|file| !file.path.starts_with("server/templates/"));
    for file in files {
        let own_path = tree.root.join(&file.path);
        let own_folders = own_path.ancestors().skip(1).take(2);
        let folders: Vec<&Path> = own_folders.chain([&*tree.root, &*crates]).collect();

        for (index, line) in checked_lines(file).iter().enumerate() {
            for path in named_files(line) {
                if !folders.iter().any(|folder| folder.join(path).exists()) {
                    report.add(file, index + 1, "path", format!("there is no file `{path}`"));
                }
            }
        }
    }
}

fn checked_lines(file: &File) -> &[String] {
    if file.path == "ARCHITECTURE.md" {
        return &file.lines;
    }

    let is_crate_root = file.path.ends_with("/src/lib.rs") || file.path.ends_with("/src/main.rs");
    let header = file.lines.iter().take_while(|line| line.starts_with("//!"));
    if is_crate_root { &file.lines[..header.count()] } else { &[] }
}

fn named_files(line: &str) -> impl Iterator<Item = &str> {
    let quoted = line.split('`').skip(1).step_by(2);
    quoted.filter(|text| EXTENSIONS.iter().any(|extension| text.ends_with(extension)))
}

#[test]
fn reports_a_missing_file_in_the_header_of_a_crate() {
    let text = "//! `main.rs` and `os/src/lib.rs`\n//! `gone.rs`\n\n// `elsewhere.rs`\n";
    let tree = Tree {
        files: vec![File::new("server/src/main.rs".into(), text)],
        ..Tree::read()
    };
    let mut report = Report {
        violations: Vec::new(),
        notes: Vec::new(),
    };
    check(&tree, &mut report);

    let lines: Vec<usize> = report.violations.iter().map(|violation| violation.line).collect();
    assert_eq!(lines, [2]);
}
