//! `decode`: converts a text file to UTF-8, as saved by editors, shells and spreadsheets of any system.
//!
//! A file is UTF-8, or UTF-16 with a byte-order mark. Other encodings cannot be told from each other, and are refused.

use std::io::Read;

use cleave_protocol::file_kind::FileKind;
use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// Reason and remedy for bytes that are no text.
pub const UNKNOWN_ENCODING: &str = "not UTF-8, nor UTF-16 with a byte-order mark; save the file as UTF-8";
const HAS_NUL: &str =
    "it has a NUL character; remove that, or save the file as UTF-8 if it has another encoding";

/// Error of reading a text.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Read(#[source] std::io::Error),
    #[error("longer than {bytes_max} bytes")]
    TooLong { bytes_max: u64 },
    /// The text has another encoding, or is damaged.
    #[error("line {line}: {reason}")]
    Encoding {
        /// Number of the line, from 1.
        line: usize,
        /// Reason and remedy.
        reason: String,
    },
}

/// Reads text from a file or a stream such as standard input. Fails if it is longer than `bytes_max`.
pub fn read(reader: impl Read, bytes_max: u64) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let mut reader = reader.take(bytes_max.saturating_add(1));
    reader.read_to_end(&mut bytes).map_err(Error::Read)?;
    if bytes.len() as u64 > bytes_max {
        return Err(Error::TooLong { bytes_max });
    }
    decode(&bytes)
}

/// Decodes a text and removes its byte-order mark. The result has no NUL character, which SQLite would take for its end.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let mut text = String::new();
    if let Err(reason) = append(&mut UTF_8.new_decoder(), bytes, true, &mut text) {
        // Advice about encodings does not help with a file that is no text at all.
        let binary = FileKind::of(bytes).filter(|kind| !kind.is_text());
        return Err(Error::Encoding {
            line: 1 + text.matches('\n').count(),
            reason: binary.map_or_else(|| reason.to_owned(), |kind| kind.instead_of("text").to_string()),
        });
    }

    // Spreadsheets on macOS can end lines with a carriage return alone.
    if text.contains('\r') && !text.contains('\n') {
        text = text.replace('\r', "\n");
    }
    Ok(text)
}

/// Appends the next bytes of a file to its text. If some are no text, it appends those before them, and returns why.
pub(super) fn append(
    decoder: &mut Decoder,
    bytes: &[u8],
    is_last: bool,
    text: &mut String,
) -> Result<(), &'static str> {
    let start = text.len();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    text.reserve(room.expect("a slice fills at most half of the address space"));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, text, is_last);

    // UTF-32, and UTF-16 without a mark, can be valid in these encodings too, with zeros between their characters.
    if let Some(zero) = text[start..].find('\0') {
        text.truncate(start + zero);
        return Err(HAS_NUL);
    }
    match result {
        DecoderResult::InputEmpty => Ok(()),
        _ => Err(UNKNOWN_ENCODING),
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
    fn utf_8_and_marked_utf_16_decode_alike() {
        let marked = format!("\u{feff}{TEXT}");
        for file in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf_16_of(&marked, u16::to_le_bytes),
            utf_16_of(&marked, u16::to_be_bytes),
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
        for (file, line, reason) in [
            (&b"a = 1\n# Caf\xe9\n"[..], 2, UNKNOWN_ENCODING),
            (b"# \x93x\x94", 1, UNKNOWN_ENCODING),
            (b"a\nb\nc \xc3", 3, UNKNOWN_ENCODING),
            (b"\xff\xfea\0b", 1, UNKNOWN_ENCODING),
            (&surrogate, 2, UNKNOWN_ENCODING),
            (&utf_16_of("a\nb", u16::to_le_bytes), 1, HAS_NUL),
            (&utf_16_of("a\nb", u16::to_be_bytes), 1, HAS_NUL),
            (b"\xff\xfe\0\0a\0\0\0", 1, HAS_NUL),
        ] {
            let error = decode(file).unwrap_err().to_string();
            assert_eq!(error, format!("line {line}: {reason}"), "{file:02x?}");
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
