//! Fuzz targets: decoders of values, frames and control streams, with arbitrary bytes as input.
//!
//! A decoder may return an error but must not panic. Accepted input must stay the same after encoding and decoding it
//! again. The targets `values`, `frames` and `preface` search for violations. The test `random_input` of
//! `cleave-protocol` passes random bytes to the same functions.

use bytes::{Bytes, BytesMut};
use cleave_protocol::builtin::{messaging, queue, state};
use cleave_protocol::encoding_layout::{self, EncodingLayout};
use cleave_protocol::frame::{self, ControlKind};
use cleave_protocol::http_call::{Request, Response};
use cleave_protocol::machine::{ComponentPart, JoinRequest};
use cleave_protocol::value::Reader;

/// Decodes values: those of the built-in interfaces, HTTP exchanges, and a parameter among arguments.
pub fn decode_values(bytes: &[u8]) {
    let input = Bytes::copy_from_slice(bytes);
    if let Ok(request) = Request::decode(&input) {
        assert_eq!(Request::decode(&request.encode()).as_ref(), Ok(&request));
    }
    if let Ok(response) = Response::decode(&input) {
        assert_eq!(Response::decode(&response.encode()).as_ref(), Ok(&response));
    }
    for function in state::Function::ALL {
        if let Ok(request) = state::Request::decode(function, bytes) {
            assert_eq!(
                state::Request::decode(function, &request.encode()).as_ref(),
                Ok(&request)
            );
        }
        if let Ok(reply) = state::decode_reply(function, bytes) {
            assert_eq!(
                state::decode_reply(function, &state::encode_reply(&reply)).as_ref(),
                Ok(&reply)
            );
        }
    }
    if let Ok(reply) = queue::decode_reply(bytes) {
        assert_eq!(
            queue::decode_reply(&queue::encode_reply(&reply)).as_ref(),
            Ok(&reply)
        );
    }
    if let Ok(message) = messaging::Message::decode(bytes) {
        assert_eq!(
            messaging::Message::decode(&message.encode()).as_ref(),
            Ok(&message)
        );
    }
    // The first bytes define a type, the others are its value.
    if let Some((types, value)) = bytes.split_at_checked(bytes.len().min(8)) {
        let layout = layout_of(&mut types.iter(), encoding_layout::DEPTH_MAX);
        if let Some(parameter) = encoding_layout::find_parameter(value, &[], &layout) {
            assert!(
                value.starts_with(parameter),
                "a parameter is a prefix of the remaining arguments"
            );
        }
        let mut numbers = Reader::new(value);
        while let Ok(number) = numbers.leb() {
            let mut encoded = BytesMut::new();
            cleave_protocol::value::put_leb(&mut encoded, number);
            assert_eq!(Reader::new(&encoded).leb(), Ok(number));
        }
    }
}

