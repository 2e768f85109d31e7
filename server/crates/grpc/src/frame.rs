//! The body of a unary gRPC call: one message behind a compression flag and its length.

use std::io::{Read as _, Write as _};

use bytes::{Buf as _, Bytes};
use cleave_protocol::frame::BODY_BYTES_MAX;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use http::{HeaderName, HeaderValue};
use tonic::Status;

/// Length of the flag and the length in bytes.
pub const HEADER_BYTES: usize = 5;
/// Header that names the compression of the messages.
pub const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Returns a body with the message that `write` appends. It is not compressed.
pub fn encode<E>(write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<Bytes, E> {
    let mut body = Vec::with_capacity(256);
    body.resize(HEADER_BYTES, 0);
    write(&mut body)?;
    let length = u32::try_from(body.len() - HEADER_BYTES).unwrap_or(u32::MAX);
    body[1..HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(body.into())
}

/// Returns a body whose message is compressed with gzip.
pub fn compress(body: &[u8]) -> Bytes {
    let compressed = encode(|out| {
        out[0] = 1;
        let mut encoder = GzEncoder::new(out, Compression::fast());
        encoder.write_all(&body[HEADER_BYTES..])?;
        encoder.try_finish()
    });
    compressed.expect("writing to memory does not fail")
}

/// Returns the only message of a body, of at most [`BODY_BYTES_MAX`]. `encoding` is the value of [`ENCODING`].
pub fn decode(body: Bytes, encoding: Option<&HeaderValue>) -> Result<Bytes, Status> {
    decode_limited(body, encoding, BODY_BYTES_MAX)
}

/// Like [`decode`], for a message of at most `bytes_max` after decompression.
pub fn decode_limited(
    mut body: Bytes,
    encoding: Option<&HeaderValue>,
    bytes_max: usize,
) -> Result<Bytes, Status> {
    let (Ok(flag), Ok(length)) = (body.try_get_u8(), body.try_get_u32()) else {
        return Err(Status::internal("the body has no complete gRPC message"));
    };
    let check_length = |length: usize| match length {
        length if length <= bytes_max => Ok(()),
        _ => Err(Status::resource_exhausted(format!(
            "the message is longer than {bytes_max} bytes; send less at a time"
        ))),
    };
    check_length(length as usize)?;
    if body.len() != length as usize {
        return Err(Status::internal(
            "the body must have exactly one complete gRPC message",
        ));
    }
    match (flag, encoding.map(HeaderValue::as_bytes)) {
        (0, _) => Ok(body),
        (1, Some(b"gzip")) => {
            let mut message = Vec::new();
            let read = MultiGzDecoder::new(body.as_ref())
                .take(bytes_max as u64 + 1)
                .read_to_end(&mut message);
            read.map_err(|error| Status::internal(format!("the message is not valid gzip: {error}")))?;
            check_length(message.len()).map(|()| message.into())
        }
        (1, Some(other)) if other != b"identity" => Err(Status::unimplemented(
            "use `grpc-encoding: gzip`, or no compression",
        )),
        _ => Err(Status::internal("the message has an invalid compression flag")),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn body_has_exactly_one_complete_message() {
        let message = |bytes: &'static [u8]| decode(Bytes::from_static(bytes), None);
        assert_eq!(message(&[0, 0, 0, 0, 2, 7, 8]).unwrap().as_ref(), [7, 8]);
        let malformed = [
            &[][..],
            &[0, 0, 0, 0],
            &[0, 0, 0, 0, 2, 7],
            &[0, 0, 0, 0, 1, 7, 8],
            &[1, 0, 0, 0, 1, 7],
        ];
        for body in malformed {
            assert_eq!(message(body).unwrap_err().code(), Code::Internal, "{body:?}");
        }
        assert_eq!(
            message(&[0, 255, 0, 0, 0, 7]).unwrap_err().code(),
            Code::ResourceExhausted
        );
    }

    #[test]
    fn limit_applies_after_decompression() {
        let body = compress(&encode(|out| out.write_all(&[7; 1_000])).unwrap());
        let read = |encoding, bytes_max| {
            decode_limited(body.clone(), Some(&HeaderValue::from_static(encoding)), bytes_max)
        };
        assert_eq!(read("gzip", 1_000).unwrap().as_ref(), [7; 1_000]);
        assert_eq!(read("gzip", 999).unwrap_err().code(), Code::ResourceExhausted);
        assert_eq!(read("snappy", 1_000).unwrap_err().code(), Code::Unimplemented);
    }
}
