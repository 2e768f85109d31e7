//! An HTTP exchange as a call: arguments and result of `cleave:http/exchange.handle`.
//!
//! The ingress or another handler makes the call, and the runtime passes it to the handler's `wasi:http/incoming-handler`. The message
//! contains the first bytes of its body. The others follow as the streamed body of the call or the reply.

#![deny(clippy::indexing_slicing)]

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::name::{FunctionPath, HandlerName, InterfaceName};
use crate::value::{Reader, ValueError, put_bytes, put_leb};
use crate::{CallError, ErrorCode};

/// Maximum number of headers.
pub const HEADERS_MAX: usize = 128;

/// Room for everything before the body, in bytes. Most messages need less, so their body is copied only once.
const HEAD_CAPACITY: usize = 768;

/// Name of the built-in interface.
pub const INTERFACE: &str = "cleave:http/exchange@0.1.0";
/// Name of its function.
pub const FUNCTION: &str = "handle";

/// End of the host names by which handlers reach each other: `http://NAME.cleave.internal/`.
pub const HOST_SUFFIX: &str = ".cleave.internal";

/// A path of the ingress with its handler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressRoute {
    /// Without a slash at its end, so it is empty for the root.
    pub prefix: String,
    /// `None` for static files.
    pub handler: Option<HandlerName>,
    /// True if the handler sees the prefix in its path.
    pub keeps_prefix: bool,
}

impl IngressRoute {
    /// Returns the rest of a path with its query, if it begins with the prefix.
    pub fn strip<'p>(&self, path: &'p str) -> Option<&'p str> {
        let rest = path.strip_prefix(&self.prefix)?;
        (rest.is_empty() || rest.starts_with(['/', '?'])).then_some(rest)
    }
}

/// Request header with the address of a client on another machine.
pub const FORWARDED_FOR: &str = "x-forwarded-for";
/// Request header with the prefix below which the handler is reachable. Web frameworks use it for links and redirects.
pub const FORWARDED_PREFIX: &str = "x-forwarded-prefix";
/// The last header of a request whose path still begins with the prefix of its route. It has that prefix. The ingress
/// sets it for the runtime, and no handler gets it.
pub const KEPT_PREFIX: &str = "cleave-kept-prefix";
/// Header of a response of the ingress whose trace was recorded. Every response has the id in `x-trace-id`.
pub const TRACE_RECORDED: &str = "x-trace-recorded";

/// Returns the path of the function.
pub fn function() -> FunctionPath {
    let interface = InterfaceName::parse(INTERFACE).expect("the constant is an interface name");
    FunctionPath::new(interface, FUNCTION)
}

/// Returns the error for a request to a handler that only exports functions.
pub fn not_served(handler: &HandlerName) -> CallError {
    CallError::new(
        ErrorCode::NotFound,
        format!(
            "`{handler}` does not serve HTTP: it exports neither `wasi:http/incoming-handler@0.2` nor \
             `wasi:http/handler@0.3`"
        ),
    )
}

/// Returns the path of the function for calls, which share it.
pub fn shared_function() -> &'static Arc<FunctionPath> {
    static PATH: LazyLock<Arc<FunctionPath>> = LazyLock::new(|| Arc::new(function()));
    &PATH
}

/// Returns the interface of the function.
pub fn interface() -> &'static InterfaceName {
    &shared_function().interface
}

/// Headers in their order. Values may be any bytes.
pub type Headers = Vec<(String, Bytes)>;

/// An HTTP request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub method: String,
    /// `http` or `https`.
    pub scheme: String,
    /// Requested host.
    pub authority: String,
    /// Path and query for the handler.
    pub path: String,
    pub headers: Headers,
    pub body: Bytes,
}

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub headers: Headers,
    pub body: Bytes,
}

impl Request {
    /// Returns the path without the query, as used in span names.
    pub fn route(&self) -> &str {
        self.path.split_once('?').map_or(&self.path, |(path, _)| path)
    }

    /// Returns the method and the route without its tokens, such as `GET /cart`.
    pub fn name(&self) -> String {
        [&self.method, " ", &crate::url::without_tokens(self.route())].concat()
    }

    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEAD_CAPACITY + self.body.len());
        for text in [&self.method, &self.scheme, &self.authority, &self.path] {
            put_bytes(&mut out, text.as_bytes());
        }
        put_headers(&mut out, self.headers.len(), pairs(&self.headers));
        put_bytes(&mut out, &self.body);
        out.into()
    }

    /// Decodes the arguments of a call. The body and the values of headers are not copied.
    pub fn decode(bytes: &Bytes) -> Result<Self, ValueError> {
        let mut reader = Reader::new(bytes);
        let request = Self {
            method: reader.str()?.to_owned(),
            scheme: reader.str()?.to_owned(),
            authority: reader.str()?.to_owned(),
            path: reader.str()?.to_owned(),
            headers: read_headers(&mut reader, |value| bytes.slice_ref(value))?,
            body: bytes.slice_ref(reader.bytes()?),
        };
        reader.finish()?;
        Ok(request)
    }
}

