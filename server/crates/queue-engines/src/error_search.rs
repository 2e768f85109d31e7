//! `ErrorSearch`: finds a text in errors without regard to case, in the same way in every engine.
//!
//! SQLite and Redis know the case of ASCII letters only, and Postgres follows its locale. So a search brings the other
//! capital letters that matter for its text.

use std::collections::BTreeMap;

use serde::Serialize;

/// A text that the code or the message of an error must contain.
#[derive(Debug, Serialize)]
pub struct ErrorSearch {
    /// The text in lower case.
    pub text: String,
    /// Its letters outside of ASCII, by their capitals.
    letters: BTreeMap<char, char>,
}

impl ErrorSearch {
    pub(crate) fn new(text: &str) -> Self {
        let text = lower_case(text);
        let letters = text
            .chars()
            .filter(|letter| !letter.is_ascii())
            .filter_map(|letter| Some((letter.to_uppercase().next()?, letter)))
            .filter(|(capital, letter)| capital != letter && lower_letter(*capital) == *letter)
            .collect();
        Self { text, letters }
    }

    /// Returns SQL that converts an expression to lower case, as far as the text needs it.
    pub fn lower_sql(&self, expression: &str) -> String {
        // Letters outside of ASCII need no escaping.
        let replace = |sql, (capital, letter)| format!("replace({sql}, '{capital}', '{letter}')");
        self.letters.iter().fold(format!("lower({expression})"), replace)
    }
}

/// Converts the letters that have exactly one form in each case.
pub(crate) fn lower_case(text: &str) -> String {
    text.chars().map(lower_letter).collect()
}

fn lower_letter(letter: char) -> char {
    let lower = letter.to_lowercase().next();
    lower
        .filter(|lower| lower.to_uppercase().eq([letter]))
        .unwrap_or(letter)
}
