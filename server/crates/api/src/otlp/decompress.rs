//! Decompresses gzip bodies, with a limit for the decompressed size.

use std::io::Read;

use bytes::Bytes;
use cleave_ingress::blocking::run_blocking;
use cleave_ingress::error::Failure;
use cleave_traces::otlp::BODY_BYTES_MAX;
use flate2::read::MultiGzDecoder;
use http::HeaderValue;

/// Returns the body without its content encoding.
pub(super) async fn decompress(compressed: Bytes, encoding: Option<&HeaderValue>) -> Result<Bytes, Failure> {
    match encoding.map(HeaderValue::as_bytes) {
        None | Some(b"" | b"identity") => Ok(compressed),
        Some(b"gzip") => gunzip(compressed).await,
        Some(_) => Err(Failure::unsupported_media_type(
            "send `Content-Encoding: gzip`, or none",
        )),
    }
}

async fn gunzip(compressed: Bytes) -> Result<Bytes, Failure> {
    let decompressed = run_blocking(move || {
        let mut body = Vec::new();
        let mut reader = MultiGzDecoder::new(compressed.as_ref()).take(BODY_BYTES_MAX as u64 + 1);
        reader.read_to_end(&mut body).map(|_| body)
    });
    let body = decompressed
        .await?
        .map_err(|error| Failure::invalid(format!("the body is not valid gzip: {error}")))?;
    if body.len() > BODY_BYTES_MAX {
        return Err(Failure::too_large(BODY_BYTES_MAX as u64));
    }
    Ok(body.into())
}
