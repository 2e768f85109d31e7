//! `decode`: converts a text file to UTF-8, as saved by editors, shells and spreadsheets of any system.
//!
//! A byte-order mark determines the encoding. Without one, a zero byte in the first character indicates UTF-16, because
//! files for Cleave start with an ASCII character. Legacy code pages cannot be distinguished from each other and are
//! rejected.

use std::borrow::Cow;
use std::fmt;
use std::io::Read;

use cleave_protocol::file_kind::FileKind;

/// Error of reading a text.
#[derive(Debug)]
pub enum Error {
    /// Reading failed.
    Read(std::io::Error),
    /// The text is too long.
    TooLong {
        /// Maximum length.
        bytes_max: u64,
    },
    /// The encoding cannot be detected, or the text is invalid in it.
    Encoding {
        /// Number of the line, from 1.
        line: usize,
        /// Reason and remedy.
        reason: String,
    },
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Read(error) => Some(error),
            _ => None,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(error) => write!(out, "{error}"),
            Self::TooLong { bytes_max } => write!(out, "longer than {bytes_max} bytes"),
            Self::Encoding { line, reason } => write!(out, "line {line}: {reason}"),
        }
    }
}

/// Reads text from a file or a stream such as standard input. Fails if it is longer than `bytes_max`.
pub fn read(reader: impl Read, bytes_max: u64) -> Result<String, Error> {
    read_named(reader, bytes_max).map(|(text, _)| text)
}

/// Reads text and returns it with the name of its encoding.
pub fn read_named(reader: impl Read, bytes_max: u64) -> Result<(String, &'static str), Error> {
    let mut bytes = Vec::new();
    let mut reader = reader.take(bytes_max.saturating_add(1));
    reader.read_to_end(&mut bytes).map_err(Error::Read)?;
    if bytes.len() as u64 > bytes_max {
        return Err(Error::TooLong { bytes_max });
    }
    decode_named(&bytes).map(|(text, encoding)| (text.into_owned(), encoding))
}

/// Decodes a text and removes its byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    decode_named(bytes).map(|(text, _)| text)
}

/// Converts a file whose format has ASCII content between arbitrary comments, such as PEM. Comments in a legacy code
/// page stay as they are.
pub fn to_utf_8(bytes: &[u8]) -> Vec<u8> {
    decode(bytes).map_or_else(|_| bytes.to_vec(), |text| text.into_owned().into_bytes())
}

fn decode_named(bytes: &[u8]) -> Result<(Cow<'_, str>, &'static str), Error> {
    let (encoding, rest) = Encoding::detect(bytes);
    let text = encoding.decode(rest).map_err(|error| {
        // Advice about encodings does not help with a file that is no text at all.
        let binary = FileKind::of(bytes).filter(|kind| !kind.is_text());
        binary.map_or(error, |kind| Error::Encoding {
            line: 1,
            reason: kind.instead_of("text").to_string(),
        })
    })?;
    Ok((with_line_feeds(text), encoding.name()))
}

/// An encoding of Unicode, with the function that reads a code unit in its byte order.
#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
    Utf32(fn([u8; 4]) -> u32),
}

impl Encoding {
    /// Returns the encoding of a text that starts with these bytes, and the bytes behind its mark.
    pub(super) fn detect(bytes: &[u8]) -> (Self, &[u8]) {
        match bytes {
            // UTF-32 comes first, because its mark starts with that of UTF-16.
            [0xff, 0xfe, 0, 0, rest @ ..] => (Self::Utf32(u32::from_le_bytes), rest),
            [0, 0, 0xfe, 0xff, rest @ ..] => (Self::Utf32(u32::from_be_bytes), rest),
            [0xff, 0xfe, rest @ ..] => (Self::Utf16(u16::from_le_bytes), rest),
            [0xfe, 0xff, rest @ ..] => (Self::Utf16(u16::from_be_bytes), rest),
            [0xef, 0xbb, 0xbf, rest @ ..] => (Self::Utf8, rest),
            [1..=0x7f, 0, ..] => (Self::Utf16(u16::from_le_bytes), bytes),
            [0, 1..=0x7f, ..] => (Self::Utf16(u16::from_be_bytes), bytes),
            _ => (Self::Utf8, bytes),
        }
    }

