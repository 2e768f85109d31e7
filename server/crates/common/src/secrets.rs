//! `Secrets`: finds secret values in texts for people, and replaces them.
//!
//! Libraries differ in which characters they escape, so the text is decoded and not the secret encoded. `escapes` has
//! the encodings, which can be nested. A secret is also found without its outer blanks, in Base64, as a list of bytes,
//! and by its `parts`. Other pieces of it are not found, so redact a text before it is cut. `Debug` prints no secret.

mod escapes;
mod forms;
mod parts;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use cleave_protocol::url::decode_literal;

use escapes::{Decoded, Escapes};
use forms::Forms;

/// The text that replaces a secret.
const PLACEHOLDER: &str = "[secret]";
/// Minimum length of a secret that is found in Base64 or as a list of bytes. Shorter ones can be part of any text.
const ENCODED_BYTES_MIN: usize = 4;
/// The same within longer data in Base64.
const EMBEDDED_BYTES_MIN: usize = 8;
/// Maximum number of encodings within each other, such as a URL in JSON in a Python string.
const NESTING_MAX: usize = 3;
/// Maximum number of bytes that nested escapes are expected to need for one byte.
const ESCAPED_BYTES_MAX: usize = 12;

/// The texts to search for.
#[derive(Clone, Default)]
pub struct Secrets {
    forms: Forms,
    /// The length of the longest secret, in bytes.
    longest_bytes: usize,
}

impl Secrets {
    /// No secrets.
    pub const NONE: Self = Self {
        forms: Forms::NONE,
        longest_bytes: 0,
    };

    /// Collects the values.
    pub fn new<'s>(values: impl IntoIterator<Item = &'s str>) -> Self {
        let values: Vec<&str> = values.into_iter().collect();
        Self {
            forms: Forms::new(values.iter().copied().flat_map(forms_of).collect()),
            longest_bytes: values.iter().map(|value| value.len()).max().unwrap_or(0),
        }
    }

    /// Returns these secrets together with others, or `None` if none of the others is new.
    pub fn extended(&self, others: &Self) -> Option<Self> {
        let forms = Forms::new([self.forms.texts(), others.forms.texts()].concat());
        (forms.texts().len() > self.forms.texts().len()).then(|| Self {
            forms,
            longest_bytes: self.longest_bytes.max(others.longest_bytes),
        })
    }

    /// Returns these secrets, or the others if there are none.
    pub fn or<'s>(&'s self, others: &'s Self) -> &'s Self {
        if self.is_empty() { others } else { self }
    }

    /// Returns true if there are none.
    pub fn is_empty(&self) -> bool {
        self.forms.texts().is_empty()
    }

    /// Returns the number of bytes that a secret can have in a text.
    pub fn longest(&self) -> usize {
        self.longest_bytes * ESCAPED_BYTES_MAX
    }

    /// Returns a text without the secrets.
    pub fn redact<'t>(&self, text: &'t str) -> Cow<'t, str> {
        self.replace(text, PLACEHOLDER)
    }

    /// Returns a text with `placeholder` in place of the secrets.
    pub fn replace<'t>(&self, text: &'t str, placeholder: &str) -> Cow<'t, str> {
        self.replace_before(text, text.len(), placeholder)
    }

    /// Returns the secrets in a text, as they are spelled there.
    pub fn found_in<'t>(&self, text: &'t str) -> BTreeSet<&'t str> {
        let places = self.find(text, NESTING_MAX).into_iter();
        places.filter_map(|range| text.get(range)).collect()
    }

    /// Returns the start of a text without the secrets, in at most `bytes_max` bytes. The cut leaves no part of a secret.
    pub fn redact_and_cut<'t>(&self, text: &'t str, bytes_max: usize) -> Cow<'t, str> {
        let searched = &text[..text.floor_char_boundary(bytes_max + self.longest())];
        let mut start = self.replace_before(searched, text.floor_char_boundary(bytes_max), PLACEHOLDER);
        if let Cow::Owned(start) = &mut start {
            start.truncate(start.floor_char_boundary(bytes_max));
        }
        start
    }

    /// Returns a text without the secrets, which need not be valid UTF-8.
    pub fn redact_bytes(&self, text: &[u8]) -> Vec<u8> {
        let mut redacted = Vec::with_capacity(text.len());
        for chunk in text.utf8_chunks() {
            redacted.extend_from_slice(self.redact(chunk.valid()).as_bytes());
            redacted.extend_from_slice(chunk.invalid());
        }
        redacted
    }

    /// Removes the secrets from a text.
    pub fn redact_in_place<T: AsRef<str> + From<String>>(&self, text: &mut T) {
        if let Cow::Owned(redacted) = self.redact(text.as_ref()) {
            *text = redacted.into();
        }
    }

    /// Returns the text up to `end`, without the secrets that begin there.
    fn replace_before<'t>(&self, text: &'t str, end: usize, placeholder: &str) -> Cow<'t, str> {
        let mut found = if self.is_empty() { Vec::new() } else { self.find(text, NESTING_MAX) };
        if found.is_empty() {
            return Cow::Borrowed(&text[..end]);
        }
        // A text can pass here twice, and a secret can be a part of the placeholder.
        found.extend(occurrences(text, placeholder));
        found.sort_unstable_by_key(|range| range.start);
        let mut replaced = String::with_capacity(end);
        let mut position = 0;
        for range in found.into_iter().take_while(|range| range.start < end) {
            // Secrets that overlap become one placeholder.
            if range.start >= position {
                replaced.push_str(&text[position..range.start]);
                replaced.push_str(placeholder);
            }
            position = position.max(range.end);
        }
        replaced.push_str(&text[position.min(end)..end]);
        Cow::Owned(replaced)
    }

    /// Returns the places of secrets that are within at most `nesting` encodings.
    fn find(&self, text: &str, nesting: usize) -> Vec<Range<usize>> {
        let mut found = self.forms.places(text);
        if nesting > 0 {
            for decoded in Escapes::ALL
                .into_iter()
                .filter_map(|escapes| Decoded::new(text, escapes))
            {
                let inner = self.find(&decoded.text, nesting - 1);
                found.extend(inner.into_iter().map(|range| decoded.source(range)));
            }
        }
        found
    }
}

