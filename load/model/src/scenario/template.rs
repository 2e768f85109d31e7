//! Text with `{variables}`, parsed once and rendered for every request.
//!
//! `{{` and `}}` are literal braces. Literal text is encoded once, so a whole form or JSON body is one flat template.
//! Values are encoded for the place where they are inserted. The literal text of a path is sent as written, except for
//! characters that a URL must not contain: spaces, non-ASCII characters and `#`.

use bytes::Bytes;
use cleave_protocol::url::VALUE;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// Characters to encode in form values, where a space becomes `+`.
const FORM: &AsciiSet = &VALUE.remove(b' ');
/// Characters that RFC 3986 allows in no path or query, without braces, which servers accept. `%` is handled
/// separately, because it may start an escape sequence.
const ADDRESS: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'^')
    .add(b'`')
    .add(b'|');

/// Literal text from this length on is shared instead of copied.
const SHARED_BYTES_MIN: usize = 4 << 10;

/// Value of a variable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Value {
    pub text: String,
    /// True if the text is JSON other than a string, such as a number.
    pub is_json: bool,
}

impl Value {
    pub fn text(text: String) -> Self {
        Self { text, is_json: false }
    }

    pub(crate) fn json(text: String) -> Self {
        Self { text, is_json: true }
    }

    /// Replaces the value, in the same memory.
    pub fn set(&mut self, text: &str, is_json: bool) {
        text.clone_into(&mut self.text);
        self.is_json = is_json;
    }
}

/// Place where a value is inserted; selects the encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// A path. Percent-encodes all characters of a value that are not unreserved.
    Path,
    /// The start of a path. The value is a path, or a URL whose host is ignored.
    Address,
    /// A form value. Encoded like a path, including the literal text, with `+` for a space.
    Form,
    /// A header. A value must not have control characters.
    Header,
    /// A body that is sent as it is.
    Plain,
    /// Between the quotes of a JSON string.
    JsonString,
    /// A whole JSON value, of the type of the variable.
    JsonValue,
    /// A whole JSON value, which must be a number.
    JsonNumber,
}

/// A value does not fit its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unusable {
    /// Index of the variable.
    pub variable: usize,
    /// The reason, such as `is not a number`.
    pub reason: &'static str,
}

/// A parsed template.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Template {
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    Shared(Bytes),
    Variable(usize, Place),
}

/// A piece of the text of a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece<'t> {
    Text(String),
    /// What stands between two braces.
    Variable(&'t str),
}

/// Splits a text at its variables. The error states the problem and the remedy.
pub(crate) fn split(text: &str) -> Result<Vec<Piece<'_>>, &'static str> {
    let mut pieces = Vec::new();
    let mut literal = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(['{', '}']) {
        literal.push_str(&rest[..at]);
        let tail = &rest[at..];
        if tail.starts_with("{{") || tail.starts_with("}}") {
            literal.push_str(&tail[..1]);
            rest = &tail[2..];
        } else if let Some(after) = tail.strip_prefix('{') {
            let unclosed = "opens a brace that it does not close; write `{{` for a brace";
            let (name, after) = after.split_once('}').ok_or(unclosed)?;
            if !literal.is_empty() {
                pieces.push(Piece::Text(std::mem::take(&mut literal)));
            }
            pieces.push(Piece::Variable(name));
            rest = after;
        } else {
            return Err("closes a brace that it did not open; write `}}` for a brace");
        }
    }
    literal.push_str(rest);
    if !literal.is_empty() {
        pieces.push(Piece::Text(literal));
    }
    Ok(pieces)
}

impl Template {
    /// Creates a template without variables.
    pub(super) fn literal(text: &str, place: Place) -> Self {
        let mut template = Self::default();
        template.push_text(text, place);
        template
    }

