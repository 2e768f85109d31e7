//! Writes the strings of a scenario with visible characters only, so that it can be read, and printed in a terminal
//! unchanged. The escapes that make other text safe for a terminal are not those of TOML. Pure.

use std::sync::LazyLock;

use cleave_protocol::api::load_requests::{RequestLine, scenario_for};
use regex::{Captures, Regex};

/// A basic string of TOML, or a literal one.
static STRING: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""(?:[^"\\]|\\.)*"|'([^']*)'"#).expect("the pattern is valid"));

/// Returns a scenario that sends these requests equally often.
pub fn of_requests(requests: &[RequestLine]) -> String {
    let rewrite = |string: &Captures<'_>| match string.get(1) {
        Some(literal) => quoted(literal.as_str()),
        None => string[0].chars().map(visible).collect(),
    };
    STRING.replace_all(&scenario_for(requests), rewrite).into_owned()
}

/// Returns a string of TOML.
pub(super) fn quoted(text: &str) -> String {
    if text.contains(['"', '\\']) && !text.contains(|char| char == '\'' || is_invisible(char)) {
        return format!("'{text}'");
    }
    let escaped = |char: char| match char {
        '"' | '\\' | '\n' | '\r' | '\t' => char.escape_default().to_string(),
        _ => visible(char),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}

/// Writes a character of a basic string.
fn visible(char: char) -> String {
    if is_invisible(char) {
        format!("\\U{:08X}", u32::from(char))
    } else {
        char.to_string()
    }
}

fn is_invisible(char: char) -> bool {
    char.is_control() || char.escape_debug().len() > 2
}

#[cfg(test)]
mod tests {
    use cleave_common::characters::is_unsafe;
    use cleave_common::text::escape_lines;

    use super::*;

    #[test]
    fn printed_scenario_has_the_same_values() {
        let content = |scenario: &str| scenario.parse::<toml::Table>().unwrap();
        for char in ('\0'..='\u{2fff}').filter(|char| is_unsafe(*char)) {
            let requests = ["שלום", "it's \"so\" \\"].map(|text| {
                let arguments = serde_json::json!([format!("{text}{char}")]);
                format!("back echo {arguments}").parse().unwrap()
            });
            let requests = [&requests[..], &[RequestLine::get(&format!("/a{char}b"))]].concat();

            let printed = escape_lines(&of_requests(&requests)).into_owned();
            assert_eq!(content(&printed), content(&scenario_for(&requests)), "{printed}");
        }
    }
}