fn occurrences(text: &str, form: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(form).map(|(at, form)| at..at + form.len())
}

/// Returns all texts that give a secret away.
fn forms_of(secret: &str) -> Vec<String> {
    let trimmed = secret.trim();
    let mut credentials = BTreeSet::from([secret.to_owned(), trimmed.to_owned()]);
    for written in parts::credentials(trimmed) {
        credentials.extend([written.to_owned(), decode_literal(written)]);
        credentials.extend(unescaped(written));
    }

    // A key with several lines is often stored with `\n` between them.
    let unescaped = unescaped(trimmed).unwrap_or_default();
    let pieces = [trimmed, &unescaped]
        .into_iter()
        .flat_map(parts::lines_and_tokens);
    let places = parts::places(trimmed);

    let mut forms = Vec::new();
    for text in pieces.chain(credentials.iter().chain(&places).map(String::as_str)) {
        // Forms write `+` for a blank. Escapes of single bytes are decoded as if they were Latin-1.
        for text in [text.to_owned(), text.replace(' ', "+")] {
            forms.extend([text.bytes().map(char::from).collect(), text]);
        }
        // Some encoders keep the escapes that a secret has already.
        forms.extend(Decoded::new(text, Escapes::Percent).map(|decoded| decoded.text));
    }

    for credential in credentials.iter().filter(|text| text.len() >= ENCODED_BYTES_MIN) {
        forms.extend(in_base64(credential.as_bytes()));
        forms.extend(as_byte_lists(credential.as_bytes()));
    }
    forms
}

fn unescaped(text: &str) -> Option<String> {
    Decoded::new(text, Escapes::Backslash).map(|decoded| decoded.text)
}

/// Returns a secret in Base64, alone and at each position within longer data, as in `Authorization: Basic`.
fn in_base64(secret: &[u8]) -> Vec<String> {
    let mut parts = vec![secret];
    if secret.len() >= EMBEDDED_BYTES_MIN {
        // Only complete groups of three bytes do not depend on their neighbours.
        parts.extend((0..3).map(|skipped| secret[skipped..].as_chunks::<3>().0.as_flattened()));
    }

    parts
        .into_iter()
        .flat_map(|part| [STANDARD_NO_PAD.encode(part), URL_SAFE_NO_PAD.encode(part)])
        .collect()
}

