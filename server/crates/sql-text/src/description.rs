//! `Description`: a statement without its values, with its operation and its tables. Pure.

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

/// What stands between a column and a value. SQLite takes a word in double quotes for a text if no column has that name.
const OPERATORS: [&str; 11] = [
    "=", "<", ">", "!", "IS", "IN", "NOT", "LIKE", "GLOB", "MATCH", "BETWEEN",
];
/// Further words after which there are values, and those after which there are names.
const BEFORE_VALUES: [&str; 4] = ["VALUES", "THEN", "ELSE", "|"];
const BEFORE_NAMES: [&str; 8] = ["SELECT", "AS", "FROM", "JOIN", "BY", "RETURNING", "CONFLICT", ";"];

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
    pub(super) fn new(text: &str, system: System) -> Self {
        let tokens: Vec<Token<'_>> = Lexer::new(text, system).collect();
        let Tables { read, written } = Tables::find(&tokens, system);
        Self {
            text: without_values(&tokens, system),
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

fn without_values(tokens: &[Token<'_>], system: System) -> String {
    let mut text = String::new();
    let mut end = 0;
    let mut expects_value = false;
    for (at, token) in tokens.iter().enumerate() {
        let is_column = || {
            let next = tokens.get(at + 1);
            text.ends_with('.') || next.is_some_and(|next| next.is(".") || next.is_any(&OPERATORS))
        };
        let is_value = token.kind == Kind::Literal
            || system == System::Sqlite && expects_value && token.text.starts_with('"') && !is_column();
        expects_value |= token.is_any(&OPERATORS) || token.is_any(&BEFORE_VALUES);
        expects_value &= !token.is_any(&BEFORE_NAMES);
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
