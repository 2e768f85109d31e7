//! Splits texts into words and separators, and finds the parts in which two of them differ. Pure.
//!
//! A word contains the characters that join parts of ids, times and numbers, so that such a value is one token.

use std::ops::Range;

/// Largest number of edits between two texts. If there are more, everything between their equal ends counts as
/// different. The memory of a comparison grows with the square of this number.
const EDITS_MAX: usize = 1_000;

/// A part in which two token lists differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hunk {
    /// Tokens of the first list; empty for an insertion.
    pub(super) old: Range<usize>,
    /// Tokens of the second list; empty for a deletion.
    pub(super) new: Range<usize>,
}

/// Splits a text. The tokens joined together are the text again.
pub(super) fn split(text: &str) -> Vec<&str> {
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
pub(super) fn is_word(token: &str) -> bool {
    token.starts_with(char::is_alphanumeric)
}

/// Returns the parts in which two lists differ, in order.
pub(super) fn diff(old: &[&str], new: &[&str]) -> Vec<Hunk> {
    let equal = |(a, b): &(&&str, &&str)| a == b;
    let start = old.iter().zip(new).take_while(equal).count();
    let old_rest = &old[start..];
    let new_rest = &new[start..];
    let end = old_rest
        .iter()
        .rev()
        .zip(new_rest.iter().rev())
        .take_while(equal)
        .count();
    let old_middle = &old_rest[..old_rest.len() - end];
    let new_middle = &new_rest[..new_rest.len() - end];
    let mut hunks = Vec::new();
    let mut position = (0, 0);
    let last = (old_middle.len(), new_middle.len());
    for (a, b) in common_tokens(old_middle, new_middle).into_iter().chain([last]) {
        if (a, b) != position {
            hunks.push(Hunk {
                old: start + position.0..start + a,
                new: start + position.1..start + b,
            });
        }
        position = (a + 1, b + 1);
    }
    hunks
}

/// Returns the positions of a longest common subsequence, by the greedy algorithm of Myers. Returns none if there are
/// too many edits.
fn common_tokens(old: &[&str], new: &[&str]) -> Vec<(usize, usize)> {
    if old.is_empty() || new.is_empty() {
        return Vec::new();
    }
    // `reached[k]` is the furthest position in `old` on the diagonal `k`, which is shifted to be positive.
    let limit = EDITS_MAX.min(old.len() + new.len());
    let shift = limit + 1;
    let mut reached = vec![0_usize; 2 * shift + 1];
    let mut history: Vec<Vec<usize>> = Vec::new();
    for edits in 0..=limit {
        history.push(reached[shift - edits..=shift + edits].to_vec());
        for diagonal in (shift - edits..=shift + edits).step_by(2) {
            let is_insertion = is_insertion(diagonal, (shift - edits, shift + edits), |k| reached[k]);
            let mut a = if is_insertion { reached[diagonal + 1] } else { reached[diagonal - 1] + 1 };
            // Positions before the start of `new` cannot occur, because the first step begins at 0.
            let mut b = a + shift - diagonal;
            while a < old.len() && b < new.len() && old[a] == new[b] {
                (a, b) = (a + 1, b + 1);
            }
            reached[diagonal] = a;
            if a >= old.len() && b >= new.len() {
                return trace_back(&history, shift, (old.len(), new.len()));
            }
        }
    }
    Vec::new()
}

/// Returns true if the best path to a diagonal ends with an insertion, not with a deletion.
fn is_insertion(
    diagonal: usize,
    (lowest, highest): (usize, usize),
    reached: impl Fn(usize) -> usize,
) -> bool {
    diagonal == lowest || (diagonal != highest && reached(diagonal - 1) < reached(diagonal + 1))
}

/// Follows the recorded steps from the end to the start and collects the equal tokens.
fn trace_back(history: &[Vec<usize>], shift: usize, end: (usize, usize)) -> Vec<(usize, usize)> {
    let mut common = Vec::new();
    let (mut a, mut b) = end;
    for (edits, reached) in history.iter().enumerate().skip(1).rev() {
        let diagonal = a + shift - b;
        let at = |k: usize| reached[k + edits - shift];
        let (from, is_insertion) = if is_insertion(diagonal, (shift - edits, shift + edits), at) {
            (diagonal + 1, true)
        } else {
            (diagonal - 1, false)
        };
        let before = at(from);
        let after = if is_insertion { before } else { before + 1 };
        while a > after {
            (a, b) = (a - 1, b - 1);
            common.push((a, b));
        }
        (a, b) = (before, before + shift - from);
    }
    while a > 0 && b > 0 {
        (a, b) = (a - 1, b - 1);
        common.push((a, b));
    }
    common.reverse();
    common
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

    #[test]
    fn completely_different_texts_are_one_hunk() {
        let text = |from: u32| (from..from + 3_000).map(|n| format!("{n}|")).collect::<String>();
        let old = text(0);
        let new = text(10_000);
        let hunks = diff(&split(&old), &split(&new));
        assert_eq!(hunks.len(), 1);
        assert_eq!(hunks[0].old, 0..5_999);
    }
}
