//! Text patterns. `*` matches any text, `?` matches one character, and the whole text must match. A pattern without
//! wildcards matches anywhere in the text. ASCII letters match in either case.

#[derive(Debug, Clone)]
pub(super) struct Pattern {
    /// The pattern in lower case.
    text: String,
    chars: Vec<char>,
    is_plain: bool,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        Self {
            chars: text.chars().collect(),
            is_plain: !text.contains(['*', '?']),
            text,
        }
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        let text = text.to_ascii_lowercase();
        if self.is_plain {
            return text.contains(&self.text);
        }
        let text: Vec<char> = text.chars().collect();
        let mut at = 0;
        let mut in_pattern = 0;
        // Positions in the pattern and the text to resume from after the last `*`.
        let mut star: Option<(usize, usize)> = None;
        while at < text.len() {
            match self.chars.get(in_pattern) {
                Some('*') => {
                    star = Some((in_pattern, at));
                    in_pattern += 1;
                }
                Some(char) if *char == '?' || *char == text[at] => {
                    at += 1;
                    in_pattern += 1;
                }
                _ => match &mut star {
                    None => return false,
                    Some((place, reach)) => {
                        *reach += 1;
                        at = *reach;
                        in_pattern = *place + 1;
                    }
                },
            }
        }
        self.chars[in_pattern..].iter().all(|char| *char == '*')
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reference implementation: recursive and slow, but simple.
    fn matches_naive(pattern: &[char], text: &[char]) -> bool {
        match (pattern.split_first(), text.split_first()) {
            (None, None) => true,
            (Some(('*', rest)), _) => {
                matches_naive(rest, text)
                    || text
                        .split_first()
                        .is_some_and(|(_, left)| matches_naive(pattern, left))
            }
            (Some((char, rest)), Some((first, left))) => {
                (*char == '?' || char == first) && matches_naive(rest, left)
            }
            _ => false,
        }
    }

    #[test]
    fn matches_wildcards_and_substrings() {
        for (pattern, text, expected) in [
            ("cart", "shop:cart/Cart.get", true),
            ("CART.get", "shop:cart/cart.get", true),
            ("cart*", "shop:cart/cart.get", false),
            ("*cart.get", "shop:cart/cart.get", true),
            ("GET /?", "get /x", true),
            ("GET /?", "get /xy", false),
            ("", "anything", true),
            ("*", "", true),
            ("?", "ö", true),
        ] {
            assert_eq!(Pattern::new(pattern).matches(text), expected, "{pattern} {text}");
        }
    }

    proptest! {
        #[test]
        fn agrees_with_naive_matcher(pattern in "[ab*?]{0,7}", text in "[ab]{0,9}") {
            let is_plain = !pattern.contains(['*', '?']);
            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            let expected = if is_plain { text.contains(&pattern) } else { matches_naive(&chars(&pattern), &chars(&text)) };
            prop_assert_eq!(Pattern::new(&pattern).matches(&text), expected);
        }
    }
}
