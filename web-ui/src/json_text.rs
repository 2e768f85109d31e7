//! Formats JSON without changing its values: numbers keep their digits, and objects the order of their keys.

use serde::de::IgnoredAny;

/// Levels that are indented. Deeper ones would need much more space than the text.
const INDENTED_MAX: usize = 16;

/// Returns an object or array with one entry per line, or `None` if the text is something else.
pub fn pretty(text: &str) -> Option<String> {
    let is_structure = text.trim_start().starts_with(['{', '[']);
    if !is_structure || serde_json::from_str::<IgnoredAny>(text).is_err() {
        return None;
    }
    let mut out = String::with_capacity(text.len() * 2);
    let mut depth = 0_usize;
    let mut was_opened = false;
    let mut is_in_string = false;
    let mut is_escaped = false;
    for letter in text.chars() {
        if is_in_string {
            out.push(letter);
            is_in_string = is_escaped || letter != '"';
            is_escaped = !is_escaped && letter == '\\';
            continue;
        }
        if letter.is_ascii_whitespace() {
            continue;
        }
        let closes = matches!(letter, '}' | ']');
        if closes {
            depth = depth.saturating_sub(1);
        }
        // Both are true in an empty object or array, which stays on one line.
        if was_opened != closes {
            break_line(&mut out, depth);
        }
        was_opened = matches!(letter, '{' | '[');
        out.push(letter);
        match letter {
            '{' | '[' => depth += 1,
            ',' => break_line(&mut out, depth),
            ':' => out.push(' '),
            '"' => is_in_string = true,
            _ => {}
        }
    }
    Some(out)
}

fn break_line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth.min(INDENTED_MAX)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_their_order_stay() {
        let text = r#"{"z": 12345678901234567890123, "a":[1.0,{}, []],"t":"a\\\",{b}" }"#;
        let expected = r#"{
  "z": 12345678901234567890123,
  "a": [
    1.0,
    {},
    []
  ],
  "t": "a\\\",{b}"
}"#;
        assert_eq!(pretty(text).unwrap(), expected);
        assert_eq!(pretty(expected).unwrap(), expected);
    }

    #[test]
    fn other_text_is_not_formatted() {
        for text in ["", "12", "\"a\"", "{a}", "[1,]", "plain [text]"] {
            assert_eq!(pretty(text), None, "{text}");
        }
    }
}