impl Response {
    /// Encodes the result of the call.
    pub fn encode(&self) -> Bytes {
        encode_response(self.status, self.headers.len(), pairs(&self.headers), &self.body)
    }

    /// Decodes the result of a call. The body and the values of headers are not copied.
    pub fn decode(bytes: &Bytes) -> Result<Self, ValueError> {
        let mut reader = Reader::new(bytes);
        let response = Self {
            status: reader.unsigned()?,
            headers: read_headers(&mut reader, |value| bytes.slice_ref(value))?,
            body: bytes.slice_ref(reader.bytes()?),
        };
        reader.finish()?;
        Ok(response)
    }
}

/// Returns the status of an encoded [`Response`] if it means that the handler has failed.
pub fn failure_status(response: &[u8]) -> Option<u16> {
    let status = Reader::new(response).unsigned::<u16>().ok();
    status.filter(|status| is_failure(*status))
}

/// Returns true if a handler that answers with this status has failed, in spans and in all counters.
pub fn is_failure(status: u16) -> bool {
    status >= 500
}

/// Encodes a [`Response`] from borrowed parts. `count` must be the number of headers.
pub fn encode_response<'a>(
    status: u16,
    count: usize,
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    body: &[u8],
) -> Bytes {
    let mut out = Vec::with_capacity(HEAD_CAPACITY + body.len());
    put_leb(&mut out, u64::from(status));
    put_headers(&mut out, count, headers);
    put_bytes(&mut out, body);
    out.into()
}

/// Encodes the trailers of a streamed body.
pub fn encode_trailers(trailers: &Headers) -> Bytes {
    let mut out = Vec::new();
    put_headers(&mut out, trailers.len(), pairs(trailers));
    out.into()
}

/// Decodes the trailers of a streamed body.
pub fn decode_trailers(bytes: &[u8]) -> Result<Headers, ValueError> {
    let mut reader = Reader::new(bytes);
    let trailers = read_headers(&mut reader, Bytes::copy_from_slice)?;
    reader.finish()?;
    Ok(trailers)
}

fn pairs(headers: &Headers) -> impl Iterator<Item = (&str, &[u8])> {
    headers.iter().map(|(name, value)| (name.as_str(), &**value))
}

fn put_headers<'a>(out: &mut Vec<u8>, count: usize, headers: impl Iterator<Item = (&'a str, &'a [u8])>) {
    put_leb(out, count as u64);
    for (name, value) in headers {
        put_bytes(out, name.as_bytes());
        put_bytes(out, value);
    }
}

fn read_headers(reader: &mut Reader<'_>, to_bytes: impl Fn(&[u8]) -> Bytes) -> Result<Headers, ValueError> {
    let count = reader.count(2)?;
    if count > HEADERS_MAX {
        return Err(ValueError::IntegerOutOfRange);
    }
    let mut headers = Vec::with_capacity(count);
    for _ in 0..count {
        headers.push((reader.str()?.to_owned(), to_bytes(reader.bytes()?)));
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_rejects_truncated_messages() {
        let request = Request {
            method: "POST".into(),
            scheme: "http".into(),
            authority: "127.0.0.1:8080".into(),
            path: "/cart?x=1".into(),
            headers: vec![("cookie".into(), Bytes::from_static(b"session=1"))],
            body: Bytes::from_static(b"product_id=1"),
        };
        let bytes = request.encode();
        assert_eq!(Request::decode(&bytes), Ok(request));
        for end in 0..bytes.len() {
            assert!(Request::decode(&bytes.slice(..end)).is_err());
        }
        let response = Response {
            status: 303,
            headers: vec![],
            body: Bytes::from_static(b"see"),
        };
        assert_eq!(Response::decode(&response.encode()), Ok(response));
        let trailers = vec![("checksum".to_owned(), Bytes::from_static(b"7"))];
        let bytes = encode_trailers(&trailers);
        assert_eq!(decode_trailers(&bytes), Ok(trailers));
        assert!(decode_trailers(&bytes.slice(1..)).is_err());
    }
}
