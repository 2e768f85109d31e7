//! `CallHead`: data that precedes the arguments of a call.
//!
//! `caller` and `function` are indices into the tables of the connection. The deadline is sent as remaining time,
//! because the clocks of two nodes can differ. `hop` is that of this call; the receiver's router increments it for
//! nested calls.

use std::time::Duration;

use bytes::{BufMut, BytesMut};

use super::cursor::{Cursor, none_if_incomplete, put_leb};
use super::head::put_head;
use super::{BODY_BYTES_MAX, FrameError};
use crate::parts::FileInstanceId;
use crate::trace::TraceContext;

/// Maximum length: flags, two ids, remaining time, hop, trace context, three lengths.
pub const CALL_HEAD_BYTES_MAX: usize = 1 + 5 + 5 + 10 + 1 + 26 + 5 + 2 + 2;

/// Maximum length of the propagated fields of a call.
pub const PROPAGATED_BYTES_MAX: usize = 12 << 10;

/// Maximum length of the address of a part, which has six bytes for each part of its file.
const PART_BYTES_MAX: usize = 1 << 10;

/// Maximum remaining time, so that a received number cannot overflow a clock.
pub const REMAINING_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const FLAG_STAGES: u8 = 1;
const FLAG_BODY: u8 = 2;
const FLAG_PROPAGATED: u8 = 8;
const FLAG_PART: u8 = 16;

/// First byte of a QUIC stream that calls share, where the stream of a single call has its flags. The frames of a
/// multiplexed connection follow, without a hello.
pub const SHARED_STREAM: u8 = 4;

/// Data that precedes the arguments of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallHead {
    /// True if the reply should contain the callee's stages.
    pub stages: bool,
    /// Caller, as an index into the sender's table of callers.
    pub caller: u32,
    /// Function, as an index into the receiver's table of exports.
    pub function: u32,
    /// Time until the deadline, in whole microseconds, at most [`REMAINING_MAX`].
    pub remaining: Duration,
    /// Number of calls above this one in its chain.
    pub hop: u8,
    pub trace: TraceContext,
    /// Length of the arguments, at most [`BODY_BYTES_MAX`].
    pub len: usize,
    /// True if a streamed body follows the arguments. The caller sends it after [`super::CONTINUE`], or after the head
    /// of a reply that has a body itself.
    pub has_body: bool,
    /// Length of the propagated fields, such as `baggage`, which come between the head and the arguments. Mostly 0.
    pub propagated_len: usize,
    /// Length of the address of a part, which follows the propagated fields. 0 unless another part calls it.
    pub part_len: usize,
}

/// Writes the head. The propagated fields, the address of a part and the arguments must follow.
pub fn encode_call(call: &CallHead, out: &mut BytesMut) {
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    put_head(out, |out| {
        let has_propagated = call.propagated_len > 0;
        out.put_u8(
            flag(call.stages, FLAG_STAGES)
                | flag(call.has_body, FLAG_BODY)
                | flag(has_propagated, FLAG_PROPAGATED)
                | flag(call.part_len > 0, FLAG_PART),
        );
        put_leb(out, u64::from(call.caller));
        put_leb(out, u64::from(call.function));
        put_leb(out, call.remaining.min(REMAINING_MAX).as_micros() as u64);
        out.put_u8(call.hop);
        out.put_slice(&call.trace.to_bytes());
        put_leb(out, call.len as u64);
        if has_propagated {
            put_leb(out, call.propagated_len as u64);
        }
        if call.part_len > 0 {
            put_leb(out, call.part_len as u64);
        }
    });
}

/// Reads a head and returns it with its length, or `None` while bytes are missing.
pub fn decode_call(bytes: &[u8]) -> Result<Option<(CallHead, usize)>, FrameError> {
    none_if_incomplete(read(bytes))
}

fn read(bytes: &[u8]) -> Result<(CallHead, usize), FrameError> {
    let mut cursor = Cursor::new(bytes);
    let flags = cursor.u8()?;
    if flags & !(FLAG_STAGES | FLAG_BODY | FLAG_PROPAGATED | FLAG_PART) != 0 {
        return Err(FrameError::Unknown {
            what: "flags",
            value: flags,
        });
    }
    let call = CallHead {
        stages: flags & FLAG_STAGES != 0,
        caller: cursor.leb32()?,
        function: cursor.leb32()?,
        remaining: Duration::from_micros(cursor.leb(64)?).min(REMAINING_MAX),
        hop: cursor.u8()?,
        trace: TraceContext::from_bytes(&cursor.array()?).ok_or(FrameError::Malformed("trace context"))?,
        len: cursor.len(BODY_BYTES_MAX)?,
        has_body: flags & FLAG_BODY != 0,
        propagated_len: if flags & FLAG_PROPAGATED == 0 { 0 } else { cursor.len(PROPAGATED_BYTES_MAX)? },
        part_len: if flags & FLAG_PART == 0 { 0 } else { cursor.len(PART_BYTES_MAX)? },
    };
    // Each head has only one encoding.
    if flags & FLAG_PROPAGATED != 0 && call.propagated_len == 0 {
        return Err(FrameError::Malformed("propagated fields"));
    }
    if flags & FLAG_PART != 0 && call.part_len == 0 {
        return Err(FrameError::Malformed("address of a part"));
    }
    Ok((call, cursor.position()))
}

/// Encodes the address of a part: its file instance, and its position in the file.
pub fn encode_part(file: &FileInstanceId, position: usize) -> Vec<u8> {
    postcard::to_vec(&(file, position)).expect("numbers can be encoded")
}

/// Reverses [`encode_part`].
pub fn decode_part(bytes: &[u8]) -> Result<(FileInstanceId, usize), FrameError> {
    postcard::from_bytes_exact(bytes).map_err(|_| FrameError::Malformed("address of a part"))
}
