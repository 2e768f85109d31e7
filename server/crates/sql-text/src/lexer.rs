//! `Lexer`: splits a statement into words, literals and signs, without comments. Pure.
//!
//! It accepts any text, so that a statement with a mistake also loses its literals. An open quote ends with the text.

use std::ops::Range;

use crate::System;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword or a name.
    Word,
    /// A name in quotes.
    Quoted,
    Literal,
    Parameter,
    /// Any other character.
    Sign,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'t> {
    pub(super) kind: Kind,
    pub(super) text: &'t str,
    /// The position in the statement, in bytes.
    pub(super) start: usize,
}

impl<'t> Token<'t> {
    pub(super) fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// Returns true if this is one of some keywords or signs.
    pub(super) fn is_any(&self, texts: &[&str]) -> bool {
        matches!(self.kind, Kind::Word | Kind::Sign)
            && texts.iter().any(|text| self.text.eq_ignore_ascii_case(text))
    }

    pub(super) fn is(&self, text: &str) -> bool {
        self.is_any(&[text])
    }

    /// Returns a name without its quotes.
    pub(super) fn name(&self) -> Option<&'t str> {
        match self.kind {
            Kind::Word => Some(self.text),
            Kind::Quoted => Some(self.text.trim_matches(['"', '`', '[', ']'])),
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(super) struct Lexer<'t> {
    text: &'t str,
    at: usize,
    is_postgres: bool,
}

impl<'t> Lexer<'t> {
    pub(super) fn new(text: &'t str, system: System) -> Self {
        Self {
            text,
            at: 0,
            is_postgres: system == System::Postgres,
        }
    }

    fn rest(&self) -> &'t [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    fn skip_while(&mut self, is_part: impl Fn(u8) -> bool) {
        self.at += self.rest().iter().take_while(|byte| is_part(**byte)).count();
    }

    pub(super) fn skip_line(&mut self) {
        self.skip_while(|byte| byte != b'\n');
    }

    /// Skips spaces, and a comment if one follows them. Returns the position of that.
    pub(super) fn comment(&mut self) -> Option<Range<usize>> {
        loop {
            self.skip_while(|byte| byte.is_ascii_whitespace() || byte == 0x0b);
            let start = self.at;
            match self.rest() {
                [b'-', b'-', ..] => {
                    let is_postgres = self.is_postgres;
                    self.skip_while(|byte| byte != b'\n' && !(is_postgres && byte == b'\r'));
                }
                [b'/', b'*', ..] => self.skip_block_comment(),
                // SQLite takes a byte-order mark for a space.
                [0xef, 0xbb, 0xbf, ..] => {
                    self.at += 3;
                    continue;
                }
                _ => return None,
            }
            return Some(start..self.at);
        }
    }

    fn skip_block_comment(&mut self) {
        self.at += 2;
        let mut depth = 1;
        while depth > 0 {
            (depth, self.at) = match self.rest() {
                [] => return,
                [b'*', b'/', ..] => (depth - 1, self.at + 2),
                [b'/', b'*', ..] if self.is_postgres => (depth + 1, self.at + 2),
                _ => (depth, self.at + 1),
            };
        }
    }

    /// Skips the opening quote and everything up to `quote`, which stands for itself if it is doubled.
    fn skip_quoted(&mut self, quote: u8, has_escapes: bool) {
        self.at += 1;
        loop {
            match *self.rest() {
                [] => return,
                [b'\\', _, ..] if has_escapes => self.at += 2,
                [first, second, ..] if first == quote && second == quote => self.at += 2,
                [first, ..] => {
                    self.at += 1;
                    if first == quote {
                        return;
                    }
                }
            }
        }
    }

    fn skip_number(&mut self) {
        loop {
            match self.rest() {
                [b'e' | b'E', b'+' | b'-', ..] => self.at += 2,
                [byte, ..] if is_word_part(*byte) || *byte == b'.' => self.at += 1,
                _ => return,
            }
        }
    }

    /// Reads what begins with `$` in Postgres: a parameter, or a text between two tags such as `$body$`.
    fn read_dollar(&mut self) -> Kind {
        let start = self.at;
        self.at += 1;
        if self.rest().first().is_some_and(u8::is_ascii_digit) {
            self.skip_while(|byte| byte.is_ascii_digit());
            return Kind::Parameter;
        }
        self.skip_while(|byte| is_word_part(byte) && byte != b'$');
        if self.rest().first() != Some(&b'$') {
            return Kind::Word;
        }
        self.at += 1;
        let (before, body) = self.text.split_at(self.at);
        let tag = &before[start..];
        self.at += body.find(tag).map_or(body.len(), |end| end + tag.len());
        Kind::Literal
    }

    fn read(&mut self) -> Option<Kind> {
        let is_sqlite = !self.is_postgres;
        Some(match *self.rest() {
            [] => return None,
            [b'\'', ..] => {
                self.skip_quoted(b'\'', false);
                Kind::Literal
            }
            [
                prefix @ (b'e' | b'E' | b'x' | b'X' | b'b' | b'B' | b'n' | b'N'),
                b'\'',
                ..,
            ] => {
                self.at += 1;
                self.skip_quoted(b'\'', self.is_postgres && prefix.eq_ignore_ascii_case(&b'e'));
                Kind::Literal
            }
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                self.skip_number();
                Kind::Literal
            }
            [quote @ (b'"' | b'`' | b'['), ..] if is_sqlite || quote == b'"' => {
                self.skip_quoted(if quote == b'[' { b']' } else { quote }, false);
                Kind::Quoted
            }
            [b'?', ..] if is_sqlite => {
                self.at += 1;
                self.skip_while(|byte| byte.is_ascii_digit());
                Kind::Parameter
            }
            [b':' | b'@' | b'$', next, ..] if is_sqlite && is_word_part(next) => {
                self.at += 1;
                self.skip_while(is_word_part);
                Kind::Parameter
            }
            [b'$', ..] if self.is_postgres => self.read_dollar(),
            [first, ..] if is_word_part(first) => {
                self.skip_while(is_word_part);
                Kind::Word
            }
            _ => {
                self.at += 1;
                Kind::Sign
            }
        })
    }
}

/// All bytes of a character outside of ASCII are parts of words, so tokens end between characters.
fn is_word_part(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || !byte.is_ascii()
}

impl<'t> Iterator for Lexer<'t> {
    type Item = Token<'t>;

    fn next(&mut self) -> Option<Token<'t>> {
        while self.comment().is_some() {}
        let start = self.at;
        let kind = self.read()?;
        let text = self.text.get(start..self.at)?;
        Some(Token { kind, text, start })
    }
}
