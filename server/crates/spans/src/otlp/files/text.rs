//! Decodes the text of a trace file from any supported encoding.

use std::borrow::Cow;

use cleave_common::text;

use super::super::Error;

/// The byte-order mark in UTF-8.
pub(super) const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// Returns true if a file begins like JSON in UTF-16 or UTF-32.
pub(super) fn is_wide(file: &[u8]) -> bool {
    matches!(
        file,
        [0xfe | 0xff, ..] | [1..=0x7f, 0, ..] | [0, 1..=0x7f, ..] | [0, 0, 0xfe, 0xff, ..]
    )
}

/// Converts text to UTF-8 without a byte-order mark.
pub(super) fn to_utf8(file: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    match text::decode(file) {
        Ok(Cow::Borrowed(text)) => Ok(Cow::Borrowed(text.as_bytes())),
        Ok(Cow::Owned(text)) => Ok(Cow::Owned(text.into_bytes())),
        Err(error) => Err(Error::File(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_text_encodings_are_read() {
        let text = "{\"name\": \"Käse 🧀\"}";
        let units = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let little = units(u16::to_le_bytes);
        let big = units(u16::to_be_bytes);
        for file in [
            text.as_bytes().to_vec(),
            [&[0xef, 0xbb, 0xbf], text.as_bytes()].concat(),
            [&[0xff, 0xfe], &little[..]].concat(),
            [&[0xfe, 0xff], &big[..]].concat(),
            little,
            big,
        ] {
            assert_eq!(to_utf8(&file).unwrap().as_ref(), text.as_bytes(), "{file:?}");
        }
        for broken in [&[0xff, 0xfe, 1][..], &[0xff, 0xfe, 0, 0xd8, 0, 0]] {
            assert!(to_utf8(broken).is_err(), "{broken:?}");
        }
        assert_eq!(to_utf8(b"").unwrap().as_ref(), b"");
    }
}
