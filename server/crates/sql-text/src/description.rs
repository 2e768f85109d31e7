//! `Description`: a statement without its values, with its operation and its tables. Pure.

use std::collections::HashSet;

use super::DATA_WORDS;
use super::lexer::{Kind, Lexer, Token};
use super::tables::Tables;
use crate::System;

/// Length from which the rest of a text is left out.
const TEXT_BYTES_MAX: usize = 2_048;
/// Maximum length of a summary, by OpenTelemetry's conventions.
const SUMMARY_BYTES_MAX: usize = 255;
/// Maximum length of an operation. A longer first word is none.
const OPERATION_BYTES_MAX: usize = 16;

/// What ends the assignments of an `UPDATE`.
const AFTER_ASSIGNMENTS: [&str; 6] = ["FROM", "WHERE", "RETURNING", "ORDER", "LIMIT", ";"];
/// What ends the table and the columns of an `INSERT`.
const AFTER_TARGET: [&str; 5] = [")", "VALUES", "SELECT", "WITH", ";"];

/// What a span says about a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The statement on one line and without comments, with `?` for each literal.
    pub text: String,
    /// The main keyword in capital letters, or empty.
    pub operation: String,
    /// The tables that it names and does not change, in their order.
    pub read: Vec<String>,
    /// The tables that it changes.
    pub written: Vec<String>,
}

impl Description {
    pub(super) fn new(text: &str, system: System, is_name: &dyn Fn(&str) -> bool) -> Self {
        let tokens: Vec<Token<'_>> = Lexer::new(text, system).collect();
        let Tables { read, written } = Tables::find(&tokens, system);
        let mut own_names = certain_names(&tokens);
        own_names.extend(read.iter().chain(&written).cloned());
        let is_name = |word: &str| own_names.contains(word) || is_name(word);

        Self {
            text: without_values(&tokens, system, &is_name),
            operation: operation(&tokens).unwrap_or_default().to_ascii_uppercase(),
            read,
            written,
        }
    }

    /// Returns the operation and the tables: `INSERT orders customers`.
    pub fn summary(&self) -> String {
        let mut summary = if self.operation.is_empty() { "SQL" } else { &self.operation }.to_owned();
        for table in self.written.iter().chain(&self.read) {
            if summary.len() + table.len() >= SUMMARY_BYTES_MAX {
                break;
            }
            summary.push(' ');
            summary.push_str(table);
        }
        summary
    }
}

/// Returns the first word, or the one after the common table expressions.
fn operation<'t>(tokens: &[Token<'t>]) -> Option<&'t str> {
    let mut tokens = tokens.iter().skip_while(|token| token.is_any(&["(", ";"]));
    let mut word = tokens.next()?;
    if word.is("WITH") {
        let mut depth = 0;
        word = tokens.find(|token| {
            depth += i32::from(token.is("(")) - i32::from(token.is(")"));
            depth <= 0 && token.is_any(&DATA_WORDS)
        })?;
    }
    (word.kind == Kind::Word && word.text.len() <= OPERATION_BYTES_MAX).then_some(word.text)
}

/// Returns a word in double quotes without these, and in lower case.
fn double_quoted(token: &Token<'_>) -> Option<String> {
    let name = token.name().filter(|_| token.text.starts_with('"'));
    name.map(str::to_ascii_lowercase)
}

/// Returns the words in double quotes that stand where SQLite takes none for a value. Elsewhere it does, if no column has
/// that name.
fn certain_names(tokens: &[Token<'_>]) -> HashSet<String> {
    let mut names = HashSet::new();
    let mut is_in_target = false;
    let mut is_in_assignments = false;
    let mut depth = 0;
    for (at, token) in tokens.iter().enumerate() {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        is_in_target = token.is("INTO") || (is_in_target && !token.is_any(&AFTER_TARGET));
        if depth == 0 {
            is_in_assignments = token.is("SET") || (is_in_assignments && !token.is_any(&AFTER_ASSIGNMENTS));
        }

        let follows = |words: &[&str]| at > 0 && tokens[at - 1].is_any(words);
        let is_assigned = is_in_assignments && depth == 0 && follows(&["SET", ","]);
        let is_qualifier = tokens.get(at + 1).is_some_and(|next| next.is("."));
        if is_in_target || is_assigned || is_qualifier || follows(&[".", "AS", "WITH"]) {
            names.extend(double_quoted(token));
        }
    }
    names
}

fn without_values(tokens: &[Token<'_>], system: System, is_name: &dyn Fn(&str) -> bool) -> String {
    let mut text = String::new();
    let mut end = 0;
    for token in tokens {
        let is_value = token.kind == Kind::Literal
            || (system == System::Sqlite && double_quoted(token).is_some_and(|word| !is_name(&word)));
        let shown = if is_value { "?" } else { token.text };
        if token.start > end && !text.is_empty() {
            text.push(' ');
        }
        if text.len() + shown.len() > TEXT_BYTES_MAX {
            text.push('…');
            break;
        }
        text.push_str(shown);
        end = token.end();
    }
    text
}
