//! Tables of a connection: the functions that a node exports, and the handlers that call through it.
//!
//! Tables only grow: each frame appends entries. The index of an entry is its id for the lifetime of the connection.
//! Calls to an export that was removed fail with `NotFound`.

use bytes::{BufMut, BytesMut};

use super::FrameError;
use super::cursor::{Cursor, put_leb, put_str};
use crate::name::{FunctionPath, HandlerName, INTERFACE_BYTES_MAX, InterfaceName, NAME_BYTES_MAX, TypeHash};

/// Maximum number of entries in a table: thousands of handlers with dozens of functions.
pub const TABLE_ENTRIES_MAX: usize = 65_536;

/// Maximum length of a table frame. Longer additions are split.
pub const TABLE_BYTES_MAX: usize = 1 << 20;

/// Maximum length of a function name.
pub const FUNCTION_BYTES_MAX: usize = 255;

/// A function that a node exports.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ExportEntry {
    /// Handler that provides it.
    pub handler: HandlerName,
    pub function: FunctionPath,
    pub type_hash: TypeHash,
}

/// Entries to append to a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableFrame<T> {
    /// Id of the first entry.
    pub first: u32,
    pub entries: Vec<T>,
}

impl<T> TableFrame<T> {
    /// Appends the entries. Fails if they do not continue the table.
    pub fn append_to(self, table: &mut Vec<T>) -> Result<(), FrameError> {
        let len = table.len();
        if self.first as usize != len || len + self.entries.len() > TABLE_ENTRIES_MAX {
            return Err(FrameError::Gap {
                first: self.first,
                len,
            });
        }
        table.extend(self.entries);
        Ok(())
    }
}

/// Writes as many entries as fit into one frame and returns their number.
pub fn encode_exports(first: u32, entries: &[ExportEntry], out: &mut BytesMut) -> usize {
    encode(first, entries, out, |out, entry| {
        put_str(out, entry.handler.as_str());
        put_str(out, entry.function.interface.as_str());
        put_str(out, &entry.function.function);
        out.put_slice(&entry.type_hash.0);
    })
}

/// Reads a frame of exports.
pub fn decode_exports(bytes: &[u8]) -> Result<TableFrame<ExportEntry>, FrameError> {
    decode(bytes, |cursor| {
        let handler = read_handler(cursor)?;
        let interface = cursor.text("interface name", INTERFACE_BYTES_MAX)?;
        let interface =
            InterfaceName::parse(interface).map_err(|_| FrameError::Malformed("interface name"))?;
        let function = cursor.text("function name", FUNCTION_BYTES_MAX)?;
        if function.is_empty() {
            return Err(FrameError::Malformed("function name"));
        }
        Ok(ExportEntry {
            handler,
            function: FunctionPath::new(interface, function),
            type_hash: TypeHash(cursor.array()?),
        })
    })
}

/// Writes as many callers as fit into one frame and returns their number.
pub fn encode_callers(first: u32, entries: &[HandlerName], out: &mut BytesMut) -> usize {
    encode(first, entries, out, |out, entry| put_str(out, entry.as_str()))
}

/// Reads a frame of callers.
pub fn decode_callers(bytes: &[u8]) -> Result<TableFrame<HandlerName>, FrameError> {
    decode(bytes, read_handler)
}

fn read_handler(cursor: &mut Cursor<'_>) -> Result<HandlerName, FrameError> {
    let name = cursor.text("handler name", NAME_BYTES_MAX)?;
    HandlerName::parse(name).map_err(|_| FrameError::Malformed("handler name"))
}

fn encode<T>(first: u32, entries: &[T], out: &mut BytesMut, put: impl Fn(&mut BytesMut, &T)) -> usize {
    // Entries are shorter than 1 KiB, so this number of them stays below `TABLE_BYTES_MAX`.
    let count = entries.len().min(TABLE_BYTES_MAX / 1024);
    put_leb(out, u64::from(first));
    put_leb(out, count as u64);
    for entry in entries.iter().take(count) {
        put(out, entry);
    }
    count
}

fn decode<T>(
    bytes: &[u8],
    entry: impl Fn(&mut Cursor<'_>) -> Result<T, FrameError>,
) -> Result<TableFrame<T>, FrameError> {
    let mut cursor = Cursor::new(bytes);
    let first = cursor.leb32()?;
    let count = cursor.len(TABLE_ENTRIES_MAX)?;
    // Each entry takes at least two bytes, so the received bytes bound the allocation.
    let mut entries = Vec::with_capacity(count.min(cursor.remaining() / 2));
    for _ in 0..count {
        entries.push(entry(&mut cursor)?);
    }
    cursor.expect_end()?;
    Ok(TableFrame { first, entries })
}
