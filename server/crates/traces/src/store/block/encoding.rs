//! `Encoding` of the columns in a head, and the macro `span_columns` that derives all code of a column from its
//! declaration.

use rustc_hash::FxHashMap;

use super::bytes::{CorruptBlock, Reader, put_signed_varint, put_varint};

/// Encoding of a column. `ids` are the ids of the spans in the block.
pub(super) trait Encoding<T> {
    /// Appends the values of a column.
    fn encode(values: impl Iterator<Item = T>, ids: &[u64], out: &mut Vec<u8>);

    /// Reads the values of this many spans.
    fn decode(from: &mut Reader<'_>, spans: usize, ids: &[u64]) -> Result<Vec<T>, CorruptBlock>;
}

/// One byte per span.
pub(super) struct Byte;

/// Eight bytes per span, for values without a pattern.
pub(super) struct Fixed;

/// A number in LEB128.
pub(super) struct Number;

/// The difference to the previous span, in LEB128.
pub(super) struct Difference;

/// The id of a span: 0 for none, 1 for a span outside the block, otherwise its index in the block plus 2. The ids of
/// outside spans follow the column, 8 bytes each.
pub(super) struct Reference;

impl Encoding<u8> for Byte {
    fn encode(values: impl Iterator<Item = u8>, _: &[u64], out: &mut Vec<u8>) {
        out.extend(values);
    }

    fn decode(from: &mut Reader<'_>, spans: usize, _: &[u64]) -> Result<Vec<u8>, CorruptBlock> {
        Ok(from.take(spans)?.to_vec())
    }
}

impl Encoding<u64> for Fixed {
    fn encode(values: impl Iterator<Item = u64>, _: &[u64], out: &mut Vec<u8>) {
        values.for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
    }

    fn decode(from: &mut Reader<'_>, spans: usize, _: &[u64]) -> Result<Vec<u64>, CorruptBlock> {
        let (values, _) = from.take(8 * spans)?.as_chunks::<8>();
        Ok(values.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect())
    }
}

impl<T: Into<u64> + TryFrom<u64>> Encoding<T> for Number {
    fn encode(values: impl Iterator<Item = T>, _: &[u64], out: &mut Vec<u8>) {
        values.for_each(|value| put_varint(out, value));
    }

    fn decode(from: &mut Reader<'_>, spans: usize, _: &[u64]) -> Result<Vec<T>, CorruptBlock> {
        let mut column = Vec::with_capacity(spans);
        for _ in 0..spans {
            column.push(from.number()?);
        }
        Ok(column)
    }
}

impl Encoding<u64> for Difference {
    fn encode(values: impl Iterator<Item = u64>, _: &[u64], out: &mut Vec<u8>) {
        let mut before = 0;
        for value in values {
            put_signed_varint(out, value.wrapping_sub(before).cast_signed());
            before = value;
        }
    }

    fn decode(from: &mut Reader<'_>, spans: usize, _: &[u64]) -> Result<Vec<u64>, CorruptBlock> {
        let mut column = Vec::with_capacity(spans);
        let mut before = 0u64;
        for _ in 0..spans {
            before = before.wrapping_add(from.signed_varint()?.cast_unsigned());
            column.push(before);
        }
        Ok(column)
    }
}

impl Encoding<u64> for Reference {
    fn encode(values: impl Iterator<Item = u64>, ids: &[u64], out: &mut Vec<u8>) {
        let indices: FxHashMap<u64, u64> = ids.iter().copied().zip(2..).collect();
        let mut outside = Vec::new();
        for id in values {
            match (id, indices.get(&id)) {
                (0, _) => out.push(0),
                (_, Some(index)) => put_varint(out, *index),
                (_, None) => {
                    out.push(1);
                    outside.extend_from_slice(&id.to_le_bytes());
                }
            }
        }
        out.extend(outside);
    }

