//! `Escapes`: the ways in which programs escape characters, and `Decoded`: a text without those of one way.
//!
//! An escaped byte becomes the character with its number, because nothing tells if it belongs to UTF-8 or to Latin-1.
//! Invalid escapes stay as they are.

use std::ops::Range;

/// Maximum length of a name or a number in an escape of variable length.
const NAME_BYTES_MAX: usize = 10;

/// A kind of escapes.
#[derive(Clone, Copy)]
pub(super) enum Escapes {
    /// Those of URLs and forms, and of JavaScript's `escape`.
    Percent,
    /// Those of JSON, and of strings in Python, JavaScript and Rust.
    Backslash,
    /// Those of HTML and XML.
    Entity,
}

impl Escapes {
    pub(super) const ALL: [Self; 3] = [Self::Percent, Self::Backslash, Self::Entity];

    fn marker(self) -> char {
        match self {
            Self::Percent => '%',
            Self::Backslash => '\\',
            Self::Entity => '&',
        }
    }

    /// Reads an escape from the text behind its marker. Returns its character and the remaining text.
    fn read(self, text: &str) -> Option<(char, &str)> {
        let mut characters = text.chars();
        let first = characters.next()?;
        let rest = characters.as_str();
        let (number, rest) = match (self, first) {
            (Self::Entity, _) => entity(text)?,
            (Self::Backslash, 'u') if rest.starts_with('{') => {
                let (digits, rest) = until(&rest[1..], b'}')?;
                (hex(digits, digits.len())?.0, rest)
            }
            (_, 'u') => self.utf_16(rest)?,
            (Self::Percent, _) => hex(text, 2)?,
            (_, 'x') => hex(rest, 2)?,
            (_, 'U') => hex(rest, 8)?,
            (_, 'b') => (0x08, rest),
            (_, 't') => (0x09, rest),
            (_, 'n') => (0x0a, rest),
            (_, 'v') => (0x0b, rest),
            (_, 'f') => (0x0c, rest),
            (_, 'r') => (0x0d, rest),
            _ if first.is_ascii_punctuation() || first == ' ' => (first.into(), rest),
            _ => return None,
        };
        Some((char::from_u32(number)?, rest))
    }

    /// Reads a code unit of UTF-16, and the escape of the second one if it needs one.
    fn utf_16(self, text: &str) -> Option<(u32, &str)> {
        let (high, rest) = hex(text, 4)?;
        if !(0xd800..0xdc00).contains(&high) {
            return Some((high, rest));
        }
        let (low, rest) = hex(rest.strip_prefix(self.marker())?.strip_prefix('u')?, 4)?;
        let character = char::decode_utf16([high as u16, low as u16]).next()?.ok()?;
        Some((character.into(), rest))
    }
}

fn hex(text: &str, digits: usize) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at_checked(digits)?;
    let number = u32::from_str_radix(digits, 16).ok()?;
    (!digits.starts_with('+')).then_some((number, rest))
}

/// Splits a text at an ASCII character near its start.
fn until(text: &str, end: u8) -> Option<(&str, &str)> {
    let at = text.bytes().take(NAME_BYTES_MAX).position(|byte| byte == end)?;
    Some((&text[..at], &text[at + 1..]))
}

fn entity(text: &str) -> Option<(u32, &str)> {
    let (name, rest) = until(text, b';')?;
    let number = match name {
        "amp" => '&'.into(),
        "lt" => '<'.into(),
        "gt" => '>'.into(),
        "quot" => '"'.into(),
        "apos" => '\''.into(),
        _ => match name.strip_prefix("#x") {
            Some(digits) => hex(digits, digits.len())?.0,
            None => name.strip_prefix('#')?.parse().ok()?,
        },
    };
    Some((number, rest))
}

/// A text whose escapes of one kind are decoded.
pub(super) struct Decoded {
    pub(super) text: String,
    /// The end of each escape: in `text`, and in the source.
    ends: Vec<(usize, usize)>,
}

impl Decoded {
    /// Decodes a text. Returns `None` if it has no such escapes.
    pub(super) fn new(source: &str, escapes: Escapes) -> Option<Self> {
        let mut text = String::new();
        let mut ends = Vec::new();
        let mut rest = source;
        while let Some((before, after)) = rest.split_once(escapes.marker()) {
            text.push_str(before);
            rest = after;
            if let Some((character, after)) = escapes.read(after) {
                text.push(character);
                rest = after;
                ends.push((text.len(), source.len() - rest.len()));
            } else {
                text.push(escapes.marker());
            }
        }
        (!ends.is_empty()).then(|| Self {
            text: text + rest,
            ends,
        })
    }

    /// Returns the place in the source from which a part of the text comes.
    pub(super) fn source(&self, range: Range<usize>) -> Range<usize> {
        let position = |at: usize| {
            let before = &self.ends[..self.ends.partition_point(|(end, _)| *end <= at)];
            before.last().map_or(at, |(end, source)| source + (at - end))
        };
        position(range.start)..position(range.end)
    }
}
