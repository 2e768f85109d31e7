//! Frames of the control stream. Each connection has one in each direction for its whole lifetime.
//!
//! `hello` comes first. `sync n` asks the peer to send `synced n` after everything that it has written before. A caller
//! that misses a function can then tell an outdated table from a missing function. `drain` announces that new calls
//! will be rejected, and `drained` that no calls are running any more. `retire` asks the peer to use another
//! connection. It is answered by `drained` and the end of the stream.

use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cursor::{Cursor, none_if_incomplete, put_leb, put_str};
use super::{FrameError, TABLE_BYTES_MAX};
use crate::control::{CONTROL_BYTES_MAX, Control};

/// Maximum length of the body of small frames.
const SMALL_BYTES_MAX: usize = 32;

/// Maximum length of a Unix socket's path, as limited by the socket address of the system.
pub const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Kind of a control frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum ControlKind {
    /// Version and incarnation of the sender, and the addresses of its other transports.
    Hello = 1,
    /// Additions to the table of exports.
    Exports = 2,
    /// Additions to the table of callers.
    Callers = 3,
    /// A [`Control`] message.
    Control = 4,
    /// Request for `synced`.
    Sync = 5,
    /// Everything before the `sync` has been written.
    Synced = 6,
    /// The sender accepts no new calls.
    Drain = 7,
    /// The sender has no running calls on this connection and starts no new ones.
    Drained = 8,
    /// The sender uses another connection for new calls, and closes this one after the running calls.
    Retire = 9,
    /// The body of a [`ControlKind::Control`] frame, compressed with raw DEFLATE. Since version 3.
    Deflated = 10,
}

impl ControlKind {
    const ALL: [Self; 10] = [
        Self::Hello,
        Self::Exports,
        Self::Callers,
        Self::Control,
        Self::Sync,
        Self::Synced,
        Self::Drain,
        Self::Drained,
        Self::Retire,
        Self::Deflated,
    ];

    fn bytes_max(self) -> usize {
        match self {
            Self::Exports | Self::Callers => TABLE_BYTES_MAX,
            Self::Control | Self::Deflated => CONTROL_BYTES_MAX,
            Self::Hello => SMALL_BYTES_MAX + SOCKET_PATH_BYTES_MAX,
            Self::Sync | Self::Synced => SMALL_BYTES_MAX,
            Self::Drain | Self::Drained | Self::Retire => 0,
        }
    }
}

/// Data that precedes the body of a control frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope {
    /// Kind of the frame.
    pub kind: ControlKind,
    /// Length of the body, within the limit of the kind.
    pub len: usize,
}

/// First frame of a control stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The [`super::Version`] of the connection as a number, so that an unknown one can be named in the error.
    pub version: u32,
    /// Number of the process start.
    pub incarnation: u64,
    /// TCP port at the address of this connection; 0 if TCP is not available.
    pub tcp_port: u16,
    /// Path of the Unix socket; empty if there is none.
    pub uds_path: String,
}

/// Reads an envelope and returns it with its length, or `None` while bytes are missing.
pub fn decode_envelope(bytes: &[u8]) -> Result<Option<(Envelope, usize)>, FrameError> {
    none_if_incomplete(read(bytes))
}

fn read(bytes: &[u8]) -> Result<(Envelope, usize), FrameError> {
    let mut cursor = Cursor::new(bytes);
    let value = cursor.u8()?;
    let kind = ControlKind::ALL
        .into_iter()
        .find(|kind| *kind as u8 == value)
        .ok_or(FrameError::Unknown {
            what: "control frame",
            value,
        })?;
    let len = cursor.len(kind.bytes_max())?;
    Ok((Envelope { kind, len }, cursor.position()))
}

/// Writes a frame with an encoded body.
pub fn encode_frame(kind: ControlKind, body: &[u8], out: &mut BytesMut) {
    out.put_u8(kind as u8);
    put_leb(out, body.len() as u64);
    out.put_slice(body);
}

/// Writes a `hello` frame.
pub fn encode_hello(hello: &Hello, out: &mut BytesMut) {
    let mut body = BytesMut::with_capacity(SMALL_BYTES_MAX);
    put_leb(&mut body, u64::from(hello.version));
    put_leb(&mut body, hello.incarnation);
    put_leb(&mut body, u64::from(hello.tcp_port));
    put_str(&mut body, &hello.uds_path);
    encode_frame(ControlKind::Hello, &body, out);
}

/// Reads the body of a `hello` frame.
pub fn decode_hello(bytes: &[u8]) -> Result<Hello, FrameError> {
    let mut cursor = Cursor::new(bytes);
    let hello = Hello {
        version: cursor.leb32()?,
        incarnation: cursor.leb(64)?,
        tcp_port: u16::try_from(cursor.leb(16)?).map_err(|_| FrameError::Number)?,
        uds_path: cursor.text("socket path", SOCKET_PATH_BYTES_MAX)?.to_owned(),
    };
    cursor.expect_end()?;
    Ok(hello)
}

/// Writes a `sync` or `synced` frame.
pub fn encode_number(kind: ControlKind, number: u64, out: &mut BytesMut) {
    let mut body = BytesMut::with_capacity(SMALL_BYTES_MAX);
    put_leb(&mut body, number);
    encode_frame(kind, &body, out);
}

/// Reads the number of a `sync`, `synced` or `window` frame.
pub fn decode_number(bytes: &[u8]) -> Result<u64, FrameError> {
    let mut cursor = Cursor::new(bytes);
    let number = cursor.leb(64)?;
    cursor.expect_end()?;
    Ok(number)
}

/// Encodes a message as a complete frame. Fails if it is longer than [`CONTROL_BYTES_MAX`].
pub fn encode_control(control: &Control) -> Result<Bytes, FrameError> {
    encode_message(control)
}

pub(super) fn encode_message(message: &impl Serialize) -> Result<Bytes, FrameError> {
    let body = postcard::to_vec(message).map_err(|_| FrameError::Malformed("control message"))?;
    if body.len() > CONTROL_BYTES_MAX {
        return Err(FrameError::TooLong {
            bytes: body.len() as u64,
            bytes_max: CONTROL_BYTES_MAX,
        });
    }
    let mut out = BytesMut::with_capacity(body.len() + 6);
    encode_frame(ControlKind::Control, &body, &mut out);
    Ok(out.freeze())
}

/// Reads the body of a frame with a message.
pub fn decode_control(bytes: &[u8]) -> Result<Control, FrameError> {
    decode_message(bytes)
}

pub(super) fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, FrameError> {
    // Postcard limits its allocations, whatever length the bytes announce.
    let (control, rest) =
        postcard::take_from_bytes(bytes).map_err(|_| FrameError::Malformed("control message"))?;
    if rest.is_empty() { Ok(control) } else { Err(FrameError::Trailing) }
}
