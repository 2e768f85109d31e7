//! `lookalike`: detects characters that editors, chats and web pages substitute for those of TOML and JSON.

/// Returns a hint if a line contains such a character. To be used for lines that could not be parsed.
pub fn lookalike(line: &str) -> Option<String> {
    if line.trim_start().starts_with("```") {
        return Some("this is a Markdown code fence; remove it".to_owned());
    }
    line.chars().find_map(|character| {
        let (name, replacement) = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' | '\u{3000}' => ("a special space", "a normal one"),
            '“' | '”' | '„' | '‟' | '«' | '»' | '＂' => ("a typographic quote", "`\"`"),
            '‘' | '’' | '‚' | '‛' => ("a typographic quote", "`'`"),
            '：' | '＝' | '，' | '［' | '］' | '｛' | '｝' => {
                ("a full-width character", "the ASCII one")
            }
            _ => return None,
        };
        Some(format!(
            "U+{:04X} is {name}; write {replacement}",
            u32::from(character)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookalike_characters_are_reported() {
        for (line, expected) in [
            ("```toml", "code fence"),
            ("mode\u{a0}= \"apart\"", "U+00A0"),
            ("mode = “apart”", "U+201C is a typographic quote; write `\"`"),
            ("[‘a’]", "write `'`"),
            ("mode ＝ 1", "U+FF1D"),
        ] {
            let hint = lookalike(line).unwrap();
            assert!(hint.contains(expected), "{hint}");
        }
        assert_eq!(lookalike("mode = \"é\" # 京"), None);
    }
}