    /// Appends literal text. That of a JSON string already has its escapes.
    pub(super) fn push_text(&mut self, text: &str, place: Place) {
        let mut encoded = Vec::new();
        match place {
            Place::Path => encode_address(text, &mut encoded),
            Place::Form => encode_form(text, &mut encoded),
            _ => encoded.extend_from_slice(text.as_bytes()),
        }
        self.push_bytes(encoded);
    }

    /// Appends bytes that are sent as they are.
    pub(super) fn push_bytes(&mut self, bytes: impl Into<Vec<u8>>) {
        let bytes = bytes.into();
        match self.parts.last_mut() {
            _ if bytes.is_empty() => {}
            _ if bytes.len() >= SHARED_BYTES_MIN => self.parts.push(Part::Shared(bytes.into())),
            Some(Part::Text(last)) => last.extend(bytes),
            _ => self.parts.push(Part::Text(bytes)),
        }
    }

    pub(super) fn push_variable(&mut self, variable: usize, place: Place) {
        self.parts.push(Part::Variable(variable, place));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the indexes of its variables.
    pub fn variables(&self) -> impl Iterator<Item = usize> {
        self.parts.iter().filter_map(|part| match part {
            Part::Variable(variable, _) => Some(*variable),
            _ => None,
        })
    }

    /// Returns the text with these values of all variables.
    pub fn render(&self, values: &[Value]) -> Result<Bytes, Unusable> {
        let mut out = match self.parts.as_slice() {
            [] => return Ok(Bytes::new()),
            [Part::Shared(bytes)] => return Ok(bytes.clone()),
            [Part::Text(text)] => return Ok(Bytes::copy_from_slice(text)),
            _ => Vec::with_capacity(256),
        };
        for part in &self.parts {
            match *part {
                Part::Text(ref text) => out.extend_from_slice(text),
                Part::Shared(ref bytes) => out.extend_from_slice(bytes),
                Part::Variable(variable, place) => {
                    encode(&values[variable], place, &mut out)
                        .map_err(|reason| Unusable { variable, reason })?;
                }
            }
        }
        Ok(out.into())
    }
}

/// Appends a value. The error says why it does not fit the place.
pub(super) fn encode(value: &Value, place: Place, out: &mut Vec<u8>) -> Result<(), &'static str> {
    let text = value.text.as_str();
    match place {
        Place::Path => {
            utf8_percent_encode(text, VALUE).for_each(|part| out.extend_from_slice(part.as_bytes()))
        }
        Place::Address => encode_address(path_of(text).ok_or("is not a path or a URL")?, out),
        Place::Form => encode_form(text, out),
        Place::Header if text.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') => {
            return Err("has a line break or another control character, which no header can have");
        }
        Place::JsonNumber if text.is_empty() => return Err("is empty, but must be a number"),
        Place::JsonNumber if serde_json::from_str::<serde_json::Number>(text).is_err() => {
            return Err(
                "is not a number such as 3 or 2.5, without a unit or a separator of thousands (beside semicolons, `1.250` can be one)",
            );
        }
        Place::JsonString => encode_json(text, out),
        Place::JsonValue if !value.is_json => {
            out.push(b'"');
            encode_json(text, out);
            out.push(b'"');
        }
        Place::Header | Place::Plain | Place::JsonValue | Place::JsonNumber => {
            out.extend_from_slice(text.as_bytes())
        }
    }
    Ok(())
}

/// Returns the path and query of a URL or an absolute path.
fn path_of(address: &str) -> Option<&str> {
    let address = address.split('#').next()?;
    if address.starts_with('/') {
        return Some(address);
    }
    let (_, rest) = address.split_once("://")?;
    Some(rest.find('/').map_or("/", |at| &rest[at..]))
}

fn encode_form(text: &str, out: &mut Vec<u8>) {
    let encoded = utf8_percent_encode(text, FORM).flat_map(str::bytes);
    out.extend(encoded.map(|byte| if byte == b' ' { b'+' } else { byte }));
}

/// Appends the content of a JSON string, without its quotes.
fn encode_json(text: &str, out: &mut Vec<u8>) {
    let start = out.len();
    serde_json::to_writer(&mut *out, text).expect("a vector takes every string");
    out.pop();
    out.remove(start);
}

