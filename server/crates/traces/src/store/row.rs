//! Conversion of numbers, ids and string ids in rows.
//!
//! Ids are stored as signed 64-bit integers. Times after the year 2262 are clamped. A row that cannot be converted is
//! corrupt, and the error describes the fault.

use cleave_protocol::{HandlerName, NodeName, SpanId, TraceId};

use super::strings::StringTable;
use crate::store::block::CorruptBlock;

/// Number of bits for the block number. A block id is the trace's row id, shifted left, plus the block number.
const NUMBER_BITS: u32 = 20;

/// Returns the id of a block.
pub(super) fn block_id(trace: i64, number: u32) -> i64 {
    trace << NUMBER_BITS | i64::from(number)
}

/// Returns the number of a block within its trace.
pub(super) fn block_number(id: i64) -> u32 {
    (id & ((1 << NUMBER_BITS) - 1)) as u32
}

/// Returns the error for a corrupt block.
pub(super) fn corrupt_block(id: i64, damage: &CorruptBlock) -> sqlx::Error {
    let trace = id >> NUMBER_BITS;
    let number = block_number(id);
    sqlx::Error::Decode(format!("block {number} of trace {trace} is damaged: {damage}").into())
}

/// Encodes a trace id in 16 bytes.
pub(super) fn trace_bytes(trace_id: TraceId) -> Vec<u8> {
    trace_id.0.to_be_bytes().to_vec()
}

/// Decodes a trace id.
pub(super) fn trace_id(bytes: &[u8]) -> Result<TraceId, sqlx::Error> {
    let bytes = <[u8; 16]>::try_from(bytes).map_err(|_| corrupt_value("a trace id"))?;
    Ok(TraceId(u128::from_be_bytes(bytes)))
}

pub(super) fn span_id(number: i64) -> SpanId {
    SpanId(number.cast_unsigned())
}

/// Returns the handler with this string id.
pub(super) fn handler(string_id: i64, strings: &StringTable) -> Result<HandlerName, sqlx::Error> {
    HandlerName::parse_traced(&strings.text(string_id)?).map_err(|_| corrupt_value("a handler's name"))
}

/// Returns the node with this string id.
pub(super) fn node(string_id: i64, strings: &StringTable) -> Result<NodeName, sqlx::Error> {
    NodeName::parse(&strings.text(string_id)?).map_err(|_| corrupt_value("a node's name"))
}

/// Returns the error for a corrupt value.
pub(super) fn corrupt_value(what: &str) -> sqlx::Error {
    sqlx::Error::Decode(format!("{what} is damaged").into())
}
