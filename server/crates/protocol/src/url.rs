//! Percent-encoding of texts in URLs and forms, and the tokens in their paths.

mod tokens;

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

pub use tokens::{looks_like_token, may_be_secret, without_tokens};

/// Most levels of encoding that are removed from URLs within URLs. Clients choose the text, so the work has a limit.
const NESTING_MAX: usize = 8;

/// Characters to encode in a segment of a path or a value of a query: all but the unreserved ones of RFC 3986.
pub const VALUE: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Encodes a segment of a path, or a value of a query or form.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, VALUE).to_string()
}

/// Appends parameters to a path, which may have a query already.
pub fn with_query(path: &str, parameters: &[(impl AsRef<str>, String)]) -> String {
    let mut url = path.to_owned();
    for (name, value) in parameters {
        let separator = if url.contains('?') { '&' } else { '?' };
        url.push_str(&format!("{separator}{}={}", name.as_ref(), encode(value)));
    }
    url
}

/// Decodes a value of a query or form, where a `+` is a space. Keeps malformed escape sequences, and replaces invalid
/// UTF-8.
pub fn decode(text: &str) -> String {
    decode_literal(&text.replace('+', " "))
}

/// Decodes a part of a URL where a `+` stands for itself.
pub fn decode_literal(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Decodes a part of a URL, and the URLs within it, each of which is encoded once more.
pub fn decode_nested(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    for _ in 0..NESTING_MAX {
        if !text.contains('%') {
            break;
        }
        text = Cow::Owned(decode_literal(&text));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_round_trips() {
        for text in ["a -> b:c/d", "100 %", "ü+&=?", "", "%"] {
            assert_eq!(decode(&encode(text)), text);
        }
        assert_eq!(encode("a -> b:c/d_é"), "a%20-%3E%20b%3Ac%2Fd_%C3%A9");
    }

    #[test]
    fn malformed_escapes_are_kept() {
        assert_eq!(decode("a+b%2"), "a b%2");
        assert_eq!(decode("%zz%41%ff"), "%zzA\u{fffd}");
    }
}
