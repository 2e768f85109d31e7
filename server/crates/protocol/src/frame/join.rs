//! Frames of a machine that joins: its request and home's reply, each as a length and JSON.

use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::FrameError;
use super::cursor::{Cursor, none_if_incomplete};

/// Maximum length of the JSON. Three PEM texts and a few names have a tenth of it.
pub const JOIN_BYTES_MAX: usize = 64 << 10;

/// Writes a message. Fails if it is longer than [`JOIN_BYTES_MAX`].
pub fn encode_join(message: &impl Serialize) -> Result<Bytes, FrameError> {
    let json = serde_json::to_vec(message).map_err(|_| FrameError::Malformed("join message"))?;
    check_length(json.len())?;
    let mut out = BytesMut::with_capacity(4 + json.len());
    out.put_u32(json.len() as u32);
    out.put_slice(&json);
    Ok(out.freeze())
}

/// Reads a message, or returns `None` while bytes are missing.
pub fn decode_join<T: DeserializeOwned>(bytes: &[u8]) -> Result<Option<T>, FrameError> {
    let mut cursor = Cursor::new(bytes);
    let Some(len) = none_if_incomplete(cursor.array())? else {
        return Ok(None);
    };
    let len = u32::from_be_bytes(len) as usize;
    check_length(len)?;
    if cursor.remaining() > len {
        return Err(FrameError::Trailing);
    }
    if cursor.remaining() < len {
        return Ok(None);
    }
    let json = bytes.get(cursor.position()..).unwrap_or_default();
    let message = serde_json::from_slice(json).map_err(|_| FrameError::Malformed("join message"))?;
    Ok(Some(message))
}

fn check_length(bytes: usize) -> Result<(), FrameError> {
    if bytes <= JOIN_BYTES_MAX {
        return Ok(());
    }
    Err(FrameError::TooLong {
        bytes: bytes as u64,
        bytes_max: JOIN_BYTES_MAX,
    })
}