/// Returns a secret in hexadecimal digits, and as Node.js, Rust, Go and JSON print an array of bytes.
fn as_byte_lists(secret: &[u8]) -> [String; 6] {
    let hexadecimal: Vec<String> = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let decimal: Vec<String> = secret.iter().map(u8::to_string).collect();
    [
        hexadecimal.concat(),
        hexadecimal.concat().to_uppercase(),
        hexadecimal.join(" "),
        decimal.join(", "),
        decimal.join(" "),
        decimal.join(","),
    ]
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_found_as_python_and_javascript_write_them() {
        let secrets = Secrets::new([r#"p/1+ü "a"&'b'\😀!"#]);
        for (writer, text) in [
            ("print", r#"p/1+ü "a"&'b'\😀!"#),
            ("quote", "p/1%2B%C3%BC%20%22a%22%26%27b%27%5C%F0%9F%98%80%21"),
            ("urlencode", "p%2F1%2B%C3%BC+%22a%22%26%27b%27%5C%F0%9F%98%80%21"),
            (
                "encodeURIComponent",
                "p%2F1%2B%C3%BC%20%22a%22%26'b'%5C%F0%9F%98%80!",
            ),
            ("encodeURI", "p/1+%c3%bc%20%22a%22&'b'%5c%f0%9f%98%80!"),
            ("escape", "p/1+%FC%20%22a%22%26%27b%27%5C%uD83D%uDE00%21"),
            ("json.dumps", r#"p/1+\u00fc \"a\"&'b'\\\ud83d\ude00!"#),
            ("JSON.stringify", r#"p/1+ü \"a\"&'b'\\😀!"#),
            ("repr", r#"p/1+ü "a"&\'b\'\\😀!"#),
            ("ascii", r#"p/1+\xfc "a"&\'b\'\\\U0001f600!"#),
            ("repr of bytes", r#"p/1+\xc3\xbc "a"&\'b\'\\\xf0\x9f\x98\x80!"#),
            ("escape_default", r#"p/1+\u{fc} \"a\"&\'b\'\\\u{1f600}!"#),
            ("html.escape", r"p/1+ü &quot;a&quot;&amp;&#x27;b&#39;\😀!"),
            ("repr of JSON", r#"p/1+\\u00fc \\"a\\"&\'b\'\\\\\\ud83d\\ude00!"#),
            (
                "JSON in a URL",
                "p/1%2B%5Cu00fc%20%5C%22a%5C%22%26'b'%5C%5C%5Cud83d%5Cude00!",
            ),
        ] {
            let line = format!(r"100% \n %41 &lt; ({text}) ü\");
            assert_eq!(
                secrets.redact(&line),
                r"100% \n %41 &lt; ([secret]) ü\",
                "{writer}"
            );
        }
    }

    #[test]
    fn overlaps_lines_blanks_and_base64_are_found() {
        let secrets = Secrets::new([
            "hunter2",
            "hunter2+more",
            "more-of-it ",
            "first line\nx\n  second line",
            "a%41 b",
            "cret",
        ]);
        for (text, expected) in [
            ("nothing", "nothing"),
            ("a hunter2, hunter2hunter2", "a [secret], [secret][secret]"),
            ("hunter2+more-of-it", "[secret]"),
            ("the second line, x", "the [secret], x"),
            (r"first line\nx\n  second line", "[secret]"),
            ("/a%41%20b", "/[secret]"),
            ("[secret]", "[secret]"),
            ("aHVudGVyMittb3Jl", "[secret]"),
            ("Basic YWRhOmh1bnRlcjIrbW9yZQ==", "Basic YWRhOmh1[secret]ZQ=="),
        ] {
            assert_eq!(secrets.redact(text), expected);
        }
        assert_eq!(secrets.redact_bytes(b"\xff hunter2 \xc3"), b"\xff [secret] \xc3");
        assert!(matches!(
            Secrets::NONE.redact("hunter2"),
            Cow::Borrowed("hunter2")
        ));
        assert_eq!(format!("{secrets:?}"), "Secrets");
    }

    #[test]
    fn url_is_found_by_its_place_and_by_its_tokens() {
        let secrets = Secrets::new([
            "https://ada:pw@chat.example/hooks/sesame?wait=true",
            "https://chat.example:443/Hn4vTq8Lw2Xc7Rb5?key=5f2b9c0e7a41d386",
            "postgres://postgres:postgres@db.example/orders",
        ]);
        for (text, expected) in [
            ("https://chat.example/hooks/sesame", "https://[secret]"),
            ("POST /Hn4vTq8Lw2Xc7Rb5", "POST /[secret]"),
            ("wrong key 5f2b9c0e7a41d386", "wrong key [secret]"),
            (
                "GET chat.example/orders, postgresql",
                "GET chat.example/orders, postgresql",
            ),
        ] {
            assert_eq!(secrets.redact(text), expected);
        }
    }

    #[test]
    fn credential_is_found_without_the_rest_of_its_secret() {
        for secret in [
            "postgres://ada:hunter2@db/orders",
            "postgresql+pg8000://ada:hunter%32@db:5432/orders?sslmode=require",
            "redis://:hunter2@cache",
            "nats://ada:hunter2@one,nats://ada:hunter2@two",
            "https://hunter2@errors.example/7",
            "https://hunter2:@pay.example",
            "https://api.example/v1?api_key=hunter2&region=north",
            "jdbc:sqlserver://db;user=ada;password=hunter2;encrypt=true",
            "host=db user=ada password=hunter2 dbname=orders",
            "host=db password = 'hunter2' dbname=orders",
            "Server=db;User Id=ada;Pwd={hunter2};Database=orders",
            "AccountName=ada;AccountKey=hunter2",
            "cache:6379,password=hunter2,ssl=true",
            "ada:hunter2@tcp(db:3306)/orders",
            "ada:hunter2",
            "Bearer hunter2",
            r#"{"user":"ada","client_secret":"hunter\u0032","useAuth":true}"#,
            "user: ada\npassword: hunter2\n",
        ] {
            let redacted = Secrets::new([secret]).redact("ada, orders, north, true: hunter2 is wrong");
            assert_eq!(
                redacted, "ada, orders, north, true: [secret] is wrong",
                "{secret}"
            );
        }
    }

    #[test]
    fn credential_is_found_in_each_reading_and_encoding() {
        let secrets = Secrets::new(["https://ada:p%40ss%C3%BC@api.example", "redis://:to@ken1@cache"]);
        for text in [
            "p@ssü",
            "p%40ss%c3%bc",
            r"p@ss\u00fc",
            "to@ken1",
            "YWRhOnBAc3PDvA",
            "cEBzc8O8",
            "70407373c3bc",
            "70407373C3BC",
            "70 40 73 73 c3 bc",
            "112, 64, 115, 115, 195, 188",
            "112 64 115 115 195 188",
            "112,64,115,115,195,188",
        ] {
            assert_eq!(secrets.redact(text), "[secret]", "{text}");
        }
    }

    #[test]
    fn line_of_a_key_is_found_however_the_key_is_stored() {
        let key = r"-----BEGIN KEY-----\nfirst/line+of/it\nsecond/line+of/it\n-----END KEY-----";
        for secret in [
            key.replace(r"\n", "\r\n"),
            key.to_owned(),
            format!(r#"{{"private_key": "{key}"}}"#),
        ] {
            let redacted = Secrets::new([secret.as_str()]).redact("at second/line+of/it");
            assert_eq!(redacted, "at [secret]", "{secret}");
        }
    }

    #[test]
    fn path_is_found_alone_if_nothing_else_protects_its_url() {
        let secrets = Secrets::new([
            "https://Chat.example:443/hooks/sesame/",
            "https://Push.example:443/ab12",
            "https://shop.example/api/v1",
            "https://ada:hunter2@shop.example/customers",
            "postgres://ada@db/inventory",
        ]);
        for (text, expected) in [
            ("failed with url: /hooks/sesame", "failed with url: [secret]"),
            ("https://push.example/ab12/json", "https://[secret]/json"),
            ("/api/v1 /customers /inventory", "/api/v1 /customers /inventory"),
        ] {
            assert_eq!(secrets.redact(text), expected);
        }
    }

    #[test]
    fn cut_leaves_no_part_of_a_secret() {
        let secrets = Secrets::new(["QWÜ QWQWQWQWQW"]);
        let text = "ü QW%C3%9C%20QWQWQWQWQW QWÜ QWQWQWQWQW ".repeat(20);
        for bytes_max in 0..text.len() {
            let start = secrets.redact_and_cut(&text, bytes_max);
            assert!(start.len() <= bytes_max && !start.contains('Q'), "{start}");
        }
        assert_eq!(Secrets::NONE.redact_and_cut("aü", 2), "a");
    }

    #[test]
    fn incomplete_escapes_stay() {
        let secrets = Secrets::new(["hunter2"]);
        let text = r"\ud83d\u0041 \u{110000} \u{ \xü %ü1 %u12 &#x; &#99999999999; &ü; %+1 \U1 \";
        for (end, _) in text.char_indices() {
            assert_eq!(secrets.redact(&text[..end]), &text[..end]);
        }
    }
}
