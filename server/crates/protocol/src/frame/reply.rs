//! `ReplyHead`: data that precedes the result of a call, and the encoding of errors.
//!
//! The reply does not say if it contains stages; that depends on the call. One byte [`CONTINUE`] can precede the reply.

use bytes::{BufMut, BytesMut};

use super::cursor::{Cursor, none_if_incomplete, put_leb, put_str};
use super::head::put_head;
use super::{BODY_BYTES_MAX, FrameError};
use crate::error::{CallError, ErrorCode, MESSAGE_BYTES_MAX};
use crate::span::CalleeStages;

/// Maximum length: status, six stages, length.
pub const REPLY_HEAD_BYTES_MAX: usize = 1 + 6 * 10 + 5;

/// Byte before the reply with which the callee asks for the streamed body of the call.
pub const CONTINUE: u8 = 3;

/// Bit of the status byte if a streamed body follows the value.
const FLAG_BODY: u8 = 4;
/// Bit of the status byte for [`ReplyHead::ends_file_instance`].
const FLAG_ENDS_FILE_INSTANCE: u8 = 8;

// `CallError` truncates details to this length.
const DETAIL_BYTES_MAX: usize = crate::stack_text::STACK_BYTES_MAX;

/// Outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    /// The function returned a value.
    Ok = 0,
    /// The function returned `err`.
    Err = 1,
    /// The call failed. The body is an error.
    Failed = 2,
}

/// Data that precedes the result or the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyHead {
    pub status: Status,
    /// Stages of the callee, if the call requested them.
    pub stages: Option<CalleeStages>,
    /// Length of the result or the error, at most [`BODY_BYTES_MAX`].
    pub len: usize,
    /// True if a streamed body follows the result. An error has none.
    pub has_body: bool,
    /// True if the callee is a part of a composed file whose instance must serve no further request.
    pub ends_file_instance: bool,
}

/// Writes the head. The result or the error must follow.
pub fn encode_reply(reply: &ReplyHead, out: &mut BytesMut) {
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    let flags = flag(reply.has_body, FLAG_BODY) | flag(reply.ends_file_instance, FLAG_ENDS_FILE_INSTANCE);
    put_head(out, |out| {
        out.put_u8(reply.status as u8 | flags);
        if let Some(stages) = &reply.stages {
            for ns in [
                stages.total,
                stages.decode,
                stages.wait,
                stages.run,
                stages.outgoing,
                stages.encode,
            ] {
                put_leb(out, ns);
            }
        }
        put_leb(out, reply.len as u64);
    });
}

/// Reads a head and returns it with its length, or `None` while bytes are missing. `stages` is the flag of the call.
pub fn decode_reply(bytes: &[u8], stages: bool) -> Result<Option<(ReplyHead, usize)>, FrameError> {
    none_if_incomplete(read(bytes, stages))
}

fn read(bytes: &[u8], stages: bool) -> Result<(ReplyHead, usize), FrameError> {
    let mut cursor = Cursor::new(bytes);
    let first = cursor.u8()?;
    let (status, has_body) = match first & !FLAG_ENDS_FILE_INSTANCE {
        0 => (Status::Ok, false),
        1 => (Status::Err, false),
        2 => (Status::Failed, false),
        4 => (Status::Ok, true),
        5 => (Status::Err, true),
        _ => {
            return Err(FrameError::Unknown {
                what: "reply status",
                value: first,
            });
        }
    };
    let stages = if stages { Some(read_stages(&mut cursor)?) } else { None };
    let len = cursor.len(BODY_BYTES_MAX)?;
    let head = ReplyHead {
        status,
        stages,
        len,
        has_body,
        ends_file_instance: first & FLAG_ENDS_FILE_INSTANCE != 0,
    };
    Ok((head, cursor.position()))
}

fn read_stages(cursor: &mut Cursor<'_>) -> Result<CalleeStages, FrameError> {
    Ok(CalleeStages {
        total: cursor.leb(64)?,
        decode: cursor.leb(64)?,
        wait: cursor.leb(64)?,
        run: cursor.leb(64)?,
        outgoing: cursor.leb(64)?,
        encode: cursor.leb(64)?,
    })
}

/// Writes an error, truncated to its limits.
pub fn encode_error(error: &CallError, out: &mut BytesMut) {
    let truncated = CallError::new(error.code, error.message.as_str());
    put_leb(out, u64::from(truncated.code as u16));
    put_str(out, &truncated.message);
    match &error.detail {
        None => out.put_u8(0),
        Some(detail) => {
            out.put_u8(1);
            put_str(
                out,
                truncated
                    .with_detail(detail.as_str())
                    .detail
                    .as_deref()
                    .unwrap_or_default(),
            );
        }
    }
}

/// Reads an error, which must take all of `bytes`.
pub fn decode_error(bytes: &[u8]) -> Result<CallError, FrameError> {
    let mut cursor = Cursor::new(bytes);
    let code = u16::try_from(cursor.leb(16)?).map_err(|_| FrameError::Number)?;
    let message = cursor.text("error message", MESSAGE_BYTES_MAX)?;
    let error = CallError::new(ErrorCode::from_number(code), message);
    let error = match cursor.u8()? {
        0 => error,
        1 => error.with_detail(cursor.text("error detail", DETAIL_BYTES_MAX)?),
        value => {
            return Err(FrameError::Unknown {
                what: "option",
                value,
            });
        }
    };
    cursor.expect_end()?;
    Ok(error)
}
