//! Frames that nodes exchange over QUIC, TCP and Unix sockets: conversion between bytes and values, without I/O.
//!
//! Decoders never index, never recurse and never allocate by an announced length. The decoder of a frame's head returns
//! `None` while bytes are missing, so a reader can pass whatever has arrived. `transport` reads and writes the streams.
//!
//! ```text
//! call     flags u8 · caller LEB · function LEB · remaining_us LEB · hop u8 · traceparent 26 B · len LEB ·
//!          propagated fields, as LEB and bytes (if flagged) · address of a part, likewise · args
//! reply    status u8 · stages {total, decode, wait, run, outgoing, encode} ns LEB (if asked) · len LEB · value | error
//! body     len LEB · data, or 0 · end u8; only if the call or the reply announces it
//! error    code LEB · message text · detail option<text>
//! control  kind u8 · len LEB · body
//! mux      stream LEB · kind u8 · len LEB · bytes; on a QUIC stream, one byte 4 precedes the first frame
//! join     len u32 · JSON
//! ```

#![deny(clippy::indexing_slicing)]

mod body;
mod body_frame;
mod call;
mod control;
mod cursor;
mod head;
mod join;
mod mux;
mod reply;
mod table;
#[cfg(test)]
mod tests;

pub use body::Body;
pub use body_frame::{BodyFrame, decode_body_frame, encode_body_frame};
pub use call::{
    CALL_HEAD_BYTES_MAX, CallHead, PROPAGATED_BYTES_MAX, SHARED_STREAM, decode_call, decode_part,
    encode_call, encode_part,
};
pub use control::{
    ControlKind, Envelope, Hello, SOCKET_PATH_BYTES_MAX, decode_control, decode_envelope, decode_hello,
    decode_number, encode_control, encode_frame, encode_hello, encode_number,
};
pub use join::{JOIN_BYTES_MAX, decode_join, encode_join};
pub use mux::{
    MUX_CHUNK_BYTES_MAX, MUX_HEAD_BYTES_MAX, MUX_HELLO_BYTES_MAX, MUX_TOKEN_BYTES, MuxHead, MuxKind,
    decode_mux, decode_mux_hello, encode_mux, encode_mux_hello, encode_window,
};
pub use reply::{
    CONTINUE, REPLY_HEAD_BYTES_MAX, ReplyHead, Status, decode_error, decode_reply, encode_error, encode_reply,
};
pub use table::{
    ExportEntry, FUNCTION_BYTES_MAX, TABLE_BYTES_MAX, TABLE_ENTRIES_MAX, TableFrame, decode_callers,
    decode_exports, encode_callers, encode_exports,
};

/// Version of the wire protocol. All nodes must have the same. The golden bytes of the tests change only with it.
pub const VERSION: u32 = 11;

/// ALPN protocol of the connection between two nodes. It ends with [`VERSION`].
pub const PEER_ALPN: &[u8] = b"cleave/11";

/// ALPN protocol of additional connections that carry only calls. Their first bytes have the [`VERSION`].
pub const MUX_ALPN: &[u8] = b"cleave-lane/2";

/// ALPN protocol of connections that only measure a round trip. The listener closes them at once.
pub const PROBE_ALPN: &[u8] = b"cleave-probe/1";

/// ALPN protocol of machines that join the cluster, over TCP.
pub const JOIN_ALPN: &[u8] = b"cleave-join/1";

/// Maximum size of arguments or a result.
pub const BODY_BYTES_MAX: usize = 16 << 20;

/// Maximum size of the data in one frame of a streamed body, and of its trailers.
pub const BODY_FRAME_BYTES_MAX: usize = 64 << 10;

/// Error of decoding a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The stream or the body ended within the frame.
    #[error("frame is truncated")]
    CutShort,
    /// There are bytes after the end of the frame.
    #[error("frame has bytes after its end")]
    Trailing,
    /// A number is too large for its field, or not in its shortest form.
    #[error("number does not fit its field, or is not in its shortest form")]
    Number,
    /// A length exceeds its limit.
    #[error("frame of {bytes} bytes is longer than {bytes_max}")]
    TooLong { bytes: u64, bytes_max: usize },
    /// A tag, kind or flag is unknown in this version.
    #[error("unknown {what} {value}")]
    Unknown { what: &'static str, value: u8 },
    /// A text is not UTF-8, or not a valid name of its kind.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// A table frame does not continue its table.
    #[error("table frame starts at entry {first}, but the table has {len} entries")]
    Gap {
        /// Id of the first entry in the frame.
        first: u32,
        len: usize,
    },
}
