//! Tests the house style: headers, sizes, edges between crates, and code that is confined to one place.
//!
//! Promises: one run reports every violation as `file:line: rule`.
//! Not here: rules that clippy can check (function length, `unwrap`, `tokio::spawn`).
//! See `clippy.toml` and the lints of the workspace.

#![expect(
    clippy::print_stdout,
    reason = "notes are for people who run the test manually"
)]

#[path = "tidy/crates.rs"]
mod crates;
#[path = "tidy/paths.rs"]
mod paths;
#[path = "tidy/rules.rs"]
mod rules;
#[path = "tidy/source.rs"]
mod source;

use source::{File, Tree};

/// A violation of a rule.
pub struct Violation {
    path: String,
    /// Line number; 0 if the violation concerns the whole file.
    line: usize,
    rule: &'static str,
    what: String,
}

/// Violations and notes that the rules have reported.
pub struct Report {
    violations: Vec<Violation>,
    notes: Vec<String>,
}

impl Report {
    fn add(&mut self, file: &File, line: usize, rule: &'static str, what: impl Into<String>) {
        self.violations.push(Violation {
            path: file.path.clone(),
            line,
            rule,
            what: what.into(),
        });
    }

    fn note(&mut self, note: String) {
        self.notes.push(note);
    }
}

#[test]
fn repository_follows_the_rules() {
    let tree = Tree::read();
    assert!(
        tree.files.len() > 10,
        "found only {} files below {}",
        tree.files.len(),
        tree.root.display()
    );
    let mut report = Report {
        violations: Vec::new(),
        notes: Vec::new(),
    };
    for file in &tree.files {
        rules::check(file, &mut report);
    }
    rules::check_examples(&tree, &mut report);
    crates::check(&tree, &mut report);
    paths::check(&tree, &mut report);
    for note in &report.notes {
        println!("note: {note}");
    }
    let mut lines: Vec<String> = report.violations.iter().map(Violation::to_string).collect();
    lines.sort();
    assert!(
        lines.is_empty(),
        "{} violations of the house style:\n{}",
        lines.len(),
        lines.join("\n")
    );
}

impl std::fmt::Display for Violation {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            out,
            "{}:{}: {}: {}",
            self.path,
            self.line.max(1),
            self.rule,
            self.what
        )
    }
}