/// Percent-encodes characters that a URL must not contain. Keeps existing escape sequences.
fn encode_address(text: &str, out: &mut Vec<u8>) {
    for (index, part) in text.split('%').enumerate() {
        if index > 0 {
            let is_encoded = part
                .as_bytes()
                .first_chunk()
                .is_some_and(|two: &[u8; 2]| two.iter().all(u8::is_ascii_hexdigit));
            out.extend_from_slice(if is_encoded { b"%" } else { b"%25" });
        }
        out.extend(utf8_percent_encode(part, ADDRESS).flat_map(str::bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &str, place: Place) -> String {
        let mut template = Template::default();
        for piece in split(text).unwrap() {
            match piece {
                Piece::Text(text) => template.push_text(&text, place),
                Piece::Variable(name) => template.push_variable(usize::from(name == "session"), place),
            }
        }
        let values = [Value::text("a/b c".to_owned()), Value::json("7".to_owned())];
        String::from_utf8(template.render(&values).unwrap().into()).unwrap()
    }

    #[test]
    fn encodes_values_by_context() {
        assert_eq!(
            render("/product/{product}?q=1", Place::Path),
            "/product/a%2Fb%20c?q=1"
        );
        assert_eq!(render("x {product}&{session}", Place::Form), "x+a%2Fb+c%267");
    }

    #[test]
    fn escapes_only_invalid_url_characters() {
        for (written, sent) in [
            ("/search?q=red shoes", "/search?q=red%20shoes"),
            ("/straße/☕?a=é", "/stra%C3%9Fe/%E2%98%95?a=%C3%A9"),
            ("/a%20b%2Fc", "/a%20b%2Fc"),
            ("/100%?of=50%25&x=%zz%", "/100%25?of=50%25&x=%25zz%25"),
            ("/tags?q=c#&f[a]=1|2^3", "/tags?q=c%23&f%5Ba%5D=1%7C2%5E3"),
            ("/a?b=c&d=e+f;g,h:i@j!$'()*~", "/a?b=c&d=e+f;g,h:i@j!$'()*~"),
            ("/\"<a>\\`\t", "/%22%3Ca%3E%5C%60%09"),
            ("//double?x=/y?z", "//double?x=/y?z"),
        ] {
            assert_eq!(render(written, Place::Path), sent);
            assert_eq!(sent.parse::<http::Uri>().unwrap().to_string(), sent);
        }
    }

    #[test]
    fn double_braces_escape_braces() {
        assert_eq!(render("/{{{session}}}", Place::Path), "/{7}");
        assert_eq!(render("{{{session}}}", Place::Form), "%7B7%7D");
    }

    #[test]
    fn errors_name_the_cause() {
        assert!(split("/{product").unwrap_err().contains("does not close"));
        assert!(split("/product}").unwrap_err().contains("did not open"));
    }

    #[test]
    fn values_cannot_leave_their_place() {
        let encoded = |text: &str, place| {
            let mut out = Vec::new();
            let result = encode(&Value::text(text.to_owned()), place, &mut out);
            result.ok().map(|()| String::from_utf8(out).unwrap())
        };
        for (text, place, expected) in [
            ("a\r\nx-admin: 1", Place::Header, None),
            ("1,\"admin\":true", Place::JsonNumber, None),
            ("007", Place::JsonNumber, None),
            ("-2.5", Place::JsonNumber, Some("-2.5")),
            ("\"\\\n", Place::JsonValue, Some(r#""\"\\\n""#)),
            (
                "https://other.example/a b?c=%2F#top",
                Place::Address,
                Some("/a%20b?c=%2F"),
            ),
            ("/next?to=http://a/b", Place::Address, Some("/next?to=http://a/b")),
            ("next", Place::Address, None),
        ] {
            assert_eq!(encoded(text, place).as_deref(), expected, "{text}");
        }
    }
}
