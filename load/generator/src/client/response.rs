//! Parses heads of HTTP/1.1 responses. Pure.
//!
//! The rules are those of RFC 9112, section 6.3. A response that breaks them is malformed, and its connection must not be
//! used again.

use std::mem::MaybeUninit;

use bytes::Bytes;
use cleave_grpc::{Code, status};
use cleave_protocol::TraceId;
use cleave_protocol::http_call::TRACE_RECORDED;
use http::header::{CONNECTION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING};
use http::{Method, StatusCode};
use httparse::{ParserConfig, Status};

use super::body::Body;

/// Header with the trace id.
const TRACE_ID: &str = "x-trace-id";
/// Limit of headers in a response, and of trailers.
pub const HEADERS_MAX: usize = 100;
/// Largest head of a response, in bytes. Also the limit of the line before a chunk, and of all trailers.
pub const HEAD_BYTES_MAX: usize = 64 << 10;

/// The bytes are no valid response, or exceed a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// Status and headers of a response.
#[derive(Debug, Clone)]
pub struct Response {
    pub status: StatusCode,
    /// Status of a gRPC call.
    pub grpc_status: Option<Code>,
    /// With gRPC, also the trailers.
    pub headers: HeaderMap,
    /// Length of the whole body, even if a part was dropped.
    pub body_bytes: u64,
}

/// Returns `status 404` or `status not-found` for a [`Response::code`].
pub fn describe_status(code: u16) -> String {
    format!("status {}", status_name(code))
}

/// Returns `404` or `not-found` for a [`Response::code`].
pub fn status_name(code: u16) -> String {
    status::NAMES
        .get(usize::from(code))
        .map_or_else(|| code.to_string(), ToString::to_string)
}

impl Response {
    /// Returns the number of the status of gRPC, which is below 100, or else that of HTTP.
    pub fn code(&self) -> u16 {
        self.grpc_status.map_or(self.status.as_u16(), |code| code as u16)
    }

    /// Returns the id of the request's trace, if the target is a Cleave.
    pub fn trace_id(&self) -> Option<TraceId> {
        self.headers.get(TRACE_ID)?.to_str().ok()?.parse().ok()
    }

    /// Returns true if that trace was recorded.
    pub fn is_trace_recorded(&self) -> bool {
        self.headers.contains_key(TRACE_RECORDED)
    }
}

/// A parsed head.
#[derive(Debug)]
pub struct Head {
    pub response: Response,
    /// Length of the head in the input, in bytes.
    pub bytes: usize,
    /// Decoder of the body that follows.
    pub body: Body,
    /// True if the connection stays open after the body.
    pub keeps_alive: bool,
}

impl Head {
    /// Parses the head at the start of `input`. Returns `None` if it is incomplete.
    pub fn parse(input: &[u8], method: &Method) -> Result<Option<Self>, Malformed> {
        let mut headers = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut parsed = httparse::Response::new(&mut []);
        let status = ParserConfig::default()
            .parse_response_with_uninit_headers(&mut parsed, input, &mut headers)
            .map_err(|_| Malformed)?;
        let Status::Complete(bytes) = status else {
            return incomplete(input);
        };
        let status = parsed
            .code
            .and_then(|code| StatusCode::from_u16(code).ok())
            .ok_or(Malformed)?;
        let headers = header_map(&input[..bytes], parsed.headers)?;
        let body = body(method, status, &headers)?;
        let keeps_alive = match parsed.version {
            Some(1) => !has_token(&headers, &CONNECTION, "close"),
            // Chunks are unknown in HTTP/1.0, so their end is not reliable.
            _ => has_token(&headers, &CONNECTION, "keep-alive") && !headers.contains_key(TRANSFER_ENCODING),
        };
        Ok(Some(Self {
            keeps_alive: keeps_alive && body != Body::UntilClose && status != StatusCode::SWITCHING_PROTOCOLS,
            response: Response {
                status,
                grpc_status: None,
                headers,
                body_bytes: 0,
            },
            bytes,
            body,
        }))
    }

    /// Returns true if another response follows, such as after `100 Continue`.
    pub fn is_interim(&self) -> bool {
        let status = self.response.status;
        status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS
    }
}

/// Returns `None`, or an error if the input is too long to wait for more.
pub fn incomplete<T>(input: &[u8]) -> Result<Option<T>, Malformed> {
    if input.len() < HEAD_BYTES_MAX { Ok(None) } else { Err(Malformed) }
}

/// Copies the headers. All values share one allocation.
fn header_map(head: &[u8], parsed: &[httparse::Header<'_>]) -> Result<HeaderMap, Malformed> {
    let shared = Bytes::copy_from_slice(head);
    let mut headers = HeaderMap::with_capacity(parsed.len());
    for header in parsed {
        let start = header.value.as_ptr().addr() - head.as_ptr().addr();
        let value = shared.slice(start..start + header.value.len());
        let name = HeaderName::from_bytes(header.name.as_bytes()).map_err(|_| Malformed)?;
        let value = HeaderValue::from_maybe_shared(value).map_err(|_| Malformed)?;
        headers.append(name, value);
    }
    Ok(headers)
}

/// Returns the decoder of the body that follows these headers.
fn body(method: &Method, status: StatusCode, headers: &HeaderMap) -> Result<Body, Malformed> {
    let is_bodiless = status.is_informational()
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
        || method == Method::HEAD;
    if is_bodiless {
        return Ok(Body::End);
    }
    if let Some(last) = headers.get_all(TRANSFER_ENCODING).iter().next_back() {
        let coding = last.as_bytes().rsplit(|byte| *byte == b',').next();
        let is_chunked = coding.is_some_and(|coding| coding.trim_ascii().eq_ignore_ascii_case(b"chunked"));
        return Ok(if is_chunked { Body::ChunkSize } else { Body::UntilClose });
    }
    let mut length = None;
    let values = headers.get_all(CONTENT_LENGTH).iter();
    // A list of equal lengths is valid.
    for value in values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')) {
        let value = decimal(value.trim_ascii()).ok_or(Malformed)?;
        if length.is_some_and(|known| known != value) {
            return Err(Malformed);
        }
        length = Some(value);
    }
    Ok(length.map_or(Body::UntilClose, Body::of_length))
}

/// Parses digits without a sign.
fn decimal(text: &[u8]) -> Option<u64> {
    let is_number = text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text).ok()?.parse().ok().filter(|_| is_number)
}

/// Returns true if a list of tokens contains `token`.
fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).iter();
    values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .any(|found| found.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

#[cfg(test)]
mod tests;