/// Decodes frames of calls, replies, multiplexed connections and the control stream.
pub fn decode_frames(bytes: &[u8]) {
    if let Ok(Some((head, length))) = frame::decode_call(bytes) {
        assert!(length <= bytes.len());
        let mut encoded = BytesMut::new();
        frame::encode_call(&head, &mut encoded);
        let (read, length) = frame::decode_call(&encoded)
            .expect("our own frame")
            .expect("whole");
        assert_eq!((read, length), (head, encoded.len()));
    }
    for stages in [false, true] {
        if let Ok(Some((head, length))) = frame::decode_reply(bytes, stages) {
            assert!(length <= bytes.len());
            let mut encoded = BytesMut::new();
            frame::encode_reply(&head, &mut encoded);
            let reread = frame::decode_reply(&encoded, stages).expect("our own frame");
            assert_eq!(reread, Some((head, encoded.len())));
        }
    }
    if let Ok(Some((body, length))) = frame::decode_body_frame(bytes) {
        assert!(length <= bytes.len());
        let mut encoded = BytesMut::new();
        frame::encode_body_frame(body, &mut encoded);
        assert_eq!(encoded.as_ref(), &bytes[..length]);
    }
    if let Ok(Some((head, length))) = frame::decode_mux(bytes) {
        assert!(length <= bytes.len() && head.len <= frame::MUX_CHUNK_BYTES_MAX);
        let mut encoded = BytesMut::new();
        frame::encode_mux(&head, &mut encoded);
        assert_eq!(frame::decode_mux(&encoded), Ok(Some((head, encoded.len()))));
        assert_eq!(length, encoded.len(), "numbers are in their shortest form");
    }
    if let Ok(window) = frame::decode_number(bytes) {
        let mut encoded = BytesMut::new();
        frame::encode_window(0, window, &mut encoded);
        assert_eq!(&encoded[3..], bytes);
    }
    if let Ok(Some((version, token, length))) = frame::decode_mux_hello(bytes) {
        let mut encoded = BytesMut::new();
        frame::encode_mux_hello(version, &token, &mut encoded);
        assert_eq!(encoded.as_ref(), &bytes[..length]);
    }
    if let Ok(error) = frame::decode_error(bytes) {
        let mut encoded = BytesMut::new();
        frame::encode_error(&error, &mut encoded);
        assert_eq!(frame::decode_error(&encoded).as_ref(), Ok(&error));
    }
    if let Ok(Some(request)) = frame::decode_join::<JoinRequest>(bytes) {
        let encoded = frame::encode_join(&request).expect("a decoded request can be encoded");
        assert_eq!(frame::decode_join(&encoded), Ok(Some(request)));
    }
    if let Some(part) = ComponentPart::decode(&Bytes::copy_from_slice(bytes)) {
        assert_eq!(part.encode(), bytes);
    }
    let mut exports = Vec::new();
    if let Ok(table) = frame::decode_exports(bytes) {
        // Fails if the frame does not continue the table.
        let _ = table.append_to(&mut exports);
    }
    let mut callers = Vec::new();
    if let Ok(table) = frame::decode_callers(bytes) {
        let _ = table.append_to(&mut callers);
    }
    if let Ok((file, position)) = frame::decode_part(bytes) {
        let encoded = frame::encode_part(&file, position);
        assert_eq!(frame::decode_part(&encoded), Ok((file, position)));
    }
    if let Ok(control) = frame::decode_control(bytes) {
        let encoded = frame::encode_control(&control).expect("a decoded message can be encoded");
        let (envelope, length) = frame::decode_envelope(&encoded)
            .expect("our own frame")
            .expect("whole");
        assert_eq!(envelope.kind, ControlKind::Control);
        // As text, because a share that is not a number does not equal itself.
        let reread = frame::decode_control(&encoded[length..]).expect("our own message");
        assert_eq!(format!("{reread:?}"), format!("{control:?}"));
    }
}

/// Decodes consecutive envelopes, as at the beginning of a control stream.
pub fn decode_preface(bytes: &[u8]) {
    let mut remaining = bytes;
    while let Ok(Some((envelope, length))) = frame::decode_envelope(remaining) {
        assert!(length > 0 && length <= remaining.len(), "an envelope has bytes");
        let Some(body) = remaining
            .get(length..)
            .and_then(|remaining| remaining.get(..envelope.len))
        else {
            return;
        };
        match envelope.kind {
            ControlKind::Hello => {
                if let Ok(hello) = frame::decode_hello(body) {
                    let mut encoded = BytesMut::new();
                    frame::encode_hello(&hello, &mut encoded);
                    let (_, head) = frame::decode_envelope(&encoded)
                        .expect("our own frame")
                        .expect("whole");
                    assert_eq!(frame::decode_hello(&encoded[head..]), Ok(hello));
                }
            }
            ControlKind::Sync | ControlKind::Synced => drop(frame::decode_number(body)),
            _ => decode_frames(body),
        }
        remaining = &remaining[length + envelope.len..];
    }
}

fn layout_of(types: &mut std::slice::Iter<'_, u8>, depth: usize) -> EncodingLayout {
    let byte = types.next().copied().unwrap_or_default();
    if depth == 0 {
        return EncodingLayout::Leb;
    }
    match byte % 7 {
        0 => EncodingLayout::Fixed(u32::from(byte / 7)),
        1 => EncodingLayout::Leb,
        2 => EncodingLayout::Char,
        3 => EncodingLayout::Bytes,
        4 => EncodingLayout::List(Box::new(layout_of(types, depth - 1))),
        5 => EncodingLayout::Record(vec![layout_of(types, depth - 1), layout_of(types, depth - 1)]),
        _ => EncodingLayout::Variant(vec![None, Some(layout_of(types, depth - 1))]),
    }
}
