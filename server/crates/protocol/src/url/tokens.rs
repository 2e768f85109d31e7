//! Tells the tokens in a path, such as that of a password reset, from its words and numbers.
//!
//! Only the spelling is known, so random ids count as tokens too, and short codes do not.

use std::borrow::Cow;
use std::iter;

use super::{decode_literal, decode_nested};

/// The text that replaces a token in a name.
const PLACEHOLDER: &str = "{token}";
/// Minimum length of a token. Shorter random texts are mostly ids, such as those of products.
const TOKEN_BYTES_MIN: usize = 16;
/// Minimum number of letters and digits in a token that belong to no word and no plain number.
const RANDOM_BYTES_MIN: usize = 8;
/// Maximum length of what reads well between two separators, however it is spelled: `to`, `v2`, `css`.
const ABBREVIATION_BYTES_MAX: usize = 3;
/// Maximum length of a plain number, such as a date or a counter.
const NUMBER_DIGITS_MAX: usize = 11;
const WORD_LETTERS_MIN: usize = 3;
const WORD_LETTERS_MAX: usize = 23;
/// Maximum number of consecutive consonants in a word.
const CONSONANTS_MAX: usize = 4;
/// Maximum number of fragments among the words of a long name, such as `By` and `Id` in `findCustomerById`.
const FRAGMENTS_MAX: usize = 2;

/// Returns true if a segment of a path looks random: a key, a signature, a UUID or a hash. It can be percent-encoded.
pub fn looks_like_token(segment: &str) -> bool {
    if segment.len() < TOKEN_BYTES_MIN {
        return false;
    }

    let decoded = decode_literal(segment);
    let parts = decoded.as_bytes().split(|byte| !byte.is_ascii_alphanumeric());
    decoded.len() >= TOKEN_BYTES_MIN && parts.map(random_bytes).sum::<usize>() >= RANDOM_BYTES_MIN
}

/// Returns true if a segment [looks like a token](looks_like_token), or has a parameter or a login, as in a URL that is
/// part of a path: `name=value`, `user:password@host`.
pub fn may_be_secret(segment: &str) -> bool {
    let has_values =
        |text: &str| text.contains('=') || text.split_once(':').is_some_and(|(_, rest)| rest.contains('@'));

    // The ingress asks for each request, and few segments have one of these signs.
    let has_signs = segment.bytes().any(|byte| matches!(byte, b'=' | b'@' | b'%'));
    looks_like_token(segment) || (has_signs && has_values(&decode_nested(segment)))
}

/// Returns a path for a name, with a placeholder for each segment that [may be secret](may_be_secret).
///
/// It ends before the first `;`, because the value of a parameter there can have slashes.
pub fn without_tokens(path: &str) -> Cow<'_, str> {
    let path = path.split_once(';').map_or(path, |(route, _)| route);
    if !path.split('/').any(may_be_secret) {
        return Cow::Borrowed(path);
    }

    let segments: Vec<&str> = path
        .split('/')
        .map(|segment| if may_be_secret(segment) { PLACEHOLDER } else { segment })
        .collect();
    Cow::Owned(segments.join("/"))
}

/// Returns how many of these letters and digits look random.
fn random_bytes(part: &[u8]) -> usize {
    let is_number = part.len() <= NUMBER_DIGITS_MAX && part.iter().all(u8::is_ascii_digit);
    if is_number || part.len() <= ABBREVIATION_BYTES_MAX {
        return 0;
    }

    // Random letters often form a short word by chance, so a long part is judged as a whole.
    let fragments = || pieces(part).filter(|piece| !is_word(piece));
    let has_inner_digit = part
        .array_windows()
        .any(|[first, second]| first.is_ascii_digit() && second.is_ascii_alphabetic());
    if part.len() >= TOKEN_BYTES_MIN && (has_inner_digit || fragments().count() > FRAGMENTS_MAX) {
        return part.len();
    }
    fragments().map(<[u8]>::len).sum()
}

