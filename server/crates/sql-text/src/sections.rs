//! `UpSection`: a migration without the statements that revert it. Pure.
//!
//! Many tools keep both directions in one file, below comments such as `-- +goose Up` and `-- Down`. A comment that may
//! or may not be such a marker is an error, because either guess can lose data. So a plain `-- Down` needs a plain `-- Up`.

mod marker;

use std::ops::Range;

use super::lexer::{Lexer, Token};
use crate::System;
use marker::{Marker, Meaning};

/// Words that begin a statement, even if the one before lacks its `;`.
const FIRST_WORDS: [&str; 14] = [
    "ALTER", "BEGIN", "CALL", "COMMENT", "CREATE", "DELETE", "DO", "DROP", "GRANT", "INSERT", "PRAGMA",
    "REVOKE", "TRUNCATE", "UPDATE",
];
/// Words with which a part that reverts usually begins.
const REVERTING_WORDS: [&str; 6] = ["ALTER", "BEGIN", "DELETE", "DROP", "TRUNCATE", "UPDATE"];

/// What runs of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UpSection {
    pub text: String,
    /// True if a comment asks to run it without a transaction.
    pub has_no_transaction: bool,
    /// The line in which the first down section begins.
    pub down_line: Option<usize>,
}

/// Why it is not clear which statements of a file are to run.
#[derive(Debug, PartialEq, Eq)]
pub enum SectionError {
    /// The comment in this line may or may not mark an up or a down section.
    UnclearComment { line: usize },
    /// The file has only statements that revert.
    OnlyDown,
}

impl UpSection {
    /// Reads a file.
    pub fn of(text: &str, system: System) -> Result<Self, SectionError> {
        let mut reader = Reader {
            text,
            ..Reader::default()
        };
        let mut lexer = Lexer::new(text, system);
        loop {
            let mut ahead = lexer.clone();
            let next = ahead.next();
            let is_between = !reader.is_in_statement || next.is_none_or(|next| next.is_any(&FIRST_WORDS));
            while let Some(comment) = lexer.comment() {
                reader.read_comment(comment, is_between)?;
            }

            lexer = ahead;
            match next {
                None => return reader.finish(),
                Some(token) => match reader.hash_comment(&token) {
                    Some(line) => {
                        lexer.skip_line();
                        reader.leave_out(line.clone());
                        reader.read_comment(line, true)?;
                    }
                    None => reader.read_token(&token)?,
                },
            }
        }
    }
}

/// The part of a file that is being read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Up,
    Down,
}

#[derive(Default)]
struct Reader<'t> {
    text: &'t str,
    section: UpSection,
    /// End of the text that was copied or left out.
    handled: usize,
    part: Part,
    is_in_statement: bool,
    /// The first comment that begins a part which runs.
    up_marker: Option<&'t str>,
    has_plain_up: bool,
    /// The word before "up" in the last comment of two words that is no known marker.
    unknown_tool: Option<&'t str>,
    /// Position of the comment that begins the present part, if that reverts and the comment is not that of a tool.
    plain_down: Option<usize>,
    /// Position of the first such comment with statements below it.
    plain_cut: Option<usize>,
    /// Numbers of the tokens that run, and of those that do not.
    kept: usize,
    dropped: usize,
    /// Position and meaning of an unclear comment since the last token.
    unclear: Option<(usize, Meaning)>,
    /// Position of a comment that would be the marker, if the file has no clear one.
    suspect: Option<usize>,
}

impl<'t> Reader<'t> {
    /// Returns the line that a token begins, if it is one of Play's comments, which no database accepts.
    fn hash_comment(&self, token: &Token<'_>) -> Option<Range<usize>> {
        if !token.is("#") || !self.begins_line(token.start) {
            return None;
        }
        let line = self.text[token.start..].split('\n').next()?;
        // In a statement, it is an operator of Postgres.
        let is_comment = !self.is_in_statement || Marker::read(line).is_some_and(|marker| marker.is_of_tool);
        is_comment.then_some(token.start..token.start + line.len())
    }

    fn read_comment(&mut self, range: Range<usize>, is_between_statements: bool) -> Result<(), SectionError> {
        let comment = self.text[range.clone()].trim_end();
        if let Some(marker) = Marker::read(comment) {
            if marker.is_of_tool || is_between_statements && self.begins_line(range.start) {
                self.read_marker(&marker, comment, range.start)?;
            } else if marker.meaning == Meaning::Down && self.part == Part::Up {
                self.unclear.get_or_insert((range.start, Meaning::DownSentence));
            }
        } else if is_between_statements && self.part == Part::Up {
            self.read_unknown_marker(comment, range.start);
        }

        // The statements of this rollback are comments themselves.
        if comment.ends_with(';') {
            self.unclear.take_if(|(_, meaning)| *meaning == Meaning::Rollback);
        }
        Ok(())
    }