    fn decode(from: &mut Reader<'_>, spans: usize, ids: &[u64]) -> Result<Vec<u64>, CorruptBlock> {
        let mut column = vec![0; spans];
        let mut outside = Vec::new();
        for id in &mut column {
            match from.varint()? {
                0 => {}
                1 => outside.push(id),
                index => {
                    let known = usize::try_from(index - 2).ok().and_then(|index| ids.get(index));
                    *id = *known.ok_or_else(|| from.corrupt("has an invalid parent index"))?;
                }
            }
        }
        let (bytes, _) = from.take(8 * outside.len())?.as_chunks::<8>();
        for (id, bytes) in outside.into_iter().zip(bytes) {
            *id = u64::from_le_bytes(*bytes);
        }
        Ok(column)
    }
}

/// Declares the columns of spans, in the order in which a block stores them. `span` and `names` are the span and the
/// dictionary of the block in the expressions.
///
/// - A value has a type, an encoding and an expression. The type needs a default.
/// - A string has an expression of type `Option<&str>`. Its column has string ids.
/// - Blocks of an older version lack the columns of newer ones. They are read with default values.
macro_rules! span_columns {
    (
        |$span:ident, $names:ident|
        $(version $version:literal {
            values { $($(#[$value_doc:meta])* $value:ident: $type:ty, $encoding:ident = $from:expr;)* }
            strings { $($(#[$string_doc:meta])* $string:ident = $text:expr;)* }
        })+
    ) => {
        /// Columns of spans. An index refers to the same span in each column.
        #[derive(Debug, Clone, Default)]
        pub struct Columns {
            $(
                $($(#[$value_doc])* pub $value: Vec<$type>,)*
                $($(#[$string_doc])* pub $string: Vec<u32>,)*
            )+
        }

        /// String ids of a span. 0 means that the span has no such string.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub(crate) struct StringIds {
            $($(pub(crate) $string: u32,)*)+
        }

        impl StringIds {
            const COUNT: usize = [$($(stringify!($string),)*)+].len();

            /// Returns the strings of a span that have ids.
            pub(crate) fn strings($span: &Span) -> [Option<&str>; Self::COUNT] {
                [$($($text,)*)+]
            }

            /// Looks up the strings of a span.
            pub(crate) fn new<'a>(span: &'a Span, mut id_of: impl FnMut(&'a str) -> u32) -> Self {
                let ids = Self::strings(span).map(|text| text.map_or(0, &mut id_of));
                let [$($($string,)*)+] = ids;
                Self { $($($string,)*)+ }
            }
        }

        impl Columns {
            /// Version of a block with all columns.
            pub(super) const VERSION: u8 = {
                let versions = [$($version,)+];
                versions[versions.len() - 1]
            };
            /// Size of a span in memory, in bytes.
            pub(crate) const SPAN_BYTES: usize =
                size_of::<StringIds>() $($(+ size_of::<$type>())*)+;

            /// Appends the columns of a block.
            pub(super) fn encode<'a>(
                spans: &[(&'a Span, StringIds)],
                $names: &mut Dictionary<'a>,
                out: &mut Vec<u8>,
            ) {
                let ids: Vec<u64> = spans.iter().map(|(span, _)| span.span_id.0).collect();
                $(
                    $($encoding::encode(spans.iter().map(|($span, _)| -> $type { $from }), &ids, out);)*
                    $(Number::encode(spans.iter().map(|(_, string_ids)| string_ids.$string), &ids, out);)*
                )+
            }

            /// Reads the columns of a block with this version and this many spans.
            pub(super) fn decode(
                from: &mut Reader<'_>,
                version: u8,
                spans: usize,
            ) -> Result<Self, CorruptBlock> {
                let mut columns = Self::default();
                $(
                    if version >= $version {
                        $(columns.$value = $encoding::decode(from, spans, &columns.id)?;)*
                        $(columns.$string = Number::decode(from, spans, &columns.id)?;)*
                    } else {
                        $(columns.$value = vec![<$type>::default(); spans];)*
                        $(columns.$string = vec![0; spans];)*
                    }
                )+
                Ok(columns)
            }

            /// Appends the spans of other columns, starting at an index.
            pub(crate) fn extend_from(&mut self, other: &Self, from: usize) {
                $(
                    $(self.$value.extend_from_slice(&other.$value[from..]);)*
                    $(self.$string.extend_from_slice(&other.$string[from..]);)*
                )+
            }

            /// Returns the columns with string ids.
            pub(crate) fn strings_mut(&mut self) -> [&mut Vec<u32>; StringIds::COUNT] {
                [$($(&mut self.$string,)*)+]
            }

            /// Returns the string ids of a span. The index must be valid.
            pub(crate) fn string_ids(&self, at: usize) -> StringIds {
                StringIds { $($($string: self.$string[at],)*)+ }
            }
        }
    };
}

pub(super) use span_columns;
