//! Tests the house style: headers, sizes, edges between crates, and code that is confined to one place.
//!
//! Promises: one run reports every violation as `file:line: rule`. An exception that is no longer needed is a violation
//! itself.
//! Not here: rules that clippy can check (function length, `unwrap`, `tokio::spawn`).
//! See `clippy.toml` and the lints of the workspace.

#![expect(
    clippy::print_stdout,
    reason = "notes are for people who run the test manually"
)]

#[path = "tidy/crates.rs"]
mod crates;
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

/// Files that may violate a rule, with the reason. Remove an entry as soon as its file is fixed.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    // (rule, path, reason)
];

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
    let unused = unused_exceptions(&report);
    report.violations.retain(|violation| !is_excepted(violation));
    for note in &report.notes {
        println!("note: {note}");
    }
    let mut lines: Vec<String> = report.violations.iter().map(Violation::to_string).collect();
    lines.sort();
    lines.extend(unused);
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

fn is_excepted(violation: &Violation) -> bool {
    EXCEPTIONS
        .iter()
        .any(|(rule, path, _)| *rule == violation.rule && *path == violation.path)
}

fn unused_exceptions(report: &Report) -> Vec<String> {
    let is_used = |rule: &str, path: &str| report.violations.iter().any(|v| v.rule == rule && v.path == path);
    let unused = EXCEPTIONS.iter().filter(|(rule, path, _)| !is_used(rule, path));
    unused
        .map(|(rule, path, _)| format!("{path}:1: {rule}: the exception is no longer needed; remove it"))
        .collect()
}
