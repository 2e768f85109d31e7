//! Decodes the text of a trace file from any supported encoding. A compressed file is rejected with a remedy.

use std::borrow::Cow;

use cleave_core::text;

use super::super::Error;

/// First bytes of a gzip file.
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Converts a file to UTF-8 without a byte-order mark.
pub fn to_utf8(file: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    if file.starts_with(&GZIP) {
        return Err(Error::File(
            "the file is compressed; decompress it with `gunzip` first".to_owned(),
        ));
    }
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
        let (little, big) = (units(u16::to_le_bytes), units(u16::to_be_bytes));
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
        for broken in [
            &[0xff, 0xfe, 1][..],
            &[0xff, 0xfe, 0, 0xd8, 0, 0],
            &[0x1f, 0x8b, 8],
        ] {
            assert!(to_utf8(broken).is_err(), "{broken:?}");
        }
        assert_eq!(to_utf8(b"").unwrap().as_ref(), b"");
    }
}