    pub(super) fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
        match self {
            Self::Utf8 => utf_8(bytes).map(Cow::Borrowed),
            Self::Utf16(unit) => utf_16(bytes, unit).map(Cow::Owned),
            Self::Utf32(unit) => utf_32(bytes, unit).map(Cow::Owned),
        }
    }

    /// Returns the number of bytes up to and including the first occurrence of an ASCII character.
    pub(super) fn length_through(self, bytes: &[u8], ascii: u8) -> Option<usize> {
        let units = match self {
            Self::Utf8 => bytes.iter().position(|byte| *byte == ascii),
            Self::Utf16(unit) => bytes
                .as_chunks()
                .0
                .iter()
                .position(|at| unit(*at) == u16::from(ascii)),
            Self::Utf32(unit) => bytes
                .as_chunks()
                .0
                .iter()
                .position(|at| unit(*at) == u32::from(ascii)),
        };
        Some((units? + 1) * self.unit_bytes())
    }

    pub(super) fn unit_bytes(self) -> usize {
        match self {
            Self::Utf8 => 1,
            Self::Utf16(_) => 2,
            Self::Utf32(_) => 4,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Utf8 => "UTF-8",
            Self::Utf16(_) => "UTF-16",
            Self::Utf32(_) => "UTF-32",
        }
    }
}

/// Replaces carriage returns by line feeds if the text has no line feeds, as in files of old spreadsheets.
fn with_line_feeds(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.contains('\r') && !text.contains('\n') {
        Cow::Owned(text.replace('\r', "\n"))
    } else {
        text
    }
}

fn utf_8(bytes: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        let line = 1 + bytes.iter().take(at).filter(|byte| **byte == b'\n').count();
        let reason = match (error.error_len(), bytes.get(at)) {
            (Some(_), Some(byte)) => format!(
                "not UTF-8: the byte 0x{byte:02X} belongs to another encoding, such as Windows-1252; save \
                 the file as UTF-8"
            ),
            _ => "the file ends within a UTF-8 character; save it again".to_owned(),
        };
        Error::Encoding { line, reason }
    })
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (pairs, remainder) = bytes.as_chunks();
    let mut text = String::with_capacity(bytes.len() / 2);
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match character {
            Ok(character) => text.push(character),
            Err(_) => return Err(invalid_encoding(&text, "UTF-16")),
        }
    }
    if remainder.is_empty() {
        Ok(text)
    } else {
        Err(invalid_encoding(&text, "UTF-16"))
    }
}

fn utf_32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Result<String, Error> {
    let (units, remainder) = bytes.as_chunks();
    let mut text = String::with_capacity(bytes.len() / 4);
    for bytes in units {
        match char::from_u32(unit(*bytes)) {
            Some(character) => text.push(character),
            None => return Err(invalid_encoding(&text, "UTF-32")),
        }
    }
    if remainder.is_empty() {
        Ok(text)
    } else {
        Err(invalid_encoding(&text, "UTF-32"))
    }
}

fn invalid_encoding(read: &str, encoding: &str) -> Error {
    Error::Encoding {
        line: 1 + read.matches('\n').count(),
        reason: format!("invalid {encoding}; save the file as UTF-8"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Café €\n[ingress]\nroot = \"frontend\"\n";

    fn utf_16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn unicode_files_decode_alike_with_or_without_bom() {
        let marked = format!("\u{feff}{TEXT}");
        let wide = |bytes: fn(u32) -> [u8; 4]| -> Vec<u8> {
            marked
                .chars()
                .flat_map(|character| bytes(u32::from(character)))
                .collect()
        };
        for file in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf_16_of(&marked, u16::to_le_bytes),
            utf_16_of(&marked, u16::to_be_bytes),
            utf_16_of(TEXT, u16::to_le_bytes),
            utf_16_of(TEXT, u16::to_be_bytes),
            wide(u32::to_le_bytes),
            wide(u32::to_be_bytes),
        ] {
            assert_eq!(decode(&file).unwrap(), TEXT, "{file:02x?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode(b"\xef\xbb\xbf").unwrap(), "");
        assert_eq!(decode(b"a = 1\r\nb = 2\r\n").unwrap(), "a = 1\r\nb = 2\r\n");
        assert_eq!(decode(b"a = 1\rb = 2\r").unwrap(), "a = 1\nb = 2\n");
    }

    #[test]
    fn unknown_encoding_is_reported_with_line() {
        let surrogate = [&utf_16_of("\u{feff}a\nb", u16::to_le_bytes)[..], &[0x00, 0xd8]].concat();
        for (file, line, expected) in [
            (&b"a = 1\n# Caf\xe9\n"[..], 2, "0xE9 belongs to another encoding"),
            (b"# \x93x\x94", 1, "0x93"),
            (b"a\nb\nc \xc3", 3, "ends within"),
            (b"\xff\xfea\0b", 1, "UTF-16"),
            (&surrogate, 2, "UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0b", 1, "UTF-32"),
        ] {
            match decode(file) {
                Err(Error::Encoding { line: found, reason }) => {
                    assert_eq!(found, line, "{reason}");
                    assert!(reason.contains(expected) && reason.contains("save"), "{reason}");
                }
                other => panic!("{file:02x?}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_stream_is_read_up_to_its_limit() {
        assert_eq!(read(&b"\xef\xbb\xbf[1]"[..], 6).unwrap(), "[1]");
        assert!(matches!(
            read(&b"1234567"[..], 6),
            Err(Error::TooLong { bytes_max: 6 })
        ));
    }
}
