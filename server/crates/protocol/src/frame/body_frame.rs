//! `BodyFrame`: the frames of a streamed body. It follows the arguments of a call or the value of a reply.
//!
//! ```text
//! data      len LEB · bytes
//! end       0 · 0
//! trailers  0 · 1 · len LEB · headers
//! failed    0 · 2 · len LEB · reason, text
//! ```
//!
//! Only `end` and `trailers` complete a body, because a stream also finishes when the task of its sender dies.

use bytes::{BufMut, BytesMut};

use super::cursor::{Cursor, none_if_incomplete, put_leb};
use super::{BODY_FRAME_BYTES_MAX, FrameError};
use crate::error::MESSAGE_BYTES_MAX;

const END: u8 = 0;
const TRAILERS: u8 = 1;
const FAILED: u8 = 2;

/// The head of a frame. The announced bytes must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyFrame {
    /// Data of this length, at least one byte.
    Data(usize),
    /// The body is complete.
    End,
    /// The body is complete and has trailers of this length.
    Trailers(usize),
    /// The body ended before its end. The reason has this length.
    Failed(usize),
}

/// Writes the head of a frame.
pub fn encode_body_frame(frame: BodyFrame, out: &mut BytesMut) {
    let (kind, len) = match frame {
        BodyFrame::Data(len) => return put_leb(out, len as u64),
        BodyFrame::End => (END, None),
        BodyFrame::Trailers(len) => (TRAILERS, Some(len)),
        BodyFrame::Failed(len) => (FAILED, Some(len)),
    };
    out.put_u8(0);
    out.put_u8(kind);
    if let Some(len) = len {
        put_leb(out, len as u64);
    }
}

/// Reads the head of a frame and returns it with its length, or `None` while bytes are missing.
pub fn decode_body_frame(bytes: &[u8]) -> Result<Option<(BodyFrame, usize)>, FrameError> {
    none_if_incomplete(read(bytes))
}

fn read(bytes: &[u8]) -> Result<(BodyFrame, usize), FrameError> {
    let mut cursor = Cursor::new(bytes);
    let frame = match cursor.len(BODY_FRAME_BYTES_MAX)? {
        0 => match cursor.u8()? {
            END => BodyFrame::End,
            TRAILERS => BodyFrame::Trailers(cursor.len(BODY_FRAME_BYTES_MAX)?),
            FAILED => BodyFrame::Failed(cursor.len(MESSAGE_BYTES_MAX)?),
            value => {
                let what = "end of a body";
                return Err(FrameError::Unknown { what, value });
            }
        },
        len => BodyFrame::Data(len),
    };
    Ok((frame, cursor.position()))
}
