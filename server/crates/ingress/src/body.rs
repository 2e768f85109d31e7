//! Reads request bodies, with limits in size and time.

use bytes::Bytes;
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::time::Instant;

use super::error::Failure;

/// Reads a body of at most `bytes_max` bytes before `deadline`.
pub async fn read<B>(body: B, bytes_max: usize, deadline: Instant) -> Result<Bytes, Failure>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    // A body whose declared length is too large is rejected without reading it.
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(Failure::too_large(bytes_max as u64));
    }
    // Most requests have no body.
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let collected = Limited::new(body, bytes_max).collect();
    match tokio::time::timeout_at(deadline, collected).await {
        Err(_) => Err(Failure::request_timeout()),
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(Failure::too_large(bytes_max as u64)),
        Ok(Err(error)) => Err(Failure::invalid(format!("the body is incomplete: {error}"))),
    }
}
