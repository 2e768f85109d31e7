//! `EncodingLayout`: describes the encoded length of a type's values. That is enough to find one parameter among the
//! encoded arguments of a call.
//!
//! Skipping a value never indexes, never recurses deeper than [`DEPTH_MAX`] and never loops more often than there are
//! bytes.

#![deny(clippy::indexing_slicing)]

use serde::{Deserialize, Serialize};

use crate::value::{Reader, ValueError};

/// Maximum nesting. Functions with deeper types are not accepted.
pub const DEPTH_MAX: usize = 32;

/// Maximum length of a 64-bit LEB128 integer.
const LEB_BYTES_MAX: usize = 10;

/// Encoding of a type, without its meaning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EncodingLayout {
    /// A fixed number of bytes.
    Fixed(u32),
    /// A signed or unsigned LEB128 integer.
    Leb,
    /// A UTF-8 character.
    Char,
    /// A length and that many bytes.
    Bytes,
    /// A count and that many values.
    List(Box<Self>),
    /// Consecutive values.
    Record(Vec<Self>),
    /// A discriminant and the payload of its case, if it has one.
    Variant(Vec<Option<Self>>),
}

impl EncodingLayout {
    /// Skips one value.
    pub fn skip(&self, reader: &mut Reader<'_>) -> Result<(), ValueError> {
        self.skip_within(reader, DEPTH_MAX)
    }

    fn skip_within(&self, reader: &mut Reader<'_>, depth: usize) -> Result<(), ValueError> {
        let depth = depth.checked_sub(1).ok_or(ValueError::IntegerOutOfRange)?;
        match self {
            Self::Fixed(bytes) => reader.take(*bytes as usize).map(|_| ()),
            Self::Leb => {
                for _ in 0..LEB_BYTES_MAX {
                    if reader.byte()? & 0x80 == 0 {
                        return Ok(());
                    }
                }
                Err(ValueError::IntegerOutOfRange)
            }
            Self::Char => reader.char().map(|_| ()),
            Self::Bytes => reader.bytes().map(|_| ()),
            Self::List(element) => {
                let count = reader.count(1)?;
                (0..count).try_for_each(|_| element.skip_within(reader, depth))
            }
            Self::Record(parts) => parts.iter().try_for_each(|part| part.skip_within(reader, depth)),
            Self::Variant(cases) => match cases.get(reader.discriminant(cases.len())?) {
                Some(Some(payload)) => payload.skip_within(reader, depth),
                _ => Ok(()),
            },
        }
    }

    /// Reads one value, and returns its bytes.
    pub fn take<'a>(&self, reader: &mut Reader<'a>) -> Result<&'a [u8], ValueError> {
        let mut end = Reader::new(reader.rest());
        self.skip(&mut end)?;
        reader.take(reader.rest().len() - end.rest().len())
    }
}

/// Returns the bytes of the parameter with encoding `layout` behind parameters with the encodings `preceding`. Returns
/// `None` if the arguments have other types.
pub fn find_parameter<'a>(
    args: &'a [u8],
    preceding: &[EncodingLayout],
    layout: &EncodingLayout,
) -> Option<&'a [u8]> {
    let mut reader = Reader::new(args);
    preceding
        .iter()
        .try_for_each(|layout| layout.skip(&mut reader))
        .ok()?;
    layout.take(&mut reader).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::value::{put_char, put_leb, put_option, put_sleb, put_str};

    /// Returns one value of every layout.
    fn sample_of_every_layout() -> (Vec<EncodingLayout>, Vec<u8>) {
        let mut out = vec![1];
        put_sleb(&mut out, -3_000_000_000);
        put_leb(&mut out, u64::MAX);
        put_char(&mut out, 'ß');
        put_leb(&mut out, 2);
        put_str(&mut out, "a");
        put_str(&mut out, "");
        put_option(&mut out, Some("b"), put_str);
        put_option(&mut out, None::<&str>, put_str);
        out.extend([0; 8]);
        let option = EncodingLayout::Variant(vec![None, Some(EncodingLayout::Bytes)]);
        let layouts = vec![
            EncodingLayout::Fixed(1),
            EncodingLayout::Leb,
            EncodingLayout::Leb,
            EncodingLayout::Char,
            EncodingLayout::List(Box::new(EncodingLayout::Bytes)),
            EncodingLayout::Record(vec![option.clone(), option]),
            EncodingLayout::Fixed(8),
        ];
        (layouts, out)
    }

    #[test]
    fn finds_parameter_after_every_layout() {
        let (preceding, mut args) = sample_of_every_layout();
        put_str(&mut args, "robin");
        put_str(&mut args, "more");
        assert_eq!(
            find_parameter(&args, &preceding, &EncodingLayout::Bytes),
            Some(b"\x05robin".as_slice())
        );
        assert_eq!(
            find_parameter(&args, &[], &EncodingLayout::Fixed(1)),
            Some([1].as_slice())
        );
        let length = args.len() - "more".len() - 1;
        for cut in 0..length {
            assert_eq!(
                find_parameter(args.get(..cut).unwrap(), &preceding, &EncodingLayout::Bytes),
                None,
                "{cut}"
            );
        }
    }

    #[test]
    fn rejects_impossible_values() {
        let mut deep = EncodingLayout::Leb;
        for _ in 0..DEPTH_MAX {
            deep = EncodingLayout::Record(vec![deep]);
        }
        assert_eq!(find_parameter(&[1], &[], &deep), None);
        let nothing = EncodingLayout::List(Box::new(EncodingLayout::Record(Vec::new())));
        let mut endless = Vec::new();
        put_leb(&mut endless, u64::MAX);
        assert_eq!(find_parameter(&endless, &[], &nothing), None);
        assert_eq!(
            find_parameter(&[2], &[], &EncodingLayout::Variant(vec![None, None])),
            None
        );
        assert_eq!(find_parameter(&[0xff; 11], &[], &EncodingLayout::Leb), None);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let (preceding, _) = sample_of_every_layout();
            let _ = find_parameter(&bytes, &preceding, &EncodingLayout::Bytes);
        }
    }
}
