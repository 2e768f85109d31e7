//! Frames of multiplexed connections: one TCP or Unix connection, or one QUIC stream, carries many call streams.
//!
//! ```text
//! hello   version LEB · token 32 B        first, from the client; the server answers with a token of 32 B
//! frame   stream LEB · kind u8 · len LEB · bytes
//! ```
//!
//! A shared QUIC stream has no hello, because its connection already identifies the client.
//!
//! The client opens streams, with increasing ids from 1. A stream begins with its first frame. `fin` is the last `data`
//! in its direction; that of the reply ends the stream. `reset` ends it at once in both directions. `stop` tells the
//! client that the server reads no more of a call. `window` allows the peer to send more: on a stream, or with stream 0
//! on the whole connection.

use bytes::{BufMut, BytesMut};

use super::FrameError;
use super::cursor::{Cursor, none_if_incomplete, put_leb};
use super::head::put_head;

/// Maximum length of `data` and `fin`. It is small, so that calls interleave.
pub const MUX_CHUNK_BYTES_MAX: usize = 64 << 10;
/// Maximum length of a head: stream, kind, length.
pub const MUX_HEAD_BYTES_MAX: usize = 10 + 1 + 3;
/// Length of a token.
pub const MUX_TOKEN_BYTES: usize = 32;
/// Maximum length of a hello.
pub const MUX_HELLO_BYTES_MAX: usize = 5 + MUX_TOKEN_BYTES;

/// Maximum length of the number in a `window`.
const NUMBER_BYTES_MAX: usize = 10;

/// Kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum MuxKind {
    /// Bytes of a call or a reply.
    Data = 0,
    /// Last bytes of a call or a reply.
    Fin = 1,
    /// The stream is aborted.
    Reset = 2,
    /// The peer may send this many more bytes.
    Window = 3,
    /// The server reads no more of the call. The reply can still follow. Since version 4.
    Stop = 4,
}

impl MuxKind {
    const ALL: [Self; 5] = [Self::Data, Self::Fin, Self::Reset, Self::Window, Self::Stop];

    fn bytes_max(self) -> usize {
        match self {
            Self::Data | Self::Fin => MUX_CHUNK_BYTES_MAX,
            Self::Reset | Self::Stop => 0,
            Self::Window => NUMBER_BYTES_MAX,
        }
    }
}

/// Data that precedes the bytes of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MuxHead {
    /// Id of the stream. 0 is the connection itself and allowed only for `window`.
    pub stream: u64,
    /// Kind of the frame.
    pub kind: MuxKind,
    /// Number of bytes that follow, within the limit of the kind.
    pub len: usize,
}

/// Writes a head. The bytes must follow.
pub fn encode_mux(head: &MuxHead, out: &mut BytesMut) {
    put_head(out, |out| {
        put_leb(out, head.stream);
        out.put_u8(head.kind as u8);
        put_leb(out, head.len as u64);
    });
}

/// Writes a complete `window` frame.
pub fn encode_window(stream: u64, bytes: u64, out: &mut BytesMut) {
    let mut body = BytesMut::with_capacity(NUMBER_BYTES_MAX);
    put_leb(&mut body, bytes);
    let head = MuxHead {
        stream,
        kind: MuxKind::Window,
        len: body.len(),
    };
    encode_mux(&head, out);
    out.put_slice(&body);
}

/// Reads a head and returns it with its length, or `None` while bytes are missing.
pub fn decode_mux(bytes: &[u8]) -> Result<Option<(MuxHead, usize)>, FrameError> {
    none_if_incomplete(read(bytes))
}

fn read(bytes: &[u8]) -> Result<(MuxHead, usize), FrameError> {
    let mut cursor = Cursor::new(bytes);
    let stream = cursor.leb(64)?;
    let value = cursor.u8()?;
    let kind = MuxKind::ALL
        .into_iter()
        .find(|kind| *kind as u8 == value)
        .ok_or(FrameError::Unknown {
            what: "mux frame",
            value,
        })?;
    if stream == 0 && kind != MuxKind::Window {
        return Err(FrameError::Malformed("mux stream id"));
    }
    let len = cursor.len(kind.bytes_max())?;
    Ok((MuxHead { stream, kind, len }, cursor.position()))
}

/// Writes a hello.
pub fn encode_mux_hello(version: u32, token: &[u8; MUX_TOKEN_BYTES], out: &mut BytesMut) {
    put_leb(out, u64::from(version));
    out.put_slice(token);
}

/// Reads a hello and returns version, token and length, or `None` while bytes are missing.
pub fn decode_mux_hello(bytes: &[u8]) -> Result<Option<(u32, [u8; MUX_TOKEN_BYTES], usize)>, FrameError> {
    let mut cursor = Cursor::new(bytes);
    let mut hello = || Ok((cursor.leb32()?, cursor.array()?, cursor.position()));
    none_if_incomplete(hello())
}
