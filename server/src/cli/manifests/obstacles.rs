//! `Obstacles`: what a user must know before the manifests or the Dockerfile.
//!
//! Each text has the object, the reason and the remedy. None quotes a value of `cleave.toml`, which may be a secret.

use cleave_common::text::escape;

use crate::cli::error::{Error, failed};
use crate::cli::output::eprint_line;

#[derive(Debug, Default)]
pub(super) struct Obstacles {
    forbidding: Vec<String>,
    notes: Vec<String>,
}

impl Obstacles {
    /// Adds one that would put a secret into the image, or keep the application from starting.
    pub(super) fn forbid(&mut self, text: impl AsRef<str>) {
        add(&mut self.forbidding, text.as_ref());
    }

    /// Adds one with which the application can run.
    pub(super) fn note(&mut self, text: impl AsRef<str>) {
        add(&mut self.notes, text.as_ref());
    }

    /// Fails with all forbidding obstacles, after it has printed the others.
    pub(super) fn refuse_if_forbidden(&self) -> Result<(), Error> {
        if self.forbidding.is_empty() {
            return Ok(());
        }

        self.print();
        Err(failed!(
            "the project cannot run on Kubernetes as it is:\n  {}",
            self.forbidding.join("\n  ")
        ))
    }

    pub(super) fn print(&self) {
        for note in &self.notes {
            eprint_line(&format!("note: {note}"));
        }
    }

    /// Returns the notes as comments of YAML.
    pub(super) fn to_comments(&self) -> String {
        self.notes
            .iter()
            .map(|note| format!("# note: {note}\n"))
            .collect()
    }
}

/// A line break in the name of a file would end a comment.
fn add(texts: &mut Vec<String>, text: &str) {
    let line = escape(text).into_owned();
    if !texts.contains(&line) {
        texts.push(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_is_one_comment_and_is_said_once() {
        let mut obstacles = Obstacles::default();
        obstacles.note("`a\nkind: Pod` is odd");
        obstacles.note("`a\nkind: Pod` is odd");
        assert_eq!(obstacles.to_comments(), "# note: `a\\nkind: Pod` is odd\n");
        assert!(obstacles.refuse_if_forbidden().is_ok());
    }
}
