//! `escape`: makes untrusted text safe for terminals and logs.
//!
//! It escapes the control characters of C0 and C1, bidirectional controls (Unicode's `Bidi_Control`) and Unicode's line
//! separators. Everything else stays unchanged, including emoji and all scripts.

use std::borrow::Cow;
use std::fmt::Write;

use crate::characters::is_unsafe;

/// Escapes text within a line, such as a name, a table cell or a message.
pub fn escape(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, |character, out| {
        out.extend(character.escape_default());
    })
}

/// Escapes text of several lines. Line feeds and tabs stay.
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    let is_escaped = |character| is_unsafe(character) && !matches!(character, '\n' | '\t');
    replace(text, is_escaped, |character, out| {
        out.extend(character.escape_default());
    })
}

/// Escapes a JSON document without changing its value.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    // Line feeds can only appear between values, because JSON escapes them within strings.
    let is_escaped = |character| is_unsafe(character) && !matches!(character, '\n' | '\t' | '\r');
    replace(json, is_escaped, |character, out| {
        write!(out, "\\u{:04x}", u32::from(character)).expect("writing to a string never fails");
    })
}

fn replace(text: &str, is_escaped: impl Fn(char) -> bool, put: impl Fn(char, &mut String)) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        if is_escaped(character) {
            put(character, &mut out);
        } else {
            out.push(character);
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        for (text, escaped) in [
            (
                "\x1b[31mred\x1b]0;title\x07",
                "\\u{1b}[31mred\\u{1b}]0;title\\u{7}",
            ),
            ("a\r\nb\tc\0", "a\\r\\nb\\tc\\u{0}"),
            ("\u{9b}2J\u{7f}", "\\u{9b}2J\\u{7f}"),
            ("\u{202e}gpj.exe\u{2069}", "\\u{202e}gpj.exe\\u{2069}"),
            ("a\u{2028}b", "a\\u{2028}b"),
        ] {
            assert_eq!(escape(text), escaped);
        }
        for text in ["Käse 🧀", "שלום", "👩‍🚀", "a\\n"] {
            assert!(matches!(escape(text), Cow::Borrowed(same) if same == text));
        }
        assert_eq!(escape_lines("a\n\tb\r\x1b"), "a\n\tb\\r\\u{1b}");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = serde_json::json!({"a\u{9b}": ["\x1b\u{7f}\u{202e}\n", "🧀"]});
        let json = serde_json::to_string_pretty(&value).unwrap();
        let escaped = escape_json(&json);
        assert!(
            !escaped.contains(['\u{9b}', '\u{7f}', '\u{202e}', '\x1b']),
            "{escaped}"
        );
        assert!(escaped.contains('🧀') && escaped.contains('\n'));
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&escaped).unwrap(),
            value
        );
    }
}
