//! Decompresses gzip bodies, with a limit for the decompressed size.

use std::io::Read;

use bytes::Bytes;
use cleave_ingress::blocking::run_blocking;
use cleave_spans::otlp::BODY_BYTES_MAX;
use flate2::read::MultiGzDecoder;
use http::HeaderValue;

use crate::ApiError;

/// Returns the body without its content encoding.
pub(super) async fn decompress(compressed: Bytes, encoding: Option<&HeaderValue>) -> Result<Bytes, ApiError> {
    match encoding.map(HeaderValue::as_bytes) {
        None | Some(b"" | b"identity") => Ok(compressed),
        Some(b"gzip") => gunzip(compressed).await,
        Some(_) => Err(ApiError::unsupported_media_type(
            "send `Content-Encoding: gzip`, or none",
        )),
    }
}

async fn gunzip(compressed: Bytes) -> Result<Bytes, ApiError> {
    let decompressed = run_blocking(move || {
        let mut body = Vec::new();
        let mut reader = MultiGzDecoder::new(compressed.as_ref()).take(BODY_BYTES_MAX as u64 + 1);
        reader.read_to_end(&mut body).map(|_| body)
    });
    let body = decompressed
        .await?
        .map_err(|error| ApiError::invalid(format!("the body is not valid gzip: {error}")))?;
    if body.len() > BODY_BYTES_MAX {
        return Err(ApiError::too_large(BODY_BYTES_MAX as u64));
    }
    Ok(body.into())
}