/// Divides letters and digits into numbers and words: `parseHTMLPage2` has `parse`, `HTML`, `Page` and `2`.
fn pieces(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::from_fn(move || {
        let end = (1..rest.len()).find(|at| begins_piece(rest, *at));
        let piece = rest.split_off(..end.unwrap_or(rest.len()))?;
        (!piece.is_empty()).then_some(piece)
    })
}

fn begins_piece(text: &[u8], at: usize) -> bool {
    let (previous, own) = (text[at - 1], text[at]);
    let is_before_lowercase = text.get(at + 1).is_some_and(u8::is_ascii_lowercase);
    previous.is_ascii_digit() != own.is_ascii_digit()
        || (own.is_ascii_uppercase() && (previous.is_ascii_lowercase() || is_before_lowercase))
}

/// Returns true for letters that can be pronounced.
fn is_word(piece: &[u8]) -> bool {
    let is_vowel = |letter: &u8| b"aeiouy".contains(&letter.to_ascii_lowercase());
    (WORD_LETTERS_MIN..=WORD_LETTERS_MAX).contains(&piece.len())
        && piece.iter().any(is_vowel)
        && piece.split(is_vowel).all(|run| run.len() <= CONSONANTS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_the_usual_alphabets_are_tokens() {
        for token in [
            "Hn4vTq8Lw2Xc7Rb5Kd9Mz3Pf",
            "xKqPzRtWmNbVcLdF",
            "qzhxkwmvbtrnplsdfgjc",
            "5f2b9c0e7a41d386",
            "3f2a9c1e-7b4d-4e8a-9c5f-1d2e3a4b5c6d",
            "k-3Kf_9xQ2-bN7_pLw4Zt",
            "MFRGGZDFMZTWQ2LK",
            "4815162342108151",
            "dGhlIGtleSBpcyBoZXJl%3D%3D",
            "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxIn0.c2lnbmF0dXJl",
            "bot4711:AAHdqTcvCH1vGWJxfSeofSAs0K5PALDsaw",
            "minutes-of-the-meeting-5f2b9c0e7a41d386",
        ] {
            assert!(looks_like_token(token), "{token}");
        }
    }

    #[test]
    fn words_numbers_and_short_ids_are_no_tokens() {
        for segment in [
            "",
            "OLJCESPC7Z",
            "how-to-bake-bread-in-2024",
            "internationalization",
            "findCustomerById",
            "ListProductsRequestV2",
            "grpc.reflection.v1alpha.ServerReflection",
            "report_2024_11_22.csv",
            "2024-11-22T10:30:00Z",
            "apple-touch-icon-180x180.png",
            "%E8%8C%B6%E8%91%89%E3%81%A8%E3%81%8A%E8%8F%93%E5%AD%90",
        ] {
            assert!(!looks_like_token(segment), "{segment}");
        }
    }

    #[test]
    fn only_the_tokens_of_a_path_are_replaced() {
        let hidden = without_tokens("/reset/17/Hn4vTq8Lw2Xc7Rb5Kd9Mz3Pf/");
        assert_eq!(hidden, "/reset/17/{token}/");
        assert!(matches!(without_tokens(&hidden), Cow::Borrowed(_)));
    }

    #[test]
    fn name_has_no_parameter_and_no_login() {
        for (path, name) in [
            ("/cb;password=hunter2", "/cb"),
            ("/cb;db=redis://hunter2@db/x", "/cb"),
            ("/cb/pw=hunter2/x", "/cb/{token}/x"),
            ("/cb%3Bpw%3Dhunter2", "/{token}"),
            ("/go/%252Fa%253Fpw%253Dhunter2", "/go/{token}"),
            ("/go/http://u:hunter2@db/x", "/go/http://{token}/x"),
            ("/go/u%3Ahunter2%40db", "/go/{token}"),
        ] {
            assert_eq!(without_tokens(path), name);
        }
        for path in ["/@ann:home", "/jobs/7:cancel", "/lib@1.2/a%20b", "/100%"] {
            assert_eq!(without_tokens(path), path);
        }
    }
}
