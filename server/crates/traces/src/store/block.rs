//! `Block`: spans of one trace, packed into two byte strings. Pure.
//!
//! The *head* has columns with the data that trees, windows and searches by name need. The *details* have one record
//! per span with attributes, log lines, links and stages, which only views of single spans need. Numbers are LEB128 and
//! ids have 8 bytes. Texts are stored once in a dictionary per block. Handlers, nodes, edges and placements are ids of
//! the [`StringTable`](super::strings::StringTable).
//!
//! - Spans are decoded as they were encoded, in the same order.
//! - Corrupt input causes an error, never a panic. A length in the input never causes an allocation that is larger than
//!   the input justifies.

mod bytes;
mod columns;
mod details;
mod encoding;
mod head;
#[cfg(test)]
mod tests;

use cleave_protocol::Span;

pub(crate) use bytes::CorruptBlock;
pub(crate) use columns::{Columns, StringIds, flag};
pub(crate) use details::{Details, NameResolver, PackedValue, Record};
pub(crate) use head::Head;

/// Maximum number of spans in a block. A reader must decode a whole block to see one span.
pub(crate) const BLOCK_SPANS_MAX: usize = 16_384;

/// Packs spans and their string ids into a head and details. Attributes that have a string id are left out of the
/// details.
pub(crate) fn pack(spans: &[(&Span, StringIds)]) -> (Vec<u8>, Vec<u8>) {
    (head::pack(spans), details::pack(spans))
}
