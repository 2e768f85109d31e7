//! The arguments and results of `handlers/wit/websocket.wit` in the wire encoding. Pure.

use bytes::Bytes;
use cleave_core::dispatch::Call;
use protocol::value::{Reader, ValueError, put_bytes, put_leb, put_str};
use protocol::{CallError, ErrorCode};

/// The content of a message.
#[derive(Debug)]
pub(super) struct Payload {
    /// If this is true, the bytes are UTF-8.
    pub(super) is_text: bool,
    pub(super) bytes: Bytes,
}

/// A call of `connections`.
#[derive(Debug)]
pub(super) enum Command<'a> {
    Send {
        id: &'a str,
        payload: Payload,
    },
    Broadcast {
        group: &'a str,
        payload: Payload,
        skip: Option<&'a str>,
    },
    Join {
        id: &'a str,
        group: &'a str,
    },
    Leave {
        id: &'a str,
        group: &'a str,
    },
    Close {
        id: &'a str,
        code: u16,
        reason: &'a str,
    },
}

/// The result of a successful command.
#[derive(Debug)]
pub(super) enum Answer {
    Sent(bool),
    Receivers(usize),
    Done,
}

/// The request that opens a connection.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    /// With the query.
    pub(crate) path: String,
    pub(crate) headers: protocol::http_call::Headers,
    pub(crate) protocols: Vec<String>,
}

/// The result of `on-open`.
#[derive(Debug)]
pub(super) enum Decision {
    Accepted { protocol: Option<String>, data: String },
    Refused { status: u16, reason: String },
}

impl<'a> Command<'a> {
    pub(super) fn decode(call: &'a Call) -> Result<Self, CallError> {
        let function = &call.function;
        let command = read_all(&call.args, |reader| Self::read(&function.function, reader));
        let command = command.map_err(|error| {
            let message = format!("the arguments of `{function}` are invalid: {error}");
            CallError::new(ErrorCode::Invalid, message)
        })?;
        command
            .ok_or_else(|| CallError::new(ErrorCode::NotFound, format!("there is no function `{function}`")))
    }

    fn read(function: &str, reader: &mut Reader<'a>) -> Result<Option<Self>, ValueError> {
        Ok(Some(match function {
            "send" => Self::Send {
                id: reader.str()?,
                payload: read_payload(reader)?,
            },
            "broadcast" => Self::Broadcast {
                group: reader.str()?,
                payload: read_payload(reader)?,
                skip: reader.option(Reader::str)?,
            },
            "join" => Self::Join {
                id: reader.str()?,
                group: reader.str()?,
            },
            "leave" => Self::Leave {
                id: reader.str()?,
                group: reader.str()?,
            },
            "close" => Self::Close {
                id: reader.str()?,
                code: reader.unsigned()?,
                reason: reader.str()?,
            },
            _ => return Ok(None),
        }))
    }
}

/// Reads a message. It is copied, because the arguments can be part of a larger buffer, which it would keep.
fn read_payload(reader: &mut Reader<'_>) -> Result<Payload, ValueError> {
    let is_text = reader.discriminant(2)? == 0;
    let bytes = if is_text { reader.str()?.as_bytes() } else { reader.bytes()? };
    let bytes = Bytes::copy_from_slice(bytes);
    Ok(Payload { is_text, bytes })
}

fn read_all<'a, T>(
    bytes: &'a [u8],
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, ValueError>,
) -> Result<T, ValueError> {
    let mut reader = Reader::new(bytes);
    let value = read(&mut reader)?;
    reader.finish().map(|()| value)
}

/// Encodes the result of a command. An error is the case `invalid`.
pub(super) fn encode_answer(answer: &Result<Answer, String>) -> Bytes {
    let mut out = vec![u8::from(answer.is_err())];
    match answer {
        Ok(Answer::Sent(is_sent)) => out.push(u8::from(*is_sent)),
        Ok(Answer::Receivers(count)) => put_leb(&mut out, *count as u64),
        Ok(Answer::Done) => {}
        Err(reason) => {
            out.push(0);
            put_str(&mut out, reason);
        }
    }
    out.into()
}

/// Encodes the arguments of `on-open`.
pub(super) fn encode_open(id: &str, request: &OpenRequest) -> Bytes {
    let mut out = Vec::new();
    let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
    for text in [id, path, query] {
        put_str(&mut out, text);
    }
    put_leb(&mut out, request.headers.len() as u64);
    for (name, value) in &request.headers {
        put_str(&mut out, name);
        put_str(&mut out, &String::from_utf8_lossy(value));
    }
    put_leb(&mut out, request.protocols.len() as u64);
    for protocol in &request.protocols {
        put_str(&mut out, protocol);
    }
    out.into()
}

pub(super) fn decode_open(result: &[u8]) -> Result<Decision, ValueError> {
    read_all(result, |reader| {
        Ok(match reader.discriminant(2)? {
            0 => Decision::Accepted {
                protocol: reader.option(Reader::string)?,
                data: reader.string()?,
            },
            _ => Decision::Refused {
                status: reader.unsigned()?,
                reason: reader.string()?,
            },
        })
    })
}

/// Encodes the arguments of `on-message`.
pub(super) fn encode_message(id: &str, data: &str, payload: &Payload) -> Bytes {
    let mut out = Vec::with_capacity(32 + data.len() + payload.bytes.len());
    put_str(&mut out, id);
    put_str(&mut out, data);
    out.push(u8::from(!payload.is_text));
    put_bytes(&mut out, &payload.bytes);
    out.into()
}

/// Decodes the result of `on-message`: new data, or the handler's error.
pub(super) fn decode_message(result: &[u8]) -> Result<Result<Option<String>, String>, ValueError> {
    read_all(result, |reader| match reader.discriminant(2)? {
        0 => reader.option(Reader::string).map(Ok),
        _ => reader.string().map(Err),
    })
}

/// Encodes the arguments of `on-close`.
pub(super) fn encode_close(id: &str, data: &str, code: u16, reason: &str) -> Bytes {
    let mut out = Vec::new();
    put_str(&mut out, id);
    put_str(&mut out, data);
    put_leb(&mut out, code.into());
    put_str(&mut out, reason);
    out.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use protocol::builtin::websocket::FUNCTIONS;

    use super::*;

    proptest! {
        #[test]
        fn any_bytes_are_decoded_or_refused(bytes in prop::collection::vec(prop_oneof![0..4_u8, any::<u8>()], 0..16)) {
            for function in FUNCTIONS {
                let command = read_all(&bytes, |reader| Command::read(function, reader));
                prop_assert!(!matches!(command, Ok(None)), "`{function}` is not served");
            }
            let _ = (decode_open(&bytes), decode_message(&bytes));
        }
    }
}