    /// Notices a pair such as `-- name: up` and `-- name: down`, which may be that of an unknown tool.
    fn read_unknown_marker(&mut self, comment: &'t str, at: usize) {
        self.unknown_tool = marker::word_before(comment, "up").or(self.unknown_tool);
        if self.unknown_tool.is_some() && marker::word_before(comment, "down") == self.unknown_tool {
            self.unclear = Some((at, Meaning::DownHeading));
        }
    }

    fn read_marker(&mut self, marker: &Marker, comment: &'t str, at: usize) -> Result<(), SectionError> {
        match marker.meaning {
            Meaning::Up => {
                // A part that reverts can mention the other one. A real second marker repeats the first.
                if self.part == Part::Down && self.kept > 0 && self.up_marker != Some(comment) {
                    return Err(self.unclear_comment(at));
                }
                self.begin(Part::Up, at);
                self.up_marker.get_or_insert(comment);
                self.has_plain_up |= !marker.is_of_tool;
            }
            Meaning::Down if self.part == Part::Up => {
                self.begin(Part::Down, at);
                self.plain_down = (!marker.is_of_tool).then_some(at);
                self.suspect = None;
                self.section.down_line = self.section.down_line.or_else(|| Some(self.line(at)));
            }
            Meaning::Down => {
                // If this is the real marker, the statements above it are meant to run.
                if let Some(plain) = self.plain_down.filter(|_| self.dropped > 0) {
                    return Err(self.unclear_comment(plain));
                }
            }
            Meaning::DownHeading
                if self.part == Part::Up && (marker.is_of_tool || self.up_marker.is_some()) =>
            {
                self.unclear = Some((at, marker.meaning));
            }
            // The header of a file often describes its rollback.
            _ if self.part == Part::Down || self.kept == 0 => {}
            Meaning::DownHeading | Meaning::Rollback => self.unclear = Some((at, marker.meaning)),
            Meaning::DownSentence => self.unclear = self.unclear.or(Some((at, marker.meaning))),
            Meaning::Other => self.unclear = None,
        }
        self.section.has_no_transaction |= marker.has_no_transaction && self.part == Part::Up;
        Ok(())
    }

    fn read_token(&mut self, token: &Token<'_>) -> Result<(), SectionError> {
        self.is_in_statement = !token.is(";");
        if self.part == Part::Down {
            self.dropped += 1;
            self.plain_cut = self.plain_cut.or(self.plain_down);
            return Ok(());
        }
        match self.unclear.take() {
            None => {}
            Some((at, Meaning::DownSentence)) => {
                let may_revert = self.up_marker.is_some() || token.is_any(&REVERTING_WORDS);
                self.suspect = self.suspect.or_else(|| may_revert.then_some(at));
            }
            Some((at, _)) => return Err(self.unclear_comment(at)),
        }

        self.kept += 1;
        Ok(())
    }

    fn begin(&mut self, part: Part, at: usize) {
        self.leave_out(at..at);
        // Otherwise the next part that runs would continue this statement.
        if std::mem::take(&mut self.is_in_statement) && self.part == Part::Up && part == Part::Down {
            self.section.text.push_str(";\n");
        }
        self.part = part;
        self.unclear = None;
    }

    /// Copies the text before a range if it runs, and goes on behind the range.
    fn leave_out(&mut self, range: Range<usize>) {
        if self.part == Part::Up {
            let before = self.text.get(self.handled..range.start);
            self.section.text.push_str(before.unwrap_or_default());
        }
        self.handled = self.handled.max(range.end);
    }

    fn finish(mut self) -> Result<UpSection, SectionError> {
        if let Some(at) = self.suspect {
            return Err(self.unclear_comment(at));
        }
        if self.kept == 0 && self.dropped > 0 && self.up_marker.is_none() {
            return Err(SectionError::OnlyDown);
        }
        if let Some(at) = self.plain_cut.filter(|_| !self.has_plain_up) {
            return Err(self.unclear_comment(at));
        }

        self.leave_out(self.text.len()..self.text.len());
        Ok(self.section)
    }

    fn begins_line(&self, at: usize) -> bool {
        let before = self.text[..at].trim_end_matches([' ', '\t', '\u{feff}']);
        before.is_empty() || before.ends_with(['\n', '\r'])
    }

    fn line(&self, at: usize) -> usize {
        self.text[..at].matches('\n').count() + 1
    }

    fn unclear_comment(&self, at: usize) -> SectionError {
        SectionError::UnclearComment { line: self.line(at) }
    }
}

#[cfg(test)]
mod tests;
