//! Reads complete frames from a stream of any transport, and writes the head of a call.
//!
//! A frame that arrives in one chunk is never copied. Buffers grow with the bytes received, not with the announced
//! length. A stream has exactly one call and one reply, each with its streamed body if it announces one. Any bytes
//! after that are rejected.

use bytes::{Buf as _, Bytes, BytesMut};
use cleave_call::dispatch::{Call, PartAddress};
use cleave_protocol::frame::{self, Body, CALL_HEAD_BYTES_MAX, CallHead, FrameError};

use super::call_connection::{ConnectionLost, Receiver};

/// Maximum size of a body that is copied behind its head, so that both are sent in one chunk.
pub(super) const INLINE_BYTES_MAX: usize = 4 << 10;

/// Reason for which a frame could not be read or written.
#[derive(Debug)]
pub enum FrameIoError {
    /// The bytes are not a valid frame.
    Malformed(FrameError),
    /// The peer reset the stream.
    Reset,
    /// The connection is gone.
    ConnectionLost(ConnectionLost),
}

impl From<FrameError> for FrameIoError {
    fn from(error: FrameError) -> Self {
        Self::Malformed(error)
    }
}

/// Encodes everything of a call that precedes its arguments. The buffer has room for `more` bytes behind it.
pub(super) fn encode_call_head(call: &Call, caller: u32, function: u32, more: usize) -> BytesMut {
    let propagated = call.propagated.encode();
    let part = call.part.as_ref().map(PartAddress::encode).unwrap_or_default();
    let head = CallHead {
        stages: call.trace.sampled,
        caller,
        function,
        remaining: call.remaining(),
        hop: call.hop,
        trace: call.trace,
        len: call.args.len(),
        has_body: call.body.is_some(),
        propagated_len: propagated.len(),
        part_len: part.len(),
    };

    let mut bytes = BytesMut::with_capacity(CALL_HEAD_BYTES_MAX + more);
    frame::encode_call(&head, &mut bytes);
    bytes.extend_from_slice(&propagated);
    bytes.extend_from_slice(&part);
    bytes
}

/// Reads a head and returns it with the bytes that followed it. `first` are bytes that were read before.
pub(super) async fn read_head<H>(
    recv: &mut Receiver,
    first: Bytes,
    decode: impl Fn(&[u8]) -> Result<Option<(H, usize)>, FrameError>,
) -> Result<(H, Bytes), FrameIoError> {
    let mut bytes = first;
    loop {
        if let Some((head, taken)) = decode(&bytes)? {
            bytes.advance(taken);
            return Ok((head, bytes));
        }
        let more = recv.read().await?.ok_or(FrameError::CutShort)?;
        bytes = concat(&bytes, more);
    }
}

/// Reads the rest of a body and the end of the stream.
pub(super) async fn read_body(recv: &mut Receiver, first: Bytes, len: usize) -> Result<Bytes, FrameIoError> {
    let mut body = Body::new(len);
    body.push(first)?;
    while let Some(more) = recv.read().await? {
        body.push(more)?;
    }
    Ok(body.finish()?)
}

/// Reads exactly `len` bytes, starting with `rest`, and leaves in `rest` the bytes that followed them.
pub(super) async fn read_exact(
    recv: &mut Receiver,
    rest: &mut Bytes,
    len: usize,
) -> Result<Bytes, FrameIoError> {
    let mut body = Body::new(len);
    body.push(rest.split_to(rest.len().min(len)))?;
    while body.received() < len {
        let mut more = recv.read().await?.ok_or(FrameError::CutShort)?;
        let missing = len - body.received();
        *rest = more.split_off(more.len().min(missing));
        body.push(more)?;
    }
    Ok(body.finish()?)
}

fn concat(bytes: &Bytes, more: Bytes) -> Bytes {
    if bytes.is_empty() {
        return more;
    }
    let mut joined = BytesMut::with_capacity(bytes.len() + more.len());
    joined.extend_from_slice(bytes);
    joined.extend_from_slice(&more);
    joined.freeze()
}
