//! Makes recorded text readable: decodes percent-encoded letters, and removes the colour codes of terminals.
//!
//! Decoding never produces ASCII, a blank or an invisible character. So a path keeps its structure, and cannot gain
//! characters that control a terminal or the direction of text.

use std::borrow::Cow;

/// Returns a log line or a message for display.
pub fn readable(text: &str) -> String {
    decode_letters(&without_colours(text)).into_owned()
}

/// Decodes the visible characters outside of ASCII: `/tea%20%E8%8C%B6` becomes `/tea%20茶`.
pub fn decode_letters(text: &str) -> Cow<'_, str> {
    rewrite(text, '%', |rest| {
        let length = 3 * encoded_byte(rest, 0)?.leading_ones() as usize;
        let bytes: Option<Vec<u8>> = (0..length).step_by(3).map(|at| encoded_byte(rest, at)).collect();
        let letter = String::from_utf8(bytes?).ok()?.chars().next()?;
        is_visible(letter).then_some((length, Some(letter)))
    })
}

/// Removes the sequences that set colour and style (SGR), such as `ESC[32m`. Other sequences stay.
pub fn without_colours(text: &str) -> Cow<'_, str> {
    rewrite(text, '\x1b', |rest| {
        let is_parameter = |character: char| character.is_ascii_digit() || matches!(character, ';' | ':');
        let after = rest.strip_prefix("\x1b[")?.trim_start_matches(is_parameter);
        Some((rest.len() - after.strip_prefix('m')?.len(), None))
    })
}

/// Calls `read` with the text from each `mark` on. It returns a number of bytes and their replacement.
fn rewrite(text: &str, mark: char, read: impl Fn(&str) -> Option<(usize, Option<char>)>) -> Cow<'_, str> {
    let mut out = String::new();
    let mut done = 0;
    for (at, _) in text.match_indices(mark) {
        if at >= done
            && let Some((length, replacement)) = read(&text[at..])
        {
            out.push_str(&text[done..at]);
            out.extend(replacement);
            done = at + length;
        }
    }
    if done == 0 { text.into() } else { (out + &text[done..]).into() }
}

fn encoded_byte(text: &str, at: usize) -> Option<u8> {
    let mut digits = text.get(at..at + 3)?.strip_prefix('%')?.chars();
    let mut digit = || digits.next()?.to_digit(16);
    u8::try_from(digit()? * 16 + digit()?).ok()
}

/// Returns false for controls, blanks, marks of direction, and the fillers and tags that have no glyph.
fn is_visible(character: char) -> bool {
    let is_hidden = matches!(
        u32::from(character),
        0xad | 0x34f | 0x61c | 0x115f | 0x1160 | 0x180e | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f
            | 0x3164 | 0xfeff | 0xffa0 | 0xfff9..=0xfffb | 0xe_0000..=0xe_0fff
    );
    !(is_hidden || character.is_control() || character.is_whitespace())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn letters_of_every_script_are_decoded() {
        for text in ["茶壶", "größe", "سلة", "हिन्दी", "🫖"] {
            assert_eq!(
                decode_letters(&format!("/{}/", crate::url::encode(text))),
                format!("/{text}/")
            );
        }
        assert_eq!(decode_letters("%e8%8c%b6%20%E5%A3"), "茶%20%E5%A3");
    }

    #[test]
    fn structure_controls_and_invalid_bytes_stay_encoded() {
        let kept = "%2F%2e%0A%1B %C2%9B %E2%80%AE %E2%80%8F %E2%81%A6 %D8%9C %E2%80%A8 %E3%80%80 %C0%AF %FF %8C 5% %茶";
        assert!(matches!(decode_letters(kept), Cow::Borrowed(_)));
    }

    #[test]
    fn only_colour_codes_are_removed() {
        assert_eq!(readable("\x1b[1;38:5:2mINFO\x1b[m %C3%BC\x1b[0m"), "INFO ü");
        assert_eq!(readable("\x1b[2J\x1b[3 [0m"), "\x1b[2J\x1b[3 [0m");
    }

    proptest! {
        #[test]
        fn decoding_twice_changes_nothing(text in "(%|%25|%E8|%8C|%B6|%C3|E8|茶){0,12}") {
            let once = decode_letters(&text);
            prop_assert_eq!(&decode_letters(&once), &once);
        }
    }
}
