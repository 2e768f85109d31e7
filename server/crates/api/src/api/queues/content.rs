//! Content of plain messages in JSON: text, or Base64 for bytes that are not text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cleave_protocol::api::queues::Body;

use crate::ApiError;

/// Returns the bytes of `text` or `base64`, or `None` if both are missing.
pub(super) fn decode(text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, ApiError> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(ApiError::invalid(
            "the message has both `text` and `base64`; write one of them",
        )),
        (Some(text), None) => Ok(Some(text.into())),
        (None, Some(base64)) => match STANDARD.decode(base64) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(ApiError::invalid(format!("not Base64: {error}")).with_pointer("/base64")),
        },
        (None, None) => Ok(None),
    }
}

/// Returns the content of a plain message as text if possible.
pub(super) fn encode(bytes: &[u8]) -> Body {
    match std::str::from_utf8(bytes) {
        Ok(text) => Body::Text(text.to_owned()),
        Err(_) => encode_as_base64(bytes),
    }
}

/// Returns bytes that are no text, such as the encoded arguments of a call.
pub(super) fn encode_as_base64(bytes: &[u8]) -> Body {
    Body::Base64(STANDARD.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_round_trips() {
        for bytes in [&b"K\xc3\xa4se\n"[..], b"\xff\x00", b""] {
            let decoded = match encode(bytes) {
                Body::Text(text) => decode(Some(text), None),
                Body::Base64(base64) => decode(None, Some(base64)),
            };
            assert_eq!(decoded.unwrap().unwrap(), bytes);
        }
        assert_eq!(decode(None, None).unwrap(), None);
        assert!(decode(None, Some("?".into())).is_err());
        assert!(decode(Some(String::new()), Some(String::new())).is_err());
    }
}
