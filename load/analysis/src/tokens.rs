//! Splits texts into words and separators, and finds the parts in which two of them differ. Pure.
//!
//! A word contains the characters that join parts of ids, times and numbers, so that such a value is one token.

use std::ops::Range;

use similar::{Algorithm, DiffOp, DiffTag};

/// A part in which two token lists differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hunk {
    /// Tokens of the first list; empty for an insertion.
    pub old: Range<usize>,
    /// Tokens of the second list; empty for a deletion.
    pub new: Range<usize>,
}

/// Splits a text. The tokens joined together are the text again.
pub fn split(text: &str) -> Vec<&str> {
    let mut tokens = Vec::with_capacity(text.len() / 4);
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let len = if first.is_alphanumeric() {
            word_len(rest)
        } else if first.is_whitespace() {
            rest.find(|c: char| !c.is_whitespace()).unwrap_or(rest.len())
        } else {
            first.len_utf8()
        };
        let (token, after) = rest.split_at(len);
        tokens.push(token);
        rest = after;
    }
    tokens
}

/// Returns the length in bytes of the word with which a text starts.
fn word_len(text: &str) -> usize {
    let mut end = 0;
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        let joins = matches!(c, '-' | '_' | '.' | ':' | '+' | '%' | '@');
        let is_inside = chars.peek().is_some_and(|(_, next)| next.is_alphanumeric());
        if !(c.is_alphanumeric() || joins && is_inside) {
            break;
        }
        end = at + c.len_utf8();
    }
    end
}

/// Returns true if a token is a word, not a separator.
pub fn is_word(token: &str) -> bool {
    token.starts_with(char::is_alphanumeric)
}

/// Returns the parts in which two lists differ, in order.
pub fn diff(old: &[&str], new: &[&str]) -> Vec<Hunk> {
    similar::capture_diff_slices(Algorithm::Myers, old, new)
        .iter()
        .map(DiffOp::as_tag_tuple)
        .filter(|(tag, ..)| *tag != DiffTag::Equal)
        .map(|(_, old, new)| Hunk { old, new })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_load_model::schedule::splitmix64;

    #[test]
    fn ids_times_and_numbers_are_one_word() {
        let text = "id=\"ord-12_3\" at 2026-01-02T12:00:00.5+01:00, 1.50 €. End-";
        let words: Vec<&str> = split(text).into_iter().filter(|token| is_word(token)).collect();
        assert_eq!(
            words,
            [
                "id",
                "ord-12_3",
                "at",
                "2026-01-02T12:00:00.5+01:00",
                "1.50",
                "End"
            ]
        );
    }

    #[test]
    fn hunks_are_the_different_parts() {
        let old = split("a b c d");
        let new = split("a x c d e");
        assert_eq!(
            diff(&old, &new),
            [Hunk { old: 2..3, new: 2..3 }, Hunk { old: 7..7, new: 7..9 }]
        );
        assert_eq!(diff(&old, &old), []);
        assert_eq!(diff(&[], &old), [Hunk { old: 0..0, new: 0..7 }]);
    }

    /// Applies hunks to the old list.
    fn apply<'t>(old: &[&'t str], new: &[&'t str], hunks: &[Hunk]) -> Vec<&'t str> {
        let mut out = Vec::new();
        let mut position = 0;
        for hunk in hunks {
            out.extend(&old[position..hunk.old.start]);
            out.extend(&new[hunk.new.clone()]);
            position = hunk.old.end;
        }
        out.extend(&old[position..]);
        out
    }

    #[test]
    fn hunks_turn_any_text_into_the_other() {
        let pieces = [
            "a",
            "b",
            " ",
            "\n",
            "é€",
            "<b>",
            "\u{0}",
            "12.5",
            "-",
            "\u{1f980}",
        ];
        let text = |seed: u64| {
            let length = splitmix64(seed, 0) % 40;
            let piece = |index| pieces[(splitmix64(seed, index) % pieces.len() as u64) as usize];
            (1..=length).map(piece).collect::<String>()
        };
        for seed in 0..500 {
            let old = text(seed);
            let new = text(seed + 10_000);
            let old = split(&old);
            let new = split(&new);
            assert_eq!(apply(&old, &new, &diff(&old, &new)), new, "{old:?}");
            assert_eq!(split(&new.concat()), new);
        }
    }
}
